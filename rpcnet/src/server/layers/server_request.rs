//! A call as the layers of a server see it.

use std::{
    pin::pin,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    expiry::{end_at_expiry, expiry_code},
    trail::{Trail, omitted_arguments_error},
};
use crate::{
    base::{Code, Executed, Reason, Status, align_start, time::saturating_add},
    call::{Context, ExecutionTracker, Response, Verb},
    codec::Codec,
    descriptor::{CallKind, MethodDescriptor},
    server::routing::{
        handler::{HandlerFuture, ReceivedRequest, arguments_as_json},
        route::Route,
    },
    transport::Identity,
    wire::Reservation,
};

/// Starts a call that all layers of a stack have passed on.
pub(super) type Next =
    Arc<dyn Fn(&Arc<Route>, ReceivedRequest) -> Result<HandlerFuture, Status> + Send + Sync>;

/// The occasion on which a call passes through layers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    /// An ordinary call has arrived.
    Arrival,
    /// An ordinary call has left the queue, and is in the layers of `layer_once`.
    Admitted,
    Query,
}

/// A call that passes through the layers of a server.
///
/// The server has found the method and checked the rules of [`ServerBuilder::allow`](crate::ServerBuilder::allow). The arguments
/// are not decoded yet.
///
/// A layer can pass the call on or drop it, but not create one: this is how RpcNet knows [whether the call was passed
/// on](crate::layer#errors-of-layers).
pub struct ServerRequest {
    pub(super) route: Arc<Route>,
    pub(super) request: ReceivedRequest,
    /// The memory of `request`, to which [`payload`](Self::payload) can add.
    memory: Mutex<Reservation>,
    /// Set when a layer reads the arguments. Contains their JSON if they are in the named codec.
    shown_payload: OnceLock<Box<Result<Bytes, Status>>>,
    credentials_expire_at: Option<Instant>,
    pub(crate) tracker: ExecutionTracker,
    /// The number of times that the layers have set the identity.
    identity_count: usize,
    pub(super) pass: Pass,
    /// Only keyed calls and queries have one.
    pub(super) trail: Option<Arc<Trail>>,
    next: Next,
}

impl ServerRequest {
    pub(super) fn new(route: Arc<Route>, mut request: ReceivedRequest, pass: Pass, next: Next) -> Self {
        let memory = Mutex::new(std::mem::take(&mut request.permits.memory));
        Self {
            route,
            request,
            memory,
            shown_payload: OnceLock::new(),
            credentials_expire_at: None,
            tracker: ExecutionTracker::new(None),
            identity_count: 0,
            pass,
            trail: None,
            next,
        }
    }

    /// Returns the full name of the method: `Orders/count`, or the name of an untyped handler. If the client called the method by
    /// an alias, this is still the current name, and so it is for the `start` of a durable method. The registry feed of an `App` has the name `rpcnet/members`, whose data it returns.
    pub fn method(&self) -> &str {
        self.route.name_in_layers.unwrap_or(&self.route.name)
    }

