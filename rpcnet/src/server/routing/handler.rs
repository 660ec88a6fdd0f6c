//! Handlers: functions from encoded arguments to a future of the encoded response.

use std::{pin::Pin, sync::Arc};

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

use crate::{
    base::{AppError, Executed, Reason, ResponseKind, Sentence, Status},
    call::{Context, Response},
    codec::{Codec, Codecs, named_to_json},
    server::admission::RunPermit,
    streaming::Streaming,
    wire::Reservation,
};

/// A call at the server, from its arrival until its handler has stopped.
pub(crate) struct ReceivedRequest {
    pub(crate) context: Context,
    /// The encoded arguments, without the stream. Empty after they were decoded.
    pub(crate) payload: Bytes,
    /// The encoded items of the client's stream.
    pub(crate) items: Option<Streaming<Bytes>>,
    /// The codecs that the response can have. The dispatcher removes those that the client or a store cannot read.
    pub(crate) response_codecs: Codecs,
    pub(crate) permits: CallPermits,
}

impl ReceivedRequest {
    /// Returns the error of a keyed call whose arguments have a value that the method would ignore.
    #[inline]
    pub(crate) fn unknown_field_error(&self) -> Option<&Status> {
        self.permits.refusal.as_ref().filter(|refusal| Sentence::UnknownField.is_in(refusal))
    }
}

/// Returns arguments in the named codec as JSON, for layers and untyped handlers. Adds its size to `memory`.
pub(crate) fn arguments_as_json(payload: &[u8], memory: &mut Reservation) -> Result<Bytes, Status> {
    let json = named_to_json(payload).map_err(|error| {
        let message = format!("cannot decode the arguments of {} bytes: {error}", payload.len());
        Status::new(Reason::UndecodableArguments, Executed::No, message)
    })?;

    memory.grow_decoded(json.len())?;
    Ok(json)
}

/// Counts a call towards the limits of its connection and its server until it is dropped.
#[derive(Debug, Default)]
pub(crate) struct CallPermits {
    pub(crate) memory: Reservation,
    pub(crate) server: Option<RunPermit>,
    /// Why a keyed call is not admitted. It still gets a recorded result.
    pub(crate) refusal: Option<Status>,
    pub(crate) _connection: Option<OwnedSemaphorePermit>,
}

/// The future of a handler for one call.
pub(crate) type HandlerFuture = Pin<Box<dyn Future<Output = Result<Response, Status>> + Send>>;

/// The implementation of a method, as the server calls it.
pub(crate) trait Handler: Send + Sync + 'static {
    /// Decodes the arguments and returns the future that runs the method.
    ///
    /// The method must not run before the future is first polled, and not at all if this returns an error.
    fn handle(&self, request: &mut ReceivedRequest) -> Result<HandlerFuture, Status>;
}

impl std::fmt::Debug for dyn Handler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Handler")
    }
}

struct UntypedHandler<F>(Arc<F>);

/// Creates the handler of an untyped method, for [`Server::register`](crate::Server::register).
pub(crate) fn untyped_handler<F, Fut>(function: F) -> Arc<dyn Handler>
where
    F: Fn(Bytes) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Bytes, AppError>> + Send + 'static,
{
    Arc::new(UntypedHandler(Arc::new(function)))
}

impl<F, Fut> Handler for UntypedHandler<F>
where
    F: Fn(Bytes) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Bytes, AppError>> + Send + 'static,
{
    fn handle(&self, request: &mut ReceivedRequest) -> Result<HandlerFuture, Status> {
        let codec = if request.response_codecs.bincode { Codec::Bincode } else { Codec::Json };
        let payload = std::mem::take(&mut request.payload);
        let function = Arc::clone(&self.0);
        Ok(Box::pin(async move {
            // The function is called here, and not earlier, because it is code of the user: it must run in the call's context.
            match function(payload).await {
                Ok(bytes) => Ok(Response::new(ResponseKind::Ok, bytes)),
                Err(error) => {
                    Ok(Response::new(ResponseKind::AppError, codec.encode(&error).unwrap_or_default()))
                }
            }
        }))
    }
}
