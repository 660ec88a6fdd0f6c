//! Tests which members of another version a server rejects, and that it accepts each message of which nothing is lost.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::codec::{Codec, Layout, MessageType, UnknownFields};

/// Returns the result, which must be the same in both codecs.
#[track_caller]
fn read<T: Serialize + DeserializeOwned + 'static>(sent: &impl Serialize) -> Result<(), String> {
    let layout = Layout::new("Orders/place", MessageType::of::<T>(), None);
    let [named, json] = [Codec::Named, Codec::Json].map(|codec| {
        let message = codec.encode(sent).unwrap();
        assert!(layout.decode::<T>(&message).is_ok(), "a result ignores unknown fields");

        let decoded = layout.decode_with::<T>(&message, UnknownFields::Reject);
        decoded.map(drop).map_err(|error| {
            assert!(error.is_unknown_field(), "{error}");
            error.to_string()
        })
    });

    assert_eq!(named, json);
    named
}

#[derive(Serialize, Deserialize, PartialEq, Eq, Hash, Default, Clone)]
struct Item {
    count: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged<T> {
    Put { value: T },
    Clear,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", content = "content")]
enum Adjacent<T> {
    Put { value: T },
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged<T> {
    Text(String),
    Value(T),
}

#[derive(Serialize, Deserialize)]
struct Flat<T> {
    #[serde(flatten)]
    content: T,
}

/// Adds the field `note` to the object at `pointer`, with several values.
#[track_caller]
fn assert_rejects_note<T: Serialize + DeserializeOwned + 'static>(known: &Value, pointer: &str) {
    for note in [json!(null), json!(false), json!(0), json!(""), json!([]), json!({"a": 1})] {
        let mut sent = known.clone();
        sent.pointer_mut(pointer).unwrap()["note"] = note.clone();

        match read::<T>(&sent) {
            Ok(()) => assert!(note.is_null(), "{sent}"),
            Err(error) => {
                assert!(!note.is_null() && error.contains("unknown field `note`"), "{sent}: {error}");
            }
        }
    }
}

#[test]
fn an_unknown_field_is_rejected_at_each_position_unless_it_is_none() {
    let item = json!({"count": 1});
    let put = json!({"type": "Put", "value": item});

    assert_rejects_note::<Item>(&item, "");
    assert_rejects_note::<Vec<Option<Item>>>(&json!([item, null, item]), "/2");
    assert_rejects_note::<HashSet<Item>>(&json!([item, {"count": 2}]), "/1");
    assert_rejects_note::<HashMap<String, Item>>(&json!({"a": item, "b": item}), "/b");
    assert_rejects_note::<Result<Item, ()>>(&json!({"Ok": item}), "/Ok");
    assert_rejects_note::<Tagged<Item>>(&put, "");
    assert_rejects_note::<Tagged<Item>>(&put, "/value");
    assert_rejects_note::<Tagged<Item>>(&json!({"type": "Clear"}), "");
    assert_rejects_note::<Vec<Tagged<Item>>>(&json!(vec![&put; 500]), "/499/value");
    assert_rejects_note::<Adjacent<u8>>(&json!({"type": "Put", "content": {"value": 1}}), "/content");
    assert_rejects_note::<Untagged<Item>>(&item, "");
    assert_rejects_note::<Flat<Item>>(&item, "");
    assert_rejects_note::<Flat<Option<Item>>>(&item, "");
    assert_rejects_note::<Flat<Tagged<Item>>>(&put, "");
}

#[test]
fn a_new_field_of_a_struct_is_rejected_without_a_second_decoding() {
    static DECODINGS: AtomicUsize = AtomicUsize::new(0);

    #[derive(Serialize, Deserialize)]
    #[serde(from = "Vec<Item>")]
    struct Items(Vec<Item>);

    impl From<Vec<Item>> for Items {
        fn from(items: Vec<Item>) -> Self {
            DECODINGS.fetch_add(1, Relaxed);
            Self(items)
        }
    }

    let layout = Layout::new("Orders/place", MessageType::of::<Items>(), None);
    let message = Codec::Named.encode(&json!([{"count": 1}, {"count": 1, "counts": 2}])).unwrap();
    let before = DECODINGS.load(Relaxed);

    let error = layout.check_fields(&message).unwrap_err().to_string();
    assert_eq!(error, "unknown field `counts` (the nearest name is `count`) in `Item` at `[1].counts`");
    assert_eq!(DECODINGS.load(Relaxed) - before, 1);
}

#[test]
fn an_unknown_field_is_found_among_the_values_that_json_tags() {
    #[derive(Serialize, Deserialize)]
    struct Upload<T> {
        data: Bytes,
        ratio: f64,
        limit: Option<Option<u8>>,
        by_pair: BTreeMap<(u8, u8), T>,
    }
    #[derive(Serialize)]
    struct NewItem {
        count: u32,
        note: Option<Option<u8>>,
    }

    let upload = |note| Upload {
        data: vec![0xff; 2000].into(),
        ratio: f64::NAN,
        limit: Some(None),
        by_pair: (0..50)
            .map(|key| ((key, 1), NewItem { count: 1, note: if key == 40 { note } else { None } }))
            .collect(),
    };
    for note in [None, Some(None), Some(Some(1))] {
        assert_eq!(read::<Upload<Item>>(&upload(note)).is_ok(), note.is_none());
        assert_eq!(
            read::<Tagged<Upload<Item>>>(&Tagged::Put { value: upload(note) }).is_ok(),
            note.is_none()
        );
    }
}

/// Checks a value alone, in each kind of buffer, and in a long list.
#[track_caller]
fn assert_accepts<T: Serialize + DeserializeOwned + 'static>(sent: &Value) {
    assert_eq!(read::<T>(sent), Ok(()));
    assert_eq!(read::<Untagged<T>>(sent), Ok(()));
    assert_eq!(read::<Flat<T>>(sent), Ok(()));
    assert_eq!(read::<Vec<Tagged<T>>>(&[Tagged::Put { value: sent }]), Ok(()));
    assert_eq!(read::<Tagged<Vec<T>>>(&Tagged::Put { value: vec![sent; 2000] }), Ok(()));
}

#[test]
fn the_attributes_of_serde_cause_no_rejection() {
    #[derive(Serialize, Deserialize)]
    struct Order {
        #[serde(alias = "price")]
        unit_price: u64,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        tags: Vec<String>,
        #[serde(default)]
        item: Item,
        #[serde(skip)]
        _cache: u8,
        #[serde(default, skip_serializing)]
        #[expect(dead_code, reason = "only its decoding is tested")]
        login: Option<Item>,
        #[serde(skip_deserializing)]
        total: u64,
    }

    assert_accepts::<Order>(&json!({"unit_price": 1}));
    assert_accepts::<Order>(&json!({"price": 1, "tags": [], "login": {"count": 1}, "total": 7}));
}

#[test]
fn the_alias_of_a_flattened_variant_is_accepted_unless_another_variant_is_read() {
    #[derive(Serialize, Deserialize)]
    enum Discount {
        #[serde(alias = "Percent")]
        Rate(u8),
        Coupon(u8),
    }

    assert_eq!(read::<Vec<Flat<Discount>>>(&json!([{"Percent": 1}, {"Rate": 2}])), Ok(()));

    let layout = Layout::new("Orders/place", MessageType::of::<Vec<Flat<Discount>>>(), None);
    for two_variants in [json!({"Coupon": 2, "Percent": 3}), json!({"Percent": 3, "Rate": 2})] {
        let message = Codec::Named.encode(&json!([{"Percent": 1}, two_variants])).unwrap();
        assert!(
            layout.check_fields(&message).is_err_and(|error| error.to_string().contains("`[1].Percent`"))
        );
    }
}

#[test]
fn maps_and_json_values_accept_all_names() {
    #[derive(Serialize, Deserialize)]
    struct Event {
        id: u32,
        #[serde(flatten)]
        rest: HashMap<String, Value>,
    }

    let sent = json!({"id": 1, "a": {"b": [1, {"c": null, "d": 1.5}]}, "e": null});
    assert_accepts::<Event>(&sent);
    assert_accepts::<Value>(&sent);
    assert_accepts::<HashMap<String, Value>>(&sent);
}

#[test]
fn a_type_may_write_another_form_than_it_reads() {
    #[derive(Serialize, Deserialize)]
    #[serde(from = "BTreeMap<String, u32>")]
    struct Headers(BTreeMap<String, u32>);

    impl From<BTreeMap<String, u32>> for Headers {
        fn from(headers: BTreeMap<String, u32>) -> Self {
            Self(headers.into_iter().map(|(name, value)| (name.replace('_', "-"), value)).collect())
        }
    }

    #[derive(Serialize, Deserialize)]
    #[serde(from = "Item")]
    struct Amount {
        cents: u32,
    }

    impl From<Item> for Amount {
        fn from(item: Item) -> Self {
            Self { cents: item.count }
        }
    }

    assert_accepts::<Headers>(&json!({"max_age": 1, "retry_after": 2}));
    assert_accepts::<Amount>(&json!({"count": 1}));
}
