//! Layers that move a call to another task.

use std::task::{Context, Poll};

use rpcnet::{
    Executed, Reason, Response, Status,
    layer::{CallInvokerExt, ResponseFuture},
};
use tower::{Service, ServiceBuilder};

use super::{failure_outcome, ms};
use crate::test_server::{BenchClient, TestServer};

/// Passes each call on after 100 ms, in a task that continues if the call is dropped.
#[derive(Clone)]
struct SpawnService<S>(S);

impl<R, S: Service<R, Future = ResponseFuture>> Service<R> for SpawnService<S> {
    type Response = Response;
    type Error = Status;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: R) -> ResponseFuture {
        let response = self.0.call(request);
        let task = tokio::spawn(async {
            tokio::time::sleep(ms(100)).await;
            response.await
        });
        Box::pin(async { task.await.unwrap() })
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_does_not_run_a_call_that_has_failed_as_not_executed() {
    let layers = ServiceBuilder::new().timeout(ms(50)).layer_fn(SpawnService);
    let test_server = TestServer::with_settings(|server| server.layer(layers)).await;
    let client = test_server.client().await;
    assert_eq!(failure_outcome(client.wait().await), (Some(Reason::DeadlineExceeded), Executed::No));
    tokio::time::sleep(ms(200)).await;
    assert_eq!(test_server.handler.started_calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_client_does_not_send_a_call_that_has_failed_as_not_executed() {
    let layers = ServiceBuilder::new().timeout(ms(50)).layer_fn(SpawnService);
    let test_server = TestServer::new().await;
    let client = BenchClient::new(test_server.channel().await.layer(layers));
    assert_eq!(failure_outcome(client.wait().await), (Some(Reason::DeadlineExceeded), Executed::No));
    tokio::time::sleep(ms(200)).await;
    assert_eq!(test_server.handler.started_calls(), 0);
}
