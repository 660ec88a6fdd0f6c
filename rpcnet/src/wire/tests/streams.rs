//! Streams of items: order, flow control and ends.

use super::*;
use crate::wire::flow_control::{ItemQueue, ReadStatus};

/// A running call with streams in both directions.
struct StreamPair {
    pair: ConnectionPair,
    id: StreamId,
}

#[derive(Clone, Copy)]
enum EndpointRole {
    Client,
    Server,
}

impl StreamPair {
    fn new() -> Self {
        Self::with_limits(Limits::default())
    }

    fn with_limits(limits: Limits) -> Self {
        let mut pair = ConnectionPair::with_limits(limits, limits);
        let id = open_streaming_call(&mut pair, None);
        pair.exchange();
        let calls = pair.server.take_calls();
        assert!(
            pair.server.connection.send_response(calls[0].id, Ok(ok_response("")), true),
            "the stream can be sent"
        );
        pair.exchange();
        assert!(matches!(
            pair.client.drain_outputs()[..],
            [ConnectionOutput::ResponseReceived { items_follow: true, .. }]
        ));
        Self { pair, id }
    }

    fn connection(&mut self, at: EndpointRole) -> &mut Connection {
        match at {
            EndpointRole::Client => &mut self.pair.client.connection,
            EndpointRole::Server => &mut self.pair.server.connection,
        }
    }

    /// Writes as many items as possible, and returns the others.
    fn write(&mut self, at: EndpointRole, items: impl IntoIterator<Item = Bytes>) -> Vec<Bytes> {
        let (id, mut items) = (self.id, items.into_iter().collect::<ItemQueue>());
        self.connection(at).write_items(id, &mut items);
        self.pair.exchange();
        std::iter::from_fn(|| items.pop()).collect()
    }

    /// Lets both ends continue a partially sent item. Returns true if something was sent.
    fn resume_writers(&mut self) -> bool {
        let mut sent = false;
        loop {
            for side in [&mut self.pair.client, &mut self.pair.server] {
                side.connection.write_items(self.id, &mut ItemQueue::default());
            }
            if !self.connection(EndpointRole::Client).has_transmit()
                && !self.connection(EndpointRole::Server).has_transmit()
            {
                return sent;
            }
            sent = true;
            self.pair.exchange();
        }
    }

    /// Reads all available items, and the end of the stream if it has ended. Partially sent items continue in the
    /// meantime.
    fn read(&mut self, at: EndpointRole) -> (Vec<Bytes>, Option<Result<(), Reason>>) {
        let (id, mut batch, mut items) = (self.id, ItemQueue::default(), Vec::new());
        loop {
            let status = self.connection(at).read_items(id, &mut batch);
            let more = self.resume_writers();
            match status {
                ReadStatus::Items => items.extend(std::iter::from_fn(|| batch.pop())),
                ReadStatus::Pending if more => {}
                ReadStatus::Pending => return (items, None),
                ReadStatus::Ended(end) => return (items, Some(end.map_err(|status| status.reason()))),
            }
        }
    }
}

fn open_streaming_call(pair: &mut ConnectionPair, timeout: Option<Duration>) -> StreamId {
    let head = CallHead { streaming: true, items_follow: true, ..call_head(timeout) };
    pair.client.connection.open(pair.now, &TestCall { head, payload: Bytes::new() }).unwrap()
}

fn limits_with_window(window: u32) -> Limits {
    Limits { stream_window: window, ..Limits::default() }
}

fn make_items(count: usize, bytes: usize) -> impl Iterator<Item = Bytes> {
    (0..count).map(move |n| Bytes::from(vec![n as u8; bytes]))
}

#[test]
fn transfers_items_in_order_in_both_directions() {
    let mut streams = StreamPair::new();
    for (from, to) in
        [(EndpointRole::Client, EndpointRole::Server), (EndpointRole::Server, EndpointRole::Client)]
    {
        assert!(streams.write(from, make_items(100, 33)).is_empty());
        let id = streams.id;
        streams.connection(from).finish_stream(id, Ok(()));
        streams.pair.exchange();
        assert_eq!(streams.read(to), (make_items(100, 33).collect(), Some(Ok(()))));
    }
    assert!(streams.pair.server.connection.is_idle());
    let id = streams.id;
    streams.connection(EndpointRole::Client).close_call(id);
    assert!(streams.pair.client.transmit().is_empty(), "the call has ended, so no CANCEL is sent");
    assert!(streams.pair.client.connection.is_idle());
}

