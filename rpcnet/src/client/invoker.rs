//! The interface between a generated client and the channel that sends its calls.

use crate::{
    base::Status,
    call::{CallOptions, Request, Response, SentRequests},
    codec::Codecs,
    descriptor::MethodLayout,
    telemetry::span::Destination,
};

/// Sends encoded calls and returns their responses.
///
/// Every generated client is generic over a `CallInvoker`. So the same client can call one server
/// ([`Channel`](crate::Channel)), a cluster (`rpcnet_cluster::ResilientClient`) or a service in the same process
/// ([`InProcessChannel`](crate::InProcessChannel)). An implementation must ensure that:
///
/// - the future completes by the [deadline](Request::deadline) of the call, even if the server does not respond;
/// - a [`Status`] has [`Executed::No`](crate::Executed::No) only if the method certainly did not run;
/// - a call that may have run is retried only if its [`Idempotency`](crate::Idempotency) allows it;
/// - dropping the future cancels the call.
///
/// The future completes with the response of the method. The streams of the call can continue after that.
///
/// An invoker that wraps another one must await it in the same task, and edit the request's options instead of replacing them.
/// Suppose that a handler calls a payment service through your invoker, and that service marks its error as not executed. The mark
/// returns through the task, or through the options if the call is a step. After a `tokio::spawn`, or with new [`CallOptions`], the
/// handler misses it and treats the error as final. A keyed handler then records that error, and each retry gets it.
///
/// ```
/// use rpcnet::{CallInvoker, Codec, Request, Response, ResponseKind, Status, rpc_trait};
///
/// #[rpc_trait]
/// trait Stock {
///     async fn count(&self, product: String) -> rpcnet::Result<u64>;
/// }
///
/// /// Responds to every call with the number 7, for tests.
/// #[derive(Clone)]
/// struct FixedResponse;
///
/// impl CallInvoker for FixedResponse {
///     async fn invoke(&self, _: Request) -> Result<Response, Status> {
///         Ok(Response::new(ResponseKind::Ok, Codec::Bincode.encode(&7_u64).unwrap()))
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// assert_eq!(StockClient::new(FixedResponse).count("lamp".into()).await.unwrap(), 7);
/// # }
/// ```
pub trait CallInvoker: Clone + Send + Sync + 'static {
    /// Sends a call and returns its response.
    fn invoke(&self, request: Request) -> impl Future<Output = Result<Response, Status>> + Send;

    /// Returns the options that apply where a call sets none. Layers need them to compute the deadline of a call.
    fn default_options(&self) -> CallOptions {
        CallOptions::new()
    }

    /// Returns the codecs in which a generated client encodes its next call of a method, or any call. Not part of the API.
    #[doc(hidden)]
    fn codecs(&self, _method: Option<&MethodLayout>) -> Codecs {
        Codecs::WITHOUT_NAMED
    }

    /// Returns whether the `payload` of a request may lack its large `Bytes`. Must be false if code of the user can see the request.
    /// Not part of the API.
    #[doc(hidden)]
    fn accepts_attachments(&self) -> bool {
        false
    }

    /// Returns the request ids that this invoker has sent, for the errors of its layers. Not part of the API.
    #[doc(hidden)]
    fn sent_requests(&self) -> SentRequests {
        SentRequests::default()
    }

    /// Returns where the calls go, for the spans of `TraceLayer`. Not part of the API.
    #[doc(hidden)]
    fn destination(&self) -> Destination {
        Destination::Unknown
    }
}
