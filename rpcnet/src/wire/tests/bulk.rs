//! BULK frames, and reads directly into their messages.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use super::{super::frame::*, golden::parse_dump, *};
use crate::{
    base::{Attachment, Payload},
    wire::{
        flow_control::ItemQueue,
        limits::{BULK_BYTES_MIN, FRAME_PAYLOAD_MAX},
    },
};

const MIB: usize = 1 << 20;

fn noise(len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    fastrand::Rng::with_seed(1).fill(&mut bytes);
    bytes.into()
}

/// Receives like the driver, in reads of at most `read_max` bytes. Returns the number of bytes that needed a copy.
fn read(endpoint: &mut TestEndpoint, now: Instant, mut bytes: &[u8], read_max: usize) -> usize {
    let mut copied = 0;
    while !bytes.is_empty() {
        if let Some((mut buffer, missing)) = endpoint.connection.lend_buffer() {
            let part = bytes.split_off(..missing.min(read_max).min(bytes.len())).unwrap();
            assert!(buffer.capacity() >= buffer.len() + part.len());
            buffer.extend_from_slice(part);
            endpoint.connection.return_buffer(now, buffer, part.len());
        } else {
            let part = bytes.split_off(..bytes.len().min(read_max).min(100)).unwrap();
            endpoint.receive(now, part);
            copied += part.len();
        }
    }
    copied
}

fn bulk_frame(stream_id: StreamId, flags: u8, len: usize, remaining: usize) -> BytesMut {
    let header =
        FrameHeader { kind: FrameKind::Bulk, flags, head_len: BulkHead::BYTES, payload_len: 0, stream_id };
    let mut frame = BytesMut::from(&header.encode()[..]);
    BulkHead { len, remaining, padding: 0 }.encode(&mut frame);
    frame
}

/// Lets the server receive only the CALL frame of a long message.
fn start_call(pair: &mut ConnectionPair) -> StreamId {
    let id = pair.open_call(vec![0; 200_000]);
    pair.client.connection.outbox.drop_pending_data(id);
    pair.exchange();
    id
}

fn connect(memory: &Arc<ServerMemory>) -> ConnectionPair {
    let mut pair = ConnectionPair::new();
    let ids = ServerIds { process: uuid::Uuid::nil(), records: uuid::Uuid::nil() };
    pair.server.connection = pair.server.connection.with_server(ids, MethodVersions::default(), memory);
    pair
}

#[test]
fn arguments_and_responses_are_read_into_their_place() {
    let message = noise(MIB);
    for read_max in [23, 70_000, MIB] {
        let mut pair = ConnectionPair::new();
        pair.open_call(message.clone());
        assert!(read(&mut pair.server, pair.now, &pair.client.transmit(), read_max) <= 400);

        let call = pair.server.take_calls().remove(0);
        pair.respond(&call, call.payload.clone());
        assert!(read(&mut pair.client, pair.now, &pair.server.transmit(), read_max) <= 400);
        assert!(pair.client.take_responses().remove(0).1.unwrap().1 == message);
    }
}

#[test]
fn an_item_that_exceeds_its_window_is_read_into_its_place() {
    let mut pair = ConnectionPair::new();
    let head = CallHead { streaming: true, items_follow: true, ..call_head(None) };
    let id = pair.client.connection.open_call(pair.now, &head, &Bytes::new()).unwrap();

    let mut items = ItemQueue::from_iter([noise(1_000_000)]);
    for _ in 0..5 {
        pair.client.connection.write_items(id, &mut items);
        assert!(read(&mut pair.server, pair.now, &pair.client.transmit(), 50_000) <= 200);
        pair.exchange();
    }
    pair.server.connection.read_items(id, &mut items);
    assert!(items.pop().unwrap() == noise(1_000_000));
}

#[test]
fn the_padding_aligns_an_attachment() {
    let mut pair = ConnectionPair::new();
    let attachments = [Attachment { position: 5, bytes: noise(200_000) }];
    let payload = Payload { copied: &noise(5), attachments: &attachments };
    pair.client.connection.open_call(pair.now, &call_head(None), payload).unwrap();

    let sent = pair.client.transmit();
    assert!(sent[..sent.len() - payload.len()].ends_with(&parse_dump(include_str!("golden/bulk.txt"))));

    pair.server.receive(pair.now, &sent);
    let received = pair.server.take_calls().remove(0).payload;
    assert!(received == payload.to_contiguous());
    assert!(received[5..].as_ptr().cast::<u128>().is_aligned());
}

#[test]
fn a_peer_without_the_flag_gets_data_frames() {
    let now = Instant::now();
    let [client, server] =
        [Role::Connector, Role::Acceptor].map(|role| TestEndpoint::new(role, Limits::default(), now));
    let mut pair = ConnectionPair { now, client, server };
    pair.client.transmit();
    pair.server.receive(now, &parse_dump(include_str!("golden/hello-client.txt")));
    pair.exchange();

    pair.open_call(vec![7; MIB]);
    let request = pair.client.transmit();
    pair.server.receive(now, &request);
    let call = pair.server.take_calls().remove(0);
    pair.respond(&call, call.payload.clone());

    for mut sent in [&request[..], &pair.server.transmit()] {
        let kinds = std::iter::from_fn(|| Some(Frame::decode(&mut sent).unwrap()?.header.kind));
        assert!(kinds.skip(1).eq([FrameKind::Data; 15]));
    }
}

