//! Typed methods as handlers: decodes their arguments and encodes their responses. The generated servers use this.

use std::sync::Arc;

use tokio::sync::{Semaphore, SemaphorePermit};

use super::{
    handler::{Handler, HandlerFuture, ReceivedRequest},
    resumable::{mark_error_of_relay, start_position},
    versions::{undecodable_arguments, unknown_fields_in_handler},
};
use crate::{
    base::{Executed, Payload, Reason, ResponseKind, Status},
    call::{Context, KeyedExecution, Response},
    codec::{CodecError, Codecs, DecodedBytes},
    descriptor::{MethodLayout, ServiceDescriptor},
    method::{Encoded, Marshaller, Method},
    server::admission::RunPermit,
};

/// A service that a [`Server`](crate::Server) can serve. `#[rpc_trait]` implements it for the generated type `XServer`.
///
/// ```
/// use rpcnet::{Service, rpc_trait};
///
/// #[rpc_trait]
/// trait Greeter {
///     async fn greet(&self, name: String) -> rpcnet::Result<String>;
/// }
///
/// struct English;
///
/// impl Greeter for English {
///     async fn greet(&self, name: String) -> rpcnet::Result<String> {
///         Ok(format!("hello, {name}"))
///     }
/// }
///
/// assert_eq!(GreeterServer::new(English).descriptor().name, "Greeter");
/// ```
pub trait Service: Send + Sync + 'static {
    /// Returns the description of the service: its name and its methods.
    fn descriptor(&self) -> &'static ServiceDescriptor;

    /// Returns the methods of the service with their handlers.
    fn routes(self) -> Routes;
}

/// The methods of a service with their handlers. Generated code creates it.
#[derive(Debug)]
pub struct Routes {
    pub(crate) methods: Vec<(&'static MethodLayout, Arc<dyn Handler>)>,
}

impl Routes {
    /// Creates an empty list with capacity for the methods of `service`.
    pub fn new(service: &'static ServiceDescriptor) -> Self {
        Self { methods: Vec::with_capacity(service.methods.len()) }
    }

    /// Adds an asynchronous method. `run` receives the service, the context of the call and the decoded arguments.
    #[must_use]
    pub fn method<S, A, T, E, F, Fut>(mut self, method: Method<A, T, E>, service: &Arc<S>, run: F) -> Self
    where
        S: Send + Sync + 'static,
        A: 'static,
        T: 'static,
        E: 'static,
        F: Fn(Arc<S>, Context, A) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<T, E>> + Send + 'static,
    {
        let service = Arc::clone(service);
        self.methods.push((method.layout, Arc::new(AsyncHandler { method, service, run })));
        self
    }

    /// Adds the undo of the last method, which has the same arguments.
    #[must_use]
    pub fn undo<S, A, T, E, F, Fut>(mut self, method: Method<A, T, E>, service: &Arc<S>, run: F) -> Self
    where
        S: Send + Sync + 'static,
        A: 'static,
        T: 'static,
        E: 'static,
        F: Fn(Arc<S>, Context, A) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), E>> + Send + 'static,
    {
        let (layout, first) = self.methods.pop().expect("the generated code has added the method");
        let undo = AsyncHandler { method, service: Arc::clone(service), run };

        self.methods.push((layout, Arc::new(HandlerWithUndo { first, undo })));
        self
    }

    /// Adds a method that blocks its thread. It runs on a thread of tokio's pool for blocking code. At most 256 such methods run
    /// at once in a process.
    #[must_use]
    pub fn blocking<S, A, T, E, F>(mut self, method: Method<A, T, E>, service: &Arc<S>, run: F) -> Self
    where
        S: Send + Sync + 'static,
        A: Send + 'static,
        T: Send + 'static,
        E: Send + 'static,
        F: Fn(Arc<S>, Context, A) -> Result<T, E> + Send + Sync + 'static,
    {
        let (service, run) = (Arc::clone(service), Arc::new(run));
        self.methods.push((method.layout, Arc::new(BlockingHandler { method, service, run })));
        self
    }
}

struct AsyncHandler<S, A, T, E, F> {
    method: Method<A, T, E>,
    service: Arc<S>,
    run: F,
}

