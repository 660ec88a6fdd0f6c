//! Options of a single call.

use std::{
    hash::Hash,
    num::NonZeroU32,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{Context, DeadlineOrigin, Verb, peer::origin_of, step_call::StepCall};
use crate::{
    base::{
        Attachment, Executed, Metadata, MethodId, OnBehalfOf, Priority, QueueTerms, Reason, ResumeMark,
        Status, TraceContext,
        trace_state::{TRACE_STATE, TraceParent},
    },
    codec::{Codecs, plain::route_key},
    descriptor::Idempotency,
    schema::MethodSchema,
    transport::Identity,
};

/// Options of a call. An option that is not set is taken from the client, then from the defaults.
///
/// ```
/// use std::time::Duration;
/// use rpcnet::CallOptions;
///
/// let options = CallOptions::new().timeout(Duration::from_millis(50)).idempotent(true);
/// assert_eq!(options.get_timeout(), Some(Duration::from_millis(50)));
/// ```
///
/// The setters have the plain names, so the getters begin with `get_`, as in [`std::process::Command`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct CallOptions {
    timeout: Option<Duration>,
    named_codec: Option<bool>,
    priority: Option<Priority>,
    /// Rarely used options, behind a pointer because options are copied with every call. `None` if none of them is set.
    extra: Option<Arc<ExtraOptions>>,
}

/// The rarely used options. Each field except `internal` has a public setter of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct ExtraOptions {
    inherit_deadline: Option<bool>,
    idempotent: Option<bool>,
    metadata: Option<Arc<Metadata>>,
    trace: Option<TraceContext>,
    wait_for_ready: Option<bool>,
    first_sent_at: Option<Instant>,
    on_behalf_of: Option<OnBehalfOf>,
    internal: InternalOptions,
}

/// The values that the crates of RpcNet attach to a call. Users can neither set nor read them directly.
///
/// They are in the options, because layers pass the options on, also to another task, and because a new field
/// in [`Request`](super::Request) would break the programs that construct one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct InternalOptions {
    /// A parent with its `tracestate`. It stays here if `trace` is replaced by a span of the same trace.
    inherited_parent: Option<TraceParent>,
    /// Whether [`HttpCaller::add_to`](super::HttpCaller::add_to) has written the HTTP client in the metadata.
    names_http_caller: bool,
    /// The hash of the first caller in a chain of calls. Origins take turns in the queue of a server.
    origin: Option<NonZeroU32>,
    /// The mark of a call whose client resumes its stream.
    resume_mark: Option<ResumeMark>,
    /// The hash of the argument that `#[rpc(route)]` names. A cluster client selects the worker by it.
    route_key: Option<u64>,
    /// The link to the step that makes the call.
    step: Option<Arc<StepCall>>,
    /// The verb of the call, and the id of its durable method.
    verb: Option<(Verb, MethodId)>,
    /// The large `Bytes` of the arguments.
    attachments: Option<Arc<[Attachment]>>,
}

impl ExtraOptions {
    /// Returns these options, with unset ones taken from `base`.
    fn or(&self, base: &Self) -> Self {
        let has_own_metadata = self.metadata.is_some();

        Self {
            inherit_deadline: self.inherit_deadline.or(base.inherit_deadline),
            idempotent: self.idempotent.or(base.idempotent),
            metadata: self.metadata.as_ref().or(base.metadata.as_ref()).cloned(),
            trace: self.trace.or(base.trace),
            wait_for_ready: self.wait_for_ready.or(base.wait_for_ready),
            first_sent_at: self.first_sent_at.or(base.first_sent_at),
            on_behalf_of: self.on_behalf_of.as_ref().or(base.on_behalf_of.as_ref()).cloned(),
            internal: self.internal.or(&base.internal, has_own_metadata),
        }
    }
}

impl InternalOptions {
    /// Returns these values, with unset ones taken from `base`. `has_own_metadata` is false if the call also
    /// takes its metadata from the options of `base`.
    fn or(&self, base: &Self, has_own_metadata: bool) -> Self {
        // The mark stays with the metadata for which it was set.
        let names_http_caller =
            if has_own_metadata { self.names_http_caller } else { base.names_http_caller };

        Self {
            inherited_parent: self.inherited_parent.as_ref().or(base.inherited_parent.as_ref()).cloned(),
            names_http_caller,
            origin: self.origin.or(base.origin),
            resume_mark: self.resume_mark.as_ref().or(base.resume_mark.as_ref()).cloned(),
            route_key: self.route_key.or(base.route_key),
            step: self.step.as_ref().or(base.step.as_ref()).cloned(),
            verb: self.verb.or(base.verb),
            attachments: self.attachments.as_ref().or(base.attachments.as_ref()).cloned(),
        }
    }
}