#[test]
fn a_small_call_waits_for_no_more_bytes_than_behind_data_frames() {
    let mut pair = ConnectionPair::new();
    for _ in 0..8 {
        pair.open_call(vec![7; MIB]);
    }
    let mut write = BytesMut::new();
    pair.client.connection.poll_transmit_bytes(&mut write);
    assert!(write.len() <= 4 * FRAME_PAYLOAD_MAX + 400);

    pair.open_call("small");
    pair.server.receive(pair.now, &write);
    pair.server.receive(pair.now, &pair.client.transmit()[..50]);
    assert_eq!(pair.server.take_calls()[0].payload, "small");
}

#[test]
fn a_call_can_end_while_its_buffer_is_lent() {
    let mut pair = ConnectionPair::new();
    let id = pair.open_call("");
    pair.exchange();
    pair.server.connection.send_response(id, Ok(ok_response(noise(MIB))), false);
    let sent = pair.server.transmit();
    pair.client.receive(pair.now, &sent[..100]);

    let (mut buffer, _) = pair.client.connection.lend_buffer().unwrap();
    pair.client.connection.close_call(id);
    let next = pair.open_call("");
    buffer.extend_from_slice(&sent[100..200]);
    pair.client.connection.return_buffer(pair.now, buffer, 100);
    read(&mut pair.client, pair.now, &sent[200..], MIB);

    pair.exchange();
    pair.server.connection.send_response(next, Ok(ok_response("next")), false);
    pair.exchange();
    assert_eq!(pair.client.take_responses().remove(0).1.unwrap().1, "next");
}

#[test]
fn stalled_announcements_are_limited_and_reject_no_other_call() {
    let memory = ServerMemory::new(16 * MIB);
    let stalled = [(); 20].map(|()| {
        let mut pair = connect(&memory);
        let id = start_call(&mut pair);
        pair.server.receive(pair.now, &bulk_frame(id, 0, MIB, MIB));
        pair
    });
    assert_eq!(memory.streams.announced.load(Relaxed), 4 * MIB);

    let mut pair = connect(&memory);
    pair.open_call(noise(MIB));
    read(&mut pair.server, pair.now, &pair.client.transmit(), MIB);
    assert!(pair.server.take_calls()[0].payload == noise(MIB));

    drop(stalled);
    assert_eq!(memory.streams.announced.load(Relaxed), 0);
}

#[test]
fn announcements_stay_within_the_limits_of_their_connection() {
    for (server_max, length, allocated) in
        [(usize::MAX, 16 * MIB, 64 * MIB), (usize::MAX, 16 * MIB + 1, 0), (256 * MIB, 16 * MIB, 32 * MIB)]
    {
        let memory = ServerMemory::new(server_max);
        let mut pair = connect(&memory);
        for _ in 0..6 {
            let id = start_call(&mut pair);
            pair.server.receive(pair.now, &bulk_frame(id, 0, BULK_BYTES_MIN, length));
            pair.server.receive(pair.now, &[0; BULK_BYTES_MIN]);
        }
        assert_eq!(memory.streams.announced.load(Relaxed), allocated);
    }
}

#[test]
fn a_message_with_a_wrong_announcement_keeps_only_its_own_memory() {
    for remaining in [BULK_BYTES_MIN, MIB] {
        let mut pair = ConnectionPair::new();
        let id = start_call(&mut pair);
        for flags in [0, flags::END] {
            pair.server.receive(pair.now, &bulk_frame(id, flags, BULK_BYTES_MIN, remaining));
            read(&mut pair.server, pair.now, &[7; BULK_BYTES_MIN], MIB);
        }

        let message = pair.server.take_calls().remove(0).payload.try_into_mut().unwrap();
        assert!(message[..] == [7; 2 * BULK_BYTES_MIN]);
        assert_eq!(message.capacity(), message.len());
    }
}

#[test]
fn an_invalid_count_closes_the_connection() {
    for len in [0, BULK_BYTES_MIN - 1, MIB + 1] {
        let mut pair = ConnectionPair::new();
        let id = start_call(&mut pair);
        pair.server.receive(pair.now, &bulk_frame(id, 0, len, MIB));
        assert!(pair.server.take_close_reason().unwrap().to_string().contains("BULK"));
    }
}

#[test]
fn a_payload_closes_the_connection() {
    let mut pair = ConnectionPair::new();
    let mut frame = bulk_frame(start_call(&mut pair), 0, MIB, MIB);
    frame[0] += 1;
    frame.extend_from_slice(&[7]);
    pair.server.receive(pair.now, &frame);
    assert!(pair.server.take_close_reason().unwrap().to_string().contains("BULK"));
}