impl<S, A, T, E, F, Fut> Handler for AsyncHandler<S, A, T, E, F>
where
    S: Send + Sync + 'static,
    A: 'static,
    T: 'static,
    E: 'static,
    F: Fn(Arc<S>, Context, A) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<T, E>> + Send + 'static,
{
    fn handle(&self, request: &mut ReceivedRequest) -> Result<HandlerFuture, Status> {
        let arguments = decode_arguments(self.method.layout, self.method.arguments, request)?;

        // `const`, so that only one branch is compiled.
        if const { size_of::<Fut>() <= SMALL_FUTURE_MAX } {
            Ok(self.respond_from_small(request, arguments))
        } else {
            Ok(self.respond_from_large(request, arguments))
        }
    }
}

/// The maximum size of a method's future that is copied into the future of its response. That saves an allocation. A larger one is
/// boxed where it is created: each copy of a large future is on the stack, and several of them could overflow it.
const SMALL_FUTURE_MAX: usize = 4 << 10;

impl<S, A, T, E, F, Fut> AsyncHandler<S, A, T, E, F>
where
    A: 'static,
    T: 'static,
    E: 'static,
    F: Fn(Arc<S>, Context, A) -> Fut,
    Fut: Future<Output = Result<T, E>> + Send + 'static,
{
    fn respond_from_small(&self, request: &ReceivedRequest, arguments: A) -> HandlerFuture {
        let (method, codecs) = (self.method, request.response_codecs);
        let future = (self.run)(Arc::clone(&self.service), request.context.clone(), arguments);
        Box::pin(async move { encode_response(codecs, method, future.await) })
    }

    fn respond_from_large(&self, request: &ReceivedRequest, arguments: A) -> HandlerFuture {
        let (method, codecs) = (self.method, request.response_codecs);
        let future = Box::pin((self.run)(Arc::clone(&self.service), request.context.clone(), arguments));
        Box::pin(async move { encode_response(codecs, method, future.await) })
    }
}

struct HandlerWithUndo<S, A, T, E, F> {
    first: Arc<dyn Handler>,
    undo: AsyncHandler<S, A, T, E, F>,
}

impl<S, A, T, E, F, Fut> Handler for HandlerWithUndo<S, A, T, E, F>
where
    S: Send + Sync + 'static,
    A: 'static,
    T: 'static,
    E: 'static,
    F: Fn(Arc<S>, Context, A) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<(), E>> + Send + 'static,
{
    fn handle(&self, request: &mut ReceivedRequest) -> Result<HandlerFuture, Status> {
        if !request.context.running_request().is_some_and(KeyedExecution::is_undo) {
            return self.first.handle(request);
        }

        let (method, codecs) = (self.undo.method, request.response_codecs);
        let arguments = decode_arguments(method.layout, method.arguments, request)?;
        let undo =
            Box::pin((self.undo.run)(Arc::clone(&self.undo.service), request.context.clone(), arguments));

        Ok(Box::pin(async move {
            match undo.await {
                Ok(()) => Ok(Response::new(ResponseKind::Ok, Vec::new())),
                Err(error) => encode_response(codecs, method, Err(error)),
            }
        }))
    }
}

/// The maximum number of blocking methods that run at once in a process. Tokio's pool has 512 threads by default and also resolves
/// names and reads files. Blocking methods must not occupy all of them: they could wait for calls that need a name.
pub(crate) const BLOCKING_CALLS_MAX: usize = 256;

static BLOCKING_CALLS: Semaphore = Semaphore::const_new(BLOCKING_CALLS_MAX);

struct BlockingHandler<S, A, T, E, F> {
    method: Method<A, T, E>,
    service: Arc<S>,
    run: Arc<F>,
}

