//! Reports the calls of a keyed handler to its context.

use std::{future::poll_fn, pin::pin};

use super::invoker::CallInvoker;
use crate::{
    base::Status,
    call::{Request, Response, missing_results::AwaitedResult, nested_outcome::Attempts},
    telemetry::span::Destination,
};

/// A call without a generated client. If a keyed handler makes it, the handler's context gets its outcome.
#[derive(Debug)]
pub struct UntypedCall(Option<Box<AwaitedResult>>);

impl UntypedCall {
    /// Starts a call that `invoker` is about to send.
    #[inline]
    pub fn start(invoker: &impl CallInvoker, request: &Request) -> Self {
        Self(await_result(invoker, request))
    }

    /// Awaits the call. `invoke` creates its future here, because an argument would take its room twice.
    pub async fn run<F>(self, invoke: impl FnOnce() -> F) -> Result<Response, Status>
    where
        F: Future<Output = Result<Response, Status>>,
    {
        match self.0 {
            None => invoke().await,
            Some(_) => Box::pin(self.run_with(|| async { (invoke().await, ()) })).await.0,
        }
    }

    /// Like [`run`](Self::run), for a call that returns a further value, such as its report.
    pub async fn run_with<F, T>(self, invoke: impl FnOnce() -> F) -> (Result<Response, Status>, T)
    where
        F: Future<Output = (Result<Response, Status>, T)>,
    {
        let Some(awaited) = self.0 else { return invoke().await };

        let mut attempts = Attempts::default();
        let mut sent = pin!(invoke());
        let (mut result, value) = poll_fn(|cx| attempts.collect(|| sent.as_mut().poll(cx))).await;

        awaited.finish(attempts, &mut result);
        (result, value)
    }
}

/// Returns `None` outside of a keyed handler.
#[inline]
pub(super) fn await_result(invoker: &impl CallInvoker, request: &Request) -> Option<Box<AwaitedResult>> {
    AwaitedResult::start(request, || match invoker.destination() {
        Destination::Server(address) => Some(address),
        Destination::Cluster | Destination::Unknown => None,
    })
}
