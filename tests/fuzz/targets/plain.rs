//! Decodes arbitrary bytes as arguments in plain JSON. Decoding must not panic, its memory and work must be bounded by a constant times
//! the input, and the response with a decoded value must be accepted as a request with the same value.
//!
//! `cargo fuzz run --fuzz-dir tests/fuzz --target-dir target/fuzz --sanitizer none plain`

#![no_main]

mod values;

use std::collections::BTreeMap;

use libfuzzer_sys::fuzz_target;
use rpcnet::{Codec, fuzzing::decode_plain, workspace::plain_json::Output};
use serde::{Serialize, de::DeserializeOwned};

use self::values::{Document, Event, Lookup, Page, check_cost};

fn to_plain(value: &impl Serialize) -> Option<String> {
    let tagged = Codec::Json.encode(value).ok()?;
    let text = str::from_utf8(&tagged[Codec::JSON_PREFIX.len()..]).expect("JSON is UTF-8");
    Some(Output::Plain.convert(text).ok()?.into_owned())
}

fn check<T: Serialize + DeserializeOwned + 'static>(json: &[u8]) {
    let Ok(value) = check_cost(json.len(), true, || decode_plain::<T>(json)) else { return };

    // A `Value` parses the string under this key as JSON, and so can become deeper than its request.
    let Some(response) = to_plain(&value).filter(|_| !json.contains(&b'$')) else { return };
    let again = decode_plain::<T>(response.as_bytes()).unwrap_or_else(|error| panic!("{response}: {error}"));
    assert_eq!(to_plain(&again), Some(response));
}

fuzz_target!(|data: &[u8]| {
    let Some((choice, json)) = data.split_first() else { return };
    match choice % 4 {
        0 => check::<Document>(json),
        1 => check::<Event>(json),
        2 => check::<BTreeMap<String, Page>>(json),
        _ => check::<Vec<Lookup>>(json),
    }
});
