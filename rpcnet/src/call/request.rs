//! An encoded call.

use std::{
    fmt,
    ops::Deref,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tracing::debug;
use uuid::Uuid;

use super::{
    AttemptTerms, CallOptions, DeadlineOrigin, PriorAttempt, StatusQuery, Verb, deadline::select_deadline,
};
use crate::{
    base::{
        Code, Executed, Metadata, MethodId, OnBehalfOf, Payload, Priority, QueueTerms, Reason, ResumeMark,
        Status,
    },
    codec::{Codec, CodecError, Codecs, named_to_json, plain_json},
    descriptor::{Idempotency, MethodLayout},
    streaming::Streaming,
    wire::{CallHead, MethodVersions},
};

/// An encoded call. It is encoded once, even if it is sent several times.
#[derive(Debug)]
pub struct Request {
    /// The full name of the method, for errors and logs.
    pub name: MethodName,
    /// The id of the method in the wire protocol.
    pub method: MethodId,
    /// Whether the call can be retried if it is not known whether it ran.
    pub idempotency: Idempotency,
    /// The [fingerprint](MethodLayout::fingerprint) of the client's version of the method. A server with another version
    /// rejects the call in bincode. 0 if the types are not known, in which case nothing is compared.
    pub fingerprint: u32,
    /// The types with which a channel converts the call from bincode for a server with another version. With `None`, the call is sent
    /// as it is.
    pub layout: Option<&'static MethodLayout>,
    /// The request id (idempotency key) of a keyed call.
    pub request_id: Option<Uuid>,
    /// The earlier attempts, if this is a retry of a keyed call. Set by the [`CallInvoker`](crate::CallInvoker) that sends the
    /// request; see [`RequestIdTracker`](crate::RequestIdTracker).
    pub prior_attempt: Option<PriorAttempt>,
    /// Whether the trait marks the method with `#[rpc(hedge)]`. Only clients of a cluster use this.
    pub hedge: bool,
    /// Whether a [`Channel`](crate::Channel) whose connection has reached a limit waits until the deadline, and whether it
    /// retries a call that did not run over a new connection. Default: true. Set it to false if another server can run the call.
    pub wait_for_capacity: bool,
    /// Whether the invoker records the call in the [metrics](crate::metrics) of the client. Default: true.
    #[doc(hidden)]
    pub measure: bool,
    /// Whether the method has a stream as an argument or as the result.
    pub streaming: bool,
    /// The encoded arguments, without the stream.
    pub payload: Bytes,
    /// The encoded items of the client's stream, if the method takes one.
    pub items: Option<Streaming<Bytes>>,
    /// The options of the call.
    pub options: CallOptions,
}

impl Request {
    /// Creates a call to a method of a typed service.
    #[inline]
    pub(crate) fn typed(
        layout: &'static MethodLayout,
        request_id: Option<Uuid>,
        payload: Bytes,
        options: CallOptions,
    ) -> Self {
        let method = layout.descriptor;
        Self {
            name: MethodName::Static(method.path),
            method: method.id,
            idempotency: method.idempotency,
            fingerprint: layout.fingerprint,
            layout: Some(layout),
            request_id,
            prior_attempt: None,
            hedge: method.hedge,
            wait_for_capacity: true,
            measure: true,
            streaming: method.kind.is_streaming(),
            payload,
            items: None,
            options: options.or_timeout(method.timeout),
        }
    }

    /// Creates a call by name, with bytes as payload and response. It is retried only if [`CallOptions::idempotent`] is set.
    pub fn untyped(name: &str, payload: impl Into<Bytes>, options: CallOptions) -> Self {
        Self {
            name: MethodName::Owned(name.into()),
            method: MethodId::from_name(name),
            idempotency: options.untyped_idempotency(),
            fingerprint: 0,
            layout: None,
            request_id: None,
            prior_attempt: None,
            hedge: false,
            wait_for_capacity: true,
            measure: true,
            streaming: false,
            payload: payload.into(),
            items: None,
            options,
        }
    }

    /// Converts the call of a durable method to its `start`. For `rpcnet-http` and `rpcnet-cli`.
    #[doc(hidden)]
    #[must_use]
    pub fn into_start(self) -> Self {
        self.with_verb(Verb::Start)
    }

    /// Converts the call of a durable method to its `status`, which waits for up to `wait`. For `rpcnet-http` and `rpcnet-cli`.
    ///
    /// It stays a keyed call, so that a cluster without a shared store finds the worker that has the request.
    #[doc(hidden)]
    #[must_use]
    pub fn into_status(mut self, wait: Duration) -> Self {
        if !wait.is_zero() {
            self.options = self.options.or_timeout(Some(wait.saturating_add(CallOptions::TIMEOUT_DEFAULT)));
        }
        Self { payload: StatusQuery::encode(wait), fingerprint: 0, layout: None, ..self }
            .with_verb(Verb::Status)
    }

    fn with_verb(mut self, verb: Verb) -> Self {
        let name = verb.path(&self.name);
        self.options.set_verb(verb, self.method);
        Self { method: MethodId::from_name(&name), name: MethodName::Owned(name.into()), ..self }
    }

    /// Returns whether this is the `start` or the `status` of a durable method. For `rpcnet-cluster`.
    #[doc(hidden)]
    #[inline]
    pub fn verb(&self) -> Option<Verb> {
        Some(self.options.verb()?.0)
    }

    /// Returns the method to which the request id belongs. A call and its `start` are the same request. For `rpcnet-cluster`.
    #[doc(hidden)]
    #[inline]
    pub fn method_of_request(&self) -> MethodId {
        self.options.verb().map_or(self.method, |(_, method)| method)
    }

    /// Returns the id of a keyed call for a [`RequestIdTracker`](crate::RequestIdTracker). It includes the method and the named
    /// caller, because the same request id with another one is another request.
    pub fn tracking_id(&self) -> Option<Uuid> {
        let id = self.request_id?.as_u128();
        if self.verb() == Some(Verb::Status) {
            // A later call with this id is no retry.
            return None;
        }

        let metadata = self.options.get_metadata().filter(|_| self.options.names_http_caller());
        let caller = metadata.and_then(|metadata| metadata.get(super::HttpCaller::METADATA_NAME));
        let caller = caller.or(self.options.get_on_behalf_of().map(OnBehalfOf::name));
        let caller = caller.map_or(0, |caller| MethodId::from_name(caller).to_bits());
        Some(Uuid::from_u128(id ^ u128::from(self.method_of_request().to_bits()) << 64 ^ u128::from(caller)))
    }

    /// Returns whether the method stops when its call is cancelled. Not part of the API.
    ///
    /// For an untyped call, [`CallOptions::idempotent`] asserts this. A gateway has only the schema, which does not state it.
    #[doc(hidden)]
    #[inline]
    pub fn can_be_cancelled(&self) -> bool {
        match self.layout {
            Some(layout) => !layout.descriptor.no_cancel && !layout.descriptor.blocking,
            None => self.options.untyped_idempotency().is_idempotent(),
        }
    }

    /// Returns whether the trait marks the method with `#[rpc(no_backup)]`. Not part of the API.
    #[doc(hidden)]
    #[inline]
    pub fn forbids_backup(&self) -> bool {
        self.layout.is_some_and(|layout| layout.descriptor.no_backup)
    }

    /// Returns whether the method is known to have `on_unknown = "rerun"`. For `rpcnet-cluster`.
    #[doc(hidden)]
    #[inline]
    pub fn permits_rerun(&self) -> bool {
        self.layout.is_some_and(|layout| layout.descriptor.rerun_on_unknown)
    }

    #[inline]
    pub(crate) fn method_priority(&self) -> Option<Priority> {
        self.layout?.descriptor.priority
    }

    /// Returns the priority of the call if it starts now, and a hash of its origin. A server rejects each such flow of a client
    /// separately. Not part of the API.
    #[doc(hidden)]
    pub fn flow(&self) -> (Priority, u32) {
        let terms = self.options.queue_terms(self.method_priority());
        (terms.priority.unwrap_or_default(), terms.origin.map_or(0, Into::into))
    }

    /// Returns a copy without the client's stream, which can be read only once.
    #[must_use]
    pub fn clone_without_items(&self) -> Self {
        // A layer can send the copy through another client, which needs the notes of a handover.
        self.request_id.map(super::take_unsent_id);

        Self {
            name: self.name.clone(),
            payload: self.payload.clone(),
            items: None,
            options: self.options.clone(),
            ..*self
        }
    }

    /// Replaces the arguments of a query with empty JSON, which no call has. For `rpcnet-cluster`.
    #[doc(hidden)]
    pub fn omit_arguments(&mut self) {
        self.payload = Bytes::from_static(Codec::JSON_PREFIX);
        self.layout = None;
        self.options.set_attachments(None);
    }

    /// Returns the size of the encoded arguments in bytes. Not part of the API.
    #[doc(hidden)]
    #[inline]
    pub fn arguments_len(&self) -> usize {
        self.arguments().len()
    }

    /// Returns `payload` with its attachments.
    #[inline]
    pub(crate) fn arguments(&self) -> Payload<'_> {
        Payload { copied: &self.payload, attachments: self.options.attachments() }
    }

    /// Copies the attachments into `payload`.
    pub(crate) fn make_contiguous(&mut self) {
        if !self.options.attachments().is_empty() {
            self.payload = self.arguments().to_contiguous();
            self.options.set_attachments(None);
        }
    }

    /// Converts the messages that the server cannot read.
    #[inline]
    pub(crate) fn adapt_to(&mut self, server: &MethodVersions, terms: AttemptTerms) -> Result<(), Status> {
        let is_query = || terms.handover.is_some_and(|handover| handover.is_query());
        if let Some(caller) = self.options.get_on_behalf_of() {
            check_on_behalf(caller, &self.name, server, is_query())?;
        }
        if !server.has_full_protocol {
            self.adapt_to_basic_server(server, is_query())?;
        }
        if let Some(mark) = self.continuation() {
            self.check_room_for_mark(mark)?;
        }

        match self.layout {
            Some(layout) if !server.contains(self.method, self.fingerprint) => {
                layout.warn_of_other_service(server);
                self.convert_from_bincode(layout)
            }
            _ => Ok(()),
        }
    }

    /// Returns the outer caller if this is the keyed call of a step.
    #[inline]
    fn step_of(&self) -> Option<&OnBehalfOf> {
        self.request_id.and(self.options.step()).map(|step| &step.caller)
    }

    /// Returns the mark if the call continues a stream.
    #[inline]
    fn continuation(&self) -> Option<&ResumeMark> {
        self.options.get_resume_mark().filter(|mark| mark.is_continuation())
    }

    /// Returns an error if the mark does not fit into the metadata. Without it, the server could send the stream from its start.
    #[cold]
    fn check_room_for_mark(&self, mark: &ResumeMark) -> Result<(), Status> {
        let metadata = self.options.sent_metadata(self.options.current_parent().as_ref());
        mark.add_to(metadata.as_deref()).map(drop).map_err(|error| {
            let message = format!("cannot add `{}` to the metadata: {error}", ResumeMark::NAME);
            Status::new(Reason::Unencodable, Executed::No, message)
        })
    }

    /// Returns the metadata of a call with streams. A mark that a handler has passed on belongs to another stream.
    fn with_resume_mark(&self, metadata: Option<Arc<Metadata>>) -> Option<Arc<Metadata>> {
        match (self.options.get_resume_mark(), metadata) {
            (Some(mark), metadata) => mark.add_to(metadata.as_deref()).ok().map(Arc::new).or(metadata),
            (None, Some(mut metadata)) if metadata.get(ResumeMark::NAME).is_some() => {
                Arc::make_mut(&mut metadata).remove(ResumeMark::NAME);
                Some(metadata).filter(|metadata| !metadata.is_empty())
            }
            (None, metadata) => metadata,
        }
    }

    /// Returns whether the messages of the call can be in the named codec.
    #[inline]
    fn accepts_named(&self) -> bool {
        self.fingerprint != 0 && self.options.get_named_codec() == Some(true)
    }

    /// Refuses a call that a basic server would run with another meaning, and converts the named codec to JSON.
    ///
    /// Such a server skips the fields that it lacks. It would run a query as a call, a step or the call of an HTTP client as a call of
    /// this process, and a continuation from the start of its stream. In plain JSON, it would read the base64 of bytes as the bytes.
    #[cold]
    fn adapt_to_basic_server(&mut self, server: &MethodVersions, is_query: bool) -> Result<(), Status> {
        let refuse = |reason, feature: &str| {
            let message = format!(
                "the server implements only the basic protocol, without {feature}; run it with RpcNet 0.2.5 or later"
            );
            Err(Status::new(reason, Executed::No, message))
        };

        if is_query {
            // After `IncompatibleMethod`, the handover would continue without this server, which can have the record.
            return refuse(Reason::Unspecified, "the handover of a request id");
        }
        if self.step_of().is_some() {
            return refuse(Reason::IncompatibleMethod, "steps");
        }
        if self.options.names_http_caller() || self.payload.starts_with(plain_json::PREFIX) {
            return refuse(Reason::IncompatibleMethod, "calls of HTTP clients and plain JSON");
        }
        if self.continuation().is_some() && server.handover.is_none() {
            return refuse(Reason::IncompatibleMethod, "resumed streams");
        }
        if !self.accepts_named() {
            return Ok(());
        }

        let convert = |message: &Bytes| match Codec::of_message(message) {
            Codec::Named => named_to_json(message),
            _ => Ok(message.clone()),
        };

        self.options.set_named_codec(false);
        self.convert(convert, convert)
    }

    fn convert_from_bincode(&mut self, layout: &'static MethodLayout) -> Result<(), Status> {
        debug!(
            target: "rpcnet::client::request",
            method = &*self.name,
            reason = "the server does not have this version of the method",
            "a call is not sent in bincode"
        );
        let codecs = Codecs { named: self.accepts_named(), ..Codecs::ONLY_JSON };
        let is_keyed = self.request_id.is_some();

        if let Some(priority) = self.options.get_priority().or(self.method_priority()) {
            self.options = std::mem::take(&mut self.options).priority(priority);
        }
        self.layout = None;
        self.convert(
            |payload| layout.arguments.convert(payload, codecs, is_keyed),
            move |item| layout.request_item.convert(item, codecs, false),
        )
    }

    fn convert(
        &mut self,
        convert_payload: impl FnOnce(&Bytes) -> Result<Bytes, CodecError>,
        convert_item: impl Fn(&Bytes) -> Result<Bytes, CodecError> + Send + Sync + Unpin + 'static,
    ) -> Result<(), Status> {
        let unencodable = |executed, error| {
            let message = format!("cannot convert a value for a server with another version: {error}");
            Status::new(Reason::Unencodable, executed, message)
        };
        self.make_contiguous();
        self.payload = convert_payload(&self.payload).map_err(|error| unencodable(Executed::No, error))?;

        let convert_item = move |item| convert_item(&item).map_err(|error| unencodable(Executed::Yes, error));
        self.items = self.items.take().map(|items| items.try_map(convert_item));
        Ok(())
    }

    /// Returns the head of the call's first frame, without the earlier attempts.
    #[inline]
    pub(crate) fn head(&self, timeout: Option<Duration>, mut terms: AttemptTerms) -> CallHead {
        let parent = self.options.current_parent();
        let metadata = self.options.sent_metadata(parent.as_ref());

        if let Some(waited) = super::Context::inherited_wait(timeout)
            && self.options.get_inherit_deadline() != Some(false)
        {
            terms.add_wait(waited);
        }

        // A server that lacks `start` can have the record of its request.
        let is_query = terms.handover.is_some_and(|handover| handover.is_query());

        CallHead {
            method: if is_query { self.method_of_request() } else { self.method },
            timeout,
            fingerprint: self.fingerprint,
            request_id: self.request_id,
            retry: None,
            trace: parent.as_ref().map(|parent| Box::new(parent.context)),
            metadata: if self.streaming { self.with_resume_mark(metadata) } else { metadata },
            streaming: self.streaming,
            items_follow: self.items.is_some(),
            accepts_named: self.accepts_named(),
            names_http_caller: self.options.names_http_caller(),
            is_routed: self.options.get_route_key().is_some(),
            handover: self.request_id.and(terms.handover).map(Box::new),
            queue: QueueTerms { wait: terms.wait, ..self.options.queue_terms(self.method_priority()) },
            on_behalf_of: self.options.get_on_behalf_of().cloned(),
            step_of: self.step_of().cloned(),
        }
    }

    /// Returns the deadline of the call if it starts now: the earliest of its own timeout and the deadline that it
    /// [inherits](CallOptions::inherit_deadline) from the call whose handler makes it. For implementations of
    /// [`CallInvoker`](crate::CallInvoker).
    ///
    /// Without both, a unary call has the timeout [`CallOptions::TIMEOUT_DEFAULT`], and a call with streams has no deadline:
    /// streams can stay open for any time, and the keepalive of the connection detects a server that vanished. The default also
    /// limits a unary call that inherits from a call with streams.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        self.deadline_with_origin(now).0
    }

    /// Returns the [deadline](Self::deadline), and its origin for the error of the call. Not part of the API.
    #[doc(hidden)]
    #[inline]
    pub fn deadline_with_origin(&self, now: Instant) -> (Option<Instant>, DeadlineOrigin) {
        select_deadline(now, &self.options, self.streaming)
    }
}

