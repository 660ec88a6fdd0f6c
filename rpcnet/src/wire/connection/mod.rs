//! The state machine of a connection: its state, timers, output and shutdown.
//!
//! `input` and `bulk` process the received bytes. `calls` and `streams` have the commands, and `peer` the state of the other end.
//! `backlog` holds back calls while responses wait.

#[cfg(any(test, fuzzing))]
mod audit;
mod backlog;
mod bulk;
mod calls;
mod input;
mod peer;
mod streams;

use std::{collections::VecDeque, sync::Arc, time::Instant};

use tracing::{debug, trace};

#[cfg(any(test, fuzzing))]
pub(crate) use self::audit::ConnectionUsage;
pub(crate) use self::streams::WriteStatus;
use super::{
    flow_control::{LearnedWindow, RoundTrip},
    frame::{FrameHeader, FrameKind},
    hello::{Hello, MethodVersions, ServerIds},
    inbound_calls::InboundCalls,
    keepalive::{Keepalive, KeepaliveAction, KeepaliveMode},
    limits::{Limits, STREAM_WINDOW_MIN},
    memory::{ConnectionMemory, ServerMemory},
    outbound_calls::{EndedCall, OutboundCalls},
    outbox::Outbox,
    output::{CloseReason, ConnectionOutput},
    stream_id::StreamId,
};
use crate::base::{
    Executed, Reason, Status, WriteBatch,
    time::{saturating_add, timeout_or_never},
};

/// The role of this end. The connector sends its hello first. Only the connector opens calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Connector,
    Acceptor,
}

/// One end of a connection. The [module documentation](super) describes how to drive it.
#[derive(Debug)]
pub(crate) struct Connection {
    role: Role,
    /// The ids that this end announces if it is an acceptor.
    server_ids: Option<ServerIds>,
    /// The methods of the acceptor. A connector has them after the handshake.
    pub(crate) server_methods: MethodVersions,
    limits: Limits,
    state: ConnectionState,
    outbound_calls: OutboundCalls,
    inbound_calls: InboundCalls,
    pub(super) outbox: Outbox,
    keepalive: Keepalive,
    /// This end accepts no new calls.
    draining: bool,
    /// See [`keyed_only`](Self::keyed_only).
    is_keyed_only: bool,
    /// See [`skip_starting`](Self::skip_starting).
    skips_starting: bool,
    /// See [`expect_cluster`](Self::expect_cluster).
    expected_cluster: Option<Arc<str>>,
    /// This end offers compression. After the handshake: both ends do.
    compression: bool,
    /// The BULK frame whose bytes are arriving. `payload_len` is the number of missing ones.
    bulk: Option<FrameHeader>,
    has_received: bool,
    /// The arrival of the last call of the peer, or the start of the connection.
    pub(crate) last_call_at: Instant,
    /// The last call of the peer that was rejected on arrival, until the server takes it for its log.
    pub(crate) last_rejection: Option<Status>,
    /// The last ping without a reply. Earlier pings need no reply of their own.
    pending_pong: Option<StreamId>,
    /// The last ping that has arrived while calls were held back.
    held_ping: Option<StreamId>,
    /// The peer has read data since the last response of several frames was queued.
    is_peer_reading: bool,
    /// The number in the pings of this end, and the highest number in a pong of the peer.
    ping_number: u64,
    pong_number: u64,
    round_trip: RoundTrip,
    learned_window: LearnedWindow,
    /// See [`let_windows_grow`](Self::let_windows_grow).
    #[cfg(any(test, fuzzing))]
    all_windows_grow: bool,
    outputs: VecDeque<ConnectionOutput>,
    /// Streams whose writers wait until the outbox has room.
    pub(super) parked_writers: Vec<StreamId>,
    /// Selects the parked writer that continues first.
    writer_turn: u16,
}

#[derive(Debug)]
enum ConnectionState {
    /// The peer's hello is incomplete.
    Handshaking {
        deadline: Instant,
    },
    Open(PeerState),
    Closed,
}

/// The properties of the peer.
#[derive(Debug, Clone, Copy)]
struct PeerState {
    hello: Hello,
    /// The peer accepts no new calls.
    draining: bool,
}

