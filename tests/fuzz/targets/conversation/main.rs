//! One connection with a peer that sends arbitrary bytes after the handshake, while the connection makes, answers and
//! cancels calls.
//!
//! Memory use must stay within the limits, each event must occur at most once, and a closed connection must report that it
//! is closed and stay silent.
//!
//! `cargo fuzz run --fuzz-dir tests/fuzz --target-dir target/fuzz --sanitizer none conversation`

#![no_main]

mod steps;

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use arbitrary::{Arbitrary, Unstructured};
use bytes::{Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;
use rpcnet::fuzzing::{Event, FuzzConnection, NewCall, compress_frames};
use rpcnet_fuzz::{drain_events, small_limits, take_outgoing};
use steps::Step;

/// The unsent bytes that a connection may hold beyond its limits: one write, and one frame of a stream.
const WRITE_BYTES_MAX: usize = (256 + 64) << 10;

/// The bytes that a response needs besides its payload: a header, a head, and the message of a status.
const REPLY_BYTES_MAX: usize = 256;

/// The state of a call that the connection under test has opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CallState {
    Open,
    Responded,
}

struct ConnectionHarness {
    now: Instant,
    connection: FuzzConnection,
    connects: bool,
    compresses: bool,
    /// Bytes that the peer has sent and the transport has not delivered.
    in_flight: BytesMut,
    /// Bytes that the connection has received and not consumed, because a frame is incomplete.
    receive_buffer: BytesMut,
    /// The sequence number of the peer's last call.
    last_sequence: u64,
    outbound_calls: BTreeMap<u64, CallState>,
    inbound_calls: Vec<u64>,
    is_closed: bool,
    /// The bytes that were received since the outgoing bytes were last taken.
    received_since_transmit: usize,
    /// The responses since then. Only the memory of a whole server limits them.
    responded_since_transmit: usize,
}

/// The limits in the peer's hello.
#[derive(Debug, Arbitrary)]
struct Hello {
    connects: bool,
    message_bytes_max: u32,
    calls_max: u8,
    streams_max: u8,
    window: u32,
}

impl Hello {
    fn offers_compression(&self) -> bool {
        self.window % 2 == 1
    }

    fn encode(&self) -> BytesMut {
        let mut bytes = BytesMut::from(&b"RpcN\x02\x02\x01\x01"[..]);
        bytes[6] |= if self.offers_compression() { 4 } else { 0 };
        let limits = [self.message_bytes_max, self.calls_max.into(), self.streams_max.into()];
        limits.iter().for_each(|limit| bytes.extend_from_slice(&limit.to_le_bytes()));
        bytes.extend_from_slice(&self.window.max(4 << 10).to_le_bytes());
        bytes.extend_from_slice(&[0, 0]);
        bytes
    }
}

impl ConnectionHarness {
    fn new(hello: &Hello) -> Self {
        let (now, connects) = (Instant::now(), hello.connects);
        let mut connection = FuzzConnection::new(connects, small_limits(), now).with_compression(true);
        connection.let_windows_grow();
        // Windows grow only on a connection whose round trip takes time.
        let now = now + Duration::from_millis(100);
        connection.handle_bytes(now, &mut hello.encode());
        take_outgoing(&mut connection);
        assert!(matches!(drain_events(&mut connection)[..], [Event::Ready]));
        Self {
            now,
            connection,
            connects,
            compresses: hello.offers_compression(),
            in_flight: BytesMut::new(),
            receive_buffer: BytesMut::new(),
            last_sequence: 0,
            outbound_calls: BTreeMap::new(),
            inbound_calls: Vec::new(),
            is_closed: false,
            received_since_transmit: 0,
            responded_since_transmit: 0,
        }
    }

    /// Selects one of the calls in one direction, if there are any.
    fn choose_call(&self, index: u8, is_outbound: bool) -> Option<u64> {
        let index = usize::from(index);
        if is_outbound {
            self.outbound_calls.keys().nth(index % self.outbound_calls.len().max(1)).copied()
        } else {
            // One of the last twelve, because older calls have probably ended.
            self.inbound_calls.iter().rev().nth(index % self.inbound_calls.len().clamp(1, 12)).copied()
        }
    }