/// A server that does not read the name would run the call with the permissions and the data of this client.
fn check_on_behalf(
    caller: &OnBehalfOf,
    method: &MethodName,
    server: &MethodVersions,
    is_query: bool,
) -> Result<(), Status> {
    if !caller.is_valid() {
        let max = OnBehalfOf::BYTES_MAX;
        let message =
            format!("the name in `on_behalf_of` must have 1 to {max} bytes, and no control characters");
        return Err(Status::new(Reason::Unencodable, Executed::No, message));
    }
    if !(server.accepts_on_behalf || method.is_report() && server.has_full_protocol) {
        let message =
            "the server accepts no calls on behalf of others; set its `ServerBuilder::allow_on_behalf`";

        // The server can have the caller's record from its own ports, so the handover must not continue without it.
        return Err(if is_query {
            Status::with_code(Code::FailedPrecondition, Reason::PermissionDenied, Executed::No, message)
        } else {
            Status::new(Reason::IncompatibleMethod, Executed::No, message)
        });
    }
    Ok(())
}

/// The full name of a method.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MethodName {
    /// The name of a method of a generated client.
    Static(&'static str),
    /// A name that was created at run time.
    Owned(Arc<str>),
}

impl MethodName {
    /// Returns whether workers relay this method for `rpcnet top` and `rpcnet why`, on behalf of the command.
    pub(crate) fn is_report(&self) -> bool {
        matches!(&**self, "rpcnet/status" | "rpcnet/client")
    }
}

