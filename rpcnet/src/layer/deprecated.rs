//! The names that this module had in release 0.1.

#[doc(hidden)]
pub use super::TraceableRequest as AnyCall;

#[doc(hidden)]
pub use super::CallInvokerExt as CallerExt;

#[doc(hidden)]
#[deprecated(note = "use `ResponseFuture`")]
pub type Answering = super::ResponseFuture;

#[doc(hidden)]
#[deprecated(note = "use `InvokerService`")]
pub type Carry<C> = super::InvokerService<C>;

#[doc(hidden)]
#[deprecated(note = "use `LayeredInvoker`")]
pub type Layered<S> = super::LayeredInvoker<S>;

#[doc(hidden)]
#[deprecated(note = "use `ClientRequest`")]
pub type Outgoing = super::ClientRequest;

#[doc(hidden)]
#[deprecated(note = "use `RouterService`")]
pub type Serve = super::RouterService;

#[doc(hidden)]
#[deprecated(note = "use `ServerRequest`")]
pub type ServerCall = super::ServerRequest;
