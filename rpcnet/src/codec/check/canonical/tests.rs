//! Tests of the comparison of messages by their values.

use std::{
    collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap, HashSet},
    hash::{BuildHasherDefault, DefaultHasher},
};

use bytes::BytesMut;
use proptest::prelude::*;
use serde::{Deserialize, Serialize, Serializer, de::DeserializeOwned};

use crate::codec::{Codec, Layout, MessageType};

fn layout<T: Serialize + DeserializeOwned + 'static>() -> Layout {
    Layout::new("", MessageType::of::<T>(), None)
}

fn canonical(layout: &Layout, message: &[u8]) -> Vec<u8> {
    layout.canonical_message(message).unwrap_or_else(|| message.to_vec())
}

/// Asserts that the texts in each group are equal values of `T`, also in bincode, and that the groups differ.
#[track_caller]
fn assert_groups<T: Serialize + DeserializeOwned + 'static>(groups: &[&[&str]]) {
    let layout = layout::<T>();
    let mut all_forms = BTreeSet::new();
    for group in groups {
        let mut forms = BTreeSet::new();
        // Each decoded hash table has another order.
        for text in group.iter().cycle().take(20) {
            let json = [Codec::JSON_PREFIX, text.as_bytes()].concat();
            let mut sent = BytesMut::new();
            layout.encode(Codec::Bincode, &layout.decode::<T>(&json).unwrap(), &mut sent).unwrap();
            forms.extend([canonical(&layout, &json), canonical(&layout, &sent)]);
        }

        assert_eq!(forms.len(), 1, "{group:?} are equal");
        assert!(all_forms.insert(forms), "{group:?} differs from the other groups");
    }
}

