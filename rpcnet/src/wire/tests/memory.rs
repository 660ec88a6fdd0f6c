//! Tests of the memory budgets of connections and servers.

use std::sync::Arc;

use uuid::Uuid;

use super::*;
use crate::{
    base::WriteBatch,
    wire::{
        flow_control::{ItemQueue, ReadStatus},
        head::ReplyHead,
        outbox::Outbox,
    },
};

pub(super) fn connect(memory: &Arc<ServerMemory>, limits: Limits) -> ConnectionPair {
    let now = Instant::now();
    let mut server = TestEndpoint::new(Role::Acceptor, limits, now);
    server.connection = server.connection.with_server(
        ServerIds { process: Uuid::nil(), records: Uuid::nil() },
        MethodVersions::default(),
        memory,
    );
    let mut pair =
        ConnectionPair { now, client: TestEndpoint::new(Role::Connector, Limits::default(), now), server };
    pair.exchange();
    pair
}

/// Sends a call, and returns it as the server received it, or its rejection.
pub(super) fn send(pair: &mut ConnectionPair, bytes: usize) -> Result<IncomingCall, Status> {
    pair.client.connection.open(pair.now, &new_call(vec![0; bytes], None))?;
    pair.exchange();
    pair.server.take_calls().pop().ok_or_else(|| pair.client.take_responses().remove(0).1.unwrap_err())
}

/// Opens a stream and sends one item, which the server does not read.
fn upload(pair: &mut ConnectionPair, bytes: usize) -> (StreamId, WriteStatus) {
    let head = CallHead { streaming: true, items_follow: true, ..call_head(None) };
    let id = pair.client.connection.open_call(pair.now, &head, &Bytes::new()).unwrap();
    let mut items = ItemQueue::from_iter([Bytes::from(vec![0; bytes])]);
    while pair.client.connection.write_items(id, &mut items) == WriteStatus::Blocked {
        pair.exchange();
    }
    pair.exchange();
    pair.server.drain_outputs();
    (id, pair.client.connection.write_items(id, &mut items))
}

#[track_caller]
fn assert_rejected(result: Result<IncomingCall, Status>, reason: Reason, limit: &str) {
    let status = result.map(drop).unwrap_err();
    assert_eq!((status.reason(), status.executed()), (reason, Executed::No));
    assert!(status.message().contains(limit), "{status}");
}

#[test]
fn a_client_holds_back_large_calls_until_earlier_ones_have_ended() {
    let mut pair =
        connect(&ServerMemory::new(usize::MAX), Limits { buffered_bytes_max: 100_000, ..Limits::default() });
    let running = send(&mut pair, 200_000).expect("a single call can exceed the limit");
    assert_rejected(send(&mut pair, 5_000), Reason::TooManyCalls, "buffered_bytes_max");
    send(&mut pair, 2_000).expect("small calls do not wait");
    pair.respond(&running, "");
    drop(running);
    pair.exchange();
    send(&mut pair, 90_000).unwrap();
}

#[test]
fn a_cancelled_call_counts_until_its_handler_has_ended() {
    let mut pair =
        connect(&ServerMemory::new(usize::MAX), Limits { buffered_bytes_max: 100_000, ..Limits::default() });
    let running = send(&mut pair, 60_000).unwrap();
    pair.client.connection.close_call(running.id);
    assert_rejected(send(&mut pair, 60_000), Reason::Overloaded, "buffered_bytes_max");
    drop(running);
    send(&mut pair, 60_000).unwrap();
}

#[test]
fn connections_share_the_memory_of_the_server_and_small_calls_have_a_reserve() {
    let memory = ServerMemory::new(400_000);
    let [mut first, mut second] = [(); 2].map(|()| connect(&memory, Limits::default()));
    let large = send(&mut first, 200_000).unwrap();
    assert_rejected(send(&mut second, 150_000), Reason::Overloaded, "request_bytes_max");
    let small: Vec<_> = std::iter::from_fn(|| send(&mut second, 1_000).ok()).collect();
    assert!((397_000..=400_000).contains(&memory.used()), "{memory:?}");
    drop((large, small));
    assert_eq!(memory.used(), 0);
}

#[test]
fn unread_items_count_towards_the_limits_of_connection_and_server() {
    let small =
        Limits { buffered_bytes_max: 300_000, streams_max: 2, stream_window: 4096, ..Limits::default() };
    for (max, limits, limit) in
        [(usize::MAX, small, "buffered_bytes_max"), (300_000, Limits::default(), "request_bytes_max")]
    {
        let memory = ServerMemory::new(max);
        let mut pair = connect(&memory, limits);
        let [(first, first_status), (second, second_status)] = [(); 2].map(|()| upload(&mut pair, 200_000));
        assert_eq!((first_status, second_status), (WriteStatus::Done, WriteStatus::Closed));
        let mut read = |id| pair.server.connection.read_items(id, &mut ItemQueue::default());
        assert!(matches!(read(second), ReadStatus::Ended(Err(status)) if status.message().contains(limit)));
        assert!(matches!((read(first), read(first)), (ReadStatus::Items, ReadStatus::Pending)));
        assert_eq!(memory.used(), 0);
    }
}

