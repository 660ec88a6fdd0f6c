//! Handshakes: a client or server that receives arbitrary bytes as the peer's hello, and a client and a server with
//! arbitrary settings that connect to each other.
//!
//! `cargo fuzz run --fuzz-dir tests/fuzz --target-dir target/fuzz --sanitizer none handshakes`

#![no_main]

use std::time::Instant;

use arbitrary::Arbitrary;
use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use rpcnet::{
    CloseReason, Limits,
    fuzzing::{Event, FuzzConnection, HELLO_BYTES_MAX, check_hello_round_trip},
};
use rpcnet_fuzz::{drain_events, split_into_pieces, take_outgoing};

#[derive(Debug, Arbitrary)]
struct Settings {
    message_bytes_max: u32,
    calls_max: u32,
    streams_max: u32,
    stream_window: u32,
}

#[derive(Debug, Arbitrary)]
enum Input<'a> {
    Hostile { connects: bool, data: &'a [u8] },
    Honest { connector: Settings, acceptor: Settings, data: &'a [u8] },
}

impl Settings {
    fn connection(&self, connects: bool, now: Instant) -> FuzzConnection {
        let mut limits = Limits::default();
        limits.message_bytes_max = self.message_bytes_max;
        limits.calls_max = self.calls_max;
        limits.streams_max = self.streams_max;
        limits.stream_window = self.stream_window;
        FuzzConnection::new(connects, limits, now)
    }
}

/// Returns whether the connection became ready, and the reason if it is closed.
fn handshake_outcome(connection: &mut FuzzConnection) -> (bool, Option<CloseReason>) {
    let (mut ready, mut closed) = (false, None);
    for event in drain_events(connection) {
        match event {
            Event::Ready => {
                assert_eq!(
                    (std::mem::replace(&mut ready, true), &closed),
                    (false, &None),
                    "unexpected `Ready` event"
                );
            }
            Event::Closed(reason) => {
                assert_eq!(closed.replace(reason), None, "two `Closed` events");
            }
            event => {
                assert!(closed.is_none() && ready, "{event:?} on a connection that is not open")
            }
        }
    }
    assert_eq!(connection.is_closed(), closed.is_some());
    connection.audit();
    (ready, closed)
}

fn check_hostile_handshake(connects: bool, data: &[u8]) {
    let now = Instant::now();
    let receive = |pieces: &mut dyn Iterator<Item = &[u8]>| {
        let mut connection = FuzzConnection::new(connects, Limits::default(), now);
        let mut buffer = BytesMut::new();
        for piece in pieces {
            buffer.extend_from_slice(piece);
            connection.handle_bytes(now, &mut buffer);
        }
        let (ready, closed) = handshake_outcome(&mut connection);
        if !ready && closed.is_none() {
            assert!(buffer.len() < HELLO_BYTES_MAX, "{} bytes are buffered for one hello", buffer.len());
        }
        take_outgoing(&mut connection);
        assert!(drain_events(&mut connection).is_empty(), "sending caused new events");
        (ready, closed)
    };
    let whole = split_into_pieces(data).collect::<Vec<_>>().concat();
    let outcome = receive(&mut std::iter::once(&whole[..]));
    assert_eq!(
        receive(&mut split_into_pieces(data)),
        outcome,
        "the outcome depends on how the bytes are split"
    );
    assert!(!outcome.0 || check_hello_round_trip(&whole));
}

fn check_honest_handshake(connector: &Settings, acceptor: &Settings) {
    let now = Instant::now();
    let (mut client, mut server) = (connector.connection(true, now), acceptor.connection(false, now));
    let (mut to_server, mut to_client) = (BytesMut::new(), BytesMut::new());
    for _ in 0..2 {
        to_server.extend_from_slice(&take_outgoing(&mut client));
        server.handle_bytes(now, &mut to_server);
        to_client.extend_from_slice(&take_outgoing(&mut server));
        client.handle_bytes(now, &mut to_client);
    }
    let ready = (true, None);
    assert_eq!((handshake_outcome(&mut client), handshake_outcome(&mut server)), (ready.clone(), ready));
}

fuzz_target!(|input: Input<'_>| match input {
    Input::Hostile { connects, data } => check_hostile_handshake(connects, data),
    Input::Honest { connector, acceptor, data } => {
        check_hello_round_trip(data);
        check_honest_handshake(&connector, &acceptor);
    }
});