#[test]
fn the_order_of_maps_and_sets_is_ignored() {
    let sets: &[&[&str]] = &[&["[1,2,3,4]", "[4, 3, 1, 2]"], &["[1,2,3]"], &["[]"]];
    assert_groups::<HashSet<u8>>(sets);
    assert_groups::<HashSet<u8, BuildHasherDefault<DefaultHasher>>>(sets);
    assert_groups::<Box<Option<BTreeSet<u8>>>>(sets);
    assert_groups::<BinaryHeap<u8>>(sets);

    assert_groups::<HashMap<String, Vec<HashSet<u8>>>>(&[
        &[r#"{"a":[[1,2],[3]],"b":[]}"#, r#"{"b":[],"a":[[2,1],[3]]}"#],
        &[r#"{"a":[[3],[1,2]],"b":[]}"#],
        &[r#"{"a":[[1],[2,3]],"b":[]}"#],
        &[r#"{"b":[[1,2],[3]],"a":[]}"#],
    ]);
}

#[test]
fn the_order_of_lists_counts() {
    let lists: &[&[&str]] = &[&["[1,2]", " [1, 2]\n"], &["[2,1]"]];
    assert_groups::<Vec<u8>>(lists);
    assert_groups::<(u8, u8)>(lists);
    assert_groups::<serde_json::Value>(lists);
    assert_groups::<HashSet<Vec<u8>>>(&[&["[[1,2],[3]]", "[[3],[1,2]]"], &["[[2,1],[3]]"]]);
}

#[test]
fn the_spelling_of_json_is_ignored() {
    #[derive(Serialize, Deserialize)]
    struct Charge {
        #[serde(alias = "amount")]
        cents: f64,
        note: Option<String>,
        customer: uuid::Uuid,
    }

    assert_groups::<Charge>(&[
        &[
            r#"{"cents":5,"customer":"0a000000-0000-0000-0000-000000000000"}"#,
            r#"{ "customer": "0A000000000000000000000000000000", "note": null, "\u0061mount": 5.0 }"#,
        ],
        &[r#"{"cents":5,"note":"","customer":"0a000000-0000-0000-0000-000000000000"}"#],
    ]);
}

#[test]
fn collections_are_found_in_types_that_serde_buffers() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Payment {
        Card { tags: HashSet<u8>, route: Vec<u8> },
    }

    #[derive(Serialize, Deserialize)]
    struct Charge {
        #[serde(flatten)]
        payment: Payment,
        #[serde(flatten)]
        rest: HashMap<String, serde_json::Value>,
    }

    assert_groups::<Payment>(&[
        &[
            r#"{"kind":"Card","tags":[1,2,3],"route":[1,2]}"#,
            r#"{"route":[1,2],"tags":[3,2,1],"kind":"Card"}"#,
        ],
        &[r#"{"kind":"Card","tags":[1,2,3],"route":[2,1]}"#],
    ]);

    let layout = layout::<Charge>();
    let form = |rest: &str| {
        let text = format!(r#"{{"kind":"Card","tags":[1],"route":[],{rest}}}"#);
        canonical(&layout, &[Codec::JSON_PREFIX, text.as_bytes()].concat())
    };
    assert_eq!(form(r#""a":{"x":1,"y":2},"b":2,"c":3"#), form(r#""c":3,"b":2,"a":{"y":2,"x":1}"#));
    assert_ne!(form(r#""a":1,"b":2"#), form(r#""a":2,"b":1"#));
}

#[test]
fn a_serialize_function_keeps_the_order_of_its_collection() {
    fn write_widened<S: Serializer>(set: &HashSet<u8>, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(set.iter().copied().map(u16::from))
    }
    fn write_as_map<S: Serializer>(pairs: &[(u8, u8)], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(pairs.iter().copied())
    }
    #[derive(Serialize, Deserialize)]
    struct Tags(#[serde(serialize_with = "write_widened")] HashSet<u8>);
    #[derive(Serialize, Deserialize)]
    struct Headers(#[serde(serialize_with = "write_as_map")] Vec<(u8, u8)>);

    assert_groups::<Tags>(&[&["[1,2,3]", "[3,1,2]"], &["[1,2]"]]);

    let layout = layout::<Headers>();
    assert_ne!(canonical(&layout, b"\xffJSON[[1,1],[2,2]]"), canonical(&layout, b"\xffJSON[[2,2],[1,1]]"));
}

#[test]
fn values_that_the_type_does_not_write_still_count() {
    fn redact<S: Serializer>(_: &str, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str("***")
    }
    #[derive(Serialize, Deserialize)]
    struct Skipped {
        user: u8,
        #[serde(skip_serializing)]
        #[expect(dead_code, reason = "only its `Deserialize` is tested")]
        password: String,
    }
    #[derive(Serialize, Deserialize)]
    struct Redacted {
        user: u8,
        #[serde(serialize_with = "redact")]
        password: String,
    }

    for layout in [layout::<Skipped>(), layout::<Redacted>()] {
        let first = canonical(&layout, b"\xffJSON{\"user\":1,\"password\":\"a\"}");
        assert_eq!(first, canonical(&layout, b"\xffJSON{\"password\": \"a\", \"user\": 1}"));
        assert_ne!(first, canonical(&layout, b"\xffJSON{\"user\":1,\"password\":\"b\"}"));
    }
}

#[test]
fn bincode_without_maps_and_sets_is_not_decoded() {
    let message = Codec::Bincode.encode(&("Ann", vec![1_u8, 2])).unwrap();
    assert_eq!(layout::<(String, Vec<u8>)>().canonical_message(&message), None);
}

#[test]
fn an_invalid_message_has_no_canonical_form() {
    for message in [&b""[..], b"\x05\x01", b"\xffJSON{", b"\xffJSON[1]"] {
        assert_eq!(layout::<HashMap<u8, u8>>().canonical_message(message), None);
    }
}

#[test]
fn the_canonical_form_does_not_change() {
    #[derive(Serialize, Deserialize)]
    enum Tender {
        Cash,
        Card { digits: (u8, i16), rate: f32, token: bytes::Bytes },
    }
    type Value = (HashMap<String, Option<Tender>>, HashSet<char>, bool, ());

    let text = r#"[{"b":"Cash","c":null,"a":{"Card":{"digits":[200,-1],"rate":-0.0,"token":[7]}}},["y","x"],true,null]"#;
    let form = canonical(&layout::<Value>(), &[Codec::JSON_PREFIX, text.as_bytes()].concat());
    let expected =
        b"\xffJSON\0({s\x01a?vk\x04Card(k\x06digits(+\xc8\x01-\x01.k\x04ratef\0k\x05tokeny\x01\x07...\
                     s\x01b?k\x04Cash.s\x01cn.[cxcy.b\x01u.";
    assert_eq!(form.escape_ascii().to_string(), expected.escape_ascii().to_string());
}

proptest! {
    #[test]
    fn canonical_forms_are_equal_exactly_if_the_values_are(
        values in prop::array::uniform2(prop::collection::btree_map(
            0..2_u8,
            prop::collection::vec(prop::collection::btree_set(0..2_u8, 0..2), 0..2),
            0..3,
        )),
    ) {
        let layout = layout::<HashMap<u8, Vec<HashSet<u8>>>>();
        let form = |value: &BTreeMap<_, _>, codec: Codec| canonical(&layout, &codec.encode(value).unwrap());
        assert_eq!(form(&values[0], Codec::Bincode) == form(&values[1], Codec::Json), values[0] == values[1]);
    }
}
