//! Layers of servers.

use std::{
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use rpcnet::{CallKind, Idempotency, Reason, layer::ServerRequest, prelude::*};
use tower::{ServiceBuilder, limit::ConcurrencyLimitLayer, load_shed::LoadShedLayer, timeout::TimeoutLayer};

use super::{InspectLayer, counting_layer, failure_outcome, ms, start_waiting_call};
use crate::test_server::{TestServer, wait_for_delivery};

#[tokio::test(start_paused = true)]
async fn drops_the_handler_when_a_timeout_layer_expires() {
    let test_server = TestServer::with_settings(|server| server.layer(TimeoutLayer::new(ms(50)))).await;
    let client = test_server.client().await;
    assert_eq!(client.echo("in time".into()).await.unwrap(), "in time");
    assert_eq!(
        failure_outcome(client.slow_echo("late".into()).await),
        (Some(Reason::DeadlineExceeded), Executed::Unknown)
    );
    assert_eq!((test_server.handler.started_calls(), test_server.handler.finished_calls()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn does_not_run_a_call_that_a_layer_sheds() {
    let layers = || ServiceBuilder::new().load_shed().concurrency_limit(1);
    let test_server = TestServer::with_settings(|server| server.layer(layers())).await;
    let client = test_server.client().await;
    let first = start_waiting_call(&test_server, &client).await;
    let error = client.wait().await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::Overloaded), Executed::No));
    assert_eq!(error.code(), Some(rpcnet::Code::ResourceExhausted));
    assert_eq!(test_server.handler.started_calls(), 1, "the second call ran");
    test_server.handler.gate.notify_one();
    first.await.unwrap().unwrap();
    assert_eq!(client.echo("free again".into()).await.unwrap(), "free again");
}

/// Load shedding works only if each `layer` call passes on `poll_ready` of the layers inside.
#[tokio::test(start_paused = true)]
async fn passes_readiness_through_separately_added_layers() {
    let test_server = TestServer::with_settings(|server| {
        server.layer(LoadShedLayer::new()).layer(ConcurrencyLimitLayer::new(1))
    })
    .await;
    let client = test_server.client().await;
    let _first = start_waiting_call(&test_server, &client).await;
    assert_eq!(failure_outcome(client.wait().await), (Some(Reason::Overloaded), Executed::No));
}

#[tokio::test(start_paused = true)]
async fn releases_the_permit_of_a_cancelled_call() {
    let test_server = TestServer::with_settings(|server| server.layer(ConcurrencyLimitLayer::new(1))).await;
    let client = test_server.client().await;
    let first = start_waiting_call(&test_server, &client).await;
    let second = tokio::spawn({
        let client = client.clone();
        async move { client.echo("next".into()).await }
    });
    wait_for_delivery().await;
    assert!(!second.is_finished(), "the second call did not wait for the permit");
    first.abort();
    assert_eq!(second.await.unwrap().unwrap(), "next");
    assert_eq!(test_server.handler.finished_calls(), 1, "the handler of the cancelled call still runs");
}

#[tokio::test(start_paused = true)]
async fn does_not_run_a_call_whose_deadline_passes_in_a_layer() {
    let test_server = TestServer::with_settings(|server| server.layer(ConcurrencyLimitLayer::new(1))).await;
    let client = test_server.client().await;
    let _first = start_waiting_call(&test_server, &client).await;
    let impatient = client.with(CallOptions::new().timeout(ms(50)));
    assert_eq!(impatient.wait().await.unwrap_err().reason(), Some(Reason::DeadlineExceeded));
    wait_for_delivery().await;
    test_server.handler.gate.notify_one();
    wait_for_delivery().await;
    assert_eq!(test_server.handler.started_calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn applies_a_rate_limit_behind_a_buffer() {
    let layers = || ServiceBuilder::new().buffer(16).rate_limit(2, Duration::from_secs(1));
    let test_server = TestServer::with_settings(|server| server.layer(layers())).await;
    let client = test_server.client().await;
    let start = tokio::time::Instant::now();
    for _ in 0..5 {
        client.echo("x".into()).await.unwrap();
    }
    assert_eq!(start.elapsed().as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn reports_an_unknown_layer_error_as_internal_and_not_executed() {
    let closed = |_: ServerRequest| Err::<ServerRequest, _>(tower::BoxError::from("service is closed"));
    let test_server =
        TestServer::with_settings(|server| server.layer(tower::filter::FilterLayer::new(closed))).await;
    let error = test_server.client().await.wait().await.unwrap_err();
    assert_eq!((error.code(), error.executed()), (Some(rpcnet::Code::Internal), Executed::No));
    assert!(error.to_string().contains("service is closed"), "{error}");
    assert_eq!(test_server.handler.started_calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn limits_a_panic_to_its_call() {
    let strict = InspectLayer(|call: &ServerRequest| assert_ne!(call.method(), "Bench/wait", "test failure"));
    let test_server = TestServer::with_settings(|server| server.layer(strict)).await;
    let channel = test_server.channel().await;
    let client = crate::test_server::BenchClient::new(channel.clone());
    assert_eq!(failure_outcome(client.panic().await), (Some(Reason::Panicked), Executed::Yes));
    assert_eq!(failure_outcome(client.wait().await), (Some(Reason::Panicked), Executed::No));
    assert!(channel.is_connected());
    assert_eq!(client.echo("still there".into()).await.unwrap(), "still there");
}

#[tokio::test(start_paused = true)]
async fn gives_layers_the_method_before_decoding_arguments() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let notes = Arc::clone(&seen);
    let layer = InspectLayer(move |call: &ServerRequest| {
        let method = call.descriptor().map(|method| (method.name, method.idempotency));
        let peer = call.context().peer().map(|peer| peer.ip().to_string());
        let current = Context::current().and_then(|current| current.deadline());
        assert_eq!(call.context().deadline(), current);
        notes.lock().unwrap().push((call.method().to_owned(), method, call.kind(), peer));
    });
    let test_server =
        TestServer::with_settings(|server| server.layer(layer).register("bytes", |b| async { Ok(b) })).await;
    let channel = test_server.channel().await;
    channel.call("bytes", "x").await.unwrap();
    // Not a valid encoding of a string.
    let error = channel.call("Bench/echo", vec![250]).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::UndecodableArguments), Executed::No));
    assert_eq!(channel.call("unknown", "").await.unwrap_err().reason(), Some(Reason::UnknownMethod));
    let peer = Some("10.0.0.2".to_owned());
    let echo = Some(("echo", Idempotency::Idempotent));
    let expected = [
        ("bytes".to_owned(), None, CallKind::Unary, peer.clone()),
        ("Bench/echo".to_owned(), echo, CallKind::Unary, peer),
    ];
    assert_eq!(*seen.lock().unwrap(), expected);
}

#[tokio::test(start_paused = true)]
async fn the_first_layer_is_the_outermost() {
    let (outer, count_outer) = counting_layer();
    let (inner, count_inner) = counting_layer();
    let deny = rpcnet::layer::AuthorizeLayer::new(|_| {
        Err(rpcnet::Status::new(Reason::PermissionDenied, Executed::No, "never"))
    });
    let test_server =
        TestServer::with_settings(|server| server.layer(count_outer).layer(deny).layer(count_inner)).await;
    test_server.client().await.wait().await.unwrap_err();
    assert_eq!((outer.load(Ordering::SeqCst), inner.load(Ordering::SeqCst)), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn deduplicates_keyed_calls_behind_layers() {
    let test_server = TestServer::with_settings(|server| server.layer(ConcurrencyLimitLayer::new(8))).await;
    let client = test_server.client().await;
    let id = Uuid::from_u128(7);
    let (first, second) = tokio::join!(
        client.charge(id, "customer-7".into(), 500),
        client.charge(id, "customer-7".into(), 500)
    );
    assert_eq!((first.unwrap(), second.unwrap()), (500, 500));
    assert_eq!(client.charge(id, "customer-7".into(), 500).await.unwrap(), 500);
    assert_eq!(test_server.handler.started_calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn completes_a_keyed_call_after_a_layer_times_out() {
    let test_server = TestServer::with_settings(|server| server.layer(TimeoutLayer::new(ms(50)))).await;
    let client = test_server.client().await;
    let id = Uuid::from_u128(7);
    let result = client.charge(id, "customer-7".into(), 500).await;
    assert_eq!(failure_outcome(result), (Some(Reason::DeadlineExceeded), Executed::Unknown));
    tokio::time::sleep(ms(100)).await;
    assert_eq!(client.charge(id, "customer-7".into(), 500).await.unwrap(), 500);
    assert_eq!((test_server.handler.started_calls(), test_server.handler.finished_calls()), (1, 1));
}
