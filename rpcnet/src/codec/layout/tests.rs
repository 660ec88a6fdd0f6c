//! Tests which codec a type gets, and that no value changes.

use std::{
    cell::Cell,
    collections::BTreeMap,
    fmt::{self, Debug},
    net::SocketAddr,
    num::NonZeroU8,
};

use bytes::Bytes;
use serde::{
    Deserialize, Deserializer, Serializer,
    de::{SeqAccess, Visitor},
    ser::{SerializeMap, SerializeSeq, SerializeStruct},
};

use super::{Codec::*, *};
use crate::codec::WireValue;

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

/// Checks the codec between equal versions, and that the value arrives unchanged in all codecs.
#[track_caller]
fn assert_sent_as<T: WireValue + PartialEq + Debug>(codec: Codec, value: T) {
    assert_eq!(Json.decode::<T>(&Json.encode(&value).unwrap()).unwrap(), value);

    let (layout, mut message) = (layout::<T>(), BytesMut::new());
    layout.encode(Codecs::ALL, &value, &mut message).unwrap();
    assert_eq!(Codec::of_message(&message), if codec == Json { Named } else { codec });
    assert_eq!(layout.decode::<T>(&message).unwrap(), value);

    assert_eq!(send(&value), Ok((codec, value)), "{:?}", Trace::binary(Traceable::of::<T>()).json_reason);
}

/// Checks that the sender rejects the value with an error that contains `text`.
#[track_caller]
fn assert_rejected<T: WireValue + Debug>(value: T, text: &str) {
    for codecs in [Codecs::WITHOUT_NAMED, Codecs::ALL, Named.into()] {
        let mut message = BytesMut::from("earlier item");
        let Err(error) = layout::<T>().encode(codecs, &value, &mut message) else {
            panic!("with {codecs:?}, {value:?} arrives as {:?}", send(&value));
        };
        assert!(error.to_string().contains(text), "{error}");
        assert_eq!(message, "earlier item");
    }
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
    // The trace does not reach the number, so the sender decodes its message. The panic must not reach the caller.
    let invalid = (Text::<'!'>(String::new()), 1);
    assert_eq!(layout::<(Text<'!'>, i32)>().encode(Bincode, &invalid, &mut BytesMut::new()), Ok(()));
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
        ($($item:item)*) => { [$({ messages!($item); layout::<Vec<Option<T>>>().description() }),*] };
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

#[test]
fn a_struct_with_fewer_fields_than_it_announces_is_sent_as_json() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Fee {
        #[serde(default)]
        cents: u8,
    }
    impl Serialize for Fee {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            let mut fields = serializer.serialize_struct("Fee", 1)?;
            if self.cents != 0 {
                fields.serialize_field("cents", &self.cents)?;
            }
            fields.end()
        }
    }
    assert_sent_as(Bincode, Fee { cents: 1 });
    assert_sent_as(Json, (Fee { cents: 0 }, vec![3_u8, 7, 8, 9]));
}

