//! Streams with malicious peers, and next to calls that use all available bandwidth.

use super::{super::frame::*, *};
use crate::wire::flow_control::{ItemQueue, ReadStatus};

fn open_streaming_call(pair: &mut ConnectionPair, payload: Vec<u8>) -> StreamId {
    let head = CallHead { streaming: true, items_follow: true, ..call_head(None) };
    pair.client.connection.open(pair.now, &TestCall { head, payload: payload.into() }).unwrap()
}

fn read_all(endpoint: &mut TestEndpoint, id: StreamId) -> (Vec<Bytes>, Option<Result<(), Status>>) {
    let (mut batch, mut items) = (ItemQueue::default(), Vec::new());
    loop {
        match endpoint.connection.read_items(id, &mut batch) {
            ReadStatus::Items => items.extend(std::iter::from_fn(|| batch.pop())),
            ReadStatus::Pending => return (items, None),
            ReadStatus::Ended(end) => return (items, Some(end)),
        }
    }
}

fn raw_frame(kind: FrameKind, flags: u8, id: StreamId, head: &[u8], payload: &[u8]) -> Vec<u8> {
    let header = FrameHeader { kind, flags, head_len: head.len(), payload_len: payload.len(), stream_id: id };
    [&header.encode()[..], head, payload].concat()
}

#[test]
fn limits_streams_with_arguments_in_several_frames() {
    let mut pair =
        ConnectionPair::with_limits(Limits::default(), Limits { streams_max: 2, ..Limits::default() });
    let mut head = BytesMut::new();
    call_head(None).encode(&mut head);
    let ids: Vec<_> = (0..10).map(|n| StreamId::new(n + 1, n as u32, false).unwrap()).collect();
    for id in &ids {
        let call = raw_frame(FrameKind::Call, flags::STREAMING | flags::ITEMS, *id, &head, b"a");
        pair.server.receive(pair.now, &call);
    }
    for id in &ids {
        pair.server.receive(pair.now, &raw_frame(FrameKind::Data, flags::END, *id, &[], b"b"));
    }
    assert!(pair.server.take_calls().len() <= 2, "at most `streams_max`");
}

#[test]
fn a_stream_continues_between_large_responses() {
    let mut pair = ConnectionPair::new();
    let id = open_streaming_call(&mut pair, vec![]);
    let unary: Vec<_> = (0..40).map(|_| pair.open_call_with_timeout("", None)).collect();
    pair.exchange();
    pair.server.drain_outputs();
    pair.server.connection.send_response(id, Ok(ok_response("")), true);
    let mut items: ItemQueue = std::iter::repeat_n(Bytes::from(vec![7; 1000]), 10).collect();
    let answers = unary.into_iter();
    let mut sent_bytes = 0;
    let mut out = BytesMut::new();
    let mut writes = 0;
    for next in answers {
        // The outbox holds at most 2 MiB, which is half of `unsent_bytes_max`.
        pair.server.connection.send_response(next, Ok(ok_response(vec![1; 1 << 20])), false);
        while pair.server.connection.outbox.len() > 2 << 20 {
            pair.server.connection.poll_transmit_bytes(&mut out);
            sent_bytes += out.split().len();
            if !items.is_empty() {
                writes += 1;
                pair.server.connection.write_items(id, &mut items);
            }
        }
    }
    assert!(items.is_empty(), "no item was sent in {writes} writes with {sent_bytes} bytes");
}

#[test]
fn a_large_call_continues_while_streams_fill_each_write() {
    let mut pair = ConnectionPair::new();
    let ids: Vec<_> = (0..8).map(|_| open_streaming_call(&mut pair, vec![])).collect();
    let large = pair.open_call(vec![0; 200_000]);
    for writers in ids.chunks(2) {
        for id in writers {
            pair.client
                .connection
                .write_items(*id, &mut ItemQueue::from_iter([Bytes::from(vec![0; 200_000])]));
        }
        pair.client.connection.poll_transmit_bytes(&mut BytesMut::new());
    }
    assert!(!pair.client.connection.outbox.has_pending_data(large));
}

/// A small CREDIT frame must not cause a copy of an entire item for each stream.
#[test]
fn credit_does_not_overfill_the_outbox() {
    let client = Limits { stream_window: 4096, ..Limits::default() };
    let mut pair = ConnectionPair::with_limits(client, Limits::default());
    let ids: Vec<_> = (0..20).map(|_| open_streaming_call(&mut pair, vec![])).collect();
    pair.exchange();
    pair.server.drain_outputs();
    for id in &ids {
        pair.server.connection.send_response(*id, Ok(ok_response("")), true);
        pair.server.connection.write_items(*id, &mut ItemQueue::from_iter([Bytes::from(vec![0; 16 << 20])]));
    }
    pair.server.transmit();
    for id in &ids {
        let credit = raw_frame(FrameKind::Credit, 0, *id, &(20u32 << 20).to_le_bytes(), &[]);
        pair.server.receive(pair.now, &credit);
    }
    let len = pair.server.connection.outbox.len();
    assert!(len <= 64 << 20, "{len} bytes are queued after {} bytes of credit frames", ids.len() * 20);
}

#[test]
fn a_too_large_item_aborts_the_stream_after_the_preceding_items() {
    let limits = Limits { message_bytes_max: 1000, ..Limits::default() };
    let mut pair = ConnectionPair::with_limits(limits, limits);
    let id = open_streaming_call(&mut pair, vec![]);
    pair.exchange();
    let mut items = ItemQueue::from_iter([Bytes::from_static(b"small"), Bytes::from(vec![0; 1001])]);
    assert_eq!(pair.client.connection.write_items(id, &mut items), WriteStatus::Closed);
    pair.exchange();
    let (items, end) = read_all(&mut pair.server, id);
    assert_eq!(end.unwrap().unwrap_err().reason(), Reason::MessageTooLarge);
    assert_eq!(items.len(), 1);
}

/// A slice of the read buffer would keep all of its memory.
#[test]
fn an_unread_item_does_not_keep_the_read_buffer() {
    const READ_BUFFER_BYTES: usize = 256 << 10;
    for length in [1, 16 << 10, 64 << 10] {
        let mut pair = ConnectionPair::new();
        let id = open_streaming_call(&mut pair, vec![]);
        pair.exchange();
        let mut bytes = BytesMut::with_capacity(READ_BUFFER_BYTES);
        bytes.extend_from_slice(&raw_frame(FrameKind::Data, flags::END, id, &[], &vec![7; length]));
        pair.server.connection.handle_bytes(pair.now, &mut bytes);
        assert!(bytes.try_reclaim(READ_BUFFER_BYTES), "an item of {length} bytes keeps the read buffer");
        assert_eq!(read_all(&mut pair.server, id).0, [vec![7; length]]);
    }
}