    fn run_step(&mut self, step: Step<'_>) {
        match step {
            Step::SendRaw(bytes) => self.in_flight.extend_from_slice(bytes),
            Step::SendFrame(frame) => {
                let encoded = frame.encode(&mut self.last_sequence, !self.connects, !self.compresses);
                let mut bytes = BytesMut::from(&encoded[..]);
                if self.compresses {
                    compress_frames(&mut bytes);
                    frame.corrupt_payload(&mut bytes);
                }
                self.in_flight.extend_from_slice(&bytes);
            }
            Step::Deliver(bytes) => self.deliver(bytes.into()),
            Step::AdvanceTime { millis } => self.advance_time(millis),
            Step::WriteProgress => self.connection.handle_write_progress(self.now),
            Step::TakeOutgoing => self.take_outgoing(),
            Step::OpenCall { bytes, timeout_ms, streaming, items_follow } => {
                let payload = Bytes::from(vec![1; bytes.into()]);
                let timeout = timeout_ms.map(|ms| Duration::from_millis(ms.into()));
                let items_follow = items_follow && streaming;
                self.open_call(NewCall { payload, timeout, request_id: None, streaming, items_follow });
            }
            Step::CloseCall(call_index) => {
                if let Some(id) = self.choose_call(call_index, true) {
                    self.connection.close_call(id);
                    self.outbound_calls.remove(&id);
                }
            }
            Step::SendResponse { call_index, response_bytes, items_follow } => {
                if let Some(id) = self.choose_call(call_index, false) {
                    let is_running = self.connection.is_call_running(id);
                    if is_running {
                        self.responded_since_transmit +=
                            response_bytes.map_or(0, usize::from) + REPLY_BYTES_MAX;
                    }
                    let response = response_bytes.map(|bytes| vec![3; bytes.into()].into());
                    let opens_stream = self.connection.send_response(id, response, items_follow);
                    assert!(is_running || !opens_stream, "the response to an ended call opened a stream");
                }
            }
            Step::GoAway => self.connection.go_away(),
            Step::CloseTransport { is_broken } => {
                self.connection.handle_transport_closed(&self.receive_buffer, is_broken);
            }
            step => self.run_stream_step(step),
        }
        self.check_events();
    }

    fn run_stream_step(&mut self, step: Step<'_>) {
        match step {
            Step::WriteItems { call_index, is_outbound, bytes, count } => {
                if let Some(id) = self.choose_call(call_index, is_outbound) {
                    let item = Bytes::from(vec![7; bytes.into()]);
                    let mut items = VecDeque::from(vec![item; usize::from(count % 20)]);
                    self.connection.write_items(id, &mut items);
                }
            }
            Step::FinishStream { call_index, is_outbound, is_complete } => {
                if let Some(id) = self.choose_call(call_index, is_outbound) {
                    self.connection.finish_stream(id, is_complete);
                }
            }
            Step::ReadItems { call_index, is_outbound } => {
                if let Some(id) = self.choose_call(call_index, is_outbound) {
                    let (items, end) = self.connection.read_items(id);
                    assert!(items.is_empty() || end.is_none(), "items and the end of the stream in one read");
                }
            }
            Step::StopReading(call_index) => {
                if let Some(id) = self.choose_call(call_index, false) {
                    self.connection.stop_reading(id);
                }
            }
            _ => {}
        }
    }

    /// Delivers bytes only while the connection wants to read, as the driver does.
    fn deliver(&mut self, bytes: usize) {
        if self.connection.wants_read() && !self.is_closed {
            let piece = self.in_flight.split_to(bytes.min(self.in_flight.len()));
            self.received_since_transmit += piece.len();
            self.receive_buffer.extend_from_slice(&piece);
            self.connection.handle_bytes(self.now, &mut self.receive_buffer);
        }
    }

