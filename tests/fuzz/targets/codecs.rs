//! Decodes arbitrary bytes as values. Decoding must not panic, its memory and work must be bounded by a constant times the
//! input, and a decoded value must survive encoding and decoding.
//!
//! `cargo fuzz run --fuzz-dir tests/fuzz --target-dir target/fuzz --sanitizer none codecs`

#![no_main]

mod values;

use std::collections::{BTreeMap, BTreeSet};

use libfuzzer_sys::fuzz_target;
use rpcnet::{AppError, Codec};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use self::values::{Document, Event, Lookup, Page, check_cost};

/// A value with one field of each kind.
#[derive(Debug, Serialize, Deserialize)]
struct Order {
    name: String,
    lines: Vec<OrderLine>,
    notes: BTreeMap<String, Vec<String>>,
    numbers: BTreeSet<(i64, u128, char)>,
    blob: bytes::Bytes,
    float: Option<f64>,
    id: uuid::Uuid,
    error: Result<u8, AppError>,
    parent: Option<Box<Order>>,
    empty: Vec<()>,
}

#[derive(Debug, Serialize, Deserialize)]
enum OrderLine {
    None,
    One(String),
    Pair(Vec<Vec<u64>>, Option<u64>),
    Nested { line: Box<OrderLine>, others: BTreeMap<u32, OrderLine> },
}

/// A recursive type without arrays and objects.
#[derive(Debug, Serialize, Deserialize)]
struct Chain(Option<Box<Chain>>);

fn check_decode<T: Serialize + DeserializeOwned>(codec: Codec, bytes: &[u8]) {
    let value = check_cost(bytes.len(), false, || codec.decode::<T>(bytes));

    // bincode returns an error for values that start like a JSON message.
    if let Ok(value) = value
        && let Ok(encoded) = codec.encode(&value)
    {
        match codec.decode::<T>(&encoded) {
            Ok(value) => {
                assert_eq!(codec.encode(&value).expect("the same value was encoded before"), encoded);
            }
            // The limit for elements that take no bytes depends on the length of the input, and the input can be longer than its
            // canonical encoding. So a shorter encoding may be rejected.
            Err(error) => {
                assert!(encoded.len() < bytes.len(), "the encoded value cannot be decoded: {error}");
            }
        }
    }
}

/// For types with buffers, whose values serde can change on the way back.
fn check_buffers<T: Serialize + DeserializeOwned + 'static>(codec: Codec, bytes: &[u8]) {
    let _ = check_cost(bytes.len(), true, || match codec {
        Codec::Bincode => codec.decode::<T>(bytes),
        _ => rpcnet::fuzzing::decode_with_names(bytes),
    });
}

/// Returns a message of the named codec with this value, and the names of the types above.
fn named_message(value: &[u8]) -> Vec<u8> {
    const NAMES: &str = "name lines notes numbers blob float id error parent empty None One Pair Nested line others Ok Err $map \
                         t A B C D l m u e a z n c k r v p";

    let mut message = [Codec::JSON_PREFIX, &[1], &(value.len() as u32).to_le_bytes(), value].concat();
    message.push(NAMES.split(' ').count() as u8);
    for name in NAMES.split(' ') {
        message.push(name.len() as u8);
        message.extend(name.as_bytes());
    }
    message.push(0);
    message
}

/// Checks that the JSON of a named message is valid, and contains the same value.
fn check_conversion(message: &[u8]) {
    let Some(json) = rpcnet::fuzzing::named_to_json(message) else { return };
    let text = json[Codec::JSON_PREFIX.len()..].split(|byte| *byte == 0xff).next().unwrap_or_default();
    Codec::Json.decode::<serde::de::IgnoredAny>(text).expect("the converted message is valid JSON");

    if let (Ok(named), Ok(json)) =
        (Codec::Named.decode::<OrderLine>(message), Codec::Json.decode::<OrderLine>(text))
    {
        assert_eq!(format!("{named:?}"), format!("{json:?}"));
    }
}

fuzz_target!(|data: &[u8]| {
    let Some((choice, bytes)) = data.split_first() else { return };
    let codec = [Codec::Bincode, Codec::Named, Codec::Json][usize::from(choice % 3)];

    // Most inputs are only the value of a named message, because random bytes would not pass its header.
    let framed = (codec == Codec::Named && *choice < 192).then(|| named_message(bytes));
    let bytes = framed.as_deref().unwrap_or(bytes);
    if codec == Codec::Named {
        check_conversion(bytes);
    }

    match choice / 3 % 12 {
        0 => check_decode::<Order>(codec, bytes),
        1 => check_decode::<(Vec<f32>, Vec<Vec<f64>>, Option<Option<i128>>)>(codec, bytes),
        2 => check_decode::<OrderLine>(codec, bytes),
        3 => check_decode::<Chain>(codec, bytes),
        4 => check_decode::<Vec<()>>(codec, bytes),
        5 => check_decode::<Vec<Vec<String>>>(codec, bytes),
        6 => check_decode::<BTreeMap<String, OrderLine>>(codec, bytes),
        7 => check_decode::<(bytes::Bytes, Vec<u8>, [u64; 4], Option<char>)>(codec, bytes),
        8 => check_buffers::<Document>(codec, bytes),
        9 => check_buffers::<Event>(codec, bytes),
        10 => check_buffers::<BTreeMap<String, Page>>(codec, bytes),
        _ => check_buffers::<Vec<Lookup>>(codec, bytes),
    }
});
