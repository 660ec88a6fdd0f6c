//! A client and a server connection, the bytes in flight between them, and the expected state of the calls.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use rpcnet::{
    CloseReason,
    fuzzing::{Event, FuzzConnection, NewCall},
};
use rpcnet_fuzz::{drain_events, small_limits, take_outgoing};

use crate::{
    expected_calls::{ExpectedCall, payload},
    steps::Step,
};

/// The largest item that is written. It is larger than a stream window.
const ITEM_BYTES_MAX: usize = 20_000;

/// Arrays contain the value of the client first, then that of the server: `by_server` is the index.
pub(crate) struct ConnectionPair {
    now: Instant,
    connections: [FuzzConnection; 2],
    /// Bytes that each connection has sent and the transport has not delivered.
    in_flight: [BytesMut; 2],
    /// Bytes that each connection has received and not consumed, because a frame is incomplete.
    receive_buffers: [BytesMut; 2],
    are_closed: [bool; 2],
    /// The transport is broken.
    is_broken: bool,
    calls: BTreeMap<u64, ExpectedCall>,
    /// The largest growth that the windows of one connection have had.
    window_growth_peak: usize,
}

impl ConnectionPair {
    pub(crate) fn new(compresses: bool) -> Self {
        let now = Instant::now();
        let connection =
            |connects| FuzzConnection::new(connects, small_limits(), now).with_compression(compresses);
        let mut pair = Self {
            now,
            connections: [connection(true), connection(false)],
            in_flight: Default::default(),
            receive_buffers: Default::default(),
            are_closed: [false; 2],
            is_broken: false,
            calls: BTreeMap::new(),
            window_growth_peak: 0,
        };
        pair.deliver(true, usize::MAX);
        // Windows grow only on a connection whose round trip takes time.
        pair.now += Duration::from_millis(100);
        pair.deliver(false, usize::MAX);
        for connection in &mut pair.connections {
            connection.let_windows_grow();
            assert!(matches!(drain_events(connection)[..], [Event::Ready]));
        }
        pair
    }

    fn client(&mut self) -> &mut FuzzConnection {
        &mut self.connections[0]
    }

    fn server(&mut self) -> &mut FuzzConnection {
        &mut self.connections[1]
    }

    /// Selects one of the calls that match `filter`.
    fn choose_call(&self, index: u8, filter: impl Fn(&ExpectedCall) -> bool) -> Option<u64> {
        let ids: Vec<_> = self.calls.iter().filter(|(_, call)| filter(call)).map(|(id, _)| *id).collect();
        (!ids.is_empty()).then(|| ids[usize::from(index) % ids.len()])
    }

    fn expected_call(&mut self, id: u64) -> &mut ExpectedCall {
        self.calls.get_mut(&id).expect("the client opened a call with this id")
    }

    pub(crate) fn run_step(&mut self, step: Step) {
        match step {
            Step::OpenCall { bytes, timeout_ms, keyed, streaming, items_follow } => {
                let request_id = keyed.then(|| uuid::Uuid::from_u128(self.calls.len() as u128));
                let timeout = timeout_ms.map(|ms| Duration::from_millis(ms.into()));
                let payload = payload(1, bytes.get() % 200_000);
                let items_follow = items_follow && streaming;
                self.open_call(NewCall { payload, timeout, request_id, streaming, items_follow });
            }
            Step::CloseCall(call_index) => {
                if let Some(id) = self.choose_call(call_index, |call| !call.is_closed) {
                    self.close_call(id);
                }
            }
            Step::SendResponse { call_index, bytes, items_follow } => {
                let is_running =
                    |call: &ExpectedCall| call.has_reached_server && call.server_response.is_none();
                if let Some(id) = self.choose_call(call_index, is_running) {
                    self.send_response(id, bytes.map(|bytes| bytes.get() % 150_000), items_follow);
                }
            }
            Step::Deliver { from_client, bytes } => self.deliver(from_client, bytes.get()),
            Step::AdvanceTime { millis } => self.advance_time(Duration::from_millis(millis.into())),
            Step::WriteProgress { by_server } => {
                let now = self.now;
                self.connections[usize::from(by_server)].handle_write_progress(now);
            }
            Step::GoAway { by_server } => self.connections[usize::from(by_server)].go_away(),
            Step::BreakConnection => self.break_connection(),
            step => self.run_stream_step(step),
        }
        self.check_events();
    }