    fn advance_time(&mut self, millis: u16) {
        self.now += Duration::from_millis(millis.into());
        self.connection.handle_timeout(self.now);
        let next = self.connection.next_timeout();
        assert!(next.is_none_or(|at| at > self.now), "an expired timer was not cleared");
    }

    fn take_outgoing(&mut self) {
        take_outgoing(&mut self.connection);
        self.received_since_transmit = 0;
        self.responded_since_transmit = 0;
        assert!(
            !self.connection.poll_transmit(&mut BytesMut::new()),
            "bytes to send after all of them were taken"
        );
    }

    fn open_call(&mut self, call: NewCall) {
        if let Ok(id) = self.connection.open_call(self.now, call) {
            assert!(!self.is_closed, "a call was opened on a closed connection");
            assert_eq!(self.outbound_calls.insert(id, CallState::Open), None, "a stream id was used twice");
        }
    }

    fn check_events(&mut self) {
        for event in drain_events(&mut self.connection) {
            assert!(!self.is_closed, "{event:?} after the connection was closed");
            self.check_event(&event);
        }
        assert_eq!(self.connection.is_closed(), self.is_closed);
        let (unsent, limits) = (self.connection.audit(), small_limits());
        // The number of own calls is limited. For each received byte up to 32 are allowed, because the rejection of a call is
        // longer than the call.
        let calls = self.outbound_calls.len() * 70_000 + 8 * limits.message_bytes_max as usize;
        let responses = self.responded_since_transmit + 32 * self.received_since_transmit;
        let unsent_max = WRITE_BYTES_MAX + limits.queued_bytes_max + calls + responses + 4096;
        assert!(unsent <= unsent_max, "{unsent} unsent bytes (limit: {unsent_max})");
    }

    fn check_event(&mut self, event: &Event) {
        match event {
            Event::Ready => panic!("two `Ready` events"),
            Event::CallReceived { id, .. } => {
                assert!(
                    self.inbound_calls.last().is_none_or(|last| *last >> 24 < id >> 24),
                    "a call was received twice"
                );
                assert!(!self.connects, "a client received a call");
                self.inbound_calls.push(*id);
            }
            Event::ResponseReceived { id, .. } => {
                let previous = self.outbound_calls.insert(*id, CallState::Responded);
                assert_eq!(previous, Some(CallState::Open), "a response for a call that is not open");
            }
            Event::CallCancelled(id) => {
                assert!(self.inbound_calls.contains(id) && !self.connection.is_call_running(*id));
            }
            Event::StreamReadable(_) | Event::StreamWritable(_) | Event::PeerDraining => {}
            Event::Closed(_) => {
                self.is_closed = true;
                let open = self.outbound_calls.values().filter(|state| **state == CallState::Open).count();
                assert_eq!(open, 0, "calls without an outcome on a closed connection");
            }
        }
    }

    /// Closes the transport and all calls. Then the connection must not hold any state.
    fn finish(mut self) {
        self.run_step(Step::Deliver(u16::MAX));
        self.run_step(Step::CloseTransport { is_broken: false });
        assert!(self.is_closed, "the connection is open without a transport");
        self.take_outgoing();
        let ids: Vec<_> = self.outbound_calls.keys().copied().collect();
        ids.into_iter().for_each(|id| self.connection.close_call(id));
        self.run_step(Step::Deliver(u16::MAX));
        self.advance_time(u16::MAX);
        assert!(
            drain_events(&mut self.connection).is_empty() && take_outgoing(&mut self.connection).is_empty(),
            "a closed connection produced events or bytes"
        );
        assert!(self.connection.is_empty(), "a closed connection still holds state");
    }
}

fuzz_target!(|data: &[u8]| {
    let mut data = Unstructured::new(data);
    let Ok(hello) = Hello::arbitrary(&mut data) else { return };
    let mut harness = ConnectionHarness::new(&hello);
    while !data.is_empty()
        && let Ok(step) = Step::arbitrary(&mut data)
    {
        harness.run_step(step);
    }
    harness.finish();
});
