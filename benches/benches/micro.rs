//! Microbenchmarks of the parts of a call. Run with `just micro`, or with `just micro pick` to select benchmarks by name.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use bytes::Bytes;
use divan::{Bencher, black_box, counter::ItemsCount};
use rpcnet::{
    Codec,
    internals::{ConnectionPair, KeyedCallCache, RoundTrip},
};
use rpcnet_cluster::{
    Key, Keyring, LoadBalancing, NodeId,
    internals::{BenchEncryption, BenchPicker, BenchRetryBudget},
    membership::{Generation, Membership, MembershipConfig, MembershipOutput, NodeIdentity},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use uuid::Uuid;

fn main() {
    divan::main();

    let filters: Vec<_> = std::env::args().skip(1).filter(|argument| !argument.starts_with('-')).collect();
    if filters.is_empty() || filters.iter().any(|filter| "codec_ratios".contains(filter)) {
        println!("codec_ratios: encode and decode, best of {RATIO_ROUNDS} rounds");
        // Ten times the size should take at most twelve times as long.
        print_codec_ratios("100 lines", Vec::from_iter((0..100).map(Line::new)));
        print_codec_ratios("1 000 lines", Vec::from_iter((0..1_000).map(Line::new)));
        print_codec_ratios("1 536 f32", Vec::from_iter((0..1_536_u16).map(|index| f32::from(index).sin())));
    }
}

const RATIO_ROUNDS: usize = 200;

/// A line of an order.
#[derive(Serialize, Deserialize)]
struct Line {
    id: u64,
    sku: String,
    description: String,
    quantity: u32,
    price: f64,
    taxable: bool,
    note: Option<String>,
}

impl Line {
    fn new(index: u32) -> Self {
        Self {
            id: 7_000_000_000 + u64::from(index),
            sku: format!("SKU-{index:08}"),
            description: format!("a description of product {index:05}"),
            quantity: index % 9 + 1,
            price: f64::from(index) * 0.25 + 9.99,
            taxable: index.is_multiple_of(2),
            note: index.is_multiple_of(4).then(|| "gift wrap".to_owned()),
        }
    }
}

/// Compares each codec with its crate alone. The rounds alternate, so that other load slows both equally.
fn print_codec_ratios<T: Serialize + DeserializeOwned + Send + 'static>(name: &str, value: T) {
    let round_trip = RoundTrip::new(value);
    let measure = |run: fn(&RoundTrip<T>, Codec) -> Option<(T,)>, codec| {
        let start = Instant::now();
        black_box(run(black_box(&round_trip), codec)).expect("the value is within the limits");
        start.elapsed()
    };

    for (codec, crate_name) in
        [(Codec::Bincode, "bincode"), (Codec::Json, "serde_json"), (Codec::Named, "serde_json")]
    {
        let mut checked = Duration::MAX;
        let mut alone = Duration::MAX;
        for _ in 0..RATIO_ROUNDS {
            checked = checked.min(measure(RoundTrip::with_rpcnet, codec));
            alone = alone.min(measure(RoundTrip::with_crate, codec));
        }

        let ratio = checked.div_duration_f64(alone);
        let codec = format!("{codec:?}");
        println!("{name:12} {codec:8} {checked:>8.1?}  {crate_name:10} {alone:>8.1?}  ratio {ratio:.2}");
    }
}

/// Returns typical arguments of a method.
fn sample_arguments() -> (u64, String, Vec<u32>) {
    (7_000_000_000, "an account's name".to_owned(), (0..8).collect())
}

/// Encodes and decodes the frames of calls and their responses at both ends, without sockets.
#[divan::bench(args = [1, 64], consts = [64, 1024])]
fn frames<const BYTES: usize>(bencher: Bencher<'_, '_>, calls: usize) {
    let now = Instant::now();
    let (mut wire, payload) = (ConnectionPair::new(now), Bytes::from(vec![7; BYTES]));
    bencher.counter(ItemsCount::new(calls)).bench_local(|| {
        let received = wire.echo(now, calls, &payload).expect("the connection is open");
        assert_eq!(received, calls * BYTES);
    });
}

#[divan::bench]
fn codec_encode(bencher: Bencher<'_, '_>) {
    let arguments = sample_arguments();
    bencher.bench_local(|| {
        Codec::Bincode.encode(black_box(&arguments)).expect("the arguments are within the limits")
    });
}

#[divan::bench]
fn codec_decode(bencher: Bencher<'_, '_>) {
    let bytes = Codec::Bincode.encode(&sample_arguments()).expect("the arguments are within the limits");
    bencher.bench_local(|| {
        Codec::Bincode
            .decode::<(u64, String, Vec<u32>)>(black_box(&bytes))
            .expect("the bytes were just encoded")
    });
}