    fn run_stream_step(&mut self, step: Step) {
        match step {
            Step::WriteItems { by_server, call_index, bytes, count } => {
                if let Some(id) = self.choose_call(call_index, |call| !by_server || call.has_reached_server) {
                    self.write_items(by_server, id, bytes.get() % ITEM_BYTES_MAX, count % 20);
                }
            }
            Step::ReadItems { by_server, call_index } => {
                let is_readable =
                    |call: &ExpectedCall| if by_server { call.has_reached_server } else { !call.is_closed };
                if let Some(id) = self.choose_call(call_index, is_readable) {
                    self.read_items(by_server, id);
                }
            }
            Step::FinishStream { by_server, call_index, is_complete } => {
                if let Some(id) = self.choose_call(call_index, |call| !by_server || call.has_reached_server) {
                    self.connections[usize::from(by_server)].finish_stream(id, is_complete);
                    self.expected_call(id).streams[usize::from(by_server)].record_end(is_complete);
                }
            }
            Step::StopReading(call_index) => {
                if let Some(id) = self.choose_call(call_index, |call| call.has_reached_server) {
                    self.server().stop_reading(id);
                    self.expected_call(id).streams[0].is_read_to_end = true;
                }
            }
            _ => {}
        }
    }

    fn open_call(&mut self, call: NewCall) {
        let (now, argument_bytes) = (self.now, call.payload.len());
        let (request_id, streaming, items_follow) = (call.request_id, call.streaming, call.items_follow);
        if let Ok(id) = self.client().open_call(now, call) {
            let mut call = ExpectedCall { argument_bytes, request_id, streaming, ..ExpectedCall::default() };
            call.streams[0].is_open = items_follow;
            assert!(self.calls.insert(id, call).is_none(), "a stream id was used twice");
        }
    }

    fn close_call(&mut self, id: u64) {
        self.client().close_call(id);
        self.expected_call(id).is_closed = true;
    }

    fn send_response(&mut self, id: u64, bytes: Option<usize>, items_follow: bool) {
        self.expected_call(id).server_response = Some(bytes);
        let is_open = self.server().send_response(id, bytes.map(|bytes| payload(3, bytes)), items_follow);
        self.expected_call(id).streams[1].is_open = is_open;
    }

    fn write_items(&mut self, by_server: bool, id: u64, bytes: usize, count: u8) {
        let stream = &self.calls[&id].streams[usize::from(by_server)];
        let (is_writable, mut queue) = (stream.is_writable(), stream.next_items(count, bytes));
        let outcome = self.connections[usize::from(by_server)].write_items(id, &mut queue);
        assert!(is_writable || outcome.is_none(), "a write to a stream that is not open succeeded");
        if outcome.is_none() {
            assert_eq!(queue.len(), usize::from(count), "a closed stream accepted items");
        }
        let written = usize::from(count) - queue.len();
        let window = small_limits().stream_window as usize + self.window_growth_peak;
        let stream = &mut self.expected_call(id).streams[usize::from(by_server)];
        stream.record_written(written, bytes);
        // One window is unread, up to one window was read last and not yet acknowledged, and one item may be larger than both.
        let limit = 2 * window + ITEM_BYTES_MAX + 16;
        let unread = stream.unread_bytes();
        assert!(written == 0 || unread <= limit, "{unread} unread bytes (limit: {limit})");
    }

    fn read_items(&mut self, by_server: bool, id: u64) {
        let (items, end) = self.connections[usize::from(by_server)].read_items(id);
        self.expected_call(id).streams[usize::from(!by_server)].record_read(items, end);
    }

    fn deliver(&mut self, from_client: bool, bytes: usize) {
        let (from, to) = (usize::from(!from_client), usize::from(from_client));
        let outgoing = take_outgoing(&mut self.connections[from]);
        if self.is_broken {
            return;
        }
        self.in_flight[from].extend_from_slice(&outgoing);
        if self.connections[to].wants_read() && !self.are_closed[to] {
            let piece = self.in_flight[from].split_to(bytes.min(self.in_flight[from].len()));
            self.receive_buffers[to].extend_from_slice(&piece);
            self.connections[to].handle_bytes(self.now, &mut self.receive_buffers[to]);
        }
    }

    fn advance_time(&mut self, time: Duration) {
        self.now += time;
        for connection in &mut self.connections {
            connection.handle_timeout(self.now);
            let next = connection.next_timeout();
            assert!(next.is_none_or(|at| at > self.now), "an expired timer was not cleared");
        }
    }

