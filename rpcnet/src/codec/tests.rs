//! Tests that run with every codec.

mod malicious_input;
mod random_types;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    net::IpAddr,
    time::Duration,
};

use proptest::prelude::*;
use serde::Deserialize;
use uuid::Uuid;

use self::malicious_input::NestedOption;
use super::*;
use crate::AppError;

const CODECS: &[Codec] = &[Codec::Bincode, Codec::Json, Codec::Named];

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Shape {
    Unit,
    New(u64),
    Tuple(i8, String),
    Struct { names: Vec<String>, by_name: BTreeMap<String, f64>, raw: Bytes, none: Option<u8> },
    Boxed(Box<Shape>),
    Nothing(()),
}

fn shapes() -> Vec<Shape> {
    vec![
        Shape::Unit,
        Shape::New(u64::MAX),
        Shape::Tuple(-1, "grüße".into()),
        Shape::Struct {
            names: vec!["a".into(), String::new()],
            by_name: [("x".to_owned(), 0.5)].into(),
            raw: Bytes::from_static(&[0, 255]),
            none: None,
        },
        Shape::Boxed(Box::new(Shape::Unit)),
        Shape::Nothing(()),
    ]
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Marker;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Colour {
    Red,
    Green,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Name(String);

/// A struct with a field of each type that all codecs support.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct AllTypes {
    unsigned: (u8, u16, u32, u64, u128),
    signed: (i8, i16, i32, i64, i128),
    floats: Vec<f64>,
    small_floats: [f32; 3],
    text: (char, String, Name),
    bytes: (Bytes, Vec<u8>, [u8; 4]),
    nested_option: Option<Vec<Option<u8>>>,
    options: (Option<String>, Option<Box<Colour>>),
    nothing: ((), Marker, [u8; 0], Vec<()>, Vec<Marker>),
    by_number: BTreeMap<i64, Vec<Colour>>,
    by_colour: BTreeMap<Colour, Colour>,
    by_name: BTreeMap<Name, BTreeMap<bool, char>>,
    set: BTreeSet<Vec<u16>>,
    results: Vec<Result<u8, String>>,
    shapes: Vec<Shape>,
    others: (Uuid, IpAddr, Duration, AppError),
    last: bool,
}

fn all_types() -> AllTypes {
    AllTypes {
        unsigned: (u8::MAX, u16::MAX, u32::MAX, u64::MAX, u128::MAX),
        signed: (i8::MIN, i16::MIN, i32::MIN, i64::MIN, i128::MIN),
        floats: vec![0.0, -0.0, 0.1, -1e300, f64::MIN_POSITIVE / 3.0, f64::MAX, 5e-324, 1.0 / 3.0],
        small_floats: [f32::MAX, f32::EPSILON, 0.1],
        text: ('\u{10ffff}', "\0\t\"\\/\u{7f}\u{2028}grüße 🦀".into(), Name("a name".into())),
        bytes: (Bytes::from((0..=255).collect::<Vec<u8>>()), vec![0, 128, 255], *b"\r\n\r\n"),
        nested_option: Some(vec![Some(1), None]),
        options: (None, Some(Box::new(Colour::Green))),
        nothing: ((), Marker, [], vec![(); 3], vec![Marker; 2]),
        by_number: [(i64::MIN, vec![]), (-1, vec![Colour::Red, Colour::Green])].into(),
        by_colour: [(Colour::Red, Colour::Green), (Colour::Green, Colour::Red)].into(),
        by_name: [(Name(String::new()), [(true, 'é'), (false, '"')].into()), (Name("b".into()), [].into())]
            .into(),
        set: [vec![], vec![1, 2], vec![u16::MAX]].into(),
        results: vec![Ok(1), Err("no".into())],
        shapes: shapes(),
        others: (
            Uuid::from_u128(7),
            [127, 0, 0, 1].into(),
            Duration::new(u64::MAX, 999_999_999),
            AppError::msg("no such account"),
        ),
        last: true,
    }
}

fn assert_round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) {
    for codec in CODECS {
        let bytes = codec.encode(value).unwrap();
        assert_eq!(&codec.decode::<T>(&bytes).unwrap(), value, "{codec:?}");
    }
}