const STRATEGIES: [LoadBalancing; 6] = [
    LoadBalancing::RoundRobin,
    LoadBalancing::Random,
    LoadBalancing::LeastConnections,
    LoadBalancing::PeakEwma,
    LoadBalancing::Weighted,
    LoadBalancing::Consistent,
];

/// Selects a worker with each load-balancing strategy.
#[divan::bench(args = STRATEGIES, consts = [3, 100])]
fn pick<const WORKERS: u32>(bencher: Bencher<'_, '_>, strategy: LoadBalancing) {
    let now = Instant::now();
    let (mut picker, mut key) = (BenchPicker::new(&strategy.into(), WORKERS, now), 0_u64);
    bencher.bench_local(|| {
        key = key.wrapping_add(0x9e37_79b9_7f4a_7c15);
        picker.pick(now, Some(key))
    });
}

/// Updates the retry budget for a call and its retry.
#[divan::bench]
fn retry_budget(bencher: Bencher<'_, '_>) {
    let now = Instant::now();
    let mut budget = BenchRetryBudget::new(now);
    bencher.bench_local(|| budget.call_and_retry(now));
}

/// Looks up the stored response of a repeated keyed call, among 1000 entries.
#[divan::bench]
fn idempotency_record_hit(bencher: Bencher<'_, '_>) {
    let now = Instant::now();
    let (records, arguments) = (KeyedCallCache::new(now), Bytes::from(vec![7; 64]));
    (0..1_000).for_each(|id| assert!(records.call(now, Uuid::from_u128(id), &arguments)));
    let mut id = 0;
    bencher.bench_local(|| {
        id = (id + 1) % 1_000;
        assert!(!records.call(now, Uuid::from_u128(id), &arguments));
    });
}

/// Registers a new keyed call and stores its response.
#[divan::bench(sample_count = 100, sample_size = 100)]
fn idempotency_record_insert(bencher: Bencher<'_, '_>) {
    let now = Instant::now();
    let (records, arguments) = (KeyedCallCache::new(now), Bytes::from(vec![7; 64]));
    let mut id = 0;
    bencher.bench_local(|| {
        id += 1;
        assert!(records.call(now, Uuid::from_u128(id), &arguments));
    });
}

/// Returns a member, the address of another, and a probe that the other has sent to it.
fn member_with_probe(now: Instant) -> (Membership, SocketAddr, Vec<u8>) {
    let addr = |number: u8| SocketAddr::from(([10, 0, 0, number], 7946));
    let member = |number: u8| {
        let id = NodeId::new(Uuid::from_u128(number.into()));
        Membership::new(
            NodeIdentity::new(id, Generation(1), addr(number)),
            MembershipConfig::new("micro"),
            number.into(),
        )
    };
    let (mut one, mut other) = (member(1), member(2));
    one.join(now, &[addr(2)]);
    other.join(now, &[]);
    let mut now = now;
    loop {
        while let Some(output) = one.poll_output() {
            match output {
                MembershipOutput::SendRequest { id, bytes, .. } => {
                    let reply =
                        other.handle_stream_request(now, &bytes).expect("the bytes were just encoded");
                    one.handle_stream_response(now, id, Ok(reply)).expect("the bytes were just encoded");
                }
                MembershipOutput::SendDatagram { bytes, .. } => return (other, addr(1), bytes),
                _ => {}
            }
        }
        now = one.next_timeout().expect("a member always has a probe scheduled");
        one.handle_timeout(now);
    }
}

/// Reads a probe and encodes the acknowledgement with its gossip.
#[divan::bench]
fn membership_probe_reply(bencher: Bencher<'_, '_>) {
    let now = Instant::now();

    // A member accepts each datagram only once.
    bencher.with_inputs(|| member_with_probe(now)).bench_local_refs(|(member, from, probe)| {
        member.handle_datagram(now, *from, black_box(probe)).expect("the bytes were just encoded");
        let mut bytes = 0;
        while let Some(output) = member.poll_output() {
            if let MembershipOutput::SendDatagram { bytes: sent, .. } = output {
                bytes += sent.len();
            }
        }
        bytes
    });
}

/// Encrypts and decrypts a membership packet.
#[divan::bench]
fn membership_seal_and_open(bencher: Bencher<'_, '_>) {
    let (_, _, probe) = member_with_probe(Instant::now());
    let key = Key::generate().expect("the operating system provides random bytes");
    let sealing = BenchEncryption::new("micro", Some(Keyring::new(key)));
    bencher.bench_local(|| assert!(sealing.seal_and_open(black_box(&probe)) > probe.len()));
}