impl CallOptions {
    /// The timeout of a call that sets none and inherits none: 10 s.
    ///
    /// That is longer than any healthy call takes and shorter than a person waits. Without a timeout, a call to a host that
    /// vanished would hang for ever.
    pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

    /// Creates options that set nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Limits the time of the whole call, including all its attempts. Default: the timeout that the trait sets for the method,
    /// else [`TIMEOUT_DEFAULT`](Self::TIMEOUT_DEFAULT) for a unary call and no limit for a call with streams.
    ///
    /// `Duration::MAX` turns the timeout off. With zero, the call fails without being sent.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets whether a call that a handler makes ends at the latest at the deadline of the handler's own call. By default it
    /// does, unless it has streams and a timeout, or the handler is a write that runs to its end. The deadline of such a handler
    /// only extends the default timeout of its calls. Keyed and `no_cancel` handlers have no deadline.
    ///
    /// Turn it off for a stream that the handler passes to a background task.
    #[must_use]
    pub fn inherit_deadline(mut self, inherit: bool) -> Self {
        self.extra_mut().inherit_deadline = Some(inherit);
        self
    }

    /// Sets the priority of the call in the queue of a busy server. Default: the priority that the trait sets for the method, else
    /// that of the call whose handler makes this call, else [`Priority::Normal`].
    #[must_use]
    pub fn priority(mut self, priority: Priority) -> Self {
        self.priority = Some(priority);
        self
    }

    /// Marks an untyped call as safe to retry. Calls through a generated client ignore this option: the trait marks its
    /// methods with `#[rpc(idempotent)]`. A typed method needs that attribute at the server too, or a cancelled attempt continues there.
    #[must_use]
    pub fn idempotent(mut self, idempotent: bool) -> Self {
        self.extra_mut().idempotent = Some(idempotent);
        self
    }

    /// Sets the metadata that travels with the call. Replaces metadata that was set before.
    #[must_use]
    pub fn metadata(mut self, metadata: Metadata) -> Self {
        self.extra_mut().metadata = Some(Arc::new(metadata));
        self
    }

    /// Makes the call for `caller`, whom this program has authenticated. The server then treats it as a call of `caller`: in
    /// [`Context::identity`], in its access rules, for request ids and in its queue. The calls of a handler never inherit this.
    ///
    /// The call fails without running unless the server lists this client in
    /// [`allow_on_behalf`](crate::ServerBuilder::allow_on_behalf), and the name has 1 to 2048 bytes without control characters. A
    /// service in the same process accepts each name.
    ///
    /// ```
    /// use rpcnet::{Identity, prelude::*};
    ///
    /// #[rpc_trait]
    /// trait Videos {
    ///     async fn owner(&self, ctx: Context) -> rpcnet::Result<String>;
    /// }
    ///
    /// struct Library;
    ///
    /// impl Videos for Library {
    ///     async fn owner(&self, ctx: Context) -> rpcnet::Result<String> {
    ///         Ok(ctx.identity().ok_or("no tenant")?.to_string())
    ///     }
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let for_acme = CallOptions::new().on_behalf_of(&Identity::new("acme"));
    /// assert_eq!(VideosClient::in_process(Library).with(for_acme).owner().await?, "acme");
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn on_behalf_of(mut self, caller: &Identity) -> Self {
        let extra = self.extra_mut();
        extra.on_behalf_of = Some(OnBehalfOf::new(caller.as_str()));
        // A cluster client throttles each origin separately.
        extra.internal.origin = Some(origin_of(caller));
        self
    }

    #[inline]
    pub(crate) fn get_on_behalf_of(&self) -> Option<&OnBehalfOf> {
        self.extra.as_ref()?.on_behalf_of.as_ref()
    }

    #[inline]
    pub(crate) fn step(&self) -> Option<&Arc<StepCall>> {
        self.extra.as_ref()?.internal.step.as_ref()
    }

    pub(crate) fn set_step(&mut self, call: Arc<StepCall>) {
        self.extra_mut().internal.step = Some(call);
    }

