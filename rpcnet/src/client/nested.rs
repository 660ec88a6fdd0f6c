//! Reports the calls of a keyed handler to its context.

use std::{future::poll_fn, pin::pin, time::Duration};

use super::invoker::CallInvoker;
use crate::{
    base::Status,
    call::{Context, Request, Response, missing_results::AwaitedResult, nested_outcome::Attempts},
    telemetry::span::Destination,
};

/// The age up to which the calls of a rerun get no mark. It is the default window. With a lower one, a server that has started after a
/// short outage would refuse a call that no run has sent.
const UNMARKED_AGE_MAX: Duration = Duration::from_secs(5 * 60);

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

/// Marks a keyed call as a retry if its handler runs an old request again.
///
/// Another process may have sent the call, and its server may have forgotten it. Without the mark, it would run twice.
pub(super) fn mark_call_of_old_rerun(request: &mut Request) {
    if request.request_id.is_none() || request.options.get_first_sent_at().is_some() {
        return;
    }
    let rerun = Context::current_if_keyed().filter(Context::is_rerun);
    let Some(retry) = rerun.and_then(|handler| handler.retry()) else { return };

    let age = tokio::time::Instant::now().into_std().saturating_duration_since(retry.first_attempt_at);
    if age > UNMARKED_AGE_MAX || retry.is_older_than_clock {
        request.options = std::mem::take(&mut request.options).first_sent_at(retry.first_attempt_at);
    }
}