#[test]
fn a_writer_waits_while_the_window_is_full() {
    let mut streams = StreamPair::with_limits(limits_with_window(8 << 10));
    let rest = streams.write(EndpointRole::Server, make_items(100, 1000));
    assert_eq!(100 - rest.len(), 8, "each item uses 1016 bytes of credit");
    streams.pair.server.drain_outputs();
    assert!(streams.write(EndpointRole::Server, rest.clone()).len() == rest.len(), "the window is full");
    assert_eq!(streams.read(EndpointRole::Client).0.len(), 8);
    assert!(matches!(streams.pair.server.drain_outputs()[..], [ConnectionOutput::StreamWritable(_)]));
    let waiting = rest.len();
    assert_eq!(waiting - streams.write(EndpointRole::Server, rest).len(), 8);
}

#[test]
fn empty_items_use_credit() {
    let mut streams = StreamPair::with_limits(limits_with_window(8 << 10));
    let rest = streams.write(EndpointRole::Client, make_items(10_000, 0));
    assert!(10_000 - rest.len() <= (8 << 10) / 2, "{} empty items were sent", 10_000 - rest.len());
}

#[test]
fn transfers_an_item_that_is_larger_than_the_window() {
    let mut streams = StreamPair::with_limits(limits_with_window(64 << 10));
    let large = Bytes::from(vec![7; 4 << 20]);
    assert!(streams.write(EndpointRole::Server, [large.clone()]).is_empty(), "the first part is sent");
    let (read, end) = streams.read(EndpointRole::Client);
    assert!(read == [large] && end.is_none(), "{} items, {end:?}", read.len());
}

#[test]
fn an_unread_stream_does_not_block_other_streams() {
    let mut streams = StreamPair::with_limits(limits_with_window(8 << 10));
    let slow = streams.id;
    assert!(!streams.write(EndpointRole::Server, make_items(100, 1000)).is_empty());
    let other = open_streaming_call(&mut streams.pair, None);
    streams.pair.exchange();
    let calls = streams.pair.server.take_calls();
    streams.pair.server.connection.send_response(calls[0].id, Ok(ok_response("")), true);
    streams.id = other;
    assert!(streams.write(EndpointRole::Server, make_items(8, 1000)).is_empty());
    assert_eq!(streams.read(EndpointRole::Client).0.len(), 8);
    assert_ne!(slow, other);
}

#[test]
fn an_aborted_stream_returns_its_items_before_the_error() {
    let mut streams = StreamPair::new();
    streams.write(EndpointRole::Server, make_items(3, 10));
    let id = streams.id;
    streams
        .connection(EndpointRole::Server)
        .finish_stream(id, Err(Status::new(Reason::Panicked, Executed::Yes, "boom")));
    streams.pair.exchange();
    assert_eq!(
        streams.read(EndpointRole::Client),
        (make_items(3, 10).collect(), Some(Err(Reason::Panicked)))
    );
    assert!(streams.pair.server.connection.is_idle());
}

#[test]
fn a_stream_that_finishes_within_an_item_is_aborted() {
    let mut streams = StreamPair::with_limits(limits_with_window(8 << 10));
    // The unread first item prevents the second one from being sent completely.
    streams.write(EndpointRole::Server, [Bytes::from_static(b"first"), Bytes::from(vec![0; 100 << 10])]);
    let id = streams.id;
    streams.connection(EndpointRole::Server).finish_stream(id, Ok(()));
    streams.pair.exchange();
    let (read, end) = streams.read(EndpointRole::Client);
    assert_eq!((&read[..], end), (&[Bytes::from_static(b"first")][..], Some(Err(Reason::StreamAborted))));
}

#[test]
fn closing_a_streaming_call_ends_it_at_the_server() {
    let mut streams = StreamPair::new();
    let id = streams.id;
    streams.connection(EndpointRole::Client).close_call(id);
    streams.pair.exchange();
    let events = streams.pair.server.drain_outputs();
    assert!(
        matches!(
            events[..],
            [
                ConnectionOutput::CallCancelled(_),
                ConnectionOutput::StreamReadable(_),
                ConnectionOutput::StreamWritable(_)
            ]
        ),
        "{events:?}"
    );
    assert_eq!(streams.read(EndpointRole::Server).1, Some(Err(Reason::StreamAborted)));
    assert!(streams.pair.server.connection.is_idle() && streams.pair.client.connection.is_idle());
}

