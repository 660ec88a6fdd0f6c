//! Decoding hostile input allocates at most a constant times its length.

use std::collections::{BTreeMap, HashMap};

use rpcnet::Codec;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{ALLOCATOR, in_own_process};

/// The bytes that may be allocated per byte of input.
///
/// The largest element below takes 72 bytes and can be announced by one byte. It is stored in a vector that doubles when it grows
/// and keeps the old half until the elements are moved, which is the factor 3.
const ALLOCATED_PER_BYTE_MAX: usize = 72 * 3;

/// The bytes that an error and its text may take for any input.
const ALLOCATED_BASE_MAX: usize = 4 << 10;

/// A value with one field of each kind.
#[derive(Debug, Serialize, Deserialize)]
struct Order {
    name: String,
    lines: Vec<Line>,
    prices: Vec<u64>,
    notes: BTreeMap<String, Vec<String>>,
    index: HashMap<u32, Line>,
    blob: bytes::Bytes,
    parent: Option<Box<Order>>,
    empty: Vec<()>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Line {
    sku: String,
    tags: Vec<Vec<String>>,
    count: Option<u64>,
}

/// Returns the peak memory use of decoding these bytes.
fn peak_allocation<T: DeserializeOwned>(codec: Codec, bytes: &[u8]) -> usize {
    let before = ALLOCATOR.current_usage();
    ALLOCATOR.reset_peak_usage();
    drop(codec.decode::<T>(bytes));
    ALLOCATOR.peak_usage().saturating_sub(before)
}

fn assert_allocation_bounded<T: DeserializeOwned>(codec: Codec, bytes: &[u8]) {
    let (peak, limit) =
        (peak_allocation::<T>(codec, bytes), bytes.len() * ALLOCATED_PER_BYTE_MAX + ALLOCATED_BASE_MAX);
    assert!(
        peak <= limit,
        "{codec:?} allocated {peak} bytes (limit: {limit}) to decode {} bytes as {}: {:?}",
        bytes.len(),
        std::any::type_name::<T>(),
        &bytes[..bytes.len().min(40)]
    );
}

/// Decodes the bytes as several types, each of which contains an announced length.
fn check_all_types(codec: Codec, bytes: &[u8]) {
    assert_allocation_bounded::<Order>(codec, bytes);
    assert_allocation_bounded::<String>(codec, bytes);
    assert_allocation_bounded::<bytes::Bytes>(codec, bytes);
    assert_allocation_bounded::<Vec<u8>>(codec, bytes);
    assert_allocation_bounded::<Vec<u64>>(codec, bytes);
    assert_allocation_bounded::<Vec<()>>(codec, bytes);
    assert_allocation_bounded::<Vec<Vec<Vec<String>>>>(codec, bytes);
    assert_allocation_bounded::<HashMap<u64, [u64; 8]>>(codec, bytes);
    assert_allocation_bounded::<BTreeMap<String, Line>>(codec, bytes);
}

fn nested_order(depth: usize) -> Order {
    let line = || Line { sku: "sku".into(), tags: vec![vec!["a".into()]; 3], count: Some(7) };
    Order {
        name: "n".repeat(40),
        lines: (0..3).map(|_| line()).collect(),
        prices: vec![1; 20],
        notes: [("k".to_owned(), vec!["v".to_owned()])].into(),
        index: [(1, line())].into(),
        blob: vec![0; 30].into(),
        parent: (depth > 0).then(|| Box::new(nested_order(depth - 1))),
        empty: vec![(); 5],
    }
}

/// Overwrites some bytes of a valid value with bytes that announce large lengths, and truncates it.
fn corrupt(valid: &[u8], rng: &mut fastrand::Rng) -> Vec<u8> {
    let mut bytes = valid.to_vec();
    for _ in 0..rng.usize(1..8) {
        let index = rng.usize(..bytes.len());
        // In bincode, 251 to 254 introduce integers of 2 to 16 bytes. In the named codec, 11 and 14 start lists.
        bytes[index] =
            *rng.choice([0xfb, 0xfc, 0xfd, 0xfe, 0xff, 0x80, 11, 14, b'[', b'"', b'9'].iter()).unwrap();
    }
    // The named codec rejects each truncated message before it reads the value.
    if rng.bool() {
        bytes.truncate(rng.usize(1..=bytes.len()));
    }
    bytes
}

/// Buffers double when they grow, so the peaks are summed over lengths from `len_min` to twice as much.
fn peak_of_round_trips(codec: Codec, len_min: usize) -> usize {
    let peak = |len| {
        let orders: Vec<_> = (0..len).map(|_| nested_order(0)).collect();
        let before = ALLOCATOR.current_usage();
        ALLOCATOR.reset_peak_usage();
        codec.decode::<Vec<Order>>(&codec.encode(&orders).unwrap()).unwrap();
        ALLOCATOR.peak_usage().saturating_sub(before)
    };
    (len_min..2 * len_min).step_by(len_min / 5).map(peak).sum()
}

#[test]
fn decoding_allocates_at_most_a_constant_times_the_input() {
    in_own_process(check_decoding);
}

fn check_decoding() {
    let mut rng = fastrand::Rng::with_seed(7);
    let codecs = [Codec::Bincode, Codec::Json, Codec::Named];
    for codec in codecs {
        // The length 2⁶², alone and followed by other bytes.
        for huge_length in
            [&[0xfd, 0, 0, 0, 0, 0, 0, 0, 0x40][..], &[0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x40]]
        {
            check_all_types(codec, huge_length);
            check_all_types(codec, &[huge_length, &[1; 100]].concat());
            check_all_types(codec, &huge_length.repeat(50));
        }
        let small = peak_of_round_trips(codec, 20);
        let large = peak_of_round_trips(codec, 200);
        assert!(large <= 12 * small, "{codec:?}: ten times the size takes {large} instead of {small} bytes");

        let valid = codec.encode(&nested_order(3)).unwrap();
        check_all_types(codec, &valid);
        for _ in 0..5_000 {
            check_all_types(codec, &corrupt(&valid, &mut rng));
        }
        for length in [1, 10, 100, 1000, 10_000] {
            let noise: Vec<u8> = (0..length).map(|_| rng.u8(..)).collect();
            check_all_types(codec, &noise);
            check_all_types(codec, &vec![b'['; length]);
            check_all_types(codec, &vec![1; length]);
        }
    }
    // Checks the measurement itself.
    assert!(
        peak_allocation::<Vec<u64>>(Codec::Bincode, &Codec::Bincode.encode(&vec![1_u64; 10_000]).unwrap())
            >= 80_000
    );
}