#[test]
fn a_full_outbox_does_not_turn_a_rejection_into_an_executed_call() {
    let mut pair =
        connect(&ServerMemory::new(100_000), Limits { queued_bytes_max: 100, ..Limits::default() });
    let [first, second] = [(); 2].map(|()| send(&mut pair, 0).unwrap());
    pair.respond(&first, vec![0; 1 << 20]);
    let rejected = Status::new(Reason::PermissionDenied, Executed::No, "denied".repeat(100));
    pair.server.connection.send_response(second.id, Err(rejected), false);
    pair.exchange();
    assert_eq!(failure_reason(&pair.client.take_responses()[0].1), (Reason::PermissionDenied, Executed::No));
}

#[test]
fn incomplete_arguments_are_rejected_only_when_other_calls_need_their_memory() {
    let memory = ServerMemory::new(400_000);
    let [mut stalled, mut other] = [(); 2].map(|()| connect(&memory, Limits::default()));
    stalled.open_call_with_timeout(vec![0; 1 << 20], None);
    let mut first_frames = BytesMut::new();
    stalled.client.connection.poll_transmit_bytes(&mut first_frames);
    stalled.server.receive(stalled.now, &first_frames);
    stalled.client.transmit();
    stalled.advance_time(Duration::from_secs(65));
    assert_rejected(send(&mut other, 100_000), Reason::Overloaded, "request_bytes_max");
    stalled.advance_time(Duration::from_secs(10));
    send(&mut other, 100_000).unwrap();
    assert_eq!(failure_reason(&stalled.client.take_responses()[0].1), (Reason::Overloaded, Executed::No));
}

#[test]
fn unread_responses_of_all_connections_have_a_common_limit() {
    let memory = ServerMemory::new(4 << 20);
    let limits = Limits { queued_bytes_max: 4 << 20, ..Limits::default() };
    let [mut first, mut second, mut reader] = [(); 3].map(|()| connect(&memory, limits));
    for pair in [&mut first, &mut second] {
        let call = send(pair, 0).unwrap();
        pair.respond(&call, vec![0; 3 << 20]);
        assert!(!pair.server.connection.wants_read());
    }
    let mut fetch = |bytes| {
        assert!(reader.server.connection.wants_read());
        let call = send(&mut reader, 0).unwrap();
        reader.respond(&call, vec![0; bytes]);
        reader.exchange();
        reader.client.take_responses().remove(0).1
    };
    fetch(100_000).unwrap();
    assert_eq!(failure_reason(&fetch(1 << 20)), (Reason::Overloaded, Executed::Yes));
    drop(first);
    fetch(1 << 20).unwrap();
    second.exchange();
    assert!(second.server.connection.wants_read());
}

#[test]
fn a_long_message_counts_until_the_last_write_that_refers_to_it_is_complete() {
    let message = Bytes::from(vec![0; 4 << 20]);
    let reply = ReplyHead::split_result(Ok((ResponseKind::Ok, Bytes::new(), None))).0;
    let id = StreamId::from_bits(1);
    let take_write = |outbox: &mut Outbox| outbox.take_next_write(&mut WriteBatch::default());

    let mut outbox = Outbox::default();
    outbox.send_reply(id, reply, None, (&message).into(), false);
    while take_write(&mut outbox) {
        assert!(outbox.held_len() >= message.len());
    }
    assert_eq!(outbox.held_len(), 0);

    // Cancelled during a write.
    outbox.send_reply(id, reply, None, (&message).into(), false);
    take_write(&mut outbox);
    outbox.drop_pending_data(id);
    assert!(outbox.held_len() >= message.len());
    take_write(&mut outbox);
    assert_eq!(outbox.held_len(), 0);

    // Cancelled before a write: only a copy of the first frame remains.
    outbox.send_reply(id, reply, None, (&message).into(), false);
    outbox.drop_pending_data(id);
    assert!(outbox.held_len() < 100_000);
    assert!(message.is_unique());
}

#[test]
fn layers_count_towards_the_server_but_do_not_make_a_call_large() {
    let memory = ServerMemory::with_layer_bytes(100_000, 8_000);
    let mut pair = connect(&memory, Limits::default());
    send(&mut pair, 200_000).expect("a single call can exceed the limit");
    let small: Vec<_> = std::iter::from_fn(|| send(&mut pair, 0).ok()).collect();
    assert_eq!(small.len(), 11);
    drop(small);
    assert_eq!(memory.used(), 0);
}

#[test]
fn a_long_reason_for_draining_is_truncated_in_the_status_of_each_call() {
    let mut pair = ConnectionPair::new();
    pair.server.connection.go_away(&"x".repeat(60_000));
    assert!(send(&mut pair, 0).unwrap_err().message().len() < 1000);
}

#[test]
fn ended_streams_do_not_accumulate_while_the_peer_does_not_read() {
    let ConnectionPair { now, client: TestEndpoint { mut connection, .. }, .. } = ConnectionPair::new();
    let head = CallHead { streaming: true, items_follow: true, ..call_head(None) };
    for _ in 0..100 {
        let id = connection.open_call(now, &head, &Bytes::new()).unwrap();
        connection.write_items(id, &mut ItemQueue::from_iter([Bytes::from(vec![0; 100_000])]));
        connection.close_call(id);
    }
    assert_eq!(connection.parked_writers.len(), 1);
}
