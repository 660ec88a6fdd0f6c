//! Peers that make slow progress, and peers that make none.

use super::{
    super::frame::{FrameHeader, FrameKind},
    memory::{connect, send},
    *,
};

const MIB: usize = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

/// Advances the clock by a second, in which `bytes` of a buffer on the way arrive at the end that `role` names.
fn trickle(pair: &mut ConnectionPair, role: Role, buffer: &mut BytesMut, bytes: usize) {
    pair.now += SECOND;
    let ConnectionPair { now, client, server } = pair;
    let (sender, receiver) = if role == Role::Acceptor { (client, server) } else { (server, client) };

    sender.connection.handle_timeout(*now);
    receiver.connection.handle_timeout(*now);

    buffer.unsplit(sender.transmit());
    receiver.receive(*now, &buffer.split_to(bytes.min(buffer.len())));

    let replies = receiver.transmit();
    if !replies.is_empty() {
        sender.receive(*now, &replies);
    }
}

/// Passes one write of the server to a client that reads.
fn read_one_write(pair: &mut ConnectionPair) {
    let mut write = BytesMut::new();
    pair.server.connection.poll_transmit_bytes(&mut write);
    pair.server.connection.handle_write_progress(pair.now);
    pair.client.receive(pair.now, &write);
}

/// The transport has accepted the whole message, so the sender sees no progress, and its ping waits behind the message.
#[test]
fn a_connection_stays_open_while_a_message_leaves_a_large_buffer() {
    for receiver in [Role::Acceptor, Role::Connector] {
        let mut pair = ConnectionPair::new();
        let [call, _running] = [(); 2].map(|()| send(&mut pair, 0).unwrap());
        if receiver == Role::Acceptor {
            pair.open_call_with_timeout(vec![0; 3 * MIB], None);
        } else {
            pair.respond(&call, vec![0; 3 * MIB]);
        }

        let mut buffer = BytesMut::new();
        for second in 1..=60 {
            trickle(&mut pair, receiver, &mut buffer, 50_000);

            for end in [&pair.client.connection, &pair.server.connection] {
                assert!(!end.is_closed(), "{:?} has closed after {second} s", end.role());
            }
        }
    }
}

#[test]
fn arguments_are_rejected_for_lack_of_memory_only_if_they_barely_grow() {
    for (bytes_per_second, is_received) in [(100_000, true), (100, false)] {
        let memory = ServerMemory::new(8 * MIB);
        let [mut slow, mut other] = [(); 2].map(|()| connect(&memory, Limits::default()));
        slow.open_call_with_timeout(vec![0; 5 * MIB], None);

        let mut buffer = BytesMut::new();
        trickle(&mut slow, Role::Acceptor, &mut buffer, 2 * MIB);
        send(&mut other, 5 * MIB).unwrap_err();
        for second in 1..=40 {
            trickle(&mut slow, Role::Acceptor, &mut buffer, bytes_per_second);
            if second % 10 == 0 {
                drop(send(&mut other, 5 * MIB));
            }
        }

        assert_eq!(slow.server.take_calls().len(), usize::from(is_received));
        assert_eq!(slow.client.take_responses().len(), usize::from(!is_received));
    }
}

#[test]
fn one_connection_leaves_a_quarter_of_the_memory_for_the_responses_of_others() {
    let memory = ServerMemory::new(16 * MIB);
    let limits = Limits { queued_bytes_max: 4 * MIB, ..Limits::default() };
    let [mut unread, mut other] = [(); 2].map(|()| connect(&memory, limits));

    for call in [(); 30].map(|()| send(&mut unread, 0).unwrap()) {
        unread.respond(&call, vec![0; MIB]);
    }
    let call = send(&mut other, 0).unwrap();
    other.respond(&call, vec![0; 3 * MIB]);
    other.exchange();
    assert!(other.client.take_responses()[0].1.is_ok());

    unread.exchange();
    let (kept, discarded): (Vec<_>, Vec<_>) =
        unread.client.take_responses().into_iter().partition(|(_, result)| result.is_ok());
    assert_eq!((kept.len(), discarded.len()), (13, 17));
    assert_eq!(failure_reason(&discarded[0].1), (Reason::Overloaded, Executed::Yes));
}

