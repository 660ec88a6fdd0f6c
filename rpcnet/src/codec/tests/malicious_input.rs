//! Tests that malicious input is rejected before it costs much memory or time.

use super::*;
use crate::codec::{
    json::decode as decode_json,
    model::{arguments::Parameters, backtracking},
};

/// Returns an encoded length of 2⁶². A decoder that allocates this much memory aborts the process.
fn huge_length_prefix() -> Vec<u8> {
    [&[253][..], &(1u64 << 62).to_le_bytes()].concat()
}

#[test]
fn encoded_length_does_not_allocate_memory() {
    let codec = Codec::Bincode;
    let bytes = [&huge_length_prefix()[..], b"abc"].concat();
    assert!(codec.decode::<String>(&bytes).is_err());
    assert!(codec.decode::<Bytes>(&bytes).is_err());
    assert!(codec.decode::<Vec<u64>>(&bytes).is_err());
    assert!(codec.decode::<Vec<Vec<String>>>(&bytes).is_err());
    assert!(codec.decode::<Vec<[u64; 32]>>(&bytes).is_err());
    assert!(codec.decode::<BTreeMap<u8, String>>(&bytes).is_err());
    assert!(codec.decode::<std::collections::HashMap<u64, [u64; 32]>>(&bytes).is_err());
}

#[test]
fn elements_of_size_zero_are_limited() {
    let codec = Codec::Bincode;
    let error = codec.decode::<Vec<()>>(&huge_length_prefix()).unwrap_err();
    assert_eq!(error.to_string(), "the number of elements exceeds the length of the message");
    assert!(codec.decode::<BTreeMap<(), ()>>(&huge_length_prefix()).is_err());
}

/// An enum whose variants differ in size: `None` is encoded in one byte.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Sparse<T> {
    None,
    Some(T),
}

type Large = ([u64; 32], [u64; 32]);

#[test]
fn memory_of_decoded_values_is_limited() {
    const MESSAGE_LEN: usize = 1 << 20;
    let too_large = "the decoded value takes more than 32 times the memory of its message";
    fn decode<T: DeserializeOwned>(codec: Codec, mut bytes: Vec<u8>) -> String {
        bytes.resize(MESSAGE_LEN, 0);
        codec.decode::<T>(&bytes).map(drop).unwrap_err().to_string()
    }
    let codec = Codec::Bincode;
    // The encoded length of a list that fills the message.
    let len = &codec.encode(&(MESSAGE_LEN as u64 - 8)).unwrap();
    let error = decode::<Vec<Sparse<Large>>>(codec, len.to_vec());
    assert!(error.starts_with(too_large), "{codec:?}: {error}");
    let error = decode::<Vec<Box<Sparse<Large>>>>(codec, len.to_vec());
    assert!(error.starts_with(too_large), "{codec:?}: {error}");
    let error = decode::<Vec<Option<Large>>>(codec, len.to_vec());
    assert!(error.starts_with(too_large), "{codec:?}: {error}");
    let error = decode::<Vec<(u8, Vec<Option<Large>>)>>(codec, [&[1, 1], &len[..]].concat());
    assert!(error.starts_with(too_large), "{codec:?}: {error}");
}