impl Connection {
    pub(crate) fn new(role: Role, limits: Limits, now: Instant) -> Self {
        // A call to a connector is a protocol violation.
        let calls_max = if role == Role::Connector { 0 } else { limits.calls_max.min(StreamId::SLOTS_MAX) };
        let streams_max = limits.streams_max.min(calls_max);
        let stream_window = limits.stream_window.max(STREAM_WINDOW_MIN);
        let limits = Limits { calls_max, streams_max, stream_window, ..limits };
        let mut outbox = Outbox::default();
        if role == Role::Connector {
            outbox.write_with(|out| Hello::new(&limits, None).encode(&MethodVersions::default(), out));
        }
        Self {
            role,
            server_ids: None,
            server_methods: MethodVersions::default(),
            state: ConnectionState::Handshaking {
                deadline: saturating_add(now, timeout_or_never(limits.handshake_timeout)),
            },
            outbound_calls: OutboundCalls::new(role == Role::Acceptor),
            inbound_calls: InboundCalls::new(
                role == Role::Connector,
                ConnectionMemory::new(&ServerMemory::new(usize::MAX), &limits),
            ),
            outbox,
            keepalive: Keepalive::new(now, &limits),
            draining: false,
            is_keyed_only: false,
            skips_starting: false,
            expected_cluster: None,
            compression: false,
            bulk: None,
            has_received: false,
            last_call_at: now,
            last_rejection: None,
            pending_pong: None,
            held_ping: None,
            is_peer_reading: false,
            ping_number: 0,
            pong_number: 0,
            round_trip: RoundTrip::default(),
            learned_window: LearnedWindow::default(),
            #[cfg(any(test, fuzzing))]
            all_windows_grow: false,
            outputs: VecDeque::new(),
            parked_writers: Vec::new(),
            writer_turn: 0,
            limits,
        }
    }

    /// Sets the ids and methods that an acceptor announces, and the memory that it shares with the server's other connections.
    pub(crate) fn with_server(
        mut self,
        ids: ServerIds,
        methods: MethodVersions,
        memory: &Arc<ServerMemory>,
    ) -> Self {
        self.inbound_calls.memory = ConnectionMemory::new(memory, &self.limits);
        Self { server_ids: Some(ids), server_methods: methods, ..self }
    }

    /// Restricts a new connection to keyed calls. A connector announces this in its hello. An acceptor rejects other calls, and
    /// closes the connection without a hello if the connector has not announced it: such a client then treats the server as stopped.
    pub(crate) fn keyed_only(mut self, is_keyed_only: bool) -> Self {
        self.is_keyed_only = is_keyed_only;
        self.replace_connector_hello()
    }

    /// Lets a server that does not serve yet end the handshake of this connector with [`CloseReason::Starting`].
    pub(crate) fn skip_starting(mut self, skips_starting: bool) -> Self {
        self.skips_starting = skips_starting;
        self.replace_connector_hello()
    }

    /// Ends the handshake of this connector with [`CloseReason::OtherCluster`] if the server announces another name.
    pub(crate) fn expect_cluster(self, name: Option<Arc<str>>) -> Self {
        Self { expected_cluster: name, ..self }
    }

    /// Offers compression in the hello of a new connection. It must be false without the feature `lz4`.
    pub(crate) fn with_compression(mut self, is_offered: bool) -> Self {
        self.compression = is_offered;
        self.replace_connector_hello()
    }

    fn replace_connector_hello(mut self) -> Self {
        if self.role == Role::Connector {
            let hello = Hello {
                is_keyed_only: self.is_keyed_only,
                starting: self.skips_starting,
                offers_compression: self.compression,
                ..Hello::new(&self.limits, None)
            };
            self.outbox = Outbox::default();
            self.outbox.write_with(|out| hello.encode(&MethodVersions::default(), out));
        }
        self
    }

    // ── input ───────────────────────────────────────────────────────────────────────────────────────────────────────

    /// Closes the connection after the transport has ended. `unprocessed` are the received bytes that `handle_bytes` has left,
    /// and `error` is the transport's error, if any.
    pub(crate) fn handle_transport_closed(&mut self, unprocessed: &[u8], error: Option<String>) {
        let incomplete_frame = || "the peer closed it in the middle of a frame".to_owned();
        let error = error.or_else(|| (!unprocessed.is_empty() || self.bulk.is_some()).then(incomplete_frame));
        self.fail(error.map_or(CloseReason::PeerClosed, CloseReason::TransportFailed));
    }

