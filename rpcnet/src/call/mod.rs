//! A call as clients, servers and layers pass it on: its [`Request`] with the options and the deadline, its [`Response`], and the
//! [`Context`] of its handler.
//!
//! The context is here and not in `server`, because a call that a handler makes inherits the deadline and the trace from it.

mod attempt;
mod context;
mod deadline;
mod drain_notice;
#[cfg(feature = "tower")]
mod execution_tracker;
pub(crate) mod generated_ids;
mod http_caller;
mod keyed_execution;
pub(crate) mod nested_outcome;
pub(crate) mod nested_time;
mod options;
mod peer;
mod request;
mod request_ids;
mod response;
mod retry_history;
mod sent_requests;
pub(crate) mod step_call;

#[cfg(feature = "tower")]
pub use self::execution_tracker::{BoxError, ResponseFuture};
#[cfg(feature = "tower")]
pub(crate) use self::execution_tracker::{ExecutionTracker, ready_and_call};
pub use self::{
    attempt::{AttemptTerms, Failure, FailureKind, Reply},
    context::Context,
    deadline::DeadlineOrigin,
    generated_ids::{SeededRequestIds, take_unsent_id},
    http_caller::{HttpCaller, KeyRoute},
    options::CallOptions,
    request::{MethodName, Request},
    request_ids::{ClusterRequestIds, PriorAttempt, RequestIdTracker, TrackedCall, Twin},
    response::Response,
    sent_requests::{SentCall, SentRequests},
};
pub(crate) use self::{
    context::Cancellation,
    drain_notice::{DrainNotice, GracePeriod},
    keyed_execution::KeyedExecution,
    peer::PeerInfo,
    request_ids::{ChannelHistory, SentAttempt},
    retry_history::RetryHistory,
};
