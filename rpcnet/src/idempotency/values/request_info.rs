//! Durable requests as an operator sees them. These types travel as JSON, so a new field needs a default.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A request of a durable method.
///
/// The fields marked *private* are `None` unless the reader may read the texts of errors: it needs an access rule for `rpcnet/*`, or an
/// unsecured loopback port. Only a server of the request's service returns them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RequestInfo {
    /// Identifies the request in its store, also if another caller or method has the same request id.
    pub key: Uuid,
    /// The full name of its method, such as `Checkout/place`.
    pub method: String,
    /// The id that its caller has sent. Private.
    pub request_id: Option<Uuid>,
    /// The name of its caller, unless that is anonymous. Private.
    pub caller: Option<String>,
    /// Whether it runs, waits, needs an operator, or has ended.
    pub state: RequestState,
    /// The time since a worker has stored it.
    pub age: Duration,
    /// The time until its next run. `None` while it runs, if it is held, and after its end.
    pub next_run_in: Option<Duration>,
    /// The number of its runs that have ended without a result.
    pub failures: u32,
    /// The number of its runs in a row whose worker has stopped.
    pub crashes: u32,
    /// The step at which its last failed run has stopped.
    pub step: Option<String>,
    /// The step that it has begun last.
    #[serde(default)]
    pub last_step: Option<String>,
    /// The error of its last failed run. Private.
    pub error: Option<String>,
    /// The reason why further runs alone do not help, if that run has found one.
    #[serde(default)]
    pub obstacle: Option<Obstacle>,
    /// The operator that has cancelled it. Private.
    pub cancelled_by: Option<String>,
    /// The progress of its undo, if it was cancelled with one.
    #[serde(default)]
    pub undo: Option<UndoState>,
    /// The value or the error of a finished request in JSON, up to 1 MiB. Private.
    #[serde(default)]
    pub result: Option<String>,
    /// Whether a finished request has ended with an error of its method.
    #[serde(default)]
    pub has_failed: bool,
    /// The trace of its first call, as in the header `traceparent`. Private.
    pub trace: Option<String>,
    /// Its arguments in JSON. Private, and `None` in a list.
    pub arguments: Option<String>,
    /// The steps that it has begun, in the order of their starts. Empty in a list.
    pub steps: Vec<StepInfo>,
}

/// The state of a durable request. While its undo is pending, a cancelled request has one of the first four.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RequestState {
    /// A worker runs its handler.
    Running,
    /// The workers run it again by themselves.
    Waiting,
    /// A step may have run, and its service cannot tell. It fails until an operator allows that step.
    Refused,
    /// No worker runs it until an operator retries it.
    Held,
    /// An operator has ended it.
    Cancelled,
    /// Its handler has returned a result. Only a search for its id finds it.
    Finished,
    /// A state of a later release.
    #[serde(other)]
    Unknown,
}

impl RequestState {
    /// Returns the name that the state has in JSON, such as `held`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Waiting => "waiting",
            Self::Refused => "refused",
            Self::Held => "held",
            Self::Cancelled => "cancelled",
            Self::Finished => "finished",
            Self::Unknown => "unknown",
        }
    }
}

/// The progress of the undo of a cancelled request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum UndoState {
    /// The workers finish the steps in doubt, or run the undo.
    Pending,
    /// The undo has returned `Ok`.
    Done,
    /// A state of a later release.
    #[serde(other)]
    Unknown,
}

/// The reason why an open request needs other code or an operator. Its [`error`](RequestInfo::error) has the details.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Obstacle {
    /// The keyed call of a step may have run, and the step cannot get its response.
    Refused,
    /// The keyed call of a step may have run, and the step no longer makes it.
    OmittedCall,
    /// The handler wants to start a new step before it has reached the steps of earlier runs.
    NewStep,
    /// The handler wants to end the request before it has reached the steps of earlier runs.
    UnreachedStep,
    /// The handler would drop a field of the stored arguments, or of the value of a step.
    DroppedField,
    /// The handler breaks another rule for steps, or cannot read stored data.
    Handler,
    /// An obstacle of a later release.
    #[serde(other)]
    Unknown,
}

impl Obstacle {
    /// Returns the name that the obstacle has in JSON, such as `new_step`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::OmittedCall => "omitted_call",
            Self::NewStep => "new_step",
            Self::UnreachedStep => "unreached_step",
            Self::DroppedField => "dropped_field",
            Self::Handler => "handler",
            Self::Unknown => "unknown",
        }
    }

    /// The inverse of [`as_str`](Self::as_str), for stores.
    #[doc(hidden)]
    pub fn from_name(name: &str) -> Self {
        Self::deserialize(serde::de::value::StrDeserializer::<serde::de::value::Error>::new(name))
            .unwrap_or(Self::Unknown)
    }
}

/// A step that a request has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StepInfo {
    /// The name that the handler has given it.
    pub name: String,
    /// The id that its function gets, by which its service or provider finds it. [Private](RequestInfo).
    pub id: Option<Uuid>,
    /// Its outcome so far.
    pub state: StepState,
    /// Whether it belongs to the undo of the request.
    #[serde(default)]
    pub is_undo: bool,
    /// Whether it has made a keyed call. If the called method is durable, its request has the id of this step.
    #[serde(default)]
    pub has_keyed_call: bool,
    /// Whether its service has a record of its id, and so refuses that even after the permission of an operator.
    pub needs_new_id: bool,
    /// Its value in JSON. [Private](RequestInfo).
    pub value: Option<String>,
}

/// The outcome of a step so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StepState {
    /// Its value is stored, or the success of its keyed call.
    Done,
    /// Its keyed method has recorded an error, or [`run_call`](crate::Context::run_call) has stored one. Other work of its function
    /// can have taken effect.
    Failed,
    /// Its keyed call has no response, and **may have taken effect**.
    Unanswered,
    /// It has no value. Its function still runs or has failed, and **may have taken effect**.
    Started,
    /// It is a [`run_call`](crate::Context::run_call) whose keyed call has provably not run.
    NotExecuted,
    /// It has no value, and an operator has allowed or skipped it. The handler may run it or leave it out.
    Optional,
    /// A state of a later release, or stored steps that the server cannot read.
    #[serde(other)]
    Unknown,
}

/// Selects the requests of a list. The default selects all open ones.
///
/// ```
/// use rpcnet::requests::{RequestFilter, RequestState};
///
/// let mut filter = RequestFilter::default();
/// filter.state = Some(RequestState::Held);
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
// A server that ignored the filter of a later release would select too many requests.
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct RequestFilter {
    /// Only requests in this state. Cancelled ones are listed only with it.
    pub state: Option<RequestState>,
    /// Only requests of the caller with this name.
    pub caller: Option<String>,
    /// Only requests whose last failed run has stopped at this step.
    pub step: Option<String>,
    /// Only requests of at least this age.
    pub older_than: Option<Duration>,
    /// The [`next`](RequestPage::next) of the previous page.
    pub after: Option<String>,
    /// The maximum number of requests in the page, from 1 to 1000. Default: 100.
    pub limit: Option<usize>,
}

/// A part of a list of requests, the oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RequestPage {
    /// The requests, without their arguments and steps.
    pub requests: Vec<RequestInfo>,
    /// The value of [`RequestFilter::after`] for the next page, or `None` if this is the last one.
    pub next: Option<String>,
}