#[test]
fn stop_reading_stops_the_writer_but_not_the_call() {
    let mut streams = StreamPair::new();
    let id = streams.id;
    streams.connection(EndpointRole::Server).stop_reading(id);
    streams.pair.exchange();
    assert!(matches!(streams.pair.client.drain_outputs()[..], [ConnectionOutput::StreamWritable(_)]));
    assert_eq!(
        streams.connection(EndpointRole::Client).write_items(id, &mut make_items(1, 1).collect()),
        WriteStatus::Closed
    );
    assert!(streams.write(EndpointRole::Server, make_items(1, 1)).is_empty());
    assert_eq!(streams.read(EndpointRole::Client).0.len(), 1);
}

#[test]
fn ignores_items_that_arrive_after_the_response() {
    let mut pair = ConnectionPair::new();
    let id = open_streaming_call(&mut pair, None);
    pair.exchange();
    let calls = pair.server.take_calls();
    pair.server.connection.send_response(calls[0].id, Ok(ok_response("early")), false);
    pair.client.connection.write_items(id, &mut make_items(3, 10).collect());
    pair.client.connection.finish_stream(id, Ok(()));
    pair.exchange();
    assert!(pair.server.take_close_reason().is_none());
    assert_eq!(pair.client.take_responses().len(), 1);
    assert_eq!(pair.client.connection.write_items(id, &mut make_items(1, 1).collect()), WriteStatus::Closed);
}

#[test]
fn a_lost_connection_aborts_streams_after_the_received_items() {
    let mut streams = StreamPair::new();
    streams.write(EndpointRole::Server, make_items(2, 10));
    streams.pair.client.connection.handle_transport_closed(&[], None);
    streams.pair.server.connection.handle_transport_closed(&[], None);
    assert_eq!(
        streams.read(EndpointRole::Client),
        (make_items(2, 10).collect(), Some(Err(Reason::ConnectionLost)))
    );
    assert_eq!(streams.read(EndpointRole::Server), (vec![], Some(Err(Reason::ConnectionLost))));
}

#[test]
fn the_deadline_aborts_a_stream_at_both_ends() {
    let mut pair = ConnectionPair::new();
    let id = open_streaming_call(&mut pair, Some(Duration::from_secs(1)));
    pair.exchange();
    let calls = pair.server.take_calls();
    pair.server.connection.send_response(calls[0].id, Ok(ok_response("")), true);
    pair.exchange();
    pair.client.drain_outputs();
    pair.advance_time(Duration::from_secs(1));
    assert!(
        pair.server.drain_outputs().iter().any(|output| matches!(output, ConnectionOutput::CallCancelled(_)))
    );
    let mut streams = StreamPair { pair, id };
    assert_eq!(streams.read(EndpointRole::Client).1, Some(Err(Reason::DeadlineExceeded)));
    assert_eq!(
        streams.connection(EndpointRole::Client).write_items(id, &mut make_items(1, 1).collect()),
        WriteStatus::Closed
    );
}

#[test]
fn an_item_that_is_too_large_for_the_peer_aborts_the_stream() {
    let limits = Limits { message_bytes_max: 1000, ..Limits::default() };
    let mut streams = StreamPair::with_limits(limits);
    let id = streams.id;
    assert_eq!(
        streams.connection(EndpointRole::Server).write_items(id, &mut make_items(1, 1001).collect()),
        WriteStatus::Closed
    );
    streams.pair.exchange();
    assert_eq!(streams.read(EndpointRole::Client).1, Some(Err(Reason::MessageTooLarge)));
}

#[test]
fn limits_concurrent_streams() {
    let limits = Limits { streams_max: 2, ..Limits::default() };
    let mut pair = ConnectionPair::with_limits(Limits::default(), limits);
    let ids = [open_streaming_call(&mut pair, None), open_streaming_call(&mut pair, None)];
    let head = CallHead { streaming: true, ..call_head(None) };
    let third = TestCall { head, payload: Bytes::new() };
    let status = pair.client.connection.open(pair.now, &third).unwrap_err();
    assert_eq!((status.reason(), status.executed()), (Reason::TooManyCalls, Executed::No));
    assert!(status.message().contains("streams_max"), "{status}");
    pair.open_call("without a stream");
    pair.client.connection.close_call(ids[0]);
    pair.client.connection.open(pair.now, &third).unwrap();
}

