//! The four kinds of calls through layers at both ends.

use rpcnet::{
    layer::{AuthorizeLayer, BearerLayer, TraceLayer},
    prelude::*,
};
use tower::ServiceBuilder;

use super::ms;
use crate::{
    methods::{KindsClient, KindsHandler, KindsServer},
    test_server::{TestServer, wait_for_delivery},
};

async fn layered_client() -> (KindsClient<impl rpcnet::CallInvoker>, KindsHandler, TestServer) {
    let handler = KindsHandler::default();
    let limited = ServiceBuilder::new().load_shed().concurrency_limit(4).timeout(ms(200));
    let test_server = TestServer::with_settings(|server| {
        let server = server.service(KindsServer::new(handler.clone())).layer(TraceLayer::new());
        server.layer(AuthorizeLayer::bearer([("shop", "token")]).unwrap()).layer(limited)
    })
    .await;
    let layers = ServiceBuilder::new()
        .layer(TraceLayer::new())
        .buffer(8)
        .timeout(ms(300))
        .layer(BearerLayer::new("token").unwrap());
    (KindsClient::new(test_server.channel().await.layer(layers)), handler, test_server)
}

async fn collect_items<T>(mut items: Streaming<T>) -> Vec<T> {
    let mut all = Vec::new();
    while let Some(item) = items.next().await {
        all.push(item.unwrap());
    }
    all
}

#[tokio::test(start_paused = true)]
async fn passes_every_kind_of_call_through_layers_at_both_ends() {
    let (kinds, _, _test_server) = layered_client().await;
    assert_eq!(kinds.hello().await.unwrap(), "hello");
    assert_eq!(collect_items(kinds.count(1000).await.unwrap()).await, (1..=1000).collect::<Vec<_>>());
    assert_eq!(kinds.sum(1, Streaming::iter(1..=1000)).await.unwrap(), 500_501);
    let lines = Streaming::iter(["a", "b"].map(str::to_owned));
    assert_eq!(collect_items(kinds.chat(lines).await.unwrap()).await, ["A", "B"]);
}

/// The timeout of a layer applies to the response, not to the stream that follows it.
#[tokio::test(start_paused = true)]
async fn keeps_a_stream_open_after_the_timeout_of_a_layer() {
    let (kinds, handler, _test_server) = layered_client().await;
    let mut ticks = kinds.ticks().await.unwrap();
    assert_eq!(ticks.next().await.unwrap().unwrap(), 1);
    drop(ticks);
    wait_for_delivery().await;
    assert_eq!(handler.finished_calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn notifies_a_no_cancel_method_through_layers_when_the_caller_gives_up() {
    let (kinds, handler, _test_server) = layered_client().await;
    let error = kinds.wait_for_cancellation().await.unwrap_err();
    assert_eq!(error.executed(), Executed::Unknown);
    wait_for_delivery().await;
    assert_eq!((handler.items_produced(), handler.finished_calls()), (1, 1));
}
