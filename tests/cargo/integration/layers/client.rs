//! Layers of clients.

use std::time::Duration;

use rpcnet::{Reason, layer::ClientRequest, prelude::*};
use tower::{ServiceBuilder, retry::Policy};

use super::{failure_outcome, ms, start_waiting_call};
use crate::test_server::{BenchClient, TestServer, wait_for_delivery};

#[tokio::test(start_paused = true)]
async fn cancels_a_call_when_a_timeout_layer_expires() {
    let test_server = TestServer::new().await;
    let client = BenchClient::new(test_server.channel().await.layer(ServiceBuilder::new().timeout(ms(50))));
    assert_eq!(client.echo("in time".into()).await.unwrap(), "in time");
    let error = client.slow_echo("late".into()).await.unwrap_err();
    assert!(error.to_string().contains("Bench/slow_echo"), "{error}");
    assert_eq!((error.reason(), error.executed()), (Some(Reason::DeadlineExceeded), Executed::Unknown));
    wait_for_delivery().await;
    assert_eq!((test_server.handler.started_calls(), test_server.handler.finished_calls()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn does_not_send_a_call_that_a_layer_sheds() {
    let test_server = TestServer::new().await;
    let layers = ServiceBuilder::new().load_shed().concurrency_limit(1);
    let client = BenchClient::new(test_server.channel().await.layer(layers));
    let first = start_waiting_call(&test_server, &client).await;
    assert_eq!(failure_outcome(client.wait().await), (Some(Reason::Overloaded), Executed::No));
    first.abort();
    wait_for_delivery().await;
    assert_eq!(client.echo("the permit is back".into()).await.unwrap(), "the permit is back");
    assert_eq!((test_server.handler.started_calls(), test_server.handler.finished_calls()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn applies_the_deadline_while_a_call_waits_for_a_layer() {
    let test_server = TestServer::new().await;
    let options = CallOptions::new().timeout(Duration::from_secs(30));
    let channel = test_server.channel().await.with(options);
    let client = BenchClient::new(channel.layer(ServiceBuilder::new().concurrency_limit(1)));
    let patient = client.with(CallOptions::new().timeout(Duration::from_secs(60)));
    let _first = start_waiting_call(&test_server, &patient).await;
    let start = tokio::time::Instant::now();
    let error = client.wait().await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::DeadlineExceeded), Executed::No));
    assert_eq!(start.elapsed().as_secs(), 30, "the channel's timeout was not applied");
    assert_eq!(test_server.handler.started_calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn subtracts_the_time_spent_in_layers_from_the_deadline() {
    let test_server = TestServer::new().await;
    let layers = ServiceBuilder::new().buffer(8).rate_limit(1, Duration::from_secs(1));
    let client = BenchClient::new(test_server.channel().await.layer(layers));
    let client = client.with(CallOptions::new().timeout(Duration::from_secs(5)));
    let (first, second, third) = tokio::join!(client.remaining(), client.remaining(), client.remaining());
    let left = [first, second, third].map(|left| left.unwrap().as_millis().div_ceil(1000));
    assert_eq!(left, [5, 4, 3], "the time spent in layers was not subtracted");
}

/// Retries calls that did not run, up to `self.0` times.
#[derive(Clone)]
struct RetryTwice(u32);

impl<T> Policy<ClientRequest, T, rpcnet::Status> for RetryTwice {
    type Future = tokio::time::Sleep;

    fn retry(
        &mut self,
        _: &mut ClientRequest,
        result: &mut Result<T, rpcnet::Status>,
    ) -> Option<Self::Future> {
        let again = result.as_ref().is_err_and(|status| status.executed() == Executed::No) && self.0 > 0;
        self.0 = self.0.saturating_sub(1);
        again.then(|| tokio::time::sleep(ms(100)))
    }

    fn clone_request(&mut self, call: &ClientRequest) -> Option<ClientRequest> {
        call.try_clone()
    }
}

#[tokio::test(start_paused = true)]
async fn retries_rejected_calls_with_a_retry_layer() {
    let shed = || ServiceBuilder::new().load_shed().concurrency_limit(1);
    let test_server = TestServer::with_settings(|server| server.layer(shed())).await;
    let channel = test_server.channel().await;
    let client = BenchClient::new(channel.clone().layer(ServiceBuilder::new().retry(RetryTwice(2))));
    let _first = start_waiting_call(&test_server, &client).await;
    let start = tokio::time::Instant::now();
    assert_eq!(failure_outcome(client.wait().await), (Some(Reason::Overloaded), Executed::No));
    assert_eq!(start.elapsed().as_millis() / 100, 2);
    let (third, ()) = tokio::join!(client.echo("third time".into()), async {
        tokio::time::sleep(ms(150)).await;
        test_server.handler.gate.notify_one();
    });
    assert_eq!(third.unwrap(), "third time");
}

#[tokio::test(start_paused = true)]
async fn applies_layers_to_in_process_calls_at_both_ends() {
    let handler = crate::test_server::BenchHandler::default();
    let server = Server::builder().service(crate::test_server::BenchServer::new(handler.clone()));
    let local = server.layer(ServiceBuilder::new().timeout(ms(50))).in_process().unwrap();
    let client = BenchClient::new(local.layer(ServiceBuilder::new().timeout(ms(70))));
    assert_eq!(client.echo("near".into()).await.unwrap(), "near");
    assert_eq!(
        failure_outcome(client.slow_echo("late".into()).await),
        (Some(Reason::DeadlineExceeded), Executed::Unknown)
    );
    assert_eq!((handler.started_calls(), handler.finished_calls()), (1, 1));
}
