//! The client with which an operator lists, retries and cancels durable requests, and its messages.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use uuid::Uuid;

use super::invoker::CallInvoker;
use crate::{
    base::{CallError, Executed, MethodId, Reason, Status},
    call::{CallOptions, Request},
    codec::Codec,
    idempotency::{RequestFilter, RequestInfo, RequestPage},
};

/// The method that returns requests. Its argument is a [`Read`].
pub(crate) const READ_METHOD: &str = "rpcnet/requests";

/// The method that changes a request. Its argument is a [`Change`].
pub(crate) const CHANGE_METHOD: &str = "rpcnet/change_request";

/// Marks a call of this client. An HTTP port drops headers with this prefix, so its clients cannot act with the identity of its node.
pub(crate) const OPERATOR_METADATA: &str = "proxy-rpcnet-operator";

/// Stands for all methods.
pub(crate) const ALL_METHODS: &str = "*";

/// The methods whose requests a client sees.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Scope {
    /// A service, a method, or [`ALL_METHODS`].
    pub(crate) methods: String,
    /// The services among them that it does not see.
    #[serde(default)]
    pub(crate) except: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Read {
    List { scope: Scope, filter: RequestFilter },
    Show { scope: Scope, id: Uuid },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Change {
    pub(crate) scope: Scope,
    pub(crate) id: Uuid,
    pub(crate) action: Action,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Action {
    Retry,
    Allow { step: String, with_new_id: bool },
    Skip { step: String },
    AcceptDroppedField,
    Cancel,
    CancelWithoutUndo,
}

impl Action {
    /// Returns the name of the action in the log.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Retry => "retry",
            Self::Allow { .. } => "allow",
            Self::Skip { .. } => "skip",
            Self::AcceptDroppedField => "accept_dropped_field",
            Self::Cancel => "cancel",
            Self::CancelWithoutUndo => "cancel_without_undo",
        }
    }
}

/// Lists, retries and cancels the open requests of durable methods, as the command `rpcnet requests` does.
///
/// ```
/// use rpcnet::{CallError, Channel};
/// use rpcnet::requests::{RequestFilter, RequestsClient};
///
/// async fn retry_oldest(channel: Channel) -> Result<(), CallError> {
///     let orders = RequestsClient::new(channel, "Checkout");
///     for order in orders.list(&RequestFilter::default()).await?.requests {
///         orders.retry(order.key).await?;
///     }
///     Ok(())
/// }
/// ```
///
/// The methods that take an `id` accept a request id, a [`key`](RequestInfo::key), or the
/// [id of an `Idempotency-Key`](crate::requests::id_of_key).
///
/// # Rights
///
/// Reading calls `rpcnet/requests`, and follows the access rules. **A change needs a rule that names `rpcnet/change_request`**: one for
/// `rpcnet/*` or `*` is not enough. A loopback port without TLS and tokens needs no rule. The worker logs each change with the identity of
/// its caller.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct RequestsClient<C> {
    invoker: C,
    scope: Scope,
}

impl<C: CallInvoker> RequestsClient<C> {
    /// Creates a client for the requests of a service such as `Checkout`, or of a method such as `Checkout/place`. A cluster client calls
    /// the workers of that service.
    ///
    /// `*` selects all requests in the store of the server that gets the call, so use it with a channel to one server.
    pub fn new(invoker: C, methods: &str) -> Self {
        let methods = methods.strip_suffix("/*").unwrap_or(methods).to_owned();
        Self { invoker, scope: Scope { methods, except: Vec::new() } }
    }

    /// Leaves out the requests of these services. For `rpcnet-cli`, which reads them through their own workers.
    #[doc(hidden)]
    #[must_use]
    pub fn except(mut self, services: Vec<String>) -> Self {
        self.scope.except = services;
        self
    }

    /// Returns a page of the requests that match `filter`, the oldest first.
    ///
    /// # Errors
    ///
    /// Returns an error if the filter is invalid, or if the store of the server is unavailable.
    pub async fn list(&self, filter: &RequestFilter) -> Result<RequestPage, CallError> {
        let read = Read::List { scope: self.scope.clone(), filter: filter.clone() };
        self.call(READ_METHOD, true, &read).await
    }

    /// Returns a request with its arguments and steps, also after its end. Returns `None` if it has never arrived, or is no longer kept.
    ///
    /// # Errors
    ///
    /// Returns an error with their keys if several requests have this request id.
    pub async fn show(&self, id: Uuid) -> Result<Option<RequestInfo>, CallError> {
        self.call(READ_METHOD, true, &Read::Show { scope: self.scope.clone(), id }).await
    }

    /// Lets a worker run an open request now, also a held one. It runs as its original caller, and repeats no step that has a value.
    ///
    /// Returns the request as it was before, and does not wait for the run.
    ///
    /// # Errors
    ///
    /// Returns an error with [`Code::NotFound`](crate::Code::NotFound) if the request is unknown or finished, and one with
    /// `FailedPrecondition` if it has ended as cancelled, or while another transaction locks it.
    pub async fn retry(&self, id: Uuid) -> Result<RequestInfo, CallError> {
        self.change(id, Action::Retry).await
    }