#[test]
fn a_client_that_stops_reading_is_disconnected_although_it_sends() {
    let ping = FrameHeader::without_body(FrameKind::Ping, StreamId::from_bits(0)).encode();

    // Short responses all leave the outbox with the same write.
    for (count, bytes) in [(1, 15 * MIB), (200, 60_000)] {
        let mut pair = ConnectionPair::new();
        let calls: Vec<_> = (0..count).map(|_| send(&mut pair, 0).unwrap()).collect();
        calls.iter().for_each(|call| pair.respond(call, vec![0; bytes]));
        read_one_write(&mut pair);

        for second in 1..=15 {
            assert!(!pair.server.connection.is_closed(), "after {second} s");
            pair.now += SECOND;
            if pair.server.connection.wants_read() {
                pair.server.receive(pair.now, &ping);
            }
            pair.server.connection.handle_timeout(pair.now);
        }
        assert_eq!(pair.server.take_close_reason(), Some(CloseReason::KeepaliveTimeout), "{count} responses");
    }
}

#[test]
fn a_client_can_pause_for_a_minute_while_a_response_below_the_backlog_waits() {
    let mut pair = ConnectionPair::new();
    let call = send(&mut pair, 0).unwrap();
    pair.respond(&call, vec![0; MIB]);
    read_one_write(&mut pair);

    for second in 1..=65 {
        assert!(!pair.server.connection.is_closed(), "after {second} s");
        pair.now += SECOND;
        pair.server.connection.handle_timeout(pair.now);
    }
    assert_eq!(pair.server.take_close_reason(), Some(CloseReason::KeepaliveTimeout));
}

#[test]
fn a_long_message_and_a_sequence_of_shorter_ones_share_the_link() {
    let mut pair = ConnectionPair::new();
    let long = send(&mut pair, 0).unwrap();
    let calls = [(); 30].map(|()| send(&mut pair, 0).unwrap());
    pair.respond(&long, vec![0; 2 * MIB]);

    // The shorter responses alone would fill the link.
    for call in &calls {
        pair.respond(call, vec![0; 300_000]);
        read_one_write(&mut pair);
    }

    let order: Vec<_> = pair.client.take_responses().into_iter().map(|(id, _)| id).collect();
    assert_eq!(order[0], calls[0].id);
    assert!(order.contains(&long.id));
}

#[test]
fn each_long_response_needs_progress_of_the_client_before_further_calls_start() {
    let mut pair = ConnectionPair::new();
    let calls = [(); 5].map(|()| send(&mut pair, 0).unwrap());

    for (index, call) in calls.iter().enumerate() {
        pair.respond(call, vec![0; 15 * MIB]);
        assert!(!pair.server.connection.wants_read() && !pair.server.connection.can_start_calls());

        read_one_write(&mut pair);
        assert!(pair.server.connection.wants_read());
        assert_eq!(pair.server.connection.can_start_calls(), index < 4, "`queued_bytes_max`");
    }
}

#[test]
fn a_pong_waits_until_the_held_calls_can_start() {
    let limits = Limits { queued_bytes_max: MIB, ..Limits::default() };
    let mut pair = ConnectionPair::with_limits(Limits::default(), limits);
    let call = send(&mut pair, 0).unwrap();
    pair.respond(&call, vec![0; 2 * MIB]);

    let head = CallHead { streaming: true, items_follow: true, ..call_head(None) };
    let upload = pair.client.connection.open_call(pair.now, &head, &Bytes::new()).unwrap();
    let mut ping = None;
    pair.client.connection.await_acceptance(upload, &mut ping);
    pair.server.receive(pair.now, &pair.client.transmit());

    pair.client.receive(pair.now, &pair.server.transmit());
    assert_eq!(pair.client.connection.await_acceptance(upload, &mut ping), WriteStatus::Blocked);
    assert!(pair.server.connection.has_output());

    pair.server.collect_outputs();
    pair.exchange();
    assert_eq!(pair.client.connection.await_acceptance(upload, &mut ping), WriteStatus::Done);
}

#[test]
fn a_client_sends_nothing_while_it_receives_from_a_draining_server() {
    let mut pair = ConnectionPair::new();
    let call = send(&mut pair, 0).unwrap();
    pair.server.connection.go_away("it is shutting down");
    pair.respond(&call, vec![0; MIB]);

    for part in pair.server.transmit().chunks(50_000) {
        pair.now += SECOND;
        pair.client.receive(pair.now, part);
        assert!(!pair.client.connection.has_transmit());
    }
}
