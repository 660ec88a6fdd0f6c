//! Malformed input closes the connection with a reason or fails a call, but never panics.

use super::{super::frame::*, *};

/// Sends raw frames to a server after the handshake. Returns the reason if it closes the connection.
fn serve_frames(frames: &[&[u8]]) -> (ConnectionPair, Option<CloseReason>) {
    let mut pair = ConnectionPair::new();
    frames.iter().for_each(|frame| pair.server.receive(pair.now, frame));
    let closed = pair.server.take_close_reason();
    (pair, closed)
}

fn raw_frame(kind: FrameKind, flags: u8, id: u64, head: &[u8], payload: &[u8]) -> Vec<u8> {
    let header = FrameHeader {
        kind,
        flags,
        head_len: head.len(),
        payload_len: payload.len(),
        stream_id: StreamId::from_bits(id),
    };
    [&header.encode()[..], head, payload].concat()
}

fn call_id_bits(sequence: u64, slot: u32) -> u64 {
    StreamId::new(sequence, slot, false).unwrap().to_bits()
}

#[test]
fn detects_other_protocols_by_their_first_bytes() {
    for first_bytes in [&b"GET / HTTP/1.1\r\n"[..], b"\x16\x03\x01", b"\0", b"RpcX"] {
        let mut server = TestEndpoint::new(Role::Acceptor, Limits::default(), Instant::now());
        server.receive(Instant::now(), first_bytes);
        assert_eq!(server.take_close_reason(), Some(CloseReason::NotThisProtocol), "{first_bytes:?}");
    }
}

#[test]
fn sends_its_version_to_an_incompatible_peer() {
    let mut server = TestEndpoint::new(Role::Acceptor, Limits::default(), Instant::now());
    server.receive(Instant::now(), b"RpcN\x03\x09");
    assert_eq!(server.take_close_reason(), Some(CloseReason::VersionMismatch { theirs: (3, 9), ours: 2 }));
    assert!(server.transmit().starts_with(b"RpcN\x02\x02"), "the hello contains the supported versions");
}

#[test]
fn checks_frame_lengths_before_the_frame_is_complete() {
    let mut header =
        FrameHeader::without_body(FrameKind::Data, StreamId::from_bits(call_id_bits(1, 0))).encode();
    header[0..4].copy_from_slice(&u32::MAX.to_le_bytes());
    assert!(
        matches!(serve_frames(&[&header]).1, Some(CloseReason::ProtocolViolation(what)) if what.contains("66560"))
    );
    header[0..4].copy_from_slice(&3u32.to_le_bytes());
    header[6..8].copy_from_slice(&4u16.to_le_bytes());
    assert!(matches!(serve_frames(&[&header]).1, Some(CloseReason::ProtocolViolation(_))));
}

#[test]
fn a_malformed_head_fails_only_its_call() {
    let (mut pair, closed) =
        serve_frames(&[&raw_frame(FrameKind::Call, flags::END, call_id_bits(1, 0), b"short", b"")]);
    assert_eq!(closed, None);
    assert!(!pair.server.transmit().is_empty(), "an error response");
    pair.server.receive(pair.now, &raw_frame(FrameKind::Call, flags::END, call_id_bits(2, 0), &[0; 20], b""));
    assert!(pair.server.transmit().len() > 16, "the connection continues, and the zero timeout is rejected");
}

/// Only servers in other languages send such messages.
#[test]
fn a_long_status_message_is_truncated_and_keeps_its_reason() {
    let status = [3, 8, 0, Reason::Overloaded.to_wire(), 0, 0, 0, 0];
    for (flags, length) in [(flags::END, 5_000), (flags::END, 60_000), (0, 5_000)] {
        let mut pair = ConnectionPair::new();
        let id = pair.open_call("");
        let response = raw_frame(FrameKind::Reply, flags, id.to_bits(), &status, &vec![b'x'; length]);
        pair.client.receive(pair.now, &response);
        let (_, result) = pair.client.take_responses().pop().expect("the call has ended");
        assert_eq!(failure_reason(&result), (Reason::Overloaded, Executed::No));
        assert_eq!(result.unwrap_err().message().len(), 4096);
    }
}

/// Small pairs need much more memory than bytes on the wire. Pairs with equal names count as well.
#[test]
fn too_many_metadata_pairs_fail_only_their_call() {
    let head = |names: Vec<String>| {
        let mut head = [&[0; 8][..], &u64::MAX.to_le_bytes(), &[0; 4]].concat();
        head.extend_from_slice(&(names.len() as u16).to_le_bytes());
        for name in names {
            head.extend_from_slice(&(name.len() as u16).to_le_bytes());
            head.extend_from_slice(name.as_bytes());
            head.extend_from_slice(&[0, 0]);
        }
        head
    };
    let call = |sequence: u64, names: Vec<String>| {
        raw_frame(FrameKind::Call, flags::END | flags::METADATA, call_id_bits(sequence, 0), &head(names), b"")
    };
    let max = crate::Metadata::PAIRS_MAX;
    let distinct = |count: usize| (0..count).map(|n| n.to_string()).collect();
    let mut pair = ConnectionPair::new();
    for (sequence, names) in [(1, distinct(max + 1)), (2, vec!["same".to_owned(); max + 1])] {
        pair.server.receive(pair.now, &call(sequence, names));
        assert_eq!(pair.server.take_calls().len(), 0, "call {sequence}");
        assert!(!pair.server.transmit().is_empty(), "an error response");
    }
    pair.server.receive(pair.now, &call(3, distinct(max)));
    assert_eq!(pair.server.take_calls().len(), 1, "the maximum is accepted");
}

