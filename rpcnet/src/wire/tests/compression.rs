//! Compressed payloads: negotiation, encoding, limits and invalid input.

use proptest::prelude::*;

use super::{golden::parse_dump, *};
use crate::wire::{
    flow_control::{ItemQueue, ReadStatus},
    frame::{FrameHeader, FrameKind, flags},
};

fn connect(client_offers: bool, server_offers: bool, limits: Limits) -> ConnectionPair {
    let now = Instant::now();
    let [client, server] =
        [(Role::Connector, client_offers), (Role::Acceptor, server_offers)].map(|(role, offers)| {
            let endpoint = TestEndpoint::new(role, limits, now);
            TestEndpoint { connection: endpoint.connection.with_compression(offers), ..endpoint }
        });

    let mut pair = ConnectionPair { now, client, server };
    pair.exchange();
    pair
}

fn compressing_pair() -> ConnectionPair {
    connect(true, true, Limits::default())
}

/// Echoes a payload, and returns the numbers of bytes that the call and the response have taken.
fn echo(pair: &mut ConnectionPair, payload: &[u8]) -> [usize; 2] {
    let id = pair.open_call(payload.to_vec());
    let request = pair.client.transmit();
    pair.server.receive(pair.now, &request);

    let call = pair.server.take_calls().remove(0);
    pair.respond(&call, call.payload.clone());
    let response = pair.server.transmit();
    pair.client.receive(pair.now, &response);

    assert!(pair.client.take_responses().remove(0).1.unwrap().1 == payload);
    pair.client.connection.close_call(id);
    [request.len(), response.len()]
}

fn noise(bytes: usize, seed: u64) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    fastrand::Rng::with_seed(seed).fill(&mut noise);
    noise
}

/// Passes a compressed response to a client, and returns the reason if it closes the connection.
fn receive_compressed(payload: &[u8]) -> Option<CloseReason> {
    let mut pair = compressing_pair();
    let stream_id = pair.open_call("");
    let flags = flags::END | flags::COMPRESSED;
    let header =
        FrameHeader { kind: FrameKind::Reply, flags, head_len: 1, payload_len: payload.len(), stream_id };

    pair.client.receive(pair.now, &[&header.encode()[..], &[0], payload].concat());
    pair.client.take_close_reason()
}

/// Returns a payload that claims `length`, with the block of `original` and padding up to `payload_len`.
fn payload(length: usize, original: &[u8], payload_len: usize) -> Vec<u8> {
    let mut block = vec![0; lz4_flex::block::get_maximum_output_size(original.len())];
    let block_len = lz4_flex::block::compress_into(original, &mut block).unwrap();

    let lengths = [length, block_len].map(|length| (length as u32).to_le_bytes());
    let mut payload = [lengths.as_flattened(), &block[..block_len]].concat();
    payload.resize(payload_len, 0);
    payload
}

#[test]
fn golden_hello() {
    let client = TestEndpoint::new(Role::Connector, Limits::default(), Instant::now());
    let mut client = TestEndpoint { connection: client.connection.with_compression(true), ..client };

    assert_eq!(&client.transmit()[..], parse_dump(include_str!("golden/hello-client-compression.txt")));
}

#[test]
fn golden_reply() {
    let golden = parse_dump(include_str!("golden/reply-compressed.txt"));
    let mut pair = compressing_pair();
    pair.open_call("");
    pair.exchange();

    let call = pair.server.take_calls().remove(0);
    pair.respond(&call, vec![b'a'; 1024]);
    assert_eq!(&pair.server.transmit()[..], golden);

    pair.client.receive(pair.now, &golden);
    assert_eq!(pair.client.take_responses().remove(0).1.unwrap(), ok_response(vec![b'a'; 1024]));
}

#[test]
fn compresses_only_if_both_ends_offer_it() {
    for (client, server) in [(false, false), (true, false), (false, true), (true, true)] {
        let sizes = echo(&mut connect(client, server, Limits::default()), &[7; 200_000]);
        let expected = if client && server { 6_250..7_000 } else { 200_000..201_000 };
        assert!(sizes.iter().all(|size| expected.contains(size)), "{client}, {server}: {sizes:?}");
    }
}

#[test]
fn a_connection_for_keyed_calls_compresses_too() {
    let now = Instant::now();
    let [client, server] = [Role::Connector, Role::Acceptor].map(|role| {
        let endpoint = TestEndpoint::new(role, Limits::default(), now);
        TestEndpoint { connection: endpoint.connection.with_compression(true).keyed_only(true), ..endpoint }
    });
    let mut pair = ConnectionPair { now, client, server };
    pair.exchange();

    assert!(pair.client.connection.can_open_call() && pair.client.connection.compresses());
}

#[test]
fn small_and_random_payloads_stay_as_they_are() {
    for payload in [vec![7; 1023], noise(200_000, 1)] {
        let mut plain = ConnectionPair::new();
        plain.client.connection.outbox.uses_bulk = false;
        plain.server.connection.outbox.uses_bulk = false;
        assert_eq!(echo(&mut compressing_pair(), &payload), echo(&mut plain, &payload));
    }
}

