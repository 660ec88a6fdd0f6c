//! The names of release 0.1, as aliases and forwarders. Each warning contains the new name.
//!
//! The crate re-exports `root`. The aliases of other public modules are in those modules.

#![expect(
    non_snake_case,
    non_upper_case_globals,
    reason = "functions and constants stand for renamed variants"
)]

#[cfg(feature = "tls")]
use std::path::PathBuf;
#[cfg(feature = "development")]
use std::time::SystemTime;
use std::{
    fmt, io,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use uuid::Uuid;

#[cfg(feature = "tower")]
use crate::layer::ClientRequest;
#[cfg(feature = "redis")]
use crate::store::WhenUnavailable;
#[cfg(feature = "development")]
use crate::transport::tls::development::{CertificateAuthority, CertifiedKey};
#[cfg(feature = "tls")]
use crate::transport::{
    IdentityPattern,
    tls::{Pem, TlsBuilder, TlsError},
};
use crate::{
    Address, BindError, CallError, CallOptions, Channel, ChannelBuilder, CloseReason, Codec, Context,
    Idempotency, Identity, InProcessChannel, InvalidMetadata, KeyedCallMonitor, Metadata, MethodDescriptor,
    MethodId, PriorAttempt, Reason, RequestIdTracker, Response, ResponseKind, Server, ServerBuilder, Status,
    TraceContext,
    store::{ClaimResult, RecordStore, RequestOutcome, StoreError, StoredResponse},
    transport::{
        AcceptedConnection, Transport,
        memory::{MemoryHost, MemoryNetwork, MemorySocket},
    },
};

/// Adds `local` to generated clients. An inherent function would conflict with a `local` that a program defines for its client.
#[doc(hidden)]
pub trait LocalClient<S> {
    #[deprecated(note = "use `in_process`")]
    fn local(service: S) -> Self;
}

// Traits have no aliases. They are re-exported, for which Rust cannot warn.
pub(crate) mod root {
    #[doc(hidden)]
    pub use rpcnet_macros::Schema;

    #[doc(hidden)]
    pub use crate::CallInvoker as Caller;

    #[doc(hidden)]
    #[deprecated(note = "use `Response`")]
    pub type Answer = crate::Response;

    #[doc(hidden)]
    #[deprecated(note = "use `PriorAttempt`")]
    pub type Attempted = crate::PriorAttempt;

    #[doc(hidden)]
    #[deprecated(note = "use `NESTING_DEPTH_MAX`")]
    pub const DEPTH_MAX: usize = crate::NESTING_DEPTH_MAX;

    #[doc(hidden)]
    #[deprecated(note = "use `DrainReport`")]
    pub type Drained = crate::DrainReport;

    #[doc(hidden)]
    #[deprecated(note = "use `KeyedCallMonitor`")]
    pub type KeyedGauge = crate::KeyedCallMonitor;

    #[doc(hidden)]
    #[deprecated(note = "use `KeyedCallStats`")]
    pub type KeyedStats = crate::KeyedCallStats;

    #[doc(hidden)]
    #[deprecated(note = "use `InProcessChannel`")]
    pub type Local = crate::InProcessChannel;

    #[doc(hidden)]
    #[deprecated(note = "use `MethodName`")]
    pub type Name = crate::MethodName;

    #[doc(hidden)]
    #[deprecated(note = "use `SendError`")]
    pub type ReaderGone = crate::SendError;

    #[doc(hidden)]
    #[deprecated(note = "use `SendError`")]
    pub const ReaderGone: crate::SendError = crate::SendError;

    #[doc(hidden)]
    #[deprecated(note = "use `RequestIdTracker`")]
    pub type SentIds<W> = crate::RequestIdTracker<W>;

    #[doc(hidden)]
    #[deprecated(note = "use `Response`")]
    pub type Streamed = crate::Response;
}

#[doc(hidden)]
impl AcceptedConnection {
    #[deprecated(note = "use `with_identity`")]
    pub fn identified(self, identity: Option<Identity>) -> Self {
        self.with_identity(identity)
    }
}

#[doc(hidden)]
impl CallOptions {
    #[deprecated(note = "use `Request::deadline`")]
    pub fn deadline(&self, now: Instant) -> Instant {
        let own = crate::base::time::saturating_add(now, self.get_timeout().unwrap_or(Self::TIMEOUT_DEFAULT));
        self.configured_deadline(now).map_or(own, |configured| configured.min(own))
    }

    #[deprecated(note = "use `Request::deadline`")]
    pub fn explicit_deadline(&self, now: Instant) -> Option<Instant> {
        self.configured_deadline(now)
    }

    #[deprecated(note = "use `get_first_sent_at`")]
    pub fn first_sent_at_set(&self) -> Option<Instant> {
        self.get_first_sent_at()
    }

    #[deprecated(note = "use `get_metadata`")]
    pub fn metadata_set(&self) -> Option<&Metadata> {
        self.get_metadata()
    }

    #[deprecated(note = "use `get_timeout`")]
    pub fn timeout_set(&self) -> Option<Duration> {
        self.get_timeout()
    }

    #[deprecated(note = "use `current_trace`")]
    pub fn trace_now(&self) -> Option<TraceContext> {
        self.current_trace()
    }
}

#[cfg(feature = "development")]
#[doc(hidden)]
impl CertificateAuthority {
    #[deprecated(note = "use `issue_with_validity`")]
    pub fn issue_for<'a>(
        &self,
        names: impl IntoIterator<Item = &'a str>,
        since: SystemTime,
        until: SystemTime,
    ) -> Result<CertifiedKey, TlsError> {
        self.issue_with_validity(names, since, until)
    }
}