    /// Returns the description of the method, or `None` for an untyped handler and for the methods `rpcnet/*`.
    pub fn descriptor(&self) -> Option<&'static MethodDescriptor> {
        // A layer that lets anonymous clients read must not open the list of members to them.
        self.route.method.filter(|_| !self.route.name.starts_with("rpcnet/")).map(|method| method.descriptor)
    }

    /// Returns the directions in which the method streams.
    pub fn kind(&self) -> CallKind {
        self.route.method.map(|method| method.descriptor.kind).unwrap_or_default()
    }

    /// Returns the context of the call: the caller, the deadline, the metadata and the trace.
    ///
    /// It is cancelled if the client gives up before the layers return a response. Code that a layer calls can also get it from
    /// [`Context::current`].
    pub fn context(&self) -> &Context {
        &self.request.context
    }

    /// Returns whether this is a query: a cluster client asks for the record of a keyed call that it will send to another worker, or
    /// a client asks for the [status](crate::DurableCalls::status) of a durable request. The latter lacks the arguments of the method.
    ///
    /// A query never runs the method. Authenticate it like a call, but do not count it or use up its nonce. The layers of
    /// [`ServerBuilder::layer_once`](crate::ServerBuilder::layer_once) get no queries.
    pub fn is_query(&self) -> bool {
        self.pass == Pass::Query || self.route.verb(self.context().head().method) == Some(Verb::Status)
    }

    /// Sets the identity of the caller, after a layer has authenticated it, for example by a token. Replaces the identity that the
    /// transport has verified.
    ///
    /// [`Context::identity`] returns it in the inner layers and in the handler. The request ids of keyed calls belong to this
    /// identity: the same id from another caller is another request. So use a name that stays the same when the caller renews its
    /// credentials, such as the subject of a token and not the token. [Access rules](crate::ServerBuilder::allow) are checked
    /// earlier, and apply to the identity from the transport. Only an `App` without TLS applies them to this identity, if the call
    /// has no other.
    ///
    /// ```
    /// use rpcnet::{Executed, Identity, Reason, Server, Status, layer::AuthorizeLayer};
    ///
    /// # fn verify(token: &str) -> Option<String> { token.strip_prefix("Bearer signed-").map(str::to_owned) }
    /// let authenticate = AuthorizeLayer::new(|request| {
    ///     let token = request.context().metadata().get("authorization");
    ///     let Some(subject) = token.and_then(verify) else {
    ///         return Err(Status::new(Reason::Unauthenticated, Executed::No, "missing or invalid token"));
    ///     };
    ///     request.set_identity(Identity::new(subject));
    ///     Ok(())
    /// });
    /// let server = Server::builder().layer(authenticate);
    /// ```
    pub fn set_identity(&mut self, identity: Identity) {
        self.identity_count += 1;
        if let Some(trail) = &self.trail {
            trail.marks().identities.push(identity.clone());
        }
        self.request.context.set_identity(identity);
    }

    /// States that the caller's credentials are valid for this time. The streams of the call then end with
    /// [`Reason::Unauthenticated`](crate::Reason::Unauthenticated). A resumable one continues with a new call, which passes the layers
    /// of the client and the server again. Default: a stream outlives its credentials. The earliest of several times counts.
    ///
    /// ```
    /// // A revoked token loses its streams within a minute.
    /// let recheck = rpcnet::layer::AuthorizeLayer::new(|request| {
    ///     request.set_credentials_lifetime(std::time::Duration::from_secs(60));
    ///     Ok(())
    /// });
    /// ```
    pub fn set_credentials_lifetime(&mut self, lifetime: Duration) {
        let at = saturating_add(tokio::time::Instant::now().into_std(), lifetime);
        self.credentials_expire_at = Some(self.credentials_expire_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Returns the encoded arguments, in bincode or JSON.
    ///
    /// Arguments in [`Codec::Named`] are converted to JSON. If they are invalid, so is the JSON, and the method does not run. The
    /// response to a call whose arguments a layer has read is in bincode or JSON too.
    ///
    /// The query before a large keyed call first has empty JSON. If a layer reads it, the client repeats the query with the arguments.
    pub fn payload(&self) -> &Bytes {
        static INVALID_JSON: Bytes = Bytes::from_static(Codec::JSON_PREFIX);

        let shown = &**self.shown_payload.get_or_init(|| self.convert_payload());
        shown.as_ref().unwrap_or(&INVALID_JSON)
    }

    fn convert_payload(&self) -> Box<Result<Bytes, Status>> {
        let ReceivedRequest { context, payload, .. } = &self.request;
        if let Some(trail) =
            self.trail.as_ref().filter(|_| self.pass == Pass::Query && payload == Codec::JSON_PREFIX)
        {
            trail.marks().lacks_arguments = true;
            return Box::new(Err(omitted_arguments_error()));
        }

        let has_codec = self.route.method.is_some() || context.head().fingerprint != 0;

        let is_named = has_codec && Codec::of_message(payload) == Codec::Named;
        Box::new(if is_named {
            arguments_as_json(payload, &mut self.memory.lock())
        } else {
            Ok(align_start(payload.clone()))
        })
    }

    /// Returns the codec of the [payload](Self::payload).
    pub fn codec(&self) -> Codec {
        Codec::of_message(self.payload())
    }

    /// Continues the call after all layers have passed it on.
    pub(super) async fn run(self) -> Result<Response, Status> {
        let (tracker, call) = self.into_call()?;
        // Pinned, so that the future of `track` needs no room for a copy.
        tracker.track(pin!(call)).await
    }

    /// Returns the future that passes the call on. Not `async`, because its variables would take memory until the call ends.
    fn into_call(self) -> Result<(ExecutionTracker, impl Future<Output = Result<Response, Status>>), Status> {
        self.check_identity()?;
        let Self { route, mut request, memory, shown_payload, tracker, next, .. } = self;

        request.permits.memory = memory.into_inner();
        if let Some(converted) = shown_payload.into_inner() {
            (*converted)?;
            request.response_codecs.named = false;
        }

        // A layer can cancel the handler and continue, for example after its own timeout.
        request.context = request.context.fork(request.context.deadline());
        // The response stream and the tasks of the handler run outside the span of the layers, but it is still their parent.
        #[cfg(feature = "otel")]
        if let Some(trace) = crate::base::otel::current_trace() {
            request.context.set_trace(trace);
        }

        let expiry = self.credentials_expire_at.map(|at| (at, expiry_code(&request.context)));
        request.items = end_at_expiry(request.items, expiry);
        let call = async move {
            let response = next(&route, request)?.await?;
            Ok(Response { items: end_at_expiry(response.items, expiry), ..response })
        };
        Ok((tracker, call))
    }

    /// Records that the layers have passed the call on, and checks the identity that they have set.
    fn check_identity(&self) -> Result<(), Status> {
        let context = self.context();
        if let Some(trail) = &self.trail {
            trail.marks().has_passed = true;
        }

        if self.identity_count > 0 && self.pass == Pass::Admitted {
            // Queries would look for the record of another caller.
            let message = "call rejected: a layer of `layer_once` has set the identity; add it with `ServerBuilder::layer`";
            return Err(Status::with_code(
                Code::FailedPrecondition,
                Reason::Unspecified,
                Executed::No,
                message,
            ));
        }
        if self.identity_count > 0
            && let Some(trail) = &self.trail
        {
            trail.count_identities(context, self.route.id, self.identity_count);
        }

        if context.connection_identity().is_none() {
            self.route.authorize_after_layers(context.identity())?;
        }
        Ok(())
    }
}

impl std::fmt::Debug for ServerRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServerRequest").field("method", &self.method()).finish_non_exhaustive()
    }
}
