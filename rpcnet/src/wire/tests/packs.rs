//! Small items that share a PACK frame.

use super::*;
use crate::wire::{
    flow_control::{ItemQueue, ReadStatus},
    frame::{FrameHeader, FrameKind},
};

/// Creates a pair with a running call that has streams in both directions.
fn pair_with_streams(limits: Limits) -> (ConnectionPair, StreamId) {
    let mut pair = ConnectionPair::with_limits(limits, limits);
    let head = CallHead { streaming: true, items_follow: true, ..call_head(None) };
    let id = pair.client.connection.open(pair.now, &TestCall { head, payload: Bytes::new() }).unwrap();
    pair.exchange();
    assert!(pair.server.connection.send_response(id, Ok(ok_response("")), true), "the stream can be sent");
    pair.exchange();
    pair.client.drain_outputs();
    pair.server.drain_outputs();
    (pair, id)
}

fn small_window_limits() -> Limits {
    Limits { stream_window: 8 << 10, ..Limits::default() }
}

fn read_all(endpoint: &mut TestEndpoint, id: StreamId) -> Vec<Bytes> {
    let (mut batch, mut items) = (ItemQueue::default(), Vec::new());
    while let ReadStatus::Items = endpoint.connection.read_items(id, &mut batch) {
        items.extend(std::iter::from_fn(|| batch.pop()));
    }
    items
}

fn raw_frame(kind: FrameKind, flags: u8, id: StreamId, payload: &[u8]) -> Vec<u8> {
    let header = FrameHeader { flags, payload_len: payload.len(), ..FrameHeader::without_body(kind, id) };
    [&header.encode()[..], payload].concat()
}

fn pack_frame(id: StreamId, payload: &[u8]) -> Vec<u8> {
    raw_frame(FrameKind::Pack, 0, id, payload)
}

#[test]
fn sends_as_many_items_per_pack_as_the_credit_allows() {
    let (mut pair, id) = pair_with_streams(small_window_limits());
    let mut items = ItemQueue::from_iter((0..300).map(|n| Bytes::from(vec![n as u8; 100])));
    assert_eq!(pair.server.connection.write_items(id, &mut items), WriteStatus::Blocked);
    let sent = pair.server.transmit();
    assert!(sent.len() <= 8 << 10 && sent.len() > (8 << 10) - 102, "{} bytes", sent.len());
    pair.client.receive(pair.now, &sent);
    let first = read_all(&mut pair.client, id);
    assert_eq!(first.len(), (sent.len() - 16) / 102, "one frame");
    let mut received = first;
    while received.len() < 300 {
        read_all(&mut pair.client, id).into_iter().for_each(|item| received.push(item));
        pair.exchange();
        pair.server.connection.write_items(id, &mut items);
        pair.exchange();
    }
    assert!(received.iter().enumerate().all(|(n, item)| item[..] == [n as u8; 100]));
}

#[test]
fn grants_credit_before_the_window_is_read_completely() {
    let (mut pair, id) = pair_with_streams(small_window_limits());
    let mut items = ItemQueue::from_iter((0..300).map(|_| Bytes::from(vec![7; 100])));
    for _ in 0..7 {
        // Write in several steps, so that the items arrive in several frames.
        pair.server
            .connection
            .write_items(id, &mut ItemQueue::from_iter(std::iter::from_fn(|| items.pop()).take(10)));
    }
    pair.exchange();
    let mut batch = ItemQueue::default();
    for _ in 0..2 {
        assert!(matches!(pair.client.connection.read_items(id, &mut batch), ReadStatus::Items));
        while batch.pop().is_some() {}
    }
    pair.exchange();
    let events = pair.server.drain_outputs();
    assert!(
        matches!(events[..], [ConnectionOutput::StreamWritable(_)]),
        "after one of seven batches: {events:?}"
    );
}

