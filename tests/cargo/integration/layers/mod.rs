//! Layers of `tower` and of RpcNet around clients and servers.

mod auth;
mod client;
mod server;
mod spawning;
mod streams;
mod trace;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context as TaskContext, Poll},
    time::Duration,
};

use rpcnet::{Response, layer::ServerRequest, prelude::*};
use tower::{Layer, Service};

use crate::test_server::{BenchClient, TestServer};

/// Returns the reason of the failure, and whether the call ran.
fn failure_outcome<T: std::fmt::Debug, E: std::fmt::Debug>(
    result: Result<T, CallError<E>>,
) -> (Option<rpcnet::Reason>, Executed) {
    let error = result.expect_err("the call succeeded");
    (error.reason(), error.executed())
}

/// A custom server layer that calls a function with each request.
#[derive(Clone)]
struct InspectLayer<F>(F);

#[derive(Clone)]
struct InspectService<F, S>(F, S);

impl<F: Clone, S> Layer<S> for InspectLayer<F> {
    type Service = InspectService<F, S>;

    fn layer(&self, inner: S) -> Self::Service {
        InspectService(self.0.clone(), inner)
    }
}

impl<F, S> Service<ServerRequest> for InspectService<F, S>
where
    F: Fn(&ServerRequest),
    S: Service<ServerRequest, Response = Response>,
{
    type Response = Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, cx: &mut TaskContext<'_>) -> Poll<Result<(), S::Error>> {
        self.1.poll_ready(cx)
    }

    fn call(&mut self, call: ServerRequest) -> S::Future {
        (self.0)(&call);
        self.1.call(call)
    }
}

/// Calls `wait` in a background task. Returns when the handler is running.
async fn start_waiting_call<C: rpcnet::CallInvoker>(
    test_server: &TestServer,
    client: &BenchClient<C>,
) -> tokio::task::JoinHandle<Result<(), CallError<crate::test_server::BenchError>>> {
    let (before, client) = (test_server.handler.started_calls(), client.clone());
    let call = tokio::spawn(async move { client.wait().await });
    while test_server.handler.started_calls() == before {
        crate::test_server::wait_for_delivery().await;
    }
    call
}

/// Returns a counter and a layer that increments it for each call.
fn counting_layer()
-> (Arc<AtomicUsize>, InspectLayer<impl Fn(&ServerRequest) + Clone + Send + Sync + 'static>) {
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    let layer = InspectLayer(move |_: &ServerRequest| {
        counted.fetch_add(1, Ordering::SeqCst);
    });
    (count, layer)
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}
