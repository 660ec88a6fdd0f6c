//! Tests the bytes of the named codec, its equivalence with JSON, and its limits.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt::Debug,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::*;
use crate::codec::{Codec, json, original_message};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Line {
    sku: String,
    count: i32,
}

fn lines() -> Vec<Line> {
    vec![Line { sku: "a".into(), count: 300 }, Line { sku: "b".into(), count: -1 }]
}

fn encode_arguments(value: impl Serialize, names: &[&'static str]) -> Bytes {
    let mut message = BytesMut::new();
    encode(&value, Some(names), None, &mut message).unwrap();
    message.freeze()
}

/// Returns a message with these bytes as its value, and one shared name.
fn message(value: &[u8], name: &str) -> Vec<u8> {
    [PREFIX, &(value.len() as u32).to_le_bytes(), value, &[1, name.len() as u8], name.as_bytes(), &[0]]
        .concat()
}

/// The protocol chapter includes the file.
#[test]
fn arguments_have_the_bytes_of_the_specification() {
    let hex = include_str!("example.txt")
        .lines()
        .flat_map(|line| line.split('|').next().unwrap().split_whitespace());
    let bytes: Vec<_> = hex.map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect();
    let (arguments, names) = ((lines(), vec![1.0_f32]), ["lines", "weights"]);

    assert_eq!(encode_arguments(&arguments, &names), bytes);
    assert_eq!(decode(&bytes, Some(Parameters { names: &names, aliases: &[] })), Ok(arguments));
}

#[test]
fn each_kind_of_value_has_the_bytes_of_the_specification() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum State {
        Open,
    }
    #[track_caller]
    fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T, bytes: &[u8]) {
        assert_eq!(Message::parse(&Codec::Named.encode(&value).unwrap()).unwrap().value, bytes);
        assert_eq!(Codec::Named.decode(&message(bytes, "Open")), Ok(value));
    }

    check((None::<u8>, false, true, Some(Some(())), Some(1)), &[11, 1, 2, 3, 4, 4, 1, 5, 1, 0]);
    check(u128::MAX, &[&[5][..], &[255; 18], &[3]].concat());
    check(i128::MIN, &[&[6][..], &[255; 18], &[1]].concat());
    check((1.0_f32, 1.0_f64), &[11, 7, 0, 0, 0x80, 0x3f, 8, 0, 0, 0, 0, 0, 0, 0xf0, 0x3f, 0]);
    check(('é', Bytes::from_static(&[7])), &[11, 9, 2, 0xc3, 0xa9, 10, 1, 7, 0]);
    check(BTreeMap::from([(7, State::Open)]), &[12, 5, 7, 128, 0]);
    check(vec![vec![7_u8]], &[11, 13, 1, 7, 0]);
    check(VecDeque::from([1.0_f64]), &[15, 1, 0, 0, 0, 0, 0, 0, 0xf0, 0x3f]);
}

#[test]
fn values_are_converted_to_other_types_as_in_json() {
    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(untagged)]
    enum Buffered {
        Floats(Vec<f64>),
        Float(f64),
    }
    fn compare<T: DeserializeOwned + Debug>(named: &[u8]) {
        let json = Codec::Json.decode::<T>(&to_json(named).unwrap());
        assert_eq!(format!("{:?}", Codec::Named.decode::<T>(named)), format!("{json:?}"));
    }
    macro_rules! messages {
        ($($value:expr),*) => { [$(Codec::Named.encode(&$value).unwrap()),*] };
    }
    macro_rules! compare_as {
        ($message:expr; $($type:ty),*) => { $(compare::<$type>($message);)* };
    }

    let numbers = messages![
        7,
        -7,
        300,
        u64::MAX,
        16_777_217,
        0.1_f32,
        1e30_f32,
        0.1,
        0.123_456_789_01,
        1e300,
        f32::NAN
    ];
    let lists = messages![vec![1_u8, 2], vec![0.1_f32, 2.0], vec![0.1, 1e300], Bytes::from("ab"), (1, -2)];
    let others = messages![(), Some(()), "Ok", Ok::<u8, u8>(1), BTreeMap::from([("7", 1)]), lines()];

    for message in numbers.iter().chain(&lists).chain(&others) {
        compare_as!(message; u8, i64, f32, f64, String, Option<Option<u8>>, serde_json::Value, Buffered);
        compare_as!(message; Vec<u8>, Vec<f32>, Vec<f64>, Vec<Option<u16>>, (f64, f64), [u8; 1], Bytes);
        compare_as!(message; Result<(), u8>, BTreeMap<u8, u8>, Vec<BTreeMap<String, i8>>, serde::de::IgnoredAny);
    }
}