    #[inline]
    pub(super) fn verb(&self) -> Option<(Verb, MethodId)> {
        self.extra.as_ref()?.internal.verb
    }

    pub(super) fn set_verb(&mut self, verb: Verb, method: MethodId) {
        self.extra_mut().internal.verb = Some((verb, method));
    }

    /// Sets the trace that the call belongs to. Default: with the feature `otel`, the current span; otherwise the trace of the call
    /// whose handler makes this call, if there is one.
    #[must_use]
    pub fn trace(mut self, trace: TraceContext) -> Self {
        self.extra_mut().trace = Some(trace);
        self
    }

    /// Sets whether a call through a [`Channel`](crate::Channel) waits for an unreachable server until its deadline. By default,
    /// it fails as soon as connecting fails. `rpcnet_cluster::ResilientClient` ignores this option and has a `ready_timeout`
    /// instead.
    #[must_use]
    pub fn wait_for_ready(mut self, wait: bool) -> Self {
        self.extra_mut().wait_for_ready = Some(wait);
        self
    }

    /// Marks a keyed call as a retry of a call that was first sent at `time`. Only needed for retries of another client, in
    /// this process or in an earlier one: a client knows its own calls.
    ///
    /// A server that started after `time`, or whose records do not reach back that far, rejects the call with
    /// [`DedupWindowExceeded`](crate::Reason::DedupWindowExceeded) instead of running it a second time.
    ///
    /// **If several servers share the address, for example behind a load balancer, they need a shared [store](crate::store).**
    /// Otherwise the retry can reach a server without a record of the call, which runs it again.
    #[must_use]
    pub fn first_sent_at(mut self, time: Instant) -> Self {
        self.extra_mut().first_sent_at = Some(time);
        self
    }

    /// Sets whether a generated client and its server use [`Codec::Named`](crate::Codec::Named) instead of JSON, where they cannot
    /// use bincode.
    ///
    /// By default they do, unless the call passes a [`CallInvoker`](crate::CallInvoker) or a client's layer from another crate.
    /// These can read the messages, and may expect only bincode and JSON. If they do not, turn this on for the generated client.
    #[must_use]
    pub fn named_codec(mut self, enabled: bool) -> Self {
        self.named_codec = Some(enabled);
        self
    }

    pub(crate) fn get_named_codec(&self) -> Option<bool> {
        self.named_codec
    }

    pub(crate) fn set_named_codec(&mut self, enabled: bool) {
        self.named_codec = Some(enabled);
    }

    /// Returns the codecs of a call with these options to an unknown server. For `rpcnet-cluster`.
    #[doc(hidden)]
    #[inline]
    pub fn codecs(&self) -> Codecs {
        Codecs { bincode: true, named: self.named_codec != Some(false), attachments: false }
    }

    /// Returns the attachments of the request that has these options.
    #[inline]
    pub(super) fn attachments(&self) -> &[Attachment] {
        self.extra.as_ref().and_then(|extra| extra.internal.attachments.as_deref()).unwrap_or_default()
    }

    pub(crate) fn set_attachments(&mut self, attachments: Option<Arc<[Attachment]>>) {
        self.extra_mut().internal.attachments = attachments;
    }

    /// Returns these options, with unset ones taken from `base`.
    #[must_use]
    #[inline]
    pub fn or(self, base: &Self) -> Self {
        let extra = match (self.extra, &base.extra) {
            (Some(own), Some(base)) if !Arc::ptr_eq(&own, base) => Some(Arc::new(own.or(base))),
            (own, base) => own.or_else(|| base.clone()),
        };
        Self {
            timeout: self.timeout.or(base.timeout),
            named_codec: self.named_codec.or(base.named_codec),
            priority: self.priority.or(base.priority),
            extra,
        }
    }

    /// Returns the deadline that a unary call inherits.
    fn inherited_deadline(&self) -> Option<Instant> {
        let now = tokio::time::Instant::now().into_std();
        Context::current()
            .filter(|parent| super::deadline::inherits_deadline(now, self, false, parent))?
            .deadline()
    }

    /// Adds to the status of a unary call that exceeded the default timeout or an inherited deadline how to change it. Returns
    /// any other status unchanged. For implementations of [`CallInvoker`](crate::CallInvoker), right after the call has failed.
    #[must_use]
    pub fn explain_deadline(&self, status: Status) -> Status {
        let now = tokio::time::Instant::now().into_std();
        let origin = match (self.inherited_deadline(), self.timeout) {
            (Some(inherited), _) if inherited <= now => DeadlineOrigin::Inherited,
            (None, None) => DeadlineOrigin::Default,
            _ => DeadlineOrigin::Timeout,
        };
        origin.explain(status)
    }