impl<S, A, T, E, F> Handler for BlockingHandler<S, A, T, E, F>
where
    S: Send + Sync + 'static,
    A: Send + 'static,
    T: Send + 'static,
    E: Send + 'static,
    F: Fn(Arc<S>, Context, A) -> Result<T, E> + Send + Sync + 'static,
{
    fn handle(&self, request: &mut ReceivedRequest) -> Result<HandlerFuture, Status> {
        let (method, codecs, context) = (self.method, request.response_codecs, request.context.clone());
        let arguments = decode_arguments(method.layout, method.arguments, request)?;
        let (service, run) = (Arc::clone(&self.service), Arc::clone(&self.run));
        // The thread continues if the call is cancelled, so it has to hold the permits.
        let permits = std::mem::take(&mut request.permits);
        let waiting = context.clone();
        let work = move |blocking_permit: SemaphorePermit<'static>| {
            let (mut permits, _blocking_permit) = (permits, blocking_permit);
            // The client may have given up while the call was waiting for a thread.
            if context.is_cancelled() {
                permits.server.iter_mut().for_each(RunPermit::handle_dropped);
                return None;
            }

            let result = context.enter(|| run(service, context.clone(), arguments));
            Some((result, permits.server.take(), context))
        };
        Ok(Box::pin(async move {
            // A write is not dropped with its call, but expires like any other until it has a thread.
            let permit = tokio::select! {
                biased;
                permit = BLOCKING_CALLS.acquire() => permit.expect("the semaphore is never closed"),
                () = waiting.cancelled() => return Err(cancelled_without_thread()),
            };
            let span = tracing::Span::current();
            match tokio::task::spawn_blocking(move || span.in_scope(|| work(permit))).await {
                Ok(Some((result, permit, context))) => {
                    let mut response = encode_response(codecs, method, result)?;
                    permit.into_iter().for_each(|permit| permit.pass_place_to(&mut response, &context));
                    Ok(response)
                }
                Ok(None) => Err(cancelled_without_thread()),
                Err(error) => match error.try_into_panic() {
                    Ok(panic) => std::panic::resume_unwind(panic),
                    Err(_) => Err(Status::new(
                        Reason::Draining,
                        Executed::No,
                        "call rejected: the server's runtime is shutting down",
                    )),
                },
            }
        }))
    }
}

fn cancelled_without_thread() -> Status {
    let message = "call rejected: it was cancelled while it was waiting for a thread";
    Status::new(Reason::DeadlineExceeded, Executed::No, message)
}

fn decode_arguments<A>(
    method: &'static MethodLayout,
    marshaller: Marshaller<A, MethodLayout>,
    request: &mut ReceivedRequest,
) -> Result<A, Status> {
    let unknown = unknown_fields_in_handler(method, request);
    let decoded = DecodedBytes::start();
    match (marshaller.decode)(method, &request.payload, request.items.take(), unknown) {
        Ok(arguments) => {
            request.permits.memory.grow_decoded(decoded.count().saturating_sub(request.payload.len()))?;
            Ok(arguments)
        }
        Err(error) => Err(undecodable_arguments(method, request, &error)),
    }
}

/// Encodes the result of a method. An `AppError` is marked as such, so that clients which call the method without its types can
/// decode it.
fn encode_response<A, T, E>(
    codecs: Codecs,
    method: Method<A, T, E>,
    result: Result<T, E>,
) -> Result<Response, Status> {
    let layout = method.layout;
    match result {
        Ok(value) => create_response(layout, ResponseKind::Ok, (method.ok.encode)(&layout.ok, codecs, value)),
        Err(error) => {
            let kind =
                if method.err_is_app_error { ResponseKind::AppError } else { ResponseKind::TypedError };
            encode_error(layout, kind, codecs, method.err, error)
        }
    }
}

/// The methods with one error type share this code.
fn encode_error<E>(
    method: &'static MethodLayout,
    kind: ResponseKind,
    codecs: Codecs,
    marshaller: Marshaller<E>,
    error: E,
) -> Result<Response, Status> {
    mark_error_of_relay(method.descriptor);

    // A connection sends attachments only with a value.
    let codecs = Codecs { attachments: false, ..codecs };
    create_response(method, kind, (marshaller.encode)(&method.err, codecs, error))
}

fn create_response(
    method: &'static MethodLayout,
    kind: ResponseKind,
    encoded: Result<Encoded, CodecError>,
) -> Result<Response, Status> {
    let Encoded { mut payload, attachments, mut items } = encoded.map_err(|error| {
        let message = format!("cannot encode the response: {error}");
        Status::new(Reason::Unencodable, Executed::Yes, message)
    })?;

    if let Some(position) = items.as_mut().and_then(|items| start_position(method.descriptor, items)) {
        payload = position;
    }
    if !attachments.is_empty() {
        match Context::current() {
            Some(context) => context.response_extras().attachments = attachments,
            None => payload = Payload { copied: &payload, attachments: &attachments }.to_contiguous(),
        }
    }
    Ok(Response { kind, payload, items })
}

#[cfg(test)]
mod tests;