#[test]
fn the_server_rejects_streams_above_its_limit() {
    let limits = Limits { streams_max: 1, ..Limits::default() };
    let mut limited = ConnectionPair::with_limits(Limits::default(), limits);
    let mut misinformed = ConnectionPair::new();
    let mut sent = BytesMut::new();
    for _ in 0..2 {
        open_streaming_call(&mut misinformed, None);
        sent.extend_from_slice(&misinformed.client.transmit());
    }
    limited.server.receive(limited.now, &sent);
    assert_eq!(limited.server.take_calls().len(), 1);
    misinformed.client.receive(misinformed.now, &limited.server.transmit());
    let [(_, Err(status))] = &misinformed.client.take_responses()[..] else { panic!("one call is rejected") };
    assert_eq!((status.reason(), status.executed()), (Reason::TooManyCalls, Executed::No));
}

#[test]
fn exceeding_the_credit_is_a_protocol_violation() {
    let mut misinformed = StreamPair::with_limits(limits_with_window(1 << 20));
    let mut limited = StreamPair::with_limits(limits_with_window(8 << 10));
    let id = misinformed.id;
    misinformed.connection(EndpointRole::Client).write_items(id, &mut make_items(9, 1000).collect());
    let sent = misinformed.pair.client.transmit();
    limited.pair.server.receive(limited.pair.now, &sent);
    assert!(matches!(limited.pair.server.take_close_reason(), Some(CloseReason::ProtocolViolation(_))));
}

#[test]
fn an_excessive_credit_is_a_protocol_violation() {
    let mut streams = StreamPair::new();
    let mut outbox = crate::wire::outbox::Outbox::default();
    (0..2).for_each(|_| outbox.send_credit(streams.id, u32::MAX));
    let mut sent = crate::base::WriteBatch::default();
    outbox.take_next_write(&mut sent);
    let sent = sent.make_contiguous();
    streams.pair.server.receive(streams.pair.now, sent);
    assert!(matches!(streams.pair.server.take_close_reason(), Some(CloseReason::ProtocolViolation(_))));
}

/// Opens a call with a stream and with arguments that need several frames.
fn open_with_long_arguments(pair: &mut ConnectionPair) -> StreamId {
    let head = CallHead { streaming: true, items_follow: true, ..call_head(None) };
    pair.client.connection.open(pair.now, &TestCall { head, payload: vec![1; 1 << 20].into() }).unwrap()
}

#[test]
fn sends_items_after_the_complete_arguments() {
    let mut pair = ConnectionPair::new();
    let id = open_with_long_arguments(&mut pair);
    let mut queue: ItemQueue = make_items(3, 10).collect();
    assert_eq!(pair.client.connection.write_items(id, &mut queue), WriteStatus::Blocked);
    assert_eq!(
        pair.client.connection.write_items(id, &mut ItemQueue::default()),
        WriteStatus::Blocked,
        "the arguments are still being sent"
    );
    pair.exchange();
    assert!(matches!(pair.client.drain_outputs()[..], [ConnectionOutput::StreamWritable(_)]));
    assert_eq!(pair.client.connection.write_items(id, &mut queue), WriteStatus::Done);
    pair.client.connection.finish_stream(id, Ok(()));
    pair.exchange();
    assert_eq!(pair.server.take_calls()[0].payload.len(), 1 << 20);
    assert_eq!(
        StreamPair { pair, id }.read(EndpointRole::Server),
        (make_items(3, 10).collect(), Some(Ok(())))
    );
}

#[test]
fn sends_the_abort_of_a_stream_after_the_complete_arguments() {
    let mut pair = ConnectionPair::new();
    let id = open_with_long_arguments(&mut pair);
    let abort_status = Status::new(Reason::StreamAborted, Executed::Yes, "the writer was stopped");
    pair.client.connection.finish_stream(id, Err(abort_status));
    pair.exchange();
    assert_eq!(pair.server.take_calls().len(), 1);
    assert_eq!(
        StreamPair { pair, id }.read(EndpointRole::Server),
        (vec![], Some(Err(Reason::StreamAborted)))
    );
}
