//! The nested calls of a keyed handler that have no result. They decide whether an error of the handler can be recorded.

use std::{
    collections::BTreeMap,
    pin::Pin,
    task::{Poll, ready},
};

use bytes::Bytes;
use futures_core::Stream;
use uuid::Uuid;

use super::{Context, Request, Response, nested_outcome::Attempts, peer::hash};
use crate::{
    base::{Executed, MethodId, ResponseKind, Status},
    descriptor::Idempotency,
    streaming::{ItemSource, Streaming},
};

/// The maximum number of failed calls whose retry a run recognizes. A further one stays without a result.
const RETRYABLE_CALLS_MAX: usize = 4096;

/// The possible effect of a nested call without a result, from the least to the most serious.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MissingResult {
    /// A read has failed.
    FailedRead,
    /// A write did not run.
    RejectedWrite,
    /// A keyed call did not run, but an earlier one with its request id may have.
    EarlierCall,
    /// A write may have run.
    UnansweredWrite,
}

/// The nested calls of one run that have no result.
#[derive(Debug, Default)]
pub(crate) struct MissingResults {
    /// The calls whose result a retry can still get, by their [`CallIdentity`].
    retryable: BTreeMap<u64, MissingResult>,
    /// The most serious one of all other calls.
    lasting: Option<MissingResult>,
    /// A handler can return while another task has one of its calls or streams.
    running_writes: usize,
}

impl MissingResults {
    pub(crate) fn most_serious(&self) -> Option<MissingResult> {
        if self.running_writes > 0 {
            return Some(MissingResult::UnansweredWrite);
        }
        self.retryable.values().copied().max().max(self.lasting)
    }

    fn add(&mut self, call: Option<&CallIdentity>, missing: MissingResult) {
        match call {
            Some(call) if self.retryable.len() < RETRYABLE_CALLS_MAX => {
                let earlier = self.retryable.entry(call.key()).or_insert(missing);
                *earlier = missing.max(*earlier);
            }
            _ => self.lasting = self.lasting.max(Some(missing)),
        }
    }

    fn handle_result(&mut self, call: Option<&CallIdentity>, is_refused_write: bool) {
        if !self.retryable.is_empty()
            && let Some(call) = call
        {
            self.retryable.remove(&call.key());
        }

        // Suppose that the handler continues without an optional lookup, and its charge is declined. Its error is then that refusal.
        if is_refused_write {
            self.retryable.retain(|_, missing| *missing != MissingResult::FailedRead);
            self.lasting.take_if(|missing| *missing == MissingResult::FailedRead);
        }
    }
}

/// The values that a call shares only with its retries.
#[derive(Debug, Hash)]
struct CallIdentity {
    /// A broadcast sends equal calls to several servers.
    destination: u64,
    method: MethodId,
    request_id: Option<Uuid>,
    /// Empty for a keyed call.
    arguments: Bytes,
}

impl CallIdentity {
    /// Returns `None` if the result of a further call shows nothing about this one.
    fn of(request: &Request, destination: u64) -> Option<Self> {
        let request_id = request.tracking_id();
        let has_all_arguments = request.items.is_none() && request.options.attachments().is_empty();

        let arguments = match request_id {
            Some(_) => Bytes::new(),
            None if request.idempotency.is_idempotent() && has_all_arguments => request.payload.clone(),
            None => return None,
        };
        Some(Self { destination, method: request.method, request_id, arguments })
    }

    fn key(&self) -> u64 {
        hash(self)
    }
}

/// A running call of a keyed handler. If it is dropped before its end, as by a timeout, a write may have run.
#[derive(Debug)]
pub(crate) struct AwaitedResult {
    handler: Context,
    identity: Option<CallIdentity>,
    is_write: bool,
    end: CallEnd,
}

#[derive(Debug, Clone, Copy)]
enum CallEnd {
    Dropped,
    Result(ResponseKind),
    Failed(MissingResult),
}

