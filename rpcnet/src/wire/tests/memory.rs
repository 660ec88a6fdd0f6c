//! Tests of the memory budgets of connections and servers.

use std::sync::Arc;

use uuid::Uuid;

use super::*;
use crate::wire::flow_control::{ItemQueue, ReadStatus};

fn connect(memory: &Arc<ServerMemory>, limits: Limits) -> ConnectionPair {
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
fn send(pair: &mut ConnectionPair, bytes: usize) -> Result<IncomingCall, Status> {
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
        connect(&ServerMemory::new(usize::MAX), Limits { queued_bytes_max: 100, ..Limits::default() });
    let [first, second] = [(); 2].map(|()| send(&mut pair, 0).unwrap());
    pair.respond(&first, vec![0; 1000]);
    let rejected = Status::new(Reason::PermissionDenied, Executed::No, "denied");
    pair.server.connection.send_response(second.id, Err(rejected), false);
    pair.exchange();
    assert_eq!(failure_reason(&pair.client.take_responses()[1].1), (Reason::PermissionDenied, Executed::No));
}