#[test]
fn arguments_are_matched_by_name_as_in_json() {
    type Parameters = (u8, Option<u8>);
    let known = super::Parameters { names: &["id", "limit"], aliases: &[("count", "limit")] };
    let parameters = Some(known);
    let expectations = [
        (encode_arguments((2, 1), &["limit", "id"]), Ok((1, Some(2)))),
        (encode_arguments((1,), &["id"]), Ok((1, None))),
        (encode_arguments((lines(), 1, 2), &["lines", "id", "limit"]), Ok((1, Some(2)))),
        (encode_arguments((1, 2), &["key", "limit"]), Err("missing argument `id`")),
        (encode_arguments((2, 1), &["count", "id"]), Ok((1, Some(2)))),
        (encode_arguments((), &[]), Err("missing argument `id`")),
        (encode_arguments((1, 2), &["id", "id"]), Err("duplicate argument `id`")),
        (
            encode_arguments((1, 300), &["id", "limit"]),
            Err("invalid value: integer `300`, expected u8 at `limit`"),
        ),
    ];

    for (message, expected) in expectations {
        let expected = expected.map_err(CodecError::new);
        assert_eq!(decode::<Parameters>(&message, parameters), expected);
        assert_eq!(json::decode::<Parameters>(&to_json(&message).unwrap(), parameters), expected);
    }
    let unknown = unknown_argument(&encode_arguments((1, 2), &["key", "limit"]), known);
    assert_eq!(unknown.as_deref(), Some("key"));
    for wrong_count in
        [encode_arguments((1,), &["limit", "id"]), encode_arguments((1, 2, 3), &["limit", "id"])]
    {
        assert!(decode::<Parameters>(&wrong_count, parameters).is_err() && to_json(&wrong_count).is_err());
    }
}

#[test]
fn the_arguments_of_a_keyed_call_are_identified_by_their_bincode_or_json() {
    let named = encode_arguments((7,), &["id"]);
    assert_eq!(original_message(&named), &b"\xffJSON{\"id\":7}"[..]);

    let converted = [&named[..], b"\xff\x0e"].concat();
    assert_eq!(original_message(&converted), &[14][..]);
    assert_eq!(to_json(&converted).unwrap(), b"\xffJSON{\"id\":7}\xff\x0e"[..]);
    assert_eq!(decode(&converted, Some(Parameters { names: &["id"], aliases: &[] })), Ok((7,)));
}

#[test]
fn names_that_do_not_fit_into_the_table_are_written_as_strings() {
    struct Wide(Vec<&'static str>);
    impl Serialize for Wide {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            use serde::ser::SerializeStruct;
            let mut fields = serializer.serialize_struct("Wide", self.0.len())?;
            self.0.iter().try_for_each(|name| fields.serialize_field(name, &name.len()))?;
            fields.end()
        }
    }
    let names = Vec::from_iter((0..200).map(|index| &*format!("{index:0$}", index % 40).leak()));

    let bytes = Codec::Named.encode(&[Wide(names.clone()), Wide(names.clone())]).unwrap();
    let expected = BTreeMap::from_iter(names.iter().map(|name| (name.to_string(), name.len())));
    assert_eq!(Codec::Named.decode(&bytes), Ok([expected.clone(), expected]));
}