#[test]
fn preserves_the_order_of_large_and_small_items() {
    let (mut pair, id) = pair_with_streams(Limits::default());
    let lengths = [0, 1, 20_000, 0, 100, 100, 70_000, 15, 16_384, 16_383, 3];
    let mut items = ItemQueue::from_iter(lengths.map(|length| Bytes::from(vec![7; length])));
    while pair.client.connection.write_items(id, &mut items) == WriteStatus::Blocked {
        pair.exchange();
    }
    pair.exchange();
    assert_eq!(read_all(&mut pair.server, id).iter().map(Bytes::len).collect::<Vec<_>>(), lengths);
}

#[test]
fn aborts_the_stream_after_the_items_that_precede_a_too_large_one() {
    let limits = Limits { message_bytes_max: 50, ..Limits::default() };
    let (mut pair, id) = pair_with_streams(limits);
    let mut items = ItemQueue::from_iter([40, 50, 51, 1].map(|length| Bytes::from(vec![7; length])));
    assert_eq!(pair.server.connection.write_items(id, &mut items), WriteStatus::Closed);
    pair.exchange();
    assert_eq!(read_all(&mut pair.client, id).iter().map(Bytes::len).collect::<Vec<_>>(), [40, 50]);
    let ReadStatus::Ended(Err(status)) = pair.client.connection.read_items(id, &mut ItemQueue::default())
    else {
        panic!("the stream is aborted");
    };
    assert_eq!(status.reason(), Reason::MessageTooLarge);
}

#[test]
fn stops_a_peer_that_packs_too_large_items() {
    let (mut pair, id) = pair_with_streams(Limits { message_bytes_max: 2, ..Limits::default() });
    pair.server.receive(pair.now, &pack_frame(id, b"\x01\0a\x03\0abc"));
    let ReadStatus::Ended(Err(status)) = pair.server.connection.read_items(id, &mut ItemQueue::default())
    else {
        panic!("the stream is aborted");
    };
    assert_eq!(status.reason(), Reason::MessageTooLarge);
    assert_eq!(&pair.server.transmit()[..], raw_frame(FrameKind::Stop, 0, id, b""));
}

#[test]
fn a_malformed_pack_is_a_protocol_violation() {
    for malformed in [&b""[..], b"\x01", b"\x01\0", b"\x02\0a", b"\x01\0ab"] {
        let (mut pair, id) = pair_with_streams(Limits::default());
        pair.server.receive(pair.now, &pack_frame(id, malformed));
        assert!(
            matches!(pair.server.take_close_reason(), Some(CloseReason::ProtocolViolation(_))),
            "{malformed:?}"
        );
    }
}

#[test]
fn an_unexpected_pack_is_a_protocol_violation() {
    let (mut pair, id) = pair_with_streams(Limits::default());
    pair.server.receive(pair.now, &raw_frame(FrameKind::Data, 0, id, b"the first half"));
    pair.server.receive(pair.now, &pack_frame(id, b"\x01\0a"));
    assert!(
        matches!(pair.server.take_close_reason(), Some(CloseReason::ProtocolViolation(_))),
        "within an item"
    );

    let mut pair = ConnectionPair::new();
    let head = CallHead { streaming: true, items_follow: true, ..call_head(None) };
    let call = TestCall { head, payload: vec![1; 70_000].into() };
    let id = pair.client.connection.open(pair.now, &call).unwrap();
    let first = pair.client.transmit();
    pair.server.receive(pair.now, &first[..16 + 20 + 66_560]);
    pair.server.receive(pair.now, &pack_frame(id, b"\x01\0a"));
    assert!(
        matches!(pair.server.take_close_reason(), Some(CloseReason::ProtocolViolation(_))),
        "before the arguments are complete"
    );

    let mut pair = ConnectionPair::new();
    let id = pair.open_call("");
    pair.exchange();
    pair.client.receive(pair.now, &pack_frame(id, b"\x01\0a"));
    assert!(
        matches!(pair.client.take_close_reason(), Some(CloseReason::ProtocolViolation(_))),
        "before the response"
    );
}