impl AwaitedResult {
    /// Returns `None` outside of a keyed handler. `destination` returns a value that differs between servers.
    pub(crate) fn start<D: std::hash::Hash>(
        request: &Request,
        destination: impl FnOnce() -> D,
    ) -> Option<Box<Self>> {
        let handler = Context::current_if_keyed()?;
        let identity = CallIdentity::of(request, hash(destination()));
        let is_write =
            request.idempotency != Idempotency::Read && request.verb() != Some(super::Verb::Status);

        update(&handler, |results| results.running_writes += usize::from(is_write));
        Some(Box::new(Self { handler, identity, is_write, end: CallEnd::Dropped }))
    }

    /// Ends the call with its result. A call with a response stream ends with that stream.
    pub(crate) fn finish(mut self: Box<Self>, attempts: Attempts, result: &mut Result<Response, Status>) {
        if let Ok(response) = result
            && let Some(items) = response.items.take()
        {
            response.items = Some(Streaming::from_source(AwaitedItems { items, call: Some(self) }));
            return;
        }

        self.end = match result {
            Ok(Response { kind: ResponseKind::Ok, .. }) => CallEnd::Result(ResponseKind::Ok),
            Ok(error) if attempts.has_result || !attempts.was_rejected => CallEnd::Result(error.kind),
            Ok(_) if attempts.may_have_run => CallEnd::Failed(MissingResult::UnansweredWrite),
            Ok(_) => CallEnd::Failed(MissingResult::RejectedWrite),
            Err(status) => CallEnd::Failed(match (status.executed_in_call(), status.executed()) {
                (Executed::No, Executed::No) => MissingResult::RejectedWrite,
                (Executed::No, _) => MissingResult::EarlierCall,
                _ => MissingResult::UnansweredWrite,
            }),
        };
    }

    /// Notes that the current handler has got a response that it cannot decode.
    #[cold]
    pub(crate) fn handle_undecodable(method: Idempotency) {
        let Some(handler) = Context::current_if_keyed() else { return };
        let is_write = method != Idempotency::Read;

        let missing = if is_write { MissingResult::UnansweredWrite } else { MissingResult::FailedRead };
        update(&handler, |results| results.add(None, missing));
    }
}

impl Drop for AwaitedResult {
    fn drop(&mut self) {
        let call = self.identity.as_ref();

        update(&self.handler, |results| {
            results.running_writes -= usize::from(self.is_write);

            match (self.end, self.is_write) {
                (CallEnd::Result(kind), is_write) => {
                    results.handle_result(call, is_write && kind != ResponseKind::Ok);
                }
                (CallEnd::Failed(missing), true) => results.add(call, missing),
                (CallEnd::Failed(_), false) => results.add(call, MissingResult::FailedRead),
                (CallEnd::Dropped, true) => results.add(call, MissingResult::UnansweredWrite),
                // `try_join!` drops the other reads after a refusal, which stays the result.
                (CallEnd::Dropped, false) => {}
            }
        });
    }
}

fn update(handler: &Context, change: impl FnOnce(&mut MissingResults)) {
    if let Some(request) = handler.running_request() {
        change(&mut request.missing_results().lock());
    }
}

/// The response stream of an awaited call.
struct AwaitedItems {
    items: Streaming<Bytes>,
    call: Option<Box<AwaitedResult>>,
}

impl ItemSource<Bytes> for AwaitedItems {
    fn poll_item(
        mut self: Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> Poll<Option<Result<Bytes, Status>>> {
        let item = ready!(Pin::new(&mut self.items).poll_next(cx));

        let end = match item {
            Some(Ok(_)) => return Poll::Ready(item),
            Some(Err(_)) => CallEnd::Failed(MissingResult::UnansweredWrite),
            None => CallEnd::Result(ResponseKind::Ok),
        };
        if let Some(mut call) = self.call.take() {
            call.end = end;
        }
        Poll::Ready(item)
    }

    fn len_hint(&self) -> (usize, Option<usize>) {
        self.items.size_hint()
    }

    fn interruption(&self) -> Option<Status> {
        self.items.interruption()
    }

    fn take_position(mut self: Pin<&mut Self>) -> Option<Result<Bytes, Status>> {
        self.items.take_position()
    }
}