#[test]
fn values_round_trip() {
    assert_round_trip(&all_types());
    shapes().iter().for_each(assert_round_trip);
    assert_round_trip(&());
    assert_round_trip(&Marker);
    assert_round_trip(&(u64::MAX, i64::MIN));
    assert_round_trip(&String::new());
    assert_round_trip(&Bytes::new());
    assert_round_trip(&Vec::<String>::new());
    assert_round_trip(&BTreeMap::<u8, u8>::new());
    assert_round_trip(&(None::<u8>,));
}

#[test]
fn all_unicode_characters_round_trip() {
    assert_round_trip(&('\0'..=char::MAX).collect::<String>());
}

#[test]
fn negative_zero_keeps_its_sign() {
    for codec in CODECS {
        let zero: f64 = codec.decode(&codec.encode(&-0.0).unwrap()).unwrap();
        assert!(zero.is_sign_negative(), "{codec:?}");
    }
}

#[test]
fn encoder_writes_the_bytes_of_the_bincode_crate() {
    let limits = (0..128).flat_map(|bit| [(1_u128 << bit) - 1, 1 << bit]).chain([125, 126, 250, 251]);
    let numbers = limits
        .map(|n| (n, n as i128, !n as i128, n as u64, !n as i64, n as u32, n as i32, n as u16, n as i16));
    let value = (all_types(), numbers.collect::<Vec<_>>());
    let expected = ::bincode::serde::encode_to_vec(&value, ::bincode::config::standard()).unwrap();
    assert_eq!(Codec::Bincode.encode(&value).unwrap(), expected);
}

/// The value whose encoding is fixed in the tests below.
fn golden_values() -> (Shape, Shape, Option<u16>, BTreeMap<u8, bool>) {
    let mut shapes = shapes();
    (shapes.swap_remove(3), Shape::Tuple(-1, "é".into()), Some(300), [(7, true)].into())
}

fn assert_golden(codec: Codec, expected: &[&[u8]]) {
    let bytes = codec.encode(&golden_values()).unwrap();
    assert_eq!(bytes.escape_ascii().to_string(), expected.concat().escape_ascii().to_string());
}

#[test]
fn bincode_encoding_is_stable() {
    let expected: [&[u8]; 6] = [
        &[3, 2, 1, b'a', 0],                         // variant, names
        &[1, 1, b'x', 0, 0, 0, 0, 0, 0, 0xe0, 0x3f], // by_name
        &[2, 0, 255, 0],                             // raw, none
        &[2, 255, 2, 0xc3, 0xa9],                    // variant, a byte, a text
        &[1, 251, 44, 1],                            // some, a mark for 16 bits, 300
        &[1, 7, 1],                                  // the map
    ];
    assert_golden(Codec::Bincode, &expected);
}

#[test]
fn json_encoding_is_stable() {
    let expected: [&[u8]; 5] = [
        Codec::JSON_PREFIX,
        br#"[{"Struct":{"names":["a",""],"by_name":{"x":0.5},"raw":{"$bytes":"AP8="},"none":null}},"#,
        "{\"Tuple\":[-1,\"é\"]},".as_bytes(),
        b"300,",
        br#"{"$map":[[7,true]]}]"#,
    ];
    assert_golden(Codec::Json, &expected);
}

#[test]
fn truncated_values_and_trailing_bytes_are_errors() {
    for codec in CODECS {
        let mut bytes = codec.encode(&all_types()).unwrap().to_vec();
        for length in 0..bytes.len() {
            assert!(codec.decode::<AllTypes>(&bytes[..length]).is_err(), "{codec:?} cut to {length}");
        }
        for byte in [0, b'1', b'}', 255] {
            bytes.push(byte);
            assert!(codec.decode::<AllTypes>(&bytes).is_err(), "{codec:?} and {byte}");
            bytes.pop();
        }
        assert!(codec.decode::<()>(&[&codec.encode(&()).unwrap()[..], &[0]].concat()).is_err());
    }
}

#[test]
fn error_contains_the_number_of_trailing_bytes() {
    let codec = Codec::Bincode;
    let error = codec.decode::<u8>(&[1, 2, 3]).unwrap_err();
    assert_eq!(error.to_string(), "unexpected data: 2 bytes after the value");
}

mod json {
    use super::*;