#[test]
fn invalid_ids_are_protocol_violations() {
    let call_frame = |id| raw_frame(FrameKind::Call, flags::END, id, &[255; 20], b"");
    let wrong_end = StreamId::new(1, 0, true).unwrap().to_bits();
    for frames in [
        [call_frame(call_id_bits(2, 0)), call_frame(call_id_bits(1, 1))],
        [call_frame(call_id_bits(2, 0)), call_frame(call_id_bits(2, 0))],
        [call_frame(call_id_bits(1, 0)), call_frame(call_id_bits(2, 0))],
        [call_frame(call_id_bits(1, 0)), call_frame(call_id_bits(2, 8_000_000))],
        [call_frame(call_id_bits(1, 0)), call_frame(call_id_bits(2, 2))],
        [call_frame(call_id_bits(1, 0)), call_frame(wrong_end)],
        [
            call_frame(call_id_bits(1, 0)),
            raw_frame(FrameKind::Data, 0, call_id_bits(1, 0), b"", b"after END"),
        ],
        [call_frame(call_id_bits(1, 0)), raw_frame(FrameKind::Data, 0, call_id_bits(7, 7), b"", b"no call")],
        [
            call_frame(call_id_bits(1, 0)),
            raw_frame(FrameKind::Reply, 0, call_id_bits(1, 0), b"", b"to its own call"),
        ],
    ] {
        let closed = serve_frames(&[&frames[0], &frames[1]]).1;
        assert!(matches!(closed, Some(CloseReason::ProtocolViolation(_))), "{frames:?}: {closed:?}");
    }
}

#[test]
fn skips_unknown_frame_kinds_and_additional_head_fields() {
    let mut unknown = raw_frame(FrameKind::Ping, 0, 9, b"", b"");
    unknown[4] = 200;
    let unknown_option = [128];
    let longer_head = [&[255; 20][..], &unknown_option, b"of a later version"].concat();
    let mut pair = ConnectionPair::new();
    pair.server.receive(pair.now, &unknown);
    pair.server.receive(
        pair.now,
        &raw_frame(FrameKind::Call, flags::END, call_id_bits(1, 0), &longer_head, b"payload"),
    );
    assert_eq!(&pair.server.take_calls()[0].payload[..], b"payload");
}

#[test]
fn replies_to_many_pings_with_a_single_pong() {
    let mut pair = ConnectionPair::new();
    for number in 0..10_000 {
        pair.client.receive(pair.now, &raw_frame(FrameKind::Ping, 0, number, b"", b""));
    }
    assert_eq!(&pair.client.transmit()[..], raw_frame(FrameKind::Pong, 0, 9_999, b"", b""));
}

#[test]
fn a_call_to_the_client_is_a_protocol_violation() {
    let mut pair = ConnectionPair::new();
    let by_acceptor = StreamId::new(1, 0, true).unwrap().to_bits();
    pair.client.receive(pair.now, &raw_frame(FrameKind::Call, flags::END, by_acceptor, &[255; 16], b""));
    assert!(matches!(pair.client.take_close_reason(), Some(CloseReason::ProtocolViolation(_))));
}

#[test]
fn ignores_cancels_and_responses_of_unknown_calls() {
    let mut pair = ConnectionPair::new();
    pair.server.receive(pair.now, &raw_frame(FrameKind::Cancel, 0, call_id_bits(99, 99), b"", b""));
    pair.client.receive(
        pair.now,
        &raw_frame(FrameKind::Reply, flags::END, call_id_bits(99, 99), &[0], b"unknown call"),
    );
    assert!(pair.server.drain_outputs().is_empty() && pair.client.drain_outputs().is_empty());
}

#[test]
fn an_unknown_outcome_fails_only_its_call() {
    let mut pair = ConnectionPair::new();
    let id = pair.open_call("");
    pair.exchange();
    pair.client.receive(pair.now, &raw_frame(FrameKind::Reply, flags::END, id.to_bits(), &[77], b""));
    let responses = pair.client.take_responses();
    assert_eq!(failure_reason(&responses[0].1), (Reason::UndecodableResponse, Executed::Unknown));
    assert!(pair.client.take_close_reason().is_none());
}