#[doc(hidden)]
impl ChannelBuilder {
    #[deprecated(note = "use `connect_lazy`")]
    pub fn lazy(self) -> Channel {
        self.connect_lazy()
    }

    #[deprecated(note = "use `transport`")]
    pub fn shared_transport(self, transport: Arc<dyn Transport>) -> Self {
        self.transport(transport)
    }
}

#[doc(hidden)]
impl ClaimResult {
    #[deprecated(note = "use `Responded`")]
    pub const fn Answered(value: StoredResponse) -> Self {
        Self::Responded(value)
    }

    #[deprecated(note = "use `ResponseDiscarded`")]
    pub const Completed: Self = Self::ResponseDiscarded;

    #[deprecated(note = "use `MaybeForgotten`")]
    pub const Forgotten: Self = Self::MaybeForgotten;

    #[deprecated(note = "use `ArgumentsMismatch`")]
    pub const OtherArguments: Self = Self::ArgumentsMismatch;

    #[deprecated(note = "use `OutcomeUnknown`")]
    pub const Unknown: Self = Self::OutcomeUnknown;
}

#[cfg(feature = "tower")]
#[doc(hidden)]
impl ClientRequest {
    #[deprecated(note = "use `request().streaming`")]
    pub fn is_streaming(&self) -> bool {
        self.request().streaming
    }

    #[deprecated(note = "use `request_mut().items`")]
    pub fn items_mut(&mut self) -> &mut Option<crate::Streaming<Bytes>> {
        &mut self.request_mut().items
    }
}

#[doc(hidden)]
impl CloseReason {
    #[deprecated(note = "use `TransportFailed`")]
    pub const fn Broken(value: String) -> Self {
        Self::TransportFailed(value)
    }

    #[deprecated(note = "use `PeerClosed`")]
    pub const Ended: Self = Self::PeerClosed;

    #[deprecated(note = "use `StreamIdsExhausted`")]
    pub const Exhausted: Self = Self::StreamIdsExhausted;

    #[deprecated(note = "use `KeepaliveTimeout`")]
    pub const PeerSilent: Self = Self::KeepaliveTimeout;

    #[deprecated(note = "use `ProtocolViolation`")]
    pub const fn Violation(value: String) -> Self {
        Self::ProtocolViolation(value)
    }
}

#[doc(hidden)]
impl Context {
    #[deprecated(note = "use `time_remaining`")]
    pub fn remaining(&self) -> Option<Duration> {
        self.time_remaining()
    }

    #[deprecated(note = "use `is_rerun`")]
    pub fn runs_again(&self) -> bool {
        self.is_rerun()
    }
}

#[doc(hidden)]
impl Idempotency {
    #[deprecated(note = "use `is_idempotent`")]
    pub const fn is_repeatable(self) -> bool {
        self.is_idempotent()
    }
}

#[doc(hidden)]
impl InvalidMetadata {
    #[deprecated(note = "use `TooManyPairs`")]
    pub const TooMany: Self = Self::TooManyPairs;
}