    /// Returns the trace of a call that starts now: its own, or the [default](Self::trace).
    pub fn current_trace(&self) -> Option<TraceContext> {
        let trace = self.extra(|extra| extra.trace);
        #[cfg(feature = "otel")]
        let trace = trace.or_else(crate::base::otel::current_trace);
        trace.or_else(|| Context::current()?.trace())
    }

    /// Returns [`current_trace`](Self::current_trace) with its `tracestate`: the metadata of this name, or else the state of the
    /// current span or call, if that is in the same trace.
    #[doc(hidden)]
    #[inline]
    pub fn current_parent(&self) -> Option<TraceParent> {
        self.current_trace().map(|context| TraceParent { context, state: self.trace_state(context) })
    }

    fn trace_state(&self, trace: TraceContext) -> Option<Arc<str>> {
        let state = self.get_metadata().and_then(|metadata| metadata.get(TRACE_STATE)).map(Arc::from);
        let state =
            state.or_else(|| self.extra(|extra| extra.internal.inherited_parent.clone())?.state_of(trace));
        #[cfg(feature = "otel")]
        let state = state.or_else(|| crate::base::otel::current_parent()?.state_of(trace));
        state.or_else(|| Context::current()?.trace_parent()?.state_of(trace))
    }

    /// Sets the trace and its state. For `rpcnet-http`.
    #[doc(hidden)]
    #[must_use]
    pub fn parent(mut self, parent: TraceParent) -> Self {
        let extra = self.extra_mut();
        extra.trace = Some(parent.context);
        extra.internal.inherited_parent = Some(parent);
        self
    }

    /// Announces that the client resumes the stream of the call. For `rpcnet-http`.
    #[doc(hidden)]
    #[must_use]
    pub fn resume_mark(mut self, mark: ResumeMark) -> Self {
        self.extra_mut().internal.resume_mark = Some(mark);
        self
    }

    /// Returns the mark of a call whose client resumes its stream. For `rpcnet-cluster` and `rpcnet-http`.
    #[doc(hidden)]
    #[inline]
    pub fn get_resume_mark(&self) -> Option<&ResumeMark> {
        self.extra.as_ref()?.internal.resume_mark.as_ref()
    }

    pub(crate) fn route_key(mut self, key: u64) -> Self {
        self.extra_mut().internal.route_key = Some(key);
        self
    }

    /// Adds the key in the JSON `arguments` if the method has `#[rpc(route)]`. For `rpcnet-http` and `rpcnet-cli`.
    #[doc(hidden)]
    pub fn routed(self, method: &MethodSchema, arguments: &[u8]) -> Result<Self, Status> {
        let Some((position, field)) = method.route_argument() else { return Ok(self) };

        let key =
            route_key::of_argument(arguments, position, |name| field.has_name(name)).map_err(|error| {
                let message = format!("cannot route by the argument `{}`: {error}", field.name);
                Status::new(Reason::UndecodableArguments, Executed::No, message)
            })?;
        Ok(self.route_key(key))
    }

    /// Returns the hash of the argument that `#[rpc(route)]` names. For `rpcnet-cluster` and `rpcnet-http`.
    #[doc(hidden)]
    #[inline]
    pub fn get_route_key(&self) -> Option<u64> {
        self.extra.as_ref()?.internal.route_key
    }

    /// Names the client for which a gateway makes the call, so that its clients take turns at the server. For `rpcnet-http`.
    #[doc(hidden)]
    #[must_use]
    pub fn origin(mut self, client: impl Hash) -> Self {
        self.extra_mut().internal.origin = Some(origin_of(client));
        self
    }

    /// Returns the terms of a call that starts now, to a method with this priority in its trait.
    #[inline]
    pub(crate) fn queue_terms(&self, of_method: Option<Priority>) -> QueueTerms {
        let inherited = Context::inherited_terms();
        QueueTerms {
            priority: self.priority.or(of_method).or(inherited.priority),
            origin: self.extra(|extra| extra.internal.origin).or(inherited.origin),
            wait: None,
        }
    }

    /// Returns the priority, if one is set.
    pub fn get_priority(&self) -> Option<Priority> {
        self.priority
    }