    /// Like [`retry`](Self::retry), and lets a [refused](crate::requests::RequestState::Refused) step run with its id, or a
    /// [new step](crate::requests::Obstacle::NewStep) start. **Check first in the data of its service that it has not taken effect**, also
    /// under another name.
    ///
    /// # Errors
    ///
    /// Also returns an error if the last run has not stopped at this step for one of these reasons, if the step
    /// [needs a new id](crate::requests::StepInfo::needs_new_id), or if a worker runs the request at this moment.
    pub async fn allow_step(&self, id: Uuid, step: &str) -> Result<RequestInfo, CallError> {
        self.change(id, Action::Allow { step: step.to_owned(), with_new_id: false }).await
    }

    /// Like [`allow_step`](Self::allow_step), for a step whose service still refuses its id, or has recorded an error. With the new id,
    /// an outside provider cannot recognize the first call either.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`allow_step`](Self::allow_step).
    pub async fn allow_step_with_new_id(&self, id: Uuid, step: &str) -> Result<RequestInfo, CallError> {
        self.change(id, Action::Allow { step: step.to_owned(), with_new_id: true }).await
    }

    /// Like [`retry`](Self::retry), and lets the handler leave out a step that an earlier run has begun, and that has no value.
    /// **Check first that it has not taken effect.** After a [cancel](Self::cancel), it lets the undo start without that step.
    ///
    /// # Errors
    ///
    /// Also returns an error if the step has a value, or if the last run has not stopped because of a step that it has not reached.
    pub async fn skip_step(&self, id: Uuid, step: &str) -> Result<RequestInfo, CallError> {
        self.change(id, Action::Skip { step: step.to_owned() }).await
    }

    /// Like [`retry`](Self::retry), and lets the handler ignore the unknown fields of the arguments or of the value at which its last run
    /// has [stopped](crate::requests::Obstacle::DroppedField).
    ///
    /// # Errors
    ///
    /// Also returns an error if the last run has stopped for another reason.
    pub async fn accept_dropped_field(&self, id: Uuid) -> Result<RequestInfo, CallError> {
        self.change(id, Action::AcceptDroppedField).await
    }

    /// Cancels an open request. It starts no further step and cannot commit, and its callers get [`Reason::RequestCancelled`].
    ///
    /// If its method has `#[rpc(durable, undo)]`, the workers finish each step in doubt, and then run the undo. This call does not wait
    /// for that: see [`RequestInfo::undo`]. **Otherwise nothing is undone, and a step that has started can still take effect.** Returns the
    /// request with its steps, also if it was cancelled before.
    ///
    /// # Errors
    ///
    /// Returns an error with [`Code::NotFound`](crate::Code::NotFound) if the request is not open, as when it has just got its result.
    /// After `FailedPrecondition`, another transaction locks it, and it is still open.
    pub async fn cancel(&self, id: Uuid) -> Result<RequestInfo, CallError> {
        self.change(id, Action::Cancel).await
    }

    /// Like [`cancel`](Self::cancel), but ends the request at once, also if its undo has begun.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`cancel`](Self::cancel).
    pub async fn cancel_without_undo(&self, id: Uuid) -> Result<RequestInfo, CallError> {
        self.change(id, Action::CancelWithoutUndo).await
    }

    async fn change(&self, id: Uuid, action: Action) -> Result<RequestInfo, CallError> {
        // Between two attempts of a permission, a run can have met another obstacle.
        let is_idempotent = matches!(action, Action::Retry | Action::Cancel | Action::CancelWithoutUndo);
        self.call(CHANGE_METHOD, is_idempotent, &Change { scope: self.scope.clone(), id, action }).await
    }

    async fn call<T: DeserializeOwned>(
        &self,
        method: &str,
        is_idempotent: bool,
        argument: &impl Serialize,
    ) -> Result<T, CallError> {
        let unencodable = |error: String| Status::new(Reason::Unencodable, Executed::No, error);
        let payload = Codec::Json.encode(argument).map_err(|error| unencodable(error.to_string()))?;

        let defaults = self.invoker.default_options();
        let metadata = defaults.get_metadata().cloned().unwrap_or_default().with(OPERATOR_METADATA, "1");
        let metadata = metadata.map_err(|error| unencodable(error.to_string()))?;
        let options = CallOptions::new().idempotent(is_idempotent).metadata(metadata).or(&defaults);

        // A cluster client selects the workers by the service in the name. Only the id is sent.
        let name = match self.scope.methods.split('/').next() {
            None | Some(ALL_METHODS) => method.to_owned(),
            Some(service) => format!("{service}/{}", method.replace('/', ".")),
        };
        let request = Request {
            method: MethodId::from_name(method),
            measure: false,
            ..Request::untyped(&name, payload, options)
        };

        let response = self.invoker.invoke(request).await?.into_result()?;
        Codec::Json.decode(&response).map_err(|error| {
            let message = format!("invalid response of {method}: {error}");
            Status::new(Reason::UndecodableResponse, Executed::Yes, message).into()
        })
    }
}