#[doc(hidden)]
impl MemoryHost {
    #[deprecated(note = "use `bind_datagram_socket`")]
    pub fn bind_datagrams(&self, port: u16) -> io::Result<MemorySocket> {
        self.bind_datagram_socket(port)
    }
}

#[doc(hidden)]
impl MemoryNetwork {
    #[deprecated(note = "use `disconnect`")]
    pub fn cut(&self, a: IpAddr, b: IpAddr) {
        self.disconnect(a, b);
    }

    #[deprecated(note = "use `disconnect_one_way`")]
    pub fn cut_one_way(&self, from: IpAddr, to: IpAddr) {
        self.disconnect_one_way(from, to);
    }

    #[deprecated(note = "use `set_extra_latency`")]
    pub fn slow_down(&self, ip: IpAddr, extra: Duration) {
        self.set_extra_latency(ip, extra);
    }
}

#[doc(hidden)]
impl MethodDescriptor {
    #[deprecated(note = "use `response`")]
    pub const fn answer(self, response: &'static str) -> Self {
        self.response(response)
    }

    #[deprecated(note = "use `rerun_on_unknown`")]
    pub const fn reruns(self) -> Self {
        self.rerun_on_unknown()
    }
}

#[doc(hidden)]
impl MethodId {
    #[deprecated(note = "use `from_name`")]
    pub const fn of(name: &str) -> Self {
        Self::from_name(name)
    }
}

#[cfg(feature = "tls")]
#[doc(hidden)]
impl Pem {
    #[deprecated(note = "use `from_bytes`")]
    pub fn bytes(text: impl AsRef<[u8]>) -> Self {
        Self::from_bytes(text)
    }

    #[deprecated(note = "use `from_file`")]
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self::from_file(path)
    }
}

#[doc(hidden)]
impl Reason {
    #[deprecated(note = "use `DeadlineExceeded`")]
    pub const Deadline: Self = Self::DeadlineExceeded;

    #[deprecated(note = "use `DedupWindowExceeded`")]
    pub const DedupHorizonLost: Self = Self::DedupWindowExceeded;

    #[deprecated(note = "use `rpcnet_cluster::reason::NO_WORKERS`")]
    pub const NoWorkers: Self = Self::Other(15);

    #[deprecated(note = "use `rpcnet_cluster::reason::QUORUM_LOST`")]
    pub const QuorumLost: Self = Self::Other(23);

    #[deprecated(note = "use `StoreUnavailable`")]
    pub const RecordsUnavailable: Self = Self::StoreUnavailable;

    #[deprecated(note = "use `StreamAborted`")]
    pub const StreamCut: Self = Self::StreamAborted;

    #[deprecated(note = "use `UndecodableResponse`")]
    pub const UndecodableAnswer: Self = Self::UndecodableResponse;
}

#[doc(hidden)]
impl<W: Copy + PartialEq> RequestIdTracker<W> {
    #[deprecated(note = "use `record_attempt`")]
    pub fn send(
        &self,
        now: Instant,
        id: Uuid,
        target: W,
        first_sent_at: Option<Instant>,
    ) -> Option<PriorAttempt> {
        self.record_attempt(now, id, target, first_sent_at)
    }

    #[deprecated(note = "use `forget`")]
    pub fn take_back(&self, id: Uuid) {
        self.forget(id);
    }

    #[deprecated(note = "use `first_target`")]
    pub fn whom(&self, id: Uuid) -> Option<W> {
        self.first_target(id)
    }
}

#[doc(hidden)]
impl RequestOutcome {
    #[deprecated(note = "use `Responded`")]
    pub const fn Answered(value: StoredResponse) -> Self {
        Self::Responded(value)
    }

    #[deprecated(note = "use `NotExecuted`")]
    pub const NothingRan: Self = Self::NotExecuted;
}

#[doc(hidden)]
impl Response {
    #[deprecated(note = "use `Response::new(ResponseKind::TypedError, ..)`")]
    pub fn App(payload: Bytes) -> Self {
        Self::new(ResponseKind::TypedError, payload)
    }

    #[deprecated(note = "use `Response::new(ResponseKind::AppError, ..)`")]
    pub fn AppError(payload: Bytes) -> Self {
        Self::new(ResponseKind::AppError, payload)
    }

    #[deprecated(note = "use `Response::new(ResponseKind::Ok, ..)`")]
    pub fn Ok(payload: Bytes) -> Self {
        Self::new(ResponseKind::Ok, payload)
    }