    pub(super) fn mark_http_caller(mut self) -> Self {
        self.extra_mut().internal.names_http_caller = true;
        self
    }

    pub(super) fn names_http_caller(&self) -> bool {
        self.extra.as_ref().is_some_and(|extra| extra.internal.names_http_caller)
    }

    /// Returns the timeout, if one is set.
    pub fn get_timeout(&self) -> Option<Duration> {
        self.timeout
    }

    pub(super) fn get_inherit_deadline(&self) -> Option<bool> {
        self.extra(|extra| extra.inherit_deadline)
    }

    /// Returns the metadata, if any is set.
    pub fn get_metadata(&self) -> Option<&Metadata> {
        self.extra.as_ref()?.metadata.as_deref()
    }

    /// Returns the time that [`first_sent_at`](Self::first_sent_at) set.
    pub fn get_first_sent_at(&self) -> Option<Instant> {
        self.extra(|extra| extra.first_sent_at)
    }

    /// Returns these options, with the timeout of the method's trait if none is set.
    pub(crate) fn or_timeout(mut self, timeout: Option<Duration>) -> Self {
        self.timeout = self.timeout.or(timeout);
        self
    }

    /// Returns whether [`wait_for_ready`](Self::wait_for_ready) is turned on.
    pub fn get_wait_for_ready(&self) -> bool {
        self.extra(|extra| extra.wait_for_ready) == Some(true)
    }

    pub(crate) fn untyped_idempotency(&self) -> Idempotency {
        if self.extra(|extra| extra.idempotent) == Some(true) {
            Idempotency::Idempotent
        } else {
            Idempotency::AtMostOnce
        }
    }

    pub(crate) fn shared_metadata(&self) -> Option<Arc<Metadata>> {
        self.extra.as_ref()?.metadata.clone()
    }

    /// Returns the metadata that is sent with a call. It lacks the `tracestate` of `parent` if that exceeds the limits.
    #[inline]
    pub(crate) fn sent_metadata(&self, parent: Option<&TraceParent>) -> Option<Arc<Metadata>> {
        let own = self.shared_metadata().filter(|metadata| !metadata.is_empty());
        let Some(state) = parent.and_then(|parent| parent.state.as_deref()) else { return own };
        if own.as_ref().is_some_and(|own| own.get(TRACE_STATE).is_some()) {
            return own;
        }

        let extended = own.as_deref().cloned().unwrap_or_default().with(TRACE_STATE, state);
        extended.ok().map(Arc::new).or(own)
    }

    fn extra<T>(&self, get: impl FnOnce(&ExtraOptions) -> Option<T>) -> Option<T> {
        self.extra.as_deref().and_then(get)
    }

    fn extra_mut(&mut self) -> &mut ExtraOptions {
        Arc::make_mut(self.extra.get_or_insert_default())
    }
}

/// Changes that tower layers make to a request.
#[cfg(feature = "tower")]
impl CallOptions {
    pub(crate) fn set_metadata(&mut self, metadata: Arc<Metadata>) {
        self.extra_mut().metadata = Some(metadata);
    }

    pub(crate) fn metadata_mut(&mut self) -> &mut Metadata {
        Arc::make_mut(self.extra_mut().metadata.get_or_insert_default())
    }

    /// Shortens the timeout to the time that is left, if that is known.
    pub(crate) fn limit_timeout(&mut self, left: Option<Duration>) {
        self.timeout = self.timeout.into_iter().chain(left).min();
    }
}

/// The values that a call inherits, for calls that another task makes.
impl CallOptions {
    pub(crate) fn get_trace(&self) -> Option<TraceContext> {
        self.extra(|extra| extra.trace)
    }

    pub(crate) fn set_trace(&mut self, trace: Option<TraceContext>) {
        if self.get_trace() != trace {
            self.extra_mut().trace = trace;
        }
    }

    /// Stores the priority and the origin that the call inherits from the current task.
    pub(crate) fn capture_queue_terms(&mut self, of_method: Option<Priority>) {
        let terms = self.queue_terms(of_method);

        self.priority = terms.priority;
        if terms.origin.is_some() {
            self.extra_mut().internal.origin = terms.origin;
        }
    }

    /// Stores the trace of the current task, and its state.
    pub(crate) fn capture_trace(&mut self) {
        let Some(parent) = self.current_parent() else { return };

        self.set_trace(Some(parent.context));
        if parent.state.is_some() {
            self.extra_mut().internal.inherited_parent = Some(parent);
        }
    }
}