impl Deref for MethodName {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            MethodName::Static(name) => name,
            MethodName::Owned(name) => name,
        }
    }
}

impl fmt::Display for MethodName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{base::Handover, call::step_call::StepCall};

    /// Returns the reason for which the call is not sent to a basic server. Any other server must accept it.
    fn refusal(mut request: Request, terms: AttemptTerms) -> Option<Reason> {
        request.adapt_to(&MethodVersions::default().with_full_protocol(true), terms).unwrap();

        let status = request.adapt_to(&MethodVersions::default(), terms).err()?;
        assert!(status.message().contains("only the basic protocol"), "{status}");
        assert_eq!(status.executed(), Executed::No);
        Some(status.reason())
    }

    fn refusal_of(payload: &'static [u8], options: CallOptions) -> Option<Reason> {
        refusal(Request::untyped("Files/store", payload, options), AttemptTerms::default())
    }

    #[test]
    fn a_basic_server_gets_only_the_reads_of_a_step() {
        let send = |request_id| {
            let step = StepCall {
                caller: OnBehalfOf::new("web"),
                in_doubt_since: std::time::Instant::now(),
                attempts: parking_lot::Mutex::default(),
            };
            let mut request = Request { request_id, ..Request::untyped("Bank/pay", "", CallOptions::new()) };
            request.options.set_step(Arc::new(step));
            refusal(request, AttemptTerms::default())
        };

        assert_eq!(send(None), None);
        assert_eq!(send(Some(Uuid::from_u128(7))), Some(Reason::IncompatibleMethod));
    }

    #[test]
    fn a_basic_server_gets_no_query() {
        let request = Request::untyped("Bank/pay", "", CallOptions::new());
        assert_eq!(refusal(request, Handover::LOOKUP.into()), Some(Reason::Unspecified));
    }

    #[test]
    fn a_basic_server_gets_no_call_of_an_http_client_and_no_plain_json() {
        assert_eq!(refusal_of(Codec::JSON_PREFIX, CallOptions::new()), None);
        assert_eq!(refusal_of(b"", CallOptions::new().mark_http_caller()), Some(Reason::IncompatibleMethod));
        assert_eq!(refusal_of(plain_json::PREFIX, CallOptions::new()), Some(Reason::IncompatibleMethod));
    }

    #[test]
    fn a_basic_server_gets_only_the_start_of_a_resumable_stream() {
        let send = |mark| refusal_of(b"", CallOptions::new().resume_mark(mark));

        assert_eq!(send(ResumeMark::start()), None);
        assert_eq!(send(ResumeMark::continuation("after", None)), Some(Reason::IncompatibleMethod));
    }
}