    #[deprecated(note = "use `Response::into_result`")]
    pub fn untyped(self, _: Codec) -> Result<Bytes, CallError> {
        self.into_result()
    }
}

#[doc(hidden)]
impl Server {
    #[deprecated(note = "use `QUEUED_CALLS_MAX_DEFAULT`")]
    pub const QUEUED_MAX_DEFAULT: usize = Self::QUEUED_CALLS_MAX_DEFAULT;

    #[deprecated(note = "use `CONCURRENT_CALLS_MAX_DEFAULT`")]
    pub const RUNNING_MAX_DEFAULT: usize = Self::CONCURRENT_CALLS_MAX_DEFAULT;

    #[deprecated(note = "use `Server::local_addr`")]
    pub fn address(&self) -> &Address {
        &self.address
    }

    #[deprecated(note = "use `keyed_gauge`")]
    pub fn keyed(&self) -> KeyedCallMonitor {
        self.keyed_gauge()
    }
}

#[doc(hidden)]
impl ServerBuilder {
    #[deprecated(note = "use `in_process`")]
    pub fn local(self) -> Result<InProcessChannel, BindError> {
        self.in_process()
    }

    #[deprecated(note = "use `queued_calls_max`")]
    pub fn queued_max(self, calls: usize) -> Self {
        self.queued_calls_max(calls)
    }

    #[deprecated(note = "use `concurrent_calls_max`")]
    pub fn running_max(self, calls: usize) -> Self {
        self.concurrent_calls_max(calls)
    }

    #[deprecated(note = "use `store`")]
    pub fn shared_store(self, store: Arc<dyn RecordStore>) -> Self {
        self.store(store)
    }

    #[deprecated(note = "use `transport`")]
    pub fn shared_transport(self, transport: Arc<dyn Transport>) -> Self {
        self.transport(transport)
    }
}

#[doc(hidden)]
impl Status {
    #[deprecated(note = "use `with_context`")]
    pub fn at(self, context: impl fmt::Display) -> Self {
        self.with_context(context)
    }

    #[deprecated(note = "use `retry_after`")]
    pub fn retry_hint(&self) -> Option<Duration> {
        self.retry_after()
    }
}

#[doc(hidden)]
impl StoreError {
    #[deprecated(note = "use `QueueFull`")]
    pub const fn Busy(value: usize) -> Self {
        Self::QueueFull(value)
    }

    #[deprecated(note = "use `ForeignContext`")]
    pub const Foreign: Self = Self::ForeignContext;

    #[deprecated(note = "use `EncodingFailed`")]
    pub const fn Unencodable(value: String) -> Self {
        Self::EncodingFailed(value)
    }

    #[deprecated(note = "use `UnknownFormat`")]
    pub const UnknownForm: Self = Self::UnknownFormat;
}

#[cfg(feature = "tls")]
#[doc(hidden)]
impl TlsBuilder {
    #[deprecated(note = "use `underlying_transport`")]
    pub fn over(self, transport: impl Transport) -> Self {
        self.underlying_transport(transport)
    }

    #[deprecated(note = "use `reload_interval`")]
    pub fn reload_every(self, interval: Duration) -> Self {
        self.reload_interval(interval)
    }

    #[deprecated(note = "use `server_identity`")]
    pub fn servers(self, pattern: IdentityPattern) -> Self {
        self.server_identity(pattern)
    }
}

#[cfg(feature = "tls")]
#[doc(hidden)]
impl TlsError {
    #[deprecated(note = "use `DevelopmentCertificate`")]
    pub const fn Development(value: String) -> Self {
        Self::DevelopmentCertificate(value)
    }

    #[deprecated(note = "use `AnonymousWithoutRoots`")]
    pub const NobodyAsked: Self = Self::AnonymousWithoutRoots;

    #[deprecated(note = "use `MissingCertificateAndRoots`")]
    pub const Nothing: Self = Self::MissingCertificateAndRoots;
}

#[doc(hidden)]
impl TraceContext {
    #[deprecated(note = "use `with_span_id`")]
    pub const fn from_span(self, span_id: u64) -> Self {
        self.with_span_id(span_id)
    }
}

#[cfg(feature = "redis")]
#[doc(hidden)]
impl WhenUnavailable {
    #[deprecated(note = "use `RunUnrecorded`")]
    pub const BestEffort: Self = Self::RunUnrecorded;

    #[deprecated(note = "use `Reject`")]
    pub const Refuse: Self = Self::Reject;
}
