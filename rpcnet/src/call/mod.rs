//! A call as clients, servers and layers pass it on: its [`Request`] with the options and the deadline, its [`Response`], and the
//! [`Context`] of its handler.
//!
//! The context is here and not in `server`, because a call that a handler makes inherits the deadline and the trace from it.
//!
//! | modules | content |
//! |---|---|
//! | `request`, `response`, `options`, `deadline` | an encoded call, and its settings |
//! | `context`, `peer`, `http_caller`, `drain_notice`, `keyed_execution` | the information for a handler |
//! | `attempt` | the terms and the outcome of one attempt of a cluster client |
//! | `request_ids`, `sent_requests`, `generated_ids`, `retry_history` | create request ids, and track their retries |
//! | `execution_tracker`, `nested_outcome`, `nested_time` | show a layer or a handler whether its calls have run, and for how long |
//! | `missing_results`, `final_errors`, `json_form` | show whether a keyed handler has decided its error |
//! | `step_call`, `step_index` | pass a call to its step |

mod attempt;
mod context;
mod deadline;
mod drain_notice;
#[cfg(feature = "tower")]
mod execution_tracker;
mod final_errors;
pub(crate) mod generated_ids;
mod http_caller;
mod http_key;
pub(crate) mod json_form;
mod keyed_execution;
pub(crate) mod missing_results;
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
pub(crate) mod step_index;
mod verb;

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
    http_key::{HttpKey, id_of_key},
    options::CallOptions,
    request::{MethodName, Request},
    request_ids::{ClusterRequestIds, PriorAttempt, RequestIdTracker, TrackedCall, Twin},
    response::Response,
    sent_requests::{SentCall, SentRequests},
    verb::{StatusReply, Verb},
};
pub(crate) use self::{
    context::Cancellation,
    drain_notice::{DrainNotice, GracePeriod},
    final_errors::FinalErrors,
    keyed_execution::KeyedExecution,
    peer::PeerInfo,
    request_ids::{ChannelHistory, SentAttempt},
    retry_history::RetryHistory,
    verb::StatusQuery,
};
