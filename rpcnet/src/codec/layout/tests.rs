//! Tests which codec a type gets, and that no value changes.

use std::{collections::BTreeMap, fmt::Debug, num::NonZeroU8};

use serde::{Deserialize, Deserializer, Serializer, ser::SerializeStruct};

use super::{Codec::*, *};
use crate::private::WireValue;

/// Derives the traits of a message for each item.
macro_rules! messages {
    ($($item:item)*) => { $(#[derive(Debug, PartialEq, Serialize, Deserialize)] $item)* };
}

fn layout<T: WireValue>() -> Layout {
    Layout::new("Orders/place", MessageType::of::<T>(), None)
}

fn send<T: WireValue>(value: &T) -> Result<(Codec, T), CodecError> {
    let (layout, mut message) = (layout::<T>(), BytesMut::new());
    layout.encode(Bincode, value, &mut message)?;
    Ok((Codec::of_message(&message), layout.decode(&message)?))
}

/// Checks the codec between equal versions, and that the value arrives unchanged in this codec and in JSON.
#[track_caller]
fn assert_sent_as<T: WireValue + PartialEq + Debug>(codec: Codec, value: T) {
    assert_eq!(Json.decode::<T>(&Json.encode(&value).unwrap()).unwrap(), value);
    assert_eq!(send(&value), Ok((codec, value)), "{:?}", Trace::binary(Traceable::of::<T>()).json_reason);
}

/// A condition that no sample value meets.
fn is_42(number: &u8) -> bool {
    *number == 42
}

fn default_42() -> u8 {
    42
}

#[test]
fn a_value_that_leaves_out_a_field_is_sent_as_json() {
    messages! {
        struct Transfer { #[serde(default = "default_42", skip_serializing_if = "is_42")] fee: u8, accounts: Vec<u8> }
        enum Event { Paid { #[serde(skip_serializing_if = "Option::is_none")] fee: Option<u8>, accounts: Vec<u8> } }
    }
    assert_sent_as(Bincode, Transfer { fee: 1, accounts: vec![] });
    // bincode would deliver `{ fee: 4, accounts: [7, 8, 9] }`.
    assert_sent_as(Json, vec![Some(Transfer { fee: 42, accounts: vec![3, 7, 8, 9] })]);
    assert_sent_as(Json, Event::Paid { fee: None, accounts: vec![3] });
}

#[test]
fn a_field_that_a_handwritten_serialize_leaves_out_is_detected() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Transfer {
        #[serde(default)]
        fee: u8,
        accounts: Vec<u8>,
    }
    impl Serialize for Transfer {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            let mut fields = serializer.serialize_struct("Transfer", 1 + usize::from(self.fee != 0))?;
            if self.fee != 0 {
                fields.serialize_field("fee", &self.fee)?;
            }
            fields.serialize_field("accounts", &self.accounts)?;
            fields.end()
        }
    }
    assert_sent_as(Bincode, Transfer { fee: 1, accounts: vec![] });
    assert_sent_as(Json, Transfer { fee: 0, accounts: vec![3, 7, 8, 9] });
}

#[test]
fn a_left_out_field_without_a_name_is_an_error() {
    messages! { struct Range(#[serde(default, skip_serializing_if = "is_42")] u8, #[serde(default)] u8); }
    assert_sent_as(Bincode, Range(1, 50));
    assert_eq!(send(&Range(42, 50)).unwrap_err().to_string(), "expected 2 elements, found 1 in `Range`");
}

#[test]
fn an_enum_with_a_skipped_variant_before_others_is_sent_as_json() {
    messages! {
        enum State { Open, #[serde(skip)] Cached, Paid, Closed }
        enum Level { #[serde(skip)] Cached, Low, #[serde(other)] Unknown }
        enum Stage { Open, #[serde(skip)] Cached }
    }
    assert_sent_as(Json, vec![State::Open, State::Paid, State::Closed]);
    assert_sent_as(Json, BTreeMap::from([(1, Some(Level::Low))]));
    assert_sent_as(Bincode, Stage::Open);
    assert!(send(&State::Cached).is_err() && send(&Level::Cached).is_err() && send(&Stage::Cached).is_err());
}

#[test]
fn a_field_that_one_direction_skips_gets_its_default() {
    messages! {
        struct Login { #[serde(default, skip_serializing)] attempts: u8, names: Vec<u8> }
        struct Account { #[serde(skip_deserializing)] age: u8, #[serde(skip_serializing_if = "Option::is_none")] id: Option<u8> }
    }
    assert_sent_as(Json, Login { attempts: 0, names: vec![3, 7, 8, 9] });
    assert_sent_as(Json, Account { age: 0, id: Some(1) });
}

#[test]
fn a_type_that_reads_other_names_than_it_writes_is_rejected() {
    messages! {
        #[serde(rename_all(serialize = "camelCase"))]
        struct User { last_name: Option<String> }
        enum State { #[serde(rename(serialize = "paid"))] Paid, #[serde(other)] Unknown }
    }
    let error = send(&User { last_name: Some("Lee".into()) }).unwrap_err().to_string();
    assert!(error.starts_with("`User` writes the field `lastName`, but reads `last_name`"), "{error}");
    assert!(send(&State::Paid).unwrap_err().to_string().contains("`paid`"));
}

#[test]
fn types_whose_structure_depends_on_the_value_are_sent_as_json() {
    messages! {
        struct Image { data: Bytes, caption: Option<Option<String>>, sizes: BTreeMap<u8, f32> }
        struct Flat { id: u8, #[serde(flatten)] image: Image }
        #[serde(untagged)] enum Untagged { Number(u64), Float(f64), Image(Image) }
        #[serde(tag = "kind")] enum Internal { Image(Image) }
        #[serde(tag = "kind", content = "value")] enum Adjacent { Empty, Image(Image) }
        #[serde(tag = "kind", content = "value")] enum Uniform { Width(u8), Height(u8) }
    }
    let image = || Image { data: "abcd".into(), caption: Some(None), sizes: [(1, f32::INFINITY)].into() };
    assert_sent_as(Json, Flat { id: 1, image: image() });
    assert_sent_as(Json, [Untagged::Number(1), Untagged::Float(1.0), Untagged::Image(image())]);
    assert_sent_as(Json, Internal::Image(image()));
    assert_sent_as(Json, [Adjacent::Empty, Adjacent::Image(image())]);
    assert_sent_as(Json, Uniform::Height(2));
    assert_sent_as(
        Json,
        [Some(serde_json::json!({ "$bytes": "AAEC" })), Some(serde_json::Value::Null), None],
    );
}

#[test]
fn attributes_that_do_not_change_positions_keep_bincode() {
    messages! {
        #[serde(rename_all = "camelCase")]
        enum Kind {
            Nested(Box<Kind>, Box<Kind>),
            #[serde(alias = "all", alias = "zero")] Plain,
            #[serde(alias = "move")] Transfer { from: u8, #[serde(alias = "into")] to: Option<u8> },
            #[serde(other)] Unknown,
        }
        #[serde(deny_unknown_fields)]
        struct Order { #[serde(alias = "a", alias = "z")] id: NonZeroU8, #[serde(skip)] cached: u8, kind: Kind, parts: Vec<Order> }
        struct Tree(Vec<Tree>);
    }
    let kind = Kind::Nested(Kind::Plain.into(), Kind::Transfer { from: 1, to: None }.into());
    assert_sent_as(Bincode, Order { id: NonZeroU8::MAX, cached: 0, kind, parts: vec![] });
    assert_sent_as(Bincode, Tree(vec![Tree(vec![])]));
    assert_sent_as(Bincode, (Ok::<u8, String>(1), Err::<u16, u8>(2), std::time::Duration::MAX));
}

#[test]
fn a_type_that_validates_its_value_keeps_bincode_if_it_accepts_a_sample() {
    fn containing<'de, const PART: char, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
        let text = <&str>::deserialize(deserializer)?;
        assert!(PART != '!' || text.contains(PART), "this `Deserialize` panics for invalid values");
        text.contains(PART).then(|| text.to_owned()).ok_or(serde::de::Error::custom("invalid"))
    }
    messages! { struct Text<const PART: char>(#[serde(deserialize_with = "containing::<PART, _>")] String); }
    assert_sent_as(Bincode, (Text::<'@'>("\"a\"@b".into()), Text::<'/'>("/".into()), 1));
    assert_sent_as(Json, Text::<'#'>("#1".into()));
    assert_sent_as(Json, Text::<'!'>("!".into()));
}

#[test]
fn a_type_that_discards_the_sample_value_is_sent_as_json() {
    fn above_one<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
        Ok(Option::<i64>::deserialize(deserializer)?.filter(|size| *size > 1).map(i64::cast_unsigned))
    }
    messages! { struct Batch { #[serde(deserialize_with = "above_one")] size: Option<u64> } }
    // bincode would deliver 50.
    assert_sent_as(Json, Batch { size: Some(100) });
}

#[test]
fn the_trace_of_a_type_without_an_end_stops() {
    messages! {
        #[serde(transparent)] struct Tree(Vec<(Tree, Tree)>);
        struct Endless(Box<Endless>);
        enum Never {}
    }
    assert_sent_as(Json, Tree(vec![]));
    assert_sent_as(Json, None::<Endless>);
    assert_sent_as(Json, Ok::<u8, Never>(1));
}

#[test]
fn a_value_whose_bincode_looks_like_json_is_sent_as_json() {
    assert_sent_as(Json, *b"\xffJSON[1]");
    assert_sent_as(Bincode, *b"\xffJSOM[1]");
    assert!(Bincode.encode(b"\xffJSON").is_err());
}

#[test]
fn descriptions_differ_if_bincode_or_names_differ() {
    macro_rules! describe {
        ($($item:item)*) => { [$({ messages!($item); layout::<Vec<Option<T>>>().description }),*] };
    }
    let descriptions = describe! {
        struct T { a: u8, b: u8 }
        struct T { b: u8, a: u8 }
        struct T { a: u8, b: i8 }
        struct T { a: u8, b: Option<u8> }
        struct T { a: u8, b: Option<Option<u8>> }
        struct T { a: u8, b: Option<Box<T>> }
        struct T(u8, u8);
        enum T { A, B }
        enum T { B, A }
        enum T { A, B, C }
        enum T { A(Box<T>), B(BTreeMap<u8, Result<u8, u8>>) }
        enum T { A(Box<T>), B(BTreeMap<u8, Result<u8, u16>>) }
    };
    assert_eq!(
        std::collections::BTreeSet::from_iter(&descriptions).len(),
        descriptions.len(),
        "{descriptions:#?}"
    );
    let [vector, bytes] = describe! { struct T(Vec<u8>); #[serde(rename = "Image")] struct T(Box<Bytes>); };
    assert_eq!((&*vector, &*bytes), (":list(option(list(u8,),),)", &*vector));
}