    fn to_json<T: Serialize>(value: T) -> Result<String, String> {
        let text = Codec::Json.encode(&value).map_err(|error| error.to_string())?;
        Ok(String::from_utf8(text[Codec::JSON_PREFIX.len()..].to_vec()).unwrap())
    }

    fn from_json<T: DeserializeOwned>(text: &str) -> Result<T, String> {
        Codec::Json.decode(text.as_bytes()).map_err(|error| error.to_string())
    }

    #[test]
    fn json_matches_the_documented_format() {
        assert_eq!(to_json(()).unwrap(), "null");
        assert_eq!(to_json(("Ann".to_owned(),)).unwrap(), r#"["Ann"]"#);
        assert_eq!(to_json(("Ann".to_owned(), 3)).unwrap(), r#"["Ann",3]"#);
        assert_eq!(to_json(((),)).unwrap(), "[null]");
        let error = AppError::from(std::io::Error::other("disk full"));
        assert_eq!(to_json(error).unwrap(), r#"{"message":"disk full","causes":[]}"#);
        assert_eq!(to_json(Shape::Unit).unwrap(), r#""Unit""#);
        assert_eq!(to_json(Shape::New(u64::MAX)).unwrap(), r#"{"New":18446744073709551615}"#);
        assert_eq!(from_json::<(String, i32)>(" [\"Ann\" ,\t3 ]\r\n").unwrap(), ("Ann".to_owned(), 3));
        assert_eq!(from_json::<Bytes>(r#""text""#).unwrap(), "text");
    }

    #[test]
    fn json_members_can_be_missing_or_unknown_in_any_order() {
        #[derive(Debug, PartialEq, Deserialize)]
        struct Order {
            count: u8,
            note: Option<String>,
        }
        let order = Order { count: 2, note: None };
        assert_eq!(from_json::<Order>(r#"{"new":[{}],"count":2}"#).unwrap(), order);
        assert!(from_json::<Order>(r#"{"count":2,"count":2}"#).is_err());
    }

    #[test]
    fn only_json_supports_tagged_untagged_and_flattened_types() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        #[serde(tag = "kind")]
        enum Tagged {
            Circle { radius: f64 },
        }
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        #[serde(untagged)]
        enum Untagged {
            Number(u64),
            Text(String),
        }
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Flat {
            #[serde(flatten)]
            rest: BTreeMap<String, Untagged>,
        }
        let rest =
            [("a".to_owned(), Untagged::Number(u64::MAX)), ("b".to_owned(), Untagged::Text("x".into()))];
        let value = (Tagged::Circle { radius: 0.5 }, Flat { rest: rest.into() });
        let json = r#"[{"kind":"Circle","radius":0.5},{"a":18446744073709551615,"b":"x"}]"#;
        assert_eq!(to_json(&value).unwrap(), json);
        assert_eq!(from_json::<(Tagged, Flat)>(json).unwrap(), value);
        let codec = Codec::Bincode;
        assert!(codec.decode::<Tagged>(&codec.encode(&value.0).unwrap()).is_err());
        assert!(codec.decode::<Untagged>(&codec.encode(&Untagged::Number(1)).unwrap()).is_err());
        assert!(codec.encode(&value.1).is_err());
    }

    #[test]
    fn values_without_a_json_form_have_a_tag() {
        fn assert_form<T: Serialize + DeserializeOwned + Debug>(value: T, json: &str) {
            /// serde reads the content before it knows the type.
            #[derive(Debug, Deserialize)]
            #[serde(untagged)]
            enum Buffered<T> {
                Value(T),
            }
            assert_eq!(to_json(&value).unwrap(), json);
            let Buffered::Value(buffered) = from_json::<Buffered<T>>(json).unwrap();
            for decoded in [from_json::<T>(json).unwrap(), buffered] {
                assert_eq!(format!("{decoded:?}"), format!("{value:?}"));
            }
        }
        assert_form(f64::NAN, r#"{"$float":"NaN"}"#);
        assert_form([f32::NEG_INFINITY, 0.1], r#"[{"$float":"-inf"},0.1]"#);
        assert_form(Bytes::from_static(&[0, 1, 2]), r#"{"$bytes":"AAEC"}"#);
        assert_form(Some(None::<u8>), r#"{"$some":null}"#);
        assert_form(Some(Some(Marker)), r#"{"$some":{"$some":null}}"#);
        assert_form(Some(NestedOption(None)), r#"{"$some":null}"#);
        assert_form(Some(Some(1)), "1");
        assert_form(Some(Shape::Nothing(())), r#"{"Nothing":null}"#);
        assert_form(Some([None::<u8>]), "[null]");
        assert_form(BTreeMap::from([((1, 2), 3), ((4, 5), 6)]), r#"{"$map":[[[1,2],3],[[4,5],6]]}"#);
        assert_form(BTreeMap::from([(None, 3), (Some('a'), 4)]), r#"{"$map":[[null,3],["a",4]]}"#);
        assert_form(Some(BTreeMap::from([("$some".to_owned(), ())])), r#"{"$map":[["$some",null]]}"#);
        assert_eq!(from_json(r#"{"7":true}"#), Ok(BTreeMap::from([(7, true)])));
    }

    #[test]
    fn numbers_are_not_rounded_to_fit_their_type() {
        for text in ["1e300", "1e-300", "0.123456789012", "16777217"] {
            assert!(from_json::<f32>(text).unwrap_err().contains("without rounding"), "{text}");
        }
        assert!(from_json::<f64>("9007199254740993").is_err() && from_json::<u8>("1.5").is_err());
        assert_eq!(from_json("[3,0.1,0.10000000149011612]"), Ok([3.0_f32, 0.1, 0.1]));
        // Its shortest digits give another value if they are rounded to an `f64` first.
        assert_round_trip(&7.038531e-26_f32);
    }

    #[test]
    fn nan_does_not_become_null_in_a_json_value() {
        let error = from_json::<serde_json::Value>(&to_json([f64::NAN]).unwrap()).unwrap_err();
        assert!(error.contains("cannot store NaN"), "{error}");
    }

    #[test]
    fn keys_and_floats_of_serde_json_are_accepted() {
        let value = (
            BTreeMap::from([(true, 7_173_821.0_f32 / 4.0), (false, 7.038531e-26)]),
            BTreeMap::from([(u128::MAX, ())]),
        );
        assert_eq!(from_json(&serde_json::to_string(&value).unwrap()), Ok(value));
    }

    #[test]
    fn an_ignored_error_does_not_move_values_to_other_fields() {
        fn or_zero<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
            Ok(u8::deserialize(deserializer).unwrap_or(0))
        }
        #[derive(Debug, PartialEq, Deserialize)]
        struct Order {
            #[serde(deserialize_with = "or_zero")]
            priority: u8,
            count: u8,
        }
        assert_eq!(from_json(r#"{"priority":"high","count":2}"#), Ok(Order { priority: 0, count: 2 }));
        assert!(from_json::<Order>(r#"{"priority":{"count":9},"count":2}"#).is_err());
    }

    #[test]
    fn invalid_json_is_rejected_with_its_position() {
        assert_eq!(
            from_json::<u8>("").unwrap_err(),
            "invalid JSON: EOF while parsing a value at line 1 column 0"
        );
        for text in
            ["1 2", "01", "+1", "1.", "NaN", "1e999", "256", "-1", "null", "[1]", "1,", "1/**/", "\u{feff}1"]
        {
            assert!(from_json::<u8>(text).is_err(), "{text}");
        }
        for text in [r#""\ud800""#, r#""\x41""#, "\"\n\"", "\"", "'a'"] {
            assert!(from_json::<String>(text).is_err(), "{text}");
        }
        assert!(Codec::Json.decode::<String>(b"\"\xff\"").is_err());
        assert!(Codec::Json.decode::<String>(b"\"\xed\xa0\x80\"").is_err());
        assert_eq!(from_json::<(u8,)>("[1,2]").unwrap_err(), "too many elements at `[1]`");
    }

    #[test]
    fn json_nesting_is_limited() {
        #[derive(Debug, Deserialize)]
        #[serde(untagged)]
        enum Any {
            #[expect(dead_code, reason = "only decoded")]
            List(Vec<Any>),
            Null(()),
        }
        let nested = |depth| format!("{}null{}", "[".repeat(depth), "]".repeat(depth));
        assert!(from_json::<Any>(&nested(60)).is_ok());
        for depth in [NESTING_DEPTH_MAX + 1, 100_000] {
            let error = from_json::<Any>(&nested(depth)).unwrap_err();
            assert!(malicious_input::is_too_deep(&CodecError::new(&error)), "{error}");
            assert!(from_json::<Any>(&"{\"\":".repeat(depth)).is_err());
        }
        // An ignored member is skipped without recursion.
        #[derive(Debug, Deserialize)]
        struct Empty {}
        let skipped = format!(r#"{{"other":{}}}"#, nested(100_000));
        assert!(from_json::<Empty>(&skipped).is_ok());
        assert!(from_json::<Empty>(&skipped[..100_000]).is_err());
    }
}

/// Encoded values with some changed bytes.
fn corrupted_bytes() -> impl Strategy<Value = Vec<u8>> {
    let changes = proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>()), 1..8);
    (0..CODECS.len(), changes).prop_map(|(codec, changes)| {
        let mut bytes = CODECS[codec].encode(&all_types()).unwrap().to_vec();
        for (index, byte) in changes {
            let index = index.index(bytes.len());
            bytes[index] = byte;
        }
        bytes
    })
}

fn decode_as_all_types(bytes: &[u8]) {
    for codec in CODECS {
        // Decoding may succeed or fail, but must not panic.
        let _ = codec.decode::<AllTypes>(bytes);
        let _ = codec.decode::<Shape>(bytes);
        let _ = codec.decode::<NestedOption>(bytes);
        let _ = codec.decode::<Vec<Vec<()>>>(bytes);
        let _ = codec.decode::<BTreeMap<String, Option<u128>>>(bytes);
        let _ = codec.decode::<(Bytes, char, f32)>(bytes);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        decode_as_all_types(&bytes);
    }

    #[test]
    fn random_json_characters_do_not_panic(text in r#"[\[\]{}",:0-9eE.\\unull \-]{0,200}"#) {
        decode_as_all_types(text.as_bytes());
    }

    #[test]
    fn corrupted_values_do_not_panic(bytes in corrupted_bytes()) {
        decode_as_all_types(&bytes);
    }

    #[test]
    fn json_strings_are_escaped_as_by_serde_json(text in r#"[a-zé !#\]]{0,20}["\\\x00\x1f\x7f]?[a-z"]{0,12}"#) {
        let message = Codec::Json.encode(&text).unwrap();
        assert_eq!(message[Codec::JSON_PREFIX.len()..], serde_json::to_vec(&text).unwrap());
        assert_round_trip(&text);
    }

    #[test]
    fn random_numbers_and_strings_round_trip(
        float in any::<f64>(), small in any::<f32>(), wide in any::<i128>(), text in any::<String>(),
    ) {
        assert_round_trip(&(Some(float).filter(|f| f.is_finite()), Some(small).filter(|f| f.is_finite()), wide, text));
    }
}

/// Puts a value into a buffer.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(super) enum Tagged<T> {
    Put { id: Option<u64>, value: T },
}

macro_rules! aliases {
    ($($field:ident $alias:literal)*) => {
        /// Has many fields with an alias, which are left out at `None`.
        #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
        pub(super) struct Aliases {
            $(#[serde(alias = $alias, skip_serializing_if = "Option::is_none")] $field: Option<u8>,)*
        }
    };
}

aliases! {
    a "old_a" b "old_b" c "old_c" d "old_d" e "old_e" f "old_f" g "old_g" h "old_h" i "old_i" j "old_j" k "old_k" l "old_l"
    m "old_m" n "old_n" o "old_o" p "old_p" q "old_q" r "old_r" s "old_s" t "old_t" u "old_u" v "old_v" w "old_w" x "old_x"
}

impl Aliases {
    /// Returns an object in which the bits of `nulls` select the fields that are `null`, or left out.
    pub(super) fn subset(prefix: &str, nulls: usize, leaves_out: bool) -> serde_json::Value {
        let field = |(bit, name)| (format!("{prefix}{name}"), (nulls >> bit & 1 == 0).then_some(1));
        ('a'..='x').enumerate().map(field).filter(|(_, value)| value.is_some() || !leaves_out).collect()
    }
}