#[test]
fn memory_of_values_decoded_from_json_is_limited() {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Defaults {
        _large: Large,
    }
    fn assert_too_large<T: DeserializeOwned>(element: &str) {
        let text = format!("[{}]", vec![element; 20_000].join(","));
        let error = Codec::Json.decode::<Vec<T>>(text.as_bytes()).map(drop).unwrap_err();
        assert!(error.to_string().starts_with("the decoded value takes more than 32 times"), "{error}");
    }
    assert_too_large::<Sparse<Large>>(r#""None""#);
    assert_too_large::<Box<Sparse<Large>>>(r#""None""#);
    assert_too_large::<Option<Large>>("null");
    assert_too_large::<Box<Option<Large>>>("null");
    assert_too_large::<Option<Box<Defaults>>>("{}");
    assert_too_large::<BTreeMap<String, Defaults>>(r#"{"":{}}"#);
}

#[test]
fn sparse_lists_within_the_memory_limit_are_decoded() {
    for codec in CODECS {
        let few: Vec<Option<Large>> = vec![None; 1_000];
        let strings = vec![String::new(); 1 << 20];
        let boxed: Vec<Option<Box<Large>>> = vec![None; 1 << 20];
        assert_eq!(codec.decode::<Vec<Option<Large>>>(&codec.encode(&few).unwrap()).unwrap(), few);
        assert_eq!(codec.decode::<Vec<String>>(&codec.encode(&strings).unwrap()).unwrap(), strings);
        assert_eq!(codec.decode::<Vec<Option<Box<Large>>>>(&codec.encode(&boxed).unwrap()).unwrap(), boxed);
    }
}

pub(super) fn is_too_deep(error: &CodecError) -> bool {
    error.to_string().starts_with("nested deeper than 128 levels")
}

#[test]
fn nesting_of_recursive_types_is_limited() {
    for codec in CODECS {
        let nest = |depth| (0..depth).fold(Shape::Unit, |shape, _| Shape::Boxed(Box::new(shape)));
        let deep = match codec {
            // `Boxed` is the variant 4, and `Unit` the variant 0.
            Codec::Bincode => [&[4; 1_000][..], &[0]].concat(),
            Codec::Json => {
                [r#"{"Boxed":"#.repeat(1_000), r#""Unit""#.into(), "}".repeat(1_000)].concat().into()
            }
            Codec::Named => {
                [named::PREFIX, &2_000_u32.to_le_bytes(), &[12, 128].repeat(1_000), b"\x01\x05Boxed\0"]
                    .concat()
            }
        };
        let error = codec.decode::<Shape>(&deep).unwrap_err();
        assert!(is_too_deep(&error), "{codec:?}: {error}");
        let error = codec.encode(&nest(1_000)).unwrap_err();
        assert!(is_too_deep(&error), "{codec:?}: {error}");
        let shallow = nest(100);
        assert_eq!(codec.decode::<Shape>(&codec.encode(&shallow).unwrap()).unwrap(), shallow);
    }
}

/// In JSON, a level of this type takes no text.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct NestedOption(pub(super) Option<Box<NestedOption>>);

#[test]
fn nesting_without_brackets_is_limited() {
    for codec in CODECS {
        // Nested `Some` values. In JSON, a number is never `null`, so it is a `Some` at every level.
        let bytes = if *codec == Codec::Bincode { vec![1; 1_000].into() } else { codec.encode(&1).unwrap() };
        let error = codec.decode::<NestedOption>(&bytes).unwrap_err();
        assert!(is_too_deep(&error), "{codec:?}: {error}");
    }
}

#[test]
fn long_error_messages_are_truncated() {
    for codec in CODECS {
        let Ok(long) = codec.encode(&"é".repeat(100_000)) else { continue };
        let error = codec.decode::<Colour>(&long).unwrap_err();
        assert!(error.to_string().len() <= CodecError::MESSAGE_BYTES_MAX + '…'.len_utf8());
    }
}

#[test]
fn the_rest_of_an_invalid_tagged_object_is_not_read_as_further_values() {
    fn or_zero<'de, D: serde::Deserializer<'de>>(input: D) -> Result<u8, D::Error> {
        Ok(u8::deserialize(input).unwrap_or_default())
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Level(#[serde(deserialize_with = "or_zero")] u8);

    assert_eq!(Codec::Json.decode(br#"[{"$map":1},2]"#), Ok(vec![Level(0), Level(2)]));
    let levels = Codec::Json.decode(br#"{"guest":{"$bytes":"","user":9},"user":1}"#);
    assert_eq!(levels, Ok(BTreeMap::from([("guest".to_owned(), Level(0)), ("user".to_owned(), Level(1))])));
}

#[test]
fn copies_of_deeply_nested_buffers_count_as_memory() {
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Tree {
        Leaf(u8),
        Node(Vec<Tree>),
    }
    let nested =
        |depth, leaves| format!("{}{}0{}", "[".repeat(depth), "0,".repeat(leaves), "]".repeat(depth));
    let error = Codec::Json.decode::<Tree>(nested(120, 15_000).as_bytes()).map(drop).unwrap_err();
    assert!(error.to_string().starts_with("the decoded value takes more than 32 times"), "{error}");
    assert!(Codec::Json.decode::<Tree>(nested(120, 1_000).as_bytes()).is_ok());
    assert!(Codec::Json.decode::<Tree>(nested(15, 50_000).as_bytes()).is_ok());
    // This type has no buffer.
    assert!(Codec::Json.decode::<serde_json::Value>(nested(120, 15_000).as_bytes()).is_ok());
}

/// Both variants decode `inner` before they find out whether they match.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
#[expect(dead_code, reason = "only decoded")]
enum Filter {
    Limit { inner: Box<Filter>, limit: u8 },
    Skip { inner: Box<Filter>, skip: u8 },
    All(u8),
}

#[test]
fn an_untagged_enum_cannot_take_exponential_time() {
    let nested = |depth| format!("{}0{}", r#"{"inner":"#.repeat(depth), r#","skip":1}"#.repeat(depth));

    let error = Codec::Json.decode::<Filter>(nested(50).as_bytes()).unwrap_err();
    assert!(error.to_string().contains("attempts to match a variant"), "{error}");

    let value =
        (0..50).fold(serde_json::json!(0), |inner, _| serde_json::json!({ "inner": inner, "skip": 1 }));
    let error = Codec::Named.decode::<Filter>(&Codec::Named.encode(&value).unwrap()).unwrap_err();
    assert!(error.to_string().contains("attempts to match a variant"), "{error}");

    // The limit applies per message, and grows with its length.
    assert!(Codec::Json.decode::<Filter>(nested(10).as_bytes()).is_ok());
    let list = format!("[{}]", vec![nested(2); 5_000].join(","));
    assert!(Codec::Json.decode::<Vec<Filter>>(list.as_bytes()).is_ok());
}

#[test]
fn the_attempts_are_also_limited_without_unwinding() {
    /// Each level has the member `variant`.
    fn decode<T: DeserializeOwned>(depth: usize, variant: &str) -> Result<(), CodecError> {
        let text =
            format!("{}0{}", r#"{"inner":"#.repeat(depth), format!(r#","{variant}":1}}"#).repeat(depth));
        let discard: fn(&[u8], Option<Parameters<'_>>) = |text, _| drop(decode_json::<T>(text, None));
        backtracking::decode_after_trial(
            std::any::type_name::<T>(),
            text.as_bytes(),
            None,
            decode_json::<T>,
            discard,
        )
        .map(drop)
    }

    let errors = Vec::from_iter((0..20).map(|_| decode::<Filter>(50, "skip").unwrap_err()));
    let (abandoned, refused) = errors.split_at(11);
    assert!(
        abandoned
            .iter()
            .all(|error| error.to_string().contains("attempts to match") && !error.is_temporary())
    );
    assert!(refused.iter().all(CodecError::is_temporary));

    assert_eq!(decode::<Filter>(32, "limit"), Ok(()));
    assert_eq!(decode::<Box<Filter>>(50, "limit"), Ok(()));
    assert!(decode::<Filter>(50, "limit").unwrap_err().is_temporary());
}

/// Without the limit on the time of the attempts, this takes hours.
#[test]
fn a_large_untagged_value_cannot_take_quadratic_time() {
    let innermost = format!(r#"{{"inner":0,"skip":1,"padding":[{}0]}}"#, "1000,".repeat(100_000));
    let text = format!("{}{innermost}{}", r#"{"inner":"#.repeat(22), r#","skip":1}"#.repeat(22));

    let error = Codec::Json.decode::<Filter>(text.as_bytes()).unwrap_err();
    assert!(error.to_string().contains("attempts to match a variant"), "{error}");
}

#[test]
fn references_to_a_name_count_as_copies() {
    let name = "n".repeat(named::NAME_BYTES_MAX);
    let value = [&[11][..], &vec![128; 200_000], &[0]].concat();
    let len = (value.len() as u32).to_le_bytes();
    let message = [named::PREFIX, &len, &value, &[1, name.len() as u8], name.as_bytes(), &[0]].concat();

    let error = Codec::Named.decode::<Vec<String>>(&message).map(drop).unwrap_err();
    assert!(error.to_string().starts_with("the decoded value takes more than 32 times"), "{error}");
}
