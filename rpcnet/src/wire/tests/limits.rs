//! Each exceeded limit fails a single call where possible, and its error names the limit.

use super::*;

fn small_limits() -> Limits {
    Limits { message_bytes_max: 100_000, calls_max: 2, buffered_bytes_max: 100_000, ..Limits::default() }
}

#[test]
fn rejects_arguments_that_are_too_large_for_the_server() {
    let mut pair = ConnectionPair::with_limits(Limits::default(), small_limits());
    let rejected = pair.client.connection.open(pair.now, &new_call(vec![0; 100_001], None)).unwrap_err();
    assert_eq!((rejected.reason(), rejected.executed()), (Reason::MessageTooLarge, Executed::No));
    assert!(rejected.message().contains("100001") && rejected.message().contains("100000"), "{rejected}");
    assert!(rejected.message().contains("message_bytes_max"), "{rejected}");
    assert!(pair.client.transmit().is_empty());
    pair.open_call(vec![0; 100_000]);
    pair.exchange();
    assert_eq!(pair.server.take_calls().len(), 1);
}

/// Creates a pair whose client does not know the limits of the server.
fn pair_with_misinformed_client(server: Limits) -> ConnectionPair {
    let mut pair = ConnectionPair::with_limits(Limits::default(), server);
    let now = pair.now;
    let mut permissive_server = TestEndpoint::new(Role::Acceptor, Limits::default(), now);
    pair.client = TestEndpoint::new(Role::Connector, Limits::default(), now);
    permissive_server.receive(now, &pair.client.transmit());
    pair.client.receive(now, &permissive_server.transmit());
    pair.client.drain_outputs();
    pair
}

#[test]
fn too_large_arguments_fail_only_their_call() {
    let mut pair = pair_with_misinformed_client(small_limits());
    let large = pair.open_call(vec![0; 300_000]);
    let valid = pair.open_call("fine");
    pair.exchange();
    let responses = pair.client.take_responses();
    assert_eq!(
        (responses[0].0, failure_reason(&responses[0].1)),
        (large, (Reason::MessageTooLarge, Executed::No))
    );
    assert_eq!(pair.server.take_calls().iter().map(|call| call.id).collect::<Vec<_>>(), [valid]);
}

#[test]
fn limits_the_incomplete_messages_of_a_connection() {
    let mut pair = ConnectionPair::with_limits(Limits::default(), small_limits());
    let (first, second) = (pair.open_call(vec![0; 90_000]), pair.open_call(vec![0; 90_000]));
    pair.exchange();
    // The first frames have 66 560 bytes each. The limit of 100 000 bytes allows only one of them.
    assert_eq!(pair.server.take_calls().iter().map(|call| call.id).collect::<Vec<_>>(), [first]);
    let responses = pair.client.take_responses();
    assert_eq!(
        (responses[0].0, failure_reason(&responses[0].1)),
        (second, (Reason::Overloaded, Executed::No))
    );
    // The completed call does not count any more.
    pair.client.connection.close_call(second);
    pair.open_call(vec![0; 90_000]);
    pair.exchange();
    assert_eq!(pair.server.take_calls().len(), 1);
}

#[test]
fn limits_concurrent_calls() {
    let mut pair = ConnectionPair::with_limits(Limits::default(), small_limits());
    let first = pair.open_call("");
    pair.open_call("");
    let rejected = pair.client.connection.open(pair.now, &new_call("", None)).unwrap_err();
    assert_eq!((rejected.reason(), rejected.executed()), (Reason::TooManyCalls, Executed::No));
    assert!(rejected.message().contains("calls_max"), "{rejected}");
    pair.client.connection.close_call(first);
    pair.open_call("");
    pair.exchange();
    assert!(pair.server.take_close_reason().is_none());
}

#[test]
fn closes_the_connection_if_the_peer_exceeds_the_call_limit() {
    let mut pair = pair_with_misinformed_client(small_limits());
    for _ in 0..3 {
        pair.open_call("");
    }
    pair.exchange();
    let Some(CloseReason::ProtocolViolation(violation)) = pair.server.take_close_reason() else {
        panic!("a violation")
    };
    assert!(violation.contains("calls_max"), "{violation}");
}

#[test]
fn replaces_a_response_that_is_too_large_for_the_client() {
    let mut pair = ConnectionPair::with_limits(small_limits(), Limits::default());
    pair.open_call("");
    pair.exchange();
    let calls = pair.server.take_calls();
    pair.respond(&calls[0], vec![0; 100_001]);
    pair.exchange();
    let responses = pair.client.take_responses();
    assert_eq!(failure_reason(&responses[0].1), (Reason::MessageTooLarge, Executed::Yes));
}

#[test]
fn keeps_responses_and_holds_back_calls_above_the_limit_of_the_queue() {
    let limits = Limits { queued_bytes_max: 100_000, ..Limits::default() };
    let mut pair = ConnectionPair::with_limits(Limits::default(), limits);
    for _ in 0..3 {
        pair.open_call("");
    }
    pair.exchange();
    let calls = pair.server.take_calls();
    calls.iter().for_each(|call| pair.respond(call, vec![0; 60_000]));
    assert!(!pair.server.connection.can_start_calls());

    pair.exchange();
    assert!(pair.server.connection.can_start_calls());
    assert_eq!(pair.client.take_responses().iter().filter(|(_, result)| result.is_ok()).count(), 3);
}

#[test]
fn rejects_calls_if_the_server_does_not_read() {
    let limits = Limits { queued_bytes_max: 1000, ..Limits::default() };
    let mut pair = ConnectionPair::with_limits(limits, Limits::default());
    let queued = (0..100)
        .map_while(|_| pair.client.connection.open(pair.now, &new_call(vec![0; 100], None)).ok())
        .count();
    assert!((5..=10).contains(&queued), "{queued}");
    let rejected = pair.client.connection.open(pair.now, &new_call("", None)).unwrap_err();
    assert_eq!((rejected.reason(), rejected.executed()), (Reason::TooManyCalls, Executed::No));
    assert!(rejected.message().contains("queued_bytes_max"), "{rejected}");
    pair.exchange();
    pair.open_call("");
}

#[test]
fn stops_reading_from_a_client_that_does_not_read() {
    let limits = Limits { unsent_bytes_max: 1 << 20, ..Limits::default() };
    let mut pair = ConnectionPair::with_limits(Limits::default(), limits);
    pair.open_call("");
    pair.open_call("");
    pair.exchange();
    let calls = pair.server.take_calls();
    pair.respond(&calls[0], vec![0; 1 << 19]);
    assert!(pair.server.connection.wants_read());
    pair.respond(&calls[1], vec![0; 1 << 20]);
    assert!(!pair.server.connection.wants_read());
    pair.exchange();
    assert!(pair.server.connection.wants_read());
}
