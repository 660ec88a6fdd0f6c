//! The calls that start a durable request and ask for its result.

use std::{fmt, marker::PhantomData, time::Duration};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    invoker::CallInvoker,
    stub::{Stub, decode_result},
};
use crate::{
    base::CallError,
    call::{StatusReply, Verb},
    method::Method,
};

/// The state of a durable request, as [`DurableCalls::status`] returns it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestStatus<T, E> {
    /// The caller has no stored request with this id.
    ///
    /// This does not prove that nothing ran: a call can still be on its way, and a result is kept for a limited time (24 h by default).
    /// After a `start` without a response, repeat it with the same id.
    Unknown,
    /// The request is stored, and the workers continue it.
    Open {
        /// The step that runs, or at which the last run has stopped. `None` before the first one.
        step: Option<String>,
    },
    /// An operator has cancelled the request. Its undo can still be running.
    Cancelled,
    /// The method has returned this result.
    Finished(Result<T, E>),
}

/// The further calls of a generated client whose trait has a [durable method](crate::rpc_trait).
///
/// The client dereferences to this type, so a method of your own with one of these names wins. Write `(*orders).status()` then.
///
/// ```
/// use std::time::Duration;
/// use rpcnet::{RequestStatus, prelude::*};
///
/// #[rpc_trait]
/// trait Orders {
///     #[rpc(durable)]
///     async fn place(&self, request_id: Uuid, cents: u64) -> Result<u64, String>;
/// }
///
/// # struct Shop;
/// # impl Orders for Shop {
/// #     async fn place(&self, _: Uuid, cents: u64) -> Result<u64, String> { Ok(cents) }
/// # }
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), CallError> {
/// let (orders, id) = (OrdersClient::in_process(Shop), Uuid::new_v4());
/// orders.start().place(id, 500).await?;
///
/// let status = orders.status_within(Duration::from_secs(5)).place(id).await?;
/// assert_eq!(status, RequestStatus::Finished(Ok(500)));
/// # Ok(()) }
/// ```
pub struct DurableCalls<Client, C> {
    stub: Stub<C>,
    client: PhantomData<fn() -> Client>,
}

/// Names the generated types with the durable methods of a client. `V` is a reference to its [`DurableCalls`].
pub trait DurableMethods {
    /// The methods of [`DurableCalls::start`].
    type Start<V>;
    /// The methods of [`DurableCalls::status`].
    type Status<V>;

    /// Wraps `calls`.
    fn start<V>(calls: V) -> Self::Start<V>;

    /// Wraps `calls`.
    fn status<V>(calls: V, wait: Duration) -> Self::Status<V>;
}

impl<Client: DurableMethods, C> DurableCalls<Client, C> {
    /// Returns the durable methods in a form that does not wait for the result: `orders.start().place(id, cents).await`.
    ///
    /// The call returns `Ok(())` when the request is on the disk of its store, and the workers then finish it. It also does if the id
    /// is already stored with these arguments, so repeat it after an error. In a [step](crate::Context::run_step), pass the id of the step.
    pub fn start(&self) -> Client::Start<&Self> {
        Client::start(self)
    }

    /// Returns the durable methods in a form that only reads the [`RequestStatus`] of an id: `orders.status().place(id).await`.
    ///
    /// A caller sees only its own requests. A step also sees those that steps have started.
    pub fn status(&self) -> Client::Status<&Self> {
        self.status_within(Duration::ZERO)
    }

    /// Like [`status`](Self::status), but waits for up to `wait` while the request is open.
    ///
    /// It returns [`RequestStatus::Open`] earlier if the call has a shorter deadline, if its worker shuts down, or if
    /// half of the calls that its connection allows are in use.
    pub fn status_within(&self, wait: Duration) -> Client::Status<&Self> {
        Client::status(self, wait)
    }
}

impl<Client, C: fmt::Debug> fmt::Debug for DurableCalls<Client, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.stub.fmt(f)
    }
}

// The generated code uses functions, because the client would also get each method of the type.

/// Creates the field of a generated client.
pub fn durable_calls<Client, C>(stub: Stub<C>) -> DurableCalls<Client, C> {
    DurableCalls { stub, client: PhantomData }
}

/// Returns the stub of a generated client.
pub fn durable_stub<Client, C>(calls: &DurableCalls<Client, C>) -> &Stub<C> {
    &calls.stub
}

impl<C: CallInvoker> Stub<C> {
    /// Stores a request of a durable method.
    pub fn start<A, T, E>(
        &self,
        method: Method<A, T, E>,
        request_id: Uuid,
        arguments: A,
    ) -> impl Future<Output = Result<(), CallError>> + Send + use<'_, C, A, T, E> {
        let mut call = self.prepare(&method, Some(request_id), arguments);
        call.is_start = true;

        async move {
            let response = self.send(&mut call).await.map_err(|status| call.explain(status))?;
            response.into_result().map(drop)
        }
    }

    /// Returns the state of a request of a durable method.
    pub fn status<A, T, E>(
        &self,
        method: Method<A, T, E>,
        request_id: Uuid,
        wait: Duration,
    ) -> impl Future<Output = Result<RequestStatus<T, E>, CallError>> + Send + use<'_, C, A, T, E> {
        let request = self.query(method.layout, request_id).into_status(wait);

        async move {
            let response = self.send_status(request).await.map_err(|status| Verb::Status.explain(status))?;

            Ok(match StatusReply::decode(&response.into_result()?)? {
                StatusReply::Unknown => RequestStatus::Unknown,
                StatusReply::Open(step) => RequestStatus::Open { step },
                StatusReply::Cancelled => RequestStatus::Cancelled,
                StatusReply::Finished(response) => match decode_result(&method, Ok(response)) {
                    Ok(value) => RequestStatus::Finished(Ok(value)),
                    Err(CallError::App(error)) => RequestStatus::Finished(Err(error)),
                    Err(CallError::Status(status) | CallError::OutcomeUnknown(status)) => {
                        return Err(status.into());
                    }
                },
            })
        }
    }
}
