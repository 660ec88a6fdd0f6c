//! Detection of peers that do not respond.

use super::*;

#[test]
fn closes_the_connection_after_the_handshake_timeout() {
    for role in [Role::Connector, Role::Acceptor] {
        let now = Instant::now();
        let mut endpoint = TestEndpoint::new(role, Limits::default(), now);
        let limit = Limits::default().handshake_timeout;
        assert_eq!(endpoint.connection.next_timeout(), Some(now + limit));
        endpoint.connection.handle_timeout(now + limit);
        assert_eq!(endpoint.take_close_reason(), Some(CloseReason::HandshakeTimeout));
    }
}

/// Received bytes do not extend the timeout. Only the complete hello counts.
#[test]
fn a_slow_hello_does_not_extend_the_handshake_timeout() {
    let start = Instant::now();
    let mut endpoint = TestEndpoint::new(Role::Acceptor, Limits::default(), start);
    let limit = Limits::default().handshake_timeout;
    for (second, byte) in (0..).zip(&b"RpcN\x02\x02\x01\0\0\0\0"[..]) {
        let now = start + Duration::from_secs(second);
        endpoint.receive(now, std::slice::from_ref(byte));
        endpoint.connection.handle_timeout(now);
        assert_eq!(endpoint.take_close_reason().is_some(), now >= start + limit, "after {second} s");
        if now >= start + limit {
            break;
        }
    }
}

#[test]
fn detects_a_vanished_peer_during_a_call() {
    let mut pair = ConnectionPair::new();
    pair.open_call_with_timeout("", None);
    pair.exchange();
    let limits = Limits::default();
    let ping_time = pair.now + limits.keepalive_interval;
    pair.client.connection.handle_timeout(ping_time);
    assert!(!pair.client.transmit().is_empty(), "sends a ping");
    pair.client.connection.handle_timeout(ping_time + limits.keepalive_timeout);
    let events = pair.client.drain_outputs();
    assert!(
        matches!(
            &events[..],
            [
                ConnectionOutput::ResponseReceived { .. },
                ConnectionOutput::Closed(CloseReason::KeepaliveTimeout)
            ]
        ),
        "{events:?}"
    );
}

/// Each call ends at its deadline before a ping would be sent.
#[test]
fn detects_a_vanished_peer_by_calls_shorter_than_the_interval() {
    let mut pair = ConnectionPair::new();
    let start = pair.now;
    let mut closed = None;
    while closed.is_none() {
        let id = pair.open_call_with_timeout("", Some(Duration::from_secs(4)));
        let until = pair.now + Duration::from_secs(5);
        while closed.is_none() && pair.now < until {
            // The transport discards all data in both directions.
            pair.client.transmit();
            pair.now = pair.client.connection.next_timeout().unwrap_or(until).min(until);
            pair.client.connection.handle_timeout(pair.now);
            closed = pair.client.take_close_reason();
        }
        pair.client.connection.close_call(id);
    }
    assert_eq!(pair.now - start, Duration::from_secs(15), "interval and timeout of the keepalive");
    assert_eq!(closed, Some(CloseReason::KeepaliveTimeout));
}

/// A client that reads a long response slowly sends nothing in the meantime.
#[test]
fn a_reading_peer_is_alive() {
    let mut pair = ConnectionPair::new();
    pair.open_call_with_timeout("", None);
    pair.exchange();
    pair.server.take_calls();
    for _ in 0..20 {
        pair.now += Limits::default().keepalive_interval - Duration::from_secs(1);
        pair.server.connection.handle_write_progress(pair.now);
        pair.server.connection.handle_timeout(pair.now);
    }
    assert_eq!(pair.server.take_close_reason(), None);
}

#[test]
fn detects_a_vanished_idle_client() {
    let mut pair = ConnectionPair::new();
    let start = pair.now;
    while pair.server.take_close_reason().is_none() {
        pair.now = pair.server.connection.next_timeout().expect("a server also pings idle clients");
        pair.server.connection.handle_timeout(pair.now);
        pair.server.transmit();
    }
    assert_eq!(pair.now - start, Duration::from_secs(65));
}

#[test]
fn keeps_an_idle_connection_open() {
    let mut pair = ConnectionPair::new();
    assert_eq!(pair.client.connection.next_timeout(), None);
    pair.advance_time(Duration::from_secs(86_400));
    assert!(pair.client.take_close_reason().is_none() && pair.server.take_close_reason().is_none());
    // The idle time before the first call does not count as silence.
    pair.open_call("");
    let first = pair.client.connection.next_timeout();
    assert_eq!(first, Some(pair.now + Limits::default().keepalive_interval.min(Duration::from_secs(10))));
    pair.exchange();
    assert_eq!(pair.server.take_calls().len(), 1);
}