#[test]
fn invalid_messages_are_rejected() {
    let huge = [0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x40];
    let values: [&[u8]; 9] = [&[], &[0], &[16], &[129], &[4], &[11], &[12, 1, 0], &[9, 1, 255], &[1, 1]];
    let mut messages = Vec::from(values.map(|value| message(value, "id")));

    messages.extend([9, 10, 13, 14, 15].map(|tag| message(&[&[tag][..], &huge].concat(), "id")));
    messages.extend([5, 6].map(|tag| message(&[&[tag][..], &[255; 18], &[4]].concat(), "id")));
    messages.push(message(&[11; 100_000], "id"));
    messages.push(message(&[[4; 100_000], [1; 100_000]].concat()[..=100_000], "id"));
    messages.push(message(&[128], &"n".repeat(NAME_BYTES_MAX + 1)));
    messages.push([PREFIX, &[1, 0, 0, 0, 1], &huge].concat());
    messages.push([PREFIX, &[1, 0, 0, 0, 1, 0], &huge].concat());

    for message in messages {
        assert!(Codec::Named.decode::<serde_json::Value>(&message).is_err(), "{message:.99?}");
        assert!(to_json(&message).is_err(), "{message:.99?}");
    }
}

#[test]
fn the_rest_of_an_invalid_item_is_not_read_as_further_values() {
    fn or_empty<'de, D: serde::Deserializer<'de>>(input: D) -> Result<String, D::Error> {
        Ok(String::deserialize(input).unwrap_or_default())
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Note(#[serde(deserialize_with = "or_empty")] String);

    assert_eq!(Codec::Named.decode(&message(&[11, 5, 1, 0], "")), Ok(vec![Note(String::new())]));
    assert!(Codec::Named.decode::<Vec<Note>>(&message(&[11, 9, 99, 9, 1, b'a', 0], "")).is_err());
    assert!(Codec::Named.decode::<Note>(&message(&[9, 99], "")).is_err());
}

#[test]
fn shared_names_cannot_make_json_arbitrarily_long() {
    let references = [&[11][..], &[128; 10_000], &[0]].concat();
    assert!(to_json(&message(&references, &"n".repeat(NAME_BYTES_MAX))).is_ok());

    let error = to_json(&message(&references, &"\0".repeat(NAME_BYTES_MAX))).unwrap_err();
    assert_eq!(error.to_string(), "the JSON is more than 35 times as long as its message");
}

/// The keys of a struct, which a handwritten visitor reads as `K`.
#[derive(Debug, PartialEq)]
struct Keys<K>(Vec<K>);

impl<'de, K: Deserialize<'de>> Deserialize<'de> for Keys<K> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_struct("Keys", &[], Self(Vec::new()))
    }
}

impl<'de, K: Deserialize<'de>> serde::de::Visitor<'de> for Keys<K> {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a struct")
    }

    fn visit_map<A: serde::de::MapAccess<'de>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        while let Some((key, serde::de::IgnoredAny)) = fields.next_entry()? {
            self.0.push(key);
        }
        Ok(self)
    }
}

#[test]
fn a_visitor_can_read_the_names_of_fields_as_any_type() {
    #[derive(Serialize)]
    struct Sizes {
        #[serde(rename = "8")]
        small: bool,
        #[serde(rename = "12")]
        large: bool,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Size(u8);

    let message = Codec::Named.encode(&Sizes { small: true, large: false }).unwrap();

    assert_eq!(Codec::Named.decode(&message), Ok(Keys(vec![Size(8), Size(12)])));
    assert_eq!(Codec::Named.decode(&message), Ok(Keys(vec!["8".to_owned(), "12".to_owned()])));
    assert_eq!(Codec::Named.decode(&message), Ok(Keys(vec![serde::de::IgnoredAny; 2])));
}
