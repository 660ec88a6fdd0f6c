//! Tests of the portable form of arguments.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use bytes::BytesMut;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::codec::{Codec, Layout, MessageType, reflect::Traceable};

/// Returns the layout of a method with these parameters.
macro_rules! layout {
    ($($name:ident: $type:ty),*) => {
        Layout::new(
            "",
            MessageType::with_parts::<($($type,)*)>(const { &[$(Traceable::of::<$type>()),*] }),
            Some(vec![$(stringify!($name)),*]),
        )
    };
}

macro_rules! messages {
    ($($item:item)*) => { $(#[derive(Serialize, Deserialize)] $item)* };
}

fn json(text: &str) -> Vec<u8> {
    [Codec::JSON_PREFIX, text.as_bytes()].concat()
}

/// Returns the form of the arguments in `text`. Asserts that it is the same for the message of a generated client.
#[track_caller]
fn portable(layout: &Layout, text: &str) -> String {
    let mut sent = BytesMut::new();
    layout.encode_again(&json(text), &mut sent).unwrap();

    let form = layout.portable_message(&json(text)).unwrap();
    assert_eq!(layout.portable_message(&sent).as_ref(), Some(&form), "{text}");
    form.escape_ascii().to_string()
}

#[track_caller]
fn assert_equal(old: &Layout, new: &Layout, text: &str) {
    assert_eq!(portable(old, text), portable(new, text));
}

#[track_caller]
fn assert_distinct(layout: &Layout, texts: &[&str]) {
    let forms = BTreeSet::from_iter(texts.iter().map(|text| portable(layout, text)));
    assert_eq!(forms.len(), texts.len(), "{forms:#?}");
}

#[test]
fn the_portable_form_does_not_change() {
    messages! {
        enum Tender { Card { digits: Vec<u8>, holder: Option<char>, limit: Option<i8> } }
        struct Labels { color: Option<u8>, size: Option<u8> }
        struct Extra { #[serde(flatten)] labels: Labels }
    }
    let layout =
        layout!(tip: Option<u8>, tender: Tender, fee: Option<u8>, gaps: Vec<Option<u8>>, extra: Extra);

    let text = r#"{"tender":{"Card":{"digits":[4],"limit":-1}},"fee":7,"gaps":[null],"extra":{"size":2}}"#;
    let expected =
        b"\xffJSON\0(vk\x04Card(k\x06digits[+\x04.k\x05limit?-\x01...?+\x07.[n.{s\x04size?+\x02...k\x03fee";
    assert_eq!(portable(&layout, text), expected.escape_ascii().to_string());
}

#[test]
fn a_value_with_a_map_and_without_none_keeps_its_canonical_form() {
    messages! {
        struct Order { labels: HashMap<String, Option<u8>>, tags: HashSet<u8>, note: Option<String> }
    }
    let layout = layout!(order: Order, count: u8);

    let message = json(r#"[{"labels":{"b":null,"a":1},"tags":[2,1],"note":"x"},3]"#);
    assert_eq!(layout.portable_message(&message).unwrap(), layout.canonical_message(&message).unwrap());
}

#[test]
fn an_argument_that_is_none_equals_an_absent_one() {
    messages! { struct Note(Option<String>); }
    let old = layout!(tip: Option<u8>, count: u8);
    let new =
        layout!(note: Note, tip: Option<u8>, labels: Option<HashMap<u8, u8>>, count: u8, fee: Option<u8>);

    assert_equal(&old, &new, r#"{"count":1}"#);
    assert_equal(&old, &new, r#"{"count":1,"tip":2}"#);
    assert_equal(&layout!(), &layout!(tip: Option<u8>), "{}");
}

#[test]
fn the_tuples_around_more_than_16_arguments_are_ignored() {
    type Flag = Option<u8>;
    type Sixteen =
        (Flag, Flag, Flag, Flag, Flag, Flag, Flag, Flag, Flag, Flag, Flag, Flag, Flag, Flag, Flag, u8);
    let parts = const { &[Traceable::of::<Sixteen>(), Traceable::of::<(Flag,)>()] };
    let names = "a b c d e f g h i j k l m n o p q".split(' ').collect();
    let many = Layout::new("", MessageType::with_parts::<(Sixteen, (Flag,))>(parts), Some(names));

    assert_equal(&layout!(b: Flag, p: u8, q: Flag), &many, r#"{"b":1,"p":2,"q":3}"#);
    assert_distinct(&many, &[r#"{"p":1}"#, r#"{"a":1,"p":1}"#, r#"{"b":1,"p":1}"#, r#"{"q":1,"p":1}"#]);
}

#[test]
fn a_nested_field_that_is_none_equals_an_absent_one() {
    messages! {
        struct Note(Option<String>);
        struct Old { count: u8 }
        struct New {
            #[serde(default = "no_note")] note: Note,
            count: u8,
            #[serde(default, skip_serializing_if = "Option::is_none")] tip: Option<u8>,
        }
        enum OldState { Open { count: u8 } }
        enum NewState { Closed, Open { count: u8, tip: Option<u8> } }
        struct Order<T, S> { items: Vec<T>, by_seller: BTreeMap<String, Option<T>>, state: S }
    }
    fn no_note() -> Note {
        Note(None)
    }

    let text =
        r#"[{"items":[{"count":1}],"by_seller":{"a":{"count":2},"b":null},"state":{"Open":{"count":3}}}]"#;
    assert_equal(&layout!(order: Order<Old, OldState>), &layout!(order: Order<New, NewState>), text);
}

#[test]
fn a_field_that_is_none_equals_an_absent_one_in_types_that_serde_buffers() {
    messages! {
        struct Old { digits: Vec<u8> }
        struct New { holder: Option<String>, digits: Vec<u8>, limit: Option<u8> }
        #[serde(tag = "kind")] enum Tagged<T> { Card(T) }
        #[serde(untagged)] enum Untagged<T> { Cash(u8), Card(T) }
        struct Flattened<T> { id: u8, #[serde(flatten)] card: T }
    }

    let text = r#"[{"kind":"Card","digits":[1]},{"digits":[2]},{"id":1,"digits":[3]}]"#;
    assert_equal(
        &layout!(a: Tagged<Old>, b: Untagged<Old>, c: Flattened<Old>),
        &layout!(a: Tagged<New>, b: Untagged<New>, c: Flattened<New>),
        text,
    );
}

#[test]
fn none_counts_where_it_has_a_position_or_a_key() {
    messages! {
        struct Rest { #[serde(flatten)] labels: HashMap<String, Option<u8>> }
        struct Nested { limit: Option<Option<u8>> }
    }

    assert_distinct(&layout!(tip: Option<u8>, fee: Option<u8>), &["[null,null]", "[null,1]", "[1,null]"]);
    assert_distinct(&layout!(pair: (Option<u8>, Option<u8>)), &["[[null,1]]", "[[1,null]]"]);
    assert_distinct(&layout!(list: Vec<Option<u8>>), &["[[]]", "[[null]]", "[[null,null]]"]);
    assert_distinct(&layout!(map: HashMap<String, Option<u8>>), &["[{}]", r#"[{"a":null}]"#]);
    assert_distinct(&layout!(rest: Rest), &["[{}]", r#"[{"a":null}]"#, r#"[{"b":null}]"#]);

    let layout = layout!(limit: Option<Option<u8>>, nested: Nested);
    let values = [(None, None), (Some(None::<u8>), None), (None, Some(None))];
    let forms = values.map(|(argument, limit)| {
        layout.portable_message(&Codec::Bincode.encode(&(argument, Nested { limit })).unwrap()).unwrap()
    });
    assert_eq!(BTreeSet::from(forms).len(), 3);
}

#[test]
fn none_counts_in_a_field_that_has_another_value_if_it_is_absent() {
    /// `None` keeps a value, and `Some(None)` clears it, as with `double_option` of serde_with.
    type Change = Option<Option<u8>>;

    fn write_change<S: Serializer>(change: &Change, serializer: S) -> Result<S::Ok, S::Error> {
        change.flatten().serialize(serializer)
    }
    fn read_change<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Change, D::Error> {
        Option::deserialize(deserializer).map(Some)
    }
    messages! {
        struct Limit {
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[serde(serialize_with = "write_change", deserialize_with = "read_change")]
            limit: Change,
        }
        struct Old { id: u8 }
        struct New { id: u8, note: Option<u8> }
        struct Update<T> { #[serde(flatten)] limit: Limit, #[serde(flatten)] account: T }
    }

    assert_distinct(&layout!(limit: Limit), &["[{}]", r#"[{"limit":null}]"#, r#"[{"limit":1}]"#]);

    let (old, new) = (layout!(update: Update<Old>), layout!(update: Update<New>));
    assert_distinct(&new, &[r#"[{"id":1}]"#, r#"[{"id":1,"limit":null}]"#]);
    assert_equal(&old, &new, r#"[{"id":1,"limit":null}]"#);
}

#[test]
fn a_message_with_a_redacted_value_has_no_portable_form() {
    fn redact<S: Serializer>(_: &str, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str("***")
    }
    messages! { struct Login { #[serde(serialize_with = "redact")] password: String } }
    let layout = layout!(login: Login);

    assert_eq!(layout.portable_message(&json(r#"[{"password":"a"}]"#)), None);
    assert_eq!(layout.portable_message(&Codec::Bincode.encode(&"a").unwrap()), None);
    assert!(layout.portable_message(&Codec::Bincode.encode(&"***").unwrap()).is_some());
}

#[test]
fn an_invalid_message_has_no_portable_form() {
    for message in [&b""[..], b"\x05\x01", b"\xffJSON{", b"\xffJSON[[]]"] {
        assert_eq!(layout!(tip: Option<u8>).portable_message(message), None);
    }
}