    /// Fires expired timers: the handshake timeout, call deadlines and the keepalive.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        if self.is_closed() {
            return;
        }
        if matches!(self.state, ConnectionState::Handshaking { deadline } if deadline <= now) {
            return self.fail(CloseReason::HandshakeTimeout);
        }
        for ended in self.outbound_calls.expire(now) {
            trace!(call = ?ended.id(), "outbound call cancelled: deadline exceeded");
            self.cancel_call(ended.id());
            self.outputs.push_back(ended.into_output());
        }
        for expired in self.inbound_calls.expire(now) {
            trace!(call = ?expired.id, status = %expired.status, "inbound call ended: deadline exceeded");
            if !expired.was_running {
                self.last_rejection = Some(expired.status.clone());
            }
            if expired.response_sent {
                self.outbox.send_stream_end(expired.id, Err(expired.status));
            } else {
                self.send_error(expired.id, expired.status);
            }
            if expired.was_running {
                self.outputs.push_back(ConnectionOutput::CallCancelled(expired.id));
            }
        }
        match self.keepalive.handle_timeout(now, self.keepalive_mode()) {
            KeepaliveAction::Wait => {}
            KeepaliveAction::SendPing => self.send_ping(),
            KeepaliveAction::CloseConnection => self.fail(CloseReason::KeepaliveTimeout),
        }
    }

    // ── commands ────────────────────────────────────────────────────────────────────────────────────────────────────

    /// Starts to drain the connection: tells the peer to open no new calls. Running calls continue.
    ///
    /// Closes the connection if the handshake is not complete.
    pub(crate) fn go_away(&mut self, reason: &str) {
        match self.state {
            ConnectionState::Handshaking { .. } => self.fail(CloseReason::ShutDown),
            ConnectionState::Open(_) if !std::mem::replace(&mut self.draining, true) => {
                let last_accepted = self.inbound_calls.last_accepted();
                debug!(role = ?self.role, ?last_accepted, reason, "draining: no new calls are accepted");
                self.outbox.send_go_away(last_accepted, reason);
            }
            ConnectionState::Open(_) | ConnectionState::Closed => {}
        }
    }

    /// Lets further calls use another connection, from either end. Running calls continue.
    pub(crate) fn retire(&mut self, reason: &str) {
        match (&mut self.state, self.role) {
            (ConnectionState::Open(_), Role::Acceptor) => self.go_away(reason),
            (ConnectionState::Open(peer), _) => {
                peer.draining = true;
                self.outputs.push_back(ConnectionOutput::PeerDraining);
            }
            _ => self.fail(CloseReason::TransportFailed(reason.to_owned())),
        }
    }

    /// Frees the unused memory of queues and tables.
    pub(crate) fn release_buffers(&mut self) {
        self.outbox.release_buffers();
        self.outbound_calls.release_buffers();
        self.inbound_calls.release_buffers();
        self.outputs.shrink_to_fit();
    }

    // ── output ──────────────────────────────────────────────────────────────────────────────────────────────────────

    /// Returns the next event, oldest first.
    #[inline]
    pub(crate) fn poll_output(&mut self) -> Option<ConnectionOutput> {
        // The held calls start after the events, and therefore before the next write.
        if self.can_release_ping() {
            self.pending_pong = self.held_ping.take();
        }

        // `Closed` is the last event. `fail` has notified all streams before it.
        if self.outputs.is_empty() && !self.is_closed() {
            self.notify_closed_streams();
        }
        self.outputs.pop_front()
    }

    /// Wakes the reader and the writer of a stream whose call has ended. Called after all other events have been
    /// delivered, so that the events of the call itself come first.
    fn notify_closed_streams(&mut self) {
        if let Some(id) = self.outbound_calls.take_closed_stream() {
            self.outputs.push_back(ConnectionOutput::StreamWritable(id));
        }
        if let Some(id) = self.inbound_calls.take_closed_stream() {
            self.outputs.extend([ConnectionOutput::StreamReadable(id), ConnectionOutput::StreamWritable(id)]);
        }
    }

    /// Moves the bytes of the next write into `out`, which must be empty. Returns false if there is nothing to send.
    pub(crate) fn poll_transmit(&mut self, out: &mut WriteBatch) -> bool {
        if let Some(ping) = self.pending_pong.take() {
            self.outbox.send_control_frame(FrameKind::Pong, ping);
        }
        let has_data = self.outbox.take_next_write(out);
        if has_data {
            self.keepalive.record_sent();
        }

        self.count_unread();
        self.resume_writers();
        has_data
    }

    /// Like [`poll_transmit`](Self::poll_transmit), for callers without a transport.
    #[cfg(any(test, fuzzing, feature = "__internals"))]
    pub(crate) fn poll_transmit_bytes(&mut self, out: &mut bytes::BytesMut) -> bool {
        let mut batch = WriteBatch::default();
        std::mem::swap(batch.tail(), out);

        let has_data = self.poll_transmit(&mut batch);
        std::mem::swap(batch.make_contiguous(), out);
        has_data
    }

    /// Returns whether the bytes from `poll_transmit` should pass through [`compress_frames`](super::compress_frames).
    #[cfg(feature = "lz4")]
    pub(crate) fn compresses(&self) -> bool {
        self.compression && matches!(self.state, ConnectionState::Open(_))
    }

    /// Returns the time at which `handle_timeout` must be called.
    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        let handshake = match self.state {
            ConnectionState::Handshaking { deadline } => Some(deadline),
            ConnectionState::Open(_) => None,
            ConnectionState::Closed => return None,
        };
        let keepalive = self.keepalive.next_timeout(self.keepalive_mode());
        [handshake, keepalive, self.outbound_calls.next_timeout(), self.inbound_calls.next_timeout()]
            .into_iter()
            .flatten()
            .min()
    }

    pub(crate) fn has_output(&self) -> bool {
        let has_closed_streams =
            self.outbound_calls.has_closed_streams() || self.inbound_calls.has_closed_streams();
        !self.outputs.is_empty() || (has_closed_streams && !self.is_closed()) || self.can_release_ping()
    }

    /// Returns whether the driver has to write bytes or to handle events.
    pub(crate) fn has_pending_work(&self) -> bool {
        self.has_transmit() || self.has_output()
    }

    pub(crate) fn has_transmit(&self) -> bool {
        !self.outbox.is_empty() || self.pending_pong.is_some()
    }

    /// Returns whether the next write starts a call.
    pub(crate) fn has_unsent_call(&self) -> bool {
        self.outbox.has_unsent_call()
    }

    /// Returns whether a call is still in progress: it has no response yet and was not cancelled.
    pub(crate) fn is_call_running(&self, id: StreamId) -> bool {
        self.inbound_calls.is_running(id)
    }

    /// Returns whether this end can open calls.
    pub(crate) fn can_open_call(&self) -> bool {
        matches!(&self.state, ConnectionState::Open(peer) if !peer.draining)
    }

    pub(crate) fn role(&self) -> Role {
        self.role
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        matches!(self.state, ConnectionState::Handshaking { .. })
    }

    pub(crate) fn is_closed(&self) -> bool {
        matches!(self.state, ConnectionState::Closed)
    }

    /// Returns whether no calls are in flight and all data has been written.
    pub(crate) fn is_idle(&self) -> bool {
        self.calls_in_flight() == 0 && !self.has_transmit() && !self.outbox.has_write_in_flight()
    }

    /// Returns whether the peer has sent any data.
    pub(crate) fn has_received(&self) -> bool {
        self.has_received
    }

    /// Returns the arrival of the last call if the connection is open and [idle](Self::is_idle), or its start if there was none.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        (!self.is_closed() && !self.draining && self.is_idle()).then_some(self.last_call_at)
    }

    /// Closes the connection and fails all its calls and streams.
    pub(crate) fn fail(&mut self, reason: CloseReason) {
        if self.is_closed() {
            return;
        }
        self.state = ConnectionState::Closed;
        self.parked_writers.clear();
        let outbox = &self.outbox;
        let ended = self.outbound_calls.fail_calls(|call| {
            let executed = if outbox.is_unsent(call.queued_at) { Executed::No } else { Executed::Unknown };
            Some(Status::new(Reason::ConnectionLost, executed, reason.to_string()).caused_by(reason.clone()))
        });
        if self.role == Role::Connector {
            // These calls are reported as not executed, so their bytes must not be sent any more.
            self.outbox = Outbox::default();
        }
        self.push_ended_calls(ended);
        let lost = Status::new(Reason::ConnectionLost, Executed::Yes, reason.to_string());
        self.outputs.extend(
            self.inbound_calls.abort_streams(&lost).into_iter().map(ConnectionOutput::StreamReadable),
        );
        while self.outbound_calls.has_closed_streams() || self.inbound_calls.has_closed_streams() {
            self.notify_closed_streams();
        }
        self.outputs.push_back(ConnectionOutput::Closed(reason));
    }

    // ── details ─────────────────────────────────────────────────────────────────────────────────────────────────────

    fn push_ended_calls(&mut self, ended: Vec<EndedCall>) {
        self.outputs.extend(ended.into_iter().map(EndedCall::into_output));
    }

    fn peer_message_bytes_max(&self) -> u32 {
        match &self.state {
            ConnectionState::Open(peer) => peer.hello.message_bytes_max,
            ConnectionState::Handshaking { .. } | ConnectionState::Closed => 0,
        }
    }

    /// Returns the time at which a silent peer is pinged.
    fn keepalive_mode(&self) -> KeepaliveMode {
        // A client that pauses has as much time for a few waiting responses as if the kernel had taken them.
        let is_writing =
            self.outbox.has_write_in_flight() && (self.role == Role::Connector || self.has_backlog());

        match self.state {
            ConnectionState::Open(_) if self.calls_in_flight() > 0 || is_writing => KeepaliveMode::Active,
            ConnectionState::Open(_) if self.role == Role::Acceptor => KeepaliveMode::Idle,
            ConnectionState::Open(_) => KeepaliveMode::IfAwaitingReply,
            ConnectionState::Handshaking { .. } | ConnectionState::Closed => KeepaliveMode::Disabled,
        }
    }

    pub(crate) fn calls_in_flight(&self) -> usize {
        self.outbound_calls.open_count() + self.inbound_calls.live_count()
    }
}
