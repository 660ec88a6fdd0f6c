//! Tests of connections that are restricted to keyed calls.

use uuid::Uuid;

use super::*;

fn connect(client_is_keyed_only: bool, server_is_keyed_only: bool) -> ConnectionPair {
    let now = Instant::now();
    let end = |role, is_keyed_only| TestEndpoint {
        connection: Connection::new(role, Limits::default(), now).keyed_only(is_keyed_only),
        inbox: BytesMut::new(),
        outputs: Vec::new(),
    };

    let client = end(Role::Connector, client_is_keyed_only);
    let server = end(Role::Acceptor, server_is_keyed_only);
    ConnectionPair { now, client, server }
}

#[test]
fn the_flag_changes_only_byte_6_of_the_hello() {
    let mut expected = connect(false, false).client.transmit();
    expected[6] = 1;
    assert_eq!(connect(true, false).client.transmit(), expected);
}

#[test]
fn a_client_without_the_flag_gets_no_hello() {
    let mut pair = connect(false, true);
    pair.exchange();

    assert_eq!(pair.server.take_close_reason(), Some(CloseReason::ShutDown));
    assert!(pair.client.inbox.is_empty() && pair.client.drain_outputs().is_empty());
}

#[test]
fn only_a_restricted_server_rejects_calls_without_a_request_id() {
    for (server_is_keyed_only, accepted_calls) in [(true, 1), (false, 2)] {
        let mut pair = connect(true, server_is_keyed_only);
        pair.exchange();

        let head = CallHead { request_id: Some(Uuid::from_u128(7)), ..call_head(None) };
        pair.open_call("plain");
        pair.client.connection.open(pair.now, &TestCall { head, payload: "keyed".into() }).unwrap();
        pair.exchange();

        let calls = pair.server.take_calls();
        assert_eq!(calls.len(), accepted_calls);
        assert_eq!(calls[accepted_calls - 1].payload, "keyed");

        let failures =
            Vec::from_iter(pair.client.take_responses().iter().map(|(_, result)| failure_reason(result)));
        assert_eq!(failures, vec![(Reason::Draining, Executed::No); 2 - accepted_calls]);
    }
}