    /// Breaks the transport. The bytes in flight are lost.
    fn break_connection(&mut self) {
        self.is_broken = true;
        for (connection, buffer) in self.connections.iter_mut().zip(&self.receive_buffers) {
            connection.handle_transport_closed(buffer, true);
        }
    }

    /// Checks the events, and audits both connections.
    fn check_events(&mut self) {
        for by_server in [false, true] {
            for event in drain_events(&mut self.connections[usize::from(by_server)]) {
                self.check_event(by_server, event);
            }
            let growth = self.connections[usize::from(by_server)].window_growth();
            self.window_growth_peak = self.window_growth_peak.max(growth);
        }
        if self.are_closed != [false; 2] && !self.is_broken {
            self.break_connection();
            self.check_events();
        }
    }

    fn check_event(&mut self, by_server: bool, event: Event) {
        assert!(!self.are_closed[usize::from(by_server)], "{event:?} after the connection was closed");
        match event {
            Event::CallReceived { id, payload, request_id, streaming, .. } => {
                self.expected_call(id).record_server_call(&payload, request_id, streaming);
            }
            Event::CallCancelled(id) => {
                assert!(
                    self.expected_call(id).has_reached_server,
                    "a call was cancelled before the server received it"
                );
                assert!(!self.server().is_call_running(id));
            }
            Event::ResponseReceived { id, result, items_follow } => {
                assert!(
                    !items_follow || self.expected_call(id).streaming,
                    "a stream in the response to a call without streams"
                );
                self.expected_call(id).record_client_outcome(result);
            }
            Event::Closed(reason) => {
                let is_expected = match reason {
                    CloseReason::KeepaliveTimeout => true,
                    CloseReason::TransportFailed(_) => self.is_broken,
                    _ => false,
                };
                assert!(is_expected, "unexpected end of the connection: {reason}");
                self.are_closed[usize::from(by_server)] = true;
                let is_pending = |call: &&ExpectedCall| call.client_outcome.is_none() && !call.is_closed;
                let pending = self.calls.values().filter(is_pending).count();
                assert!(by_server || pending == 0, "{pending} calls received no outcome");
            }
            Event::StreamReadable(id) | Event::StreamWritable(id) => {
                assert!(self.expected_call(id).streaming);
            }
            Event::Ready => panic!("two `Ready` events"),
            Event::PeerDraining => {}
        }
    }

    /// Ends all calls and streams. Then each call must have an outcome, and neither connection may hold any state.
    pub(crate) fn finish(mut self) {
        for _ in 0..8 {
            // The server's bytes first: the server reads nothing while too many of its responses are unsent.
            self.deliver(false, usize::MAX);
            self.deliver(true, usize::MAX);
            self.check_events();
            let ids: Vec<_> = self.calls.keys().copied().collect();
            for id in ids {
                self.finish_call(id);
            }
            self.check_events();
        }
        for (id, call) in &self.calls {
            assert!(call.client_outcome.is_some() || call.is_closed, "call {id:#x} has no outcome: {call:?}");
        }
        let ids: Vec<_> = self.calls.keys().copied().collect();
        ids.into_iter().for_each(|id| self.close_call(id));
        for _ in 0..2 {
            self.deliver(true, usize::MAX);
            self.deliver(false, usize::MAX);
        }
        self.check_events();
        if self.is_broken {
            self.connections.iter_mut().for_each(|connection| drop(take_outgoing(connection)));
        }
        assert!(self.client().is_empty(), "the client still holds state: {:?}", self.connections[0]);
        assert!(self.server().is_empty(), "the server still holds state: {:?}", self.connections[1]);
        assert!(
            self.is_broken || self.connections.iter().all(FuzzConnection::is_idle),
            "a connection without calls is not idle"
        );
    }

    /// Sends the response of the server if it is missing, and ends all streams of the call.
    fn finish_call(&mut self, id: u64) {
        if self.calls[&id].has_reached_server && self.calls[&id].server_response.is_none() {
            self.send_response(id, Some(5), false);
        }
        self.client().finish_stream(id, false);
        self.server().finish_stream(id, false);
        let call = self.expected_call(id);
        call.streams.iter_mut().for_each(|stream| stream.record_end(false));
        if !call.is_closed {
            self.read_items(false, id);
        }
        if self.calls[&id].has_reached_server {
            self.read_items(true, id);
        }
    }
}
