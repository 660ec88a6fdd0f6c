//! Tests which members of another version are refused, and which are ignored.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::*;
use crate::codec::tests::{Aliases, Tagged};

fn read<T: Serialize + DeserializeOwned + 'static>(sent: &Value) -> std::result::Result<Value, String> {
    let decoded = decode::<T>(&Codec::Named.encode(sent).unwrap(), None);
    decoded.map(|value| json!(value)).map_err(|error| error.to_string())
}

#[derive(Debug, Serialize, Deserialize)]
struct Flat<T> {
    #[serde(flatten)]
    content: T,
}

#[derive(Debug, Serialize, Deserialize)]
struct Keyed<K> {
    key: K,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Either<A, B> {
    First(A),
    Second(B),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Discount {
    Percent(u8),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Target {
    File { path: String },
    Link { url: String },
}

#[test]
fn an_item_that_reads_an_alias_does_not_hide_one_that_drops_it() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Limit {
        #[serde(alias = "limit")]
        max: std::num::NonZeroU32,
    }

    let read = read::<Vec<Flat<Option<Limit>>>>;
    assert_eq!(read(&json!([{"limit": 5}, {"limit": 6}])), Ok(json!([{"max": 5}, {"max": 6}])));
    assert!(read(&json!([{"limit": 5}, {"limit": 0}])).unwrap_err().contains("flattened `Option`"));
}

/// Adds the field `note` to the object at `pointer`. Checks the value alone, in a buffer, and in a list.
#[track_caller]
fn assert_ignores_note<T: Serialize + DeserializeOwned + 'static>(known: &Value, pointer: &str) {
    let mut sent = known.clone();
    sent.pointer_mut(pointer).unwrap()["note"] = json!("a");

    let put = |value: &Value| json!({"type": "Put", "id": null, "value": vec![value; 50]});
    assert_eq!(read::<T>(&sent).as_ref(), Ok(known));
    assert_eq!(read::<Tagged<Vec<T>>>(&put(&sent)), Ok(put(known)));
}

#[test]
fn a_new_field_is_ignored_beside_nested_untagged_enums() {
    type Scalars = Either<Either<u8, bool>, String>;
    type Structs = Either<Target, Keyed<u8>>;

    assert_ignores_note::<Flat<Keyed<Scalars>>>(&json!({"key": "a"}), "");
    assert_ignores_note::<Flat<Keyed<Structs>>>(&json!({"key": {"key": 1}}), "");
    assert_ignores_note::<(Flat<Keyed<u8>>, Scalars)>(&json!([{"key": 1}, "a"]), "/0");
    assert_ignores_note::<Either<Target, Flat<Keyed<u8>>>>(&json!({"key": 1}), "");
}

#[test]
fn a_new_field_is_ignored_if_the_flattened_none_is_in_another_object() {
    #[derive(Serialize, Deserialize)]
    struct Order<D> {
        item: Flat<Keyed<u8>>,
        #[serde(flatten)]
        discount: Option<D>,
    }

    assert_ignores_note::<Order<Discount>>(&json!({"item": {"key": 1}}), "/item");
    assert_ignores_note::<Order<Target>>(&json!({"item": {"key": 1}}), "/item");
    assert_ignores_note::<Vec<Flat<Option<Discount>>>>(&json!([{}, {"percent": 1}, {}]), "/1");
    assert_ignores_note::<Vec<Flat<Option<Target>>>>(&json!([{}, {"url": "a"}, {}]), "/1");
}

#[test]
fn a_new_variant_is_refused_at_each_position() {
    fn check<D: Serialize + DeserializeOwned + 'static>(known: &Value) {
        let new = json!({"coupon": 5});
        let list =
            Value::from_iter((0..50).map(|index| [&json!({}), known, &new][index % 2 + index / 49].clone()));
        let errors = [
            read::<Flat<Option<D>>>(&new),
            read::<Vec<Flat<Option<D>>>>(&list),
            read::<Tagged<Vec<Flat<Option<D>>>>>(&json!({"type": "Put", "value": list})),
            read::<Tagged<std::result::Result<Flat<Option<D>>, ()>>>(
                &json!({"type": "Put", "value": {"Ok": new}}),
            ),
            read::<Either<u8, Either<Flat<Option<D>>, Value>>>(&new),
            read::<BTreeMap<String, Flat<Flat<Option<D>>>>>(&json!({"a": {}, "b": new, "c": {}})),
        ];
        for error in errors.map(std::result::Result::unwrap_err) {
            assert!(error.contains("coupon`") && error.contains("give the enum a `tag`"), "{error}");
        }
    }

    check::<Discount>(&json!({"percent": 1}));
    check::<Target>(&json!({"url": "a"}));
}

/// So a receiver cannot accept the field while it refuses the variant.
#[test]
fn a_new_field_beside_a_flattened_none_has_the_bytes_of_a_new_variant() {
    #[derive(Serialize)]
    struct WithField {
        note: Option<u8>,
        #[serde(flatten)]
        discount: Option<Discount>,
    }
    #[derive(Serialize)]
    #[serde(rename_all = "snake_case")]
    enum WithVariant {
        Note(Option<u8>),
    }

    for (codec, note) in
        [Codec::Json, Codec::Named].into_iter().flat_map(|codec| [(codec, None), (codec, Some(5))])
    {
        let variant = Flat { content: Some(WithVariant::Note(note)) };
        assert_eq!(codec.encode(&WithField { note, discount: None }), codec.encode(&variant));
    }
}

#[test]
fn any_number_of_aliases_is_accepted_in_a_large_message() {
    type Message = (String, Vec<Flat<Aliases>>, Flat<Option<Keyed<u8>>>, [u16; 32], [[u8; 4]; 4]);

    let message = |prefix| {
        let items = (0..100).map(|index| Aliases::subset(prefix, index, true));
        json!(["a".repeat(1 << 18), Value::from_iter(items), {}, vec![1; 32], vec![[1; 4]; 4]])
    };
    let decoded = read::<Message>(&message("old_")).unwrap();
    assert!(decoded == read::<Message>(&message("")).unwrap());
}

#[test]
fn a_dropped_value_is_found_in_a_long_list_of_pairs() {
    let pairs = format!(r#"["key","a"],["b","{}"]{}"#, "x".repeat(1000), r#",["c",1],["d",1],["e",1]"#);
    let message = [Codec::JSON_PREFIX, format!(r#"{{"$map":[{pairs}]}}"#).as_bytes()].concat();

    let error = decode::<Flat<Option<Keyed<u8>>>>(&message, None).unwrap_err();
    assert!(error.to_string().contains("flattened `Option`"), "{error}");
}