/// A concurrent collection can grow after it has announced its length.
#[test]
fn a_collection_with_more_elements_than_it_announces_is_sent_as_json() {
    fn write_list<S: Serializer>(list: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        let mut out = serializer.serialize_seq(Some(list.len().min(1)))?;
        list.iter().try_for_each(|element| out.serialize_element(element))?;
        out.end()
    }
    fn write_map<S: Serializer>(map: &BTreeMap<u8, u8>, serializer: S) -> Result<S::Ok, S::Error> {
        let mut out = serializer.serialize_map(Some(map.len().min(1)))?;
        map.iter().try_for_each(|(key, value)| out.serialize_entry(key, value))?;
        out.end()
    }
    messages! {
        struct Queue(#[serde(serialize_with = "write_list")] Vec<u8>);
        struct Stock(#[serde(serialize_with = "write_map")] BTreeMap<u8, u8>);
    }
    assert_sent_as(Bincode, (Queue(vec![1]), Stock([(1, 1)].into())));
    assert_sent_as(Json, (Queue(vec![1, 2]), vec![9_u8]));
    assert_sent_as(Json, (Stock([(1, 1), (3, 3)].into()), vec![9_u8]));
}

#[test]
fn the_rest_of_a_list_is_not_read_as_the_next_field() {
    struct FirstElement;
    impl<'de> Visitor<'de> for FirstElement {
        type Value = Vec<u8>;
        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list")
        }
        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<u8>, A::Error> {
            list.next_element().map(Vec::from_iter)
        }
    }
    fn first<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        deserializer.deserialize_seq(FirstElement)
    }
    messages! { struct Coupons(#[serde(deserialize_with = "first")] Vec<u8>); }
    assert_sent_as(Bincode, (Coupons(vec![1]), vec![9_u8]));
    let error = send(&(Coupons(vec![1, 2]), vec![9_u8])).unwrap_err();
    assert!(error.to_string().contains("in the middle of its value"), "{error}");
}

#[test]
fn the_rest_of_an_invalid_struct_is_not_read_as_the_next_field() {
    fn positive<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
        NonZeroU8::deserialize(deserializer).map(u8::from)
    }
    fn or_none<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Size>, D::Error> {
        Ok(Option::deserialize(deserializer).unwrap_or(None))
    }
    messages! {
        struct Size { #[serde(deserialize_with = "positive")] width: u8, #[serde(deserialize_with = "positive")] height: u8 }
        struct Image { #[serde(deserialize_with = "or_none")] size: Option<Size>, data: Vec<u8> }
    }
    let image = |size| Image { size, data: vec![9] };
    assert_eq!(send(&image(Some(Size { width: 2, height: 0 }))), Ok((Bincode, image(None))));
    let error = send(&image(Some(Size { width: 0, height: 2 }))).unwrap_err();
    assert!(error.to_string().contains("in the middle of its value"), "{error}");
}

#[test]
fn a_field_that_is_written_as_another_type_for_some_values_is_sent_as_json() {
    fn unsigned_if_large<S: Serializer>(number: &i64, serializer: S) -> Result<S::Ok, S::Error> {
        if *number > 100 { number.unsigned_abs().serialize(serializer) } else { number.serialize(serializer) }
    }
    messages! {
        struct Cents(#[serde(serialize_with = "unsigned_if_large")] i64);
        struct Account { balance: Cents }
        enum Event { Paid(Cents), Moved(u8, Cents) }
    }
    assert_sent_as(
        Bincode,
        (Account { balance: Cents(-1) }, Event::Paid(Cents(2)), Event::Moved(0, Cents(3))),
    );
    // bincode would deliver 100.
    assert_sent_as(Json, Account { balance: Cents(200) });
    assert_sent_as(Json, Event::Paid(Cents(200)));
    assert_sent_as(Json, Event::Moved(0, Cents(200)));
}

#[test]
fn an_error_that_a_serialize_ignores_fails_the_message() {
    fn ignore_errors<S: Serializer>(map: &BTreeMap<char, State>, serializer: S) -> Result<S::Ok, S::Error> {
        let mut out = serializer.serialize_map(Some(map.len()))?;
        for (key, value) in map {
            let _ = out.serialize_entry(key, value);
        }
        out.end()
    }
    messages! {
        enum State { Open, #[serde(skip)] Cached }
        struct States(#[serde(serialize_with = "ignore_errors")] BTreeMap<char, State>);
    }
    assert_sent_as(Bincode, States([('a', State::Open)].into()));
    assert_rejected(States([('a', State::Cached), ('b', State::Cached)].into()), "cannot be serialized");
}

#[test]
fn a_hidden_field_of_a_struct_in_a_tuple_keeps_bincode() {
    fn hide<S: Serializer>(_: &str, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str("")
    }
    messages! {
        struct User { #[serde(serialize_with = "hide")] password: String }
        struct Session(u8, User);
    }
    assert_sent_as(Bincode, Session(1, User { password: String::new() }));
}

#[test]
fn a_value_that_falls_back_to_json_is_checked() {
    fn unit_if_42<S: Serializer>(limit: &u8, serializer: S) -> Result<S::Ok, S::Error> {
        if is_42(limit) { serializer.serialize_unit() } else { NonZeroU8::new(*limit).serialize(serializer) }
    }
    fn or_zero<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
        Option::deserialize(deserializer).map(Option::unwrap_or_default)
    }
    messages! { struct Page { #[serde(serialize_with = "unit_if_42", deserialize_with = "or_zero")] limit: u8 } }
    assert_sent_as(Bincode, Page { limit: 1 });
    assert_rejected(Page { limit: 42 }, "`limit` in `Page`");
}

#[test]
fn a_socket_address_keeps_its_scope_id() {
    assert_sent_as(Bincode, "[fe80::1]:80".parse::<SocketAddr>().unwrap());
    assert_sent_as(Json, vec!["[fe80::1%3]:80".parse::<SocketAddr>().unwrap()]);
}

#[test]
fn an_untagged_value_that_matches_an_earlier_variant_is_rejected() {
    messages! {
        struct UserId(u8);
        struct GroupId(u8);
        #[serde(untagged)] enum Owner { User(UserId), Group(GroupId) }
        #[serde(untagged)] enum Payment { Full { order: u8 }, Partial { order: u8, cents: u8 } }
        #[serde(untagged)] enum Datum { Float(f64), Integer(u64), Text(String), Binary(Bytes) }
        #[serde(tag = "kind")] enum Event { Paid { payments: Vec<Payment> } }
        #[serde(tag = "kind", content = "value")] enum Change { Deleted, Moved { to: Owner } }
    }
    assert_sent_as(
        Json,
        (Owner::User(UserId(1)), Payment::Full { order: 1 }, Datum::Binary(vec![255].into())),
    );
    assert_rejected(Owner::Group(GroupId(1)), "`GroupId` would arrive as another type");
    assert_rejected(Change::Moved { to: Owner::Group(GroupId(1)) }, "`value.to` in `GroupId`");
    assert_rejected(Datum::Integer(u64::MAX), "another type");
    assert_rejected(BTreeMap::from([(1, Some(Datum::Binary("text".into())))]), "another type");
    let payments = vec![Payment::Full { order: 1 }, Payment::Partial { order: 2, cents: 3 }];
    assert_rejected(Event::Paid { payments }, "`payments[].cents` in `Payment` would be lost");
}

#[test]
fn a_flattened_value_that_arrives_with_other_fields_is_rejected() {
    messages! {
        struct Page { limit: Option<u8> }
        struct Labels { #[serde(flatten)] own: BTreeMap<char, u8>, #[serde(flatten)] inherited: BTreeMap<char, u8> }
        struct Search { #[serde(flatten)] page: Option<Page> }
        struct User {
            #[serde(skip_serializing_if = "Option::is_none")] admin: Option<bool>,
            #[serde(flatten)] settings: BTreeMap<String, bool>,
        }
    }
    assert_sent_as(Json, Search { page: Some(Page { limit: None }) });
    assert_rejected(Labels { own: [('a', 1)].into(), inherited: [].into() }, "would be added");
    assert_rejected(Search { page: None }, "`limit` would be added");
    assert_sent_as(Json, User { admin: None, settings: [("dark".into(), true)].into() });
    assert_rejected(User { admin: None, settings: [("admin".into(), true)].into() }, "`admin`");
}

#[test]
fn a_left_out_field_with_another_default_is_rejected() {
    fn three() -> Option<u8> {
        Some(3)
    }
    messages! {
        struct Job { #[serde(default = "three", skip_serializing_if = "Option::is_none")] retries: Option<u8> }
        struct Transfer { #[serde(default, skip_serializing_if = "is_42")] fee: u8 }
        struct Refund { #[serde(skip_serializing_if = "Option::is_none")] fee: Option<u8> }
    }
    assert_sent_as(Json, Job { retries: Some(1) });
    assert_rejected(Job { retries: None }, "`retries` in `Job` is left out");
    assert_rejected(Transfer { fee: 42 }, "`fee` in `Transfer` is left out");
    assert_rejected((Refund { fee: None }, Transfer { fee: 42 }), "`1.fee` in `Transfer` is left out");
}

#[test]
fn a_value_that_moves_to_another_position_of_a_tuple_is_rejected() {
    messages! {
        struct Pair<T: Default>(#[serde(skip_serializing)] T, #[serde(skip_deserializing)] T);
        enum Shape { Line(#[serde(skip_serializing)] u8, u8, #[serde(skip_deserializing)] u16) }
    }
    assert_rejected(Pair(0, 7), "both directions");
    assert_rejected(Pair(String::new(), "a".into()), "both directions");
    assert_rejected(Pair(None, Some(7)), "both directions");
    assert_rejected(Shape::Line(0, 7, 0), "both directions");
}

#[test]
#[allow(unreachable_patterns, reason = "serde matches the same name twice")]
fn a_variant_with_the_name_of_an_earlier_one_is_rejected() {
    messages! { #[serde(rename_all = "lowercase")] enum Size { Mb(u8), MB(u8) } }
    assert_sent_as(Json, Size::Mb(1));
    assert_rejected(Size::MB(1), "`mb` in `Size` would arrive changed");
}

#[test]
fn changes_that_a_deserialize_makes_on_purpose_are_accepted() {
    fn normalize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
        let tags = Vec::<String>::deserialize(deserializer)?;
        Ok(tags.iter().rev().filter(|tag| !tag.is_empty()).map(|tag| tag.to_lowercase()).collect())
    }
    messages! {
        #[serde(tag = "kind")]
        enum Event {
            Posted { #[serde(skip_deserializing)] id: Option<u8>, #[serde(deserialize_with = "normalize")] tags: Vec<String> },
        }
    }
    let sent = Event::Posted { id: Some(1), tags: vec!["A".into(), String::new(), "b".into()] };
    assert_eq!(send(&sent), Ok((Json, Event::Posted { id: None, tags: vec!["b".into(), "a".into()] })));
}

#[test]
fn a_shared_value_that_changes_after_it_was_written_is_accepted() {
    fn take<S: Serializer>(state: &Cell<State>, serializer: S) -> Result<S::Ok, S::Error> {
        state.replace(State::Idle).serialize(serializer)
    }
    messages! {
        #[derive(Clone, Copy)] #[serde(tag = "kind")] enum State { Idle, Running { job: u8 } }
        struct Worker(#[serde(serialize_with = "take")] Cell<State>);
    }
    let worker = || Worker(Cell::new(State::Running { job: 1 }));
    assert_eq!(send(&worker()), Ok((Json, worker())));
}

#[test]
fn types_that_the_trace_sees_completely_need_no_check() {
    messages! {
        struct Order { #[serde(alias = "text", skip_serializing_if = "Option::is_none")] note: Option<String>, extra: serde_json::Value }
    }
    let layout = layout::<Order>();
    assert_eq!((layout.check, layout.skippable_fields), (None, vec!["note"]));
}

#[test]
fn json_messages_are_counted_by_reason() {
    messages! {
        struct Refund { #[serde(default = "default_42", skip_serializing_if = "is_42")] fee: u8 }
    }
    let counts = |layout: &Layout| FallbackReason::ALL.map(|reason| layout.fallback_messages(Json, reason));
    let refunds = layout::<Refund>();
    let encode = |codec, fee| {
        let mut message = BytesMut::new();
        refunds.encode(codec, &Refund { fee }, &mut message).unwrap();
        message.freeze()
    };

    let binary = encode(Bincode, 1);
    assert_eq!(counts(&refunds), [0, 0, 0]);

    let json = encode(Bincode, 42);
    refunds.canonical_message(&json).unwrap();
    assert_eq!(counts(&refunds), [0, 0, 1]);

    encode(Json, 1);
    refunds.convert(&binary, Codecs::ONLY_JSON, false).unwrap();
    assert_eq!(counts(&refunds), [2, 0, 1]);

    let dynamic = layout::<serde_json::Value>();
    dynamic.encode(Bincode, &serde_json::Value::Null, &mut BytesMut::new()).unwrap();
    assert_eq!(counts(&dynamic), [0, 1, 0]);
}

#[test]
fn arguments_are_an_object_whose_syntax_is_checked() {
    type Arguments = (u8, Option<Option<String>>);
    let layout = Layout::new("Orders/place", MessageType::of::<Arguments>(), Some(vec!["id", "note"]));
    let decode = |text: &str| layout.decode::<Arguments>(&[Codec::JSON_PREFIX, text.as_bytes()].concat());

    let mut message = BytesMut::new();
    layout.encode::<Arguments>(Json, &(7, Some(None)), &mut message).unwrap();
    assert_eq!(&message[Codec::JSON_PREFIX.len()..], br#"{"id":7,"note":{"$some":null}}"#);
    assert_eq!(layout.decode::<Arguments>(&message), Ok((7, Some(None))));
    assert_eq!(decode(r#"{"id": 7,"note": null}"#), Ok((7, None)));

    for end in [r#"}"#, r#"null"#, r#"null}}"#, r#"null,}"#, r#"nul}"#, r#""a""b"}"#, r#"null,"id":8}"#] {
        assert!(decode(&format!(r#"{{"id":7,"note":{end}"#)).is_err(), "{end}");
    }
}

#[test]
fn each_element_is_visited_a_fixed_number_of_times() {
    thread_local! {
        static VISITS: Cell<usize> = const { Cell::new(0) };
    }
    fn write<S: Serializer>(number: &u8, serializer: S) -> Result<S::Ok, S::Error> {
        VISITS.set(VISITS.get() + 1);
        number.serialize(serializer)
    }
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
        VISITS.set(VISITS.get() + 1);
        u8::deserialize(deserializer)
    }
    fn visits<T: WireValue>(codec: Codec, value: T) -> usize {
        let (layout, mut message) = (layout::<T>(), BytesMut::new());
        VISITS.set(0);
        layout.encode(codec, &value, &mut message).unwrap();
        layout.decode::<T>(&message).unwrap();
        VISITS.get()
    }
    messages! {
        struct Count(#[serde(serialize_with = "write", deserialize_with = "read")] u8);
        #[serde(tag = "kind")] enum Event { Counted { counts: Vec<Count> } }
    }

    for len in [100, 1_000] {
        let counts = || Vec::from_iter((0..len).map(|_| Count(1)));
        assert_eq!(visits(Bincode, counts()), 2 * len);
        assert_eq!(visits(Json, counts()), 2 * len);
        // The sender's check reads and writes one element again.
        assert_eq!(visits(Named, counts()), 2 * len + 2);
        assert_eq!(visits(Named, Event::Counted { counts: counts() }), 4 * len);
        // The sender's check reads and writes each element again.
        assert_eq!(visits(Json, Event::Counted { counts: counts() }), 4 * len);
    }
}