#[test]
fn padding_contains_nothing_of_other_calls() {
    let mut pair = compressing_pair();
    pair.open_call(noise(5000, 1));
    pair.open_call(vec![7; 60_000]);

    assert!(pair.client.transmit().ends_with(&[0; 1500]));
}

#[test]
fn a_bomb_fails_its_call_at_the_message_limit() {
    let mut sender = compressing_pair();
    sender.open_call(vec![0; 16 << 20]);
    sender.open_call("small");
    let bomb = sender.client.transmit();

    let mut pair = connect(true, true, Limits { message_bytes_max: 1 << 20, ..Limits::default() });
    for piece in bomb.chunks(1000) {
        pair.server.receive(pair.now, piece);
        assert!(pair.server.connection.audit().incomplete_bytes <= 1 << 20);
    }
    assert_eq!(pair.server.take_calls().remove(0).payload, "small");

    sender.client.receive(sender.now, &pair.server.transmit());
    assert_eq!(failure_reason(&sender.client.take_responses()[0].1), (Reason::MessageTooLarge, Executed::No));
}

#[test]
fn a_call_reserves_memory_for_its_original_size() {
    let memory = ServerMemory::new(usize::MAX);
    let ids = ServerIds { process: uuid::Uuid::nil(), records: uuid::Uuid::nil() };
    let mut pair = compressing_pair();
    pair.server.connection = pair.server.connection.with_server(ids, MethodVersions::default(), &memory);

    pair.open_call(vec![0; 1 << 20]);
    pair.exchange();
    assert!(memory.used() > 1 << 20);
}

#[test]
fn items_use_credit_for_their_original_size() {
    let mut pair = compressing_pair();
    let head = CallHead { streaming: true, items_follow: true, ..call_head(None) };
    let id = pair.client.connection.open_call(pair.now, &head, &Bytes::new()).unwrap();
    let sent: Vec<_> = (0..200).map(|n| Bytes::from(vec![n as u8; [100, 20_000][n / 10 % 2]])).collect();

    let (mut unsent, mut received) = (ItemQueue::from_iter(sent.clone()), Vec::new());
    let (mut batch, mut wire_bytes) = (ItemQueue::default(), 0);
    for _ in 0..20 {
        pair.client.connection.write_items(id, &mut unsent);
        let bytes = pair.client.transmit();
        wire_bytes += bytes.len();
        pair.server.receive(pair.now, &bytes);
        assert!(pair.server.connection.audit().unread_bytes <= 256 << 10);

        while let ReadStatus::Items = pair.server.connection.read_items(id, &mut batch) {
            received.extend(std::iter::from_fn(|| batch.pop()));
        }
        pair.exchange();
    }
    assert!(received == sent);
    assert!(wire_bytes < 100_000, "{wire_bytes}");
}

#[test]
fn an_invalid_payload_closes_the_connection() {
    assert_eq!(receive_compressed(&payload(3200, &[7; 3200], 100)), None);
    assert_eq!(receive_compressed(&payload(66_560, &[7; 66_560], 3000)), None);

    for (case, payload) in [
        ("above the ratio", payload(3201, &[7; 3201], 100)),
        ("above the size of a frame", payload(66_561, &[7; 66_561], 3000)),
        ("4 GiB", payload(u32::MAX as usize, &[7; 100], 100)),
        ("longer than claimed", payload(2000, &[7; 2001], 100)),
        ("shorter than claimed", payload(2000, &[7; 1999], 100)),
        ("truncated block", payload(100, &noise(100, 1), 50)),
        ("truncated lengths", vec![0; 7]),
    ] {
        assert!(matches!(receive_compressed(&payload), Some(CloseReason::ProtocolViolation(_))), "{case}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn any_payload_arrives_unchanged_and_takes_no_more_bytes(
        runs in prop::collection::vec((1..3000usize, 1..30usize, any::<u64>()), 0..6),
    ) {
        let payload: Vec<_> =
            runs.into_iter().flat_map(|(bytes, repeats, seed)| noise(bytes, seed).repeat(repeats)).collect();
        let compressed = echo(&mut compressing_pair(), &payload);
        let plain = echo(&mut ConnectionPair::new(), &payload);

        prop_assert!(compressed[0] <= plain[0] && compressed[1] <= plain[1]);
    }

    #[test]
    fn a_corrupted_payload_is_handled_or_closes_the_connection(
        changes in prop::collection::vec((0..200usize, any::<u8>()), 1..5),
    ) {
        let mut payload = payload(4000, &noise(100, 1).repeat(40), 200);
        changes.into_iter().for_each(|(at, value)| payload[at] = value);

        prop_assert!(matches!(receive_compressed(&payload), None | Some(CloseReason::ProtocolViolation(_))));
    }
}
