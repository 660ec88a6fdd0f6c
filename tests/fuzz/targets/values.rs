//! The types and the limits of cost that the targets `codecs` and `plain` share.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, value::RawValue};

/// The memory at the peak, per byte of input and for any input.
///
/// The largest element takes about 200 bytes and can be announced by one byte. It is stored in a vector that doubles when it grows and
/// keeps the old half until the elements are moved, which is the factor 3. Any input can cause an error with its text, and 1024 elements
/// that take no byte of input.
const PEAK_BYTES_MAX: [u64; 2] = [256 * 3, 128 << 10];

/// The further memory for a type with buffers: per byte of input, and at most.
///
/// serde copies the content of an `untagged` enum at each of up to 128 levels, with 32 bytes per value. The codec counts every eighth copy, and allows
/// any message 1 MiB.
const COPIED_BYTES_MAX: [u64; 2] = [32 * 128, 8 << 20];

/// The work, counted as allocations and as the sum of their sizes. Each pass, each copy of a buffer and each error allocates.
const ALLOCATIONS_MAX: [u64; 2] = [256, 20_000];
const ALLOCATED_BYTES_MAX: [u64; 2] = [32 << 10, 4 << 20];

/// Runs `decode`, and panics if it needs too much memory or work for an input of this length.
pub fn check_cost<T>(len: usize, has_buffers: bool, decode: impl FnOnce() -> T) -> T {
    let [per_byte, max] = COPIED_BYTES_MAX;
    let copies = if has_buffers { (len as u64 * per_byte).min(max) } else { 0 };

    let mut result = None;
    let cost = allocation_counter::measure(|| result = Some(decode()));

    for (name, used, [per_byte, base]) in [
        ("bytes at the peak, besides copies,", cost.bytes_max.saturating_sub(copies), PEAK_BYTES_MAX),
        ("allocations", cost.count_total, ALLOCATIONS_MAX),
        ("allocated bytes", cost.bytes_total, ALLOCATED_BYTES_MAX),
    ] {
        assert!(
            used <= len as u64 * per_byte + base,
            "{used} {name} to decode {len} bytes as {}",
            std::any::type_name::<T>()
        );
    }
    result.expect("`measure` calls the function")
}

/// A value with each attribute for which serde uses a buffer. The names are short, so that the fuzzer finds them.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "t")]
pub enum Event {
    A {
        #[serde(alias = "i")]
        id: u64,
        s: Option<String>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        l: Vec<Event>,
    },
    B {
        id: String,
        b: Option<Bytes>,
        #[serde(default)]
        m: BTreeMap<String, BTreeMap<u32, i8>>,
    },
    C {
        id: Value,
        u: Option<Lookup>,
        #[serde(default)]
        e: BTreeSet<(u8, Bytes)>,
    },
    D(Page),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Lookup {
    Number(u64),
    Name(String),
    Range { a: u32, z: u32 },
    Any(Vec<Lookup>),
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Page {
    n: u32,
    #[serde(flatten)]
    cursor: Option<Cursor>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Cursor {
    c: Bytes,
    k: BTreeMap<(u8, String), f32>,
}

/// A `RawValue` works only outside of a buffer.
#[derive(Debug, Serialize, Deserialize)]
pub struct Document {
    r: Option<Box<RawValue>>,
    v: Vec<Event>,
    #[serde(default)]
    p: BTreeMap<i64, Page>,
}
