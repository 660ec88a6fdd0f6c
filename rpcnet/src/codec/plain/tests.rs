//! Tests with random values and damaged requests. `rpcnet-http` tests each rule of the format.

mod buffers;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use fastrand::Rng;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::*;
use crate::Codec;

const ROOT: Parameters<'_> = Parameters { names: &["root"], aliases: &[] };

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Key {
    Root,
    Path(Vec<String>, Option<i64>),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Node {
    Empty,
    Number(u128, f32),
    Folder { children: BTreeMap<Key, Node> },
    Files(Vec<File>),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum File {
    Text { name: String, lines: BTreeMap<String, u64> },
    Binary { name: String, content: Option<Bytes> },
    Index { name: Bytes, offsets: BTreeMap<Bytes, u8> },
}

fn text(rng: &mut Rng) -> String {
    rng.choice(["", "AAEC", "$bytes", "$map", "7", "NaN", "null", "a\"\\\n", "é", "{\"$"]).unwrap().to_owned()
}

fn file(rng: &mut Rng) -> File {
    let name = text(rng);
    match rng.u8(..4) {
        3 => File::Index { name: vec![0, 1, 2].into(), offsets: [(vec![rng.u8(..)].into(), 0)].into() },
        0 => File::Text { name, lines: (0..rng.u8(..3)).map(|_| (text(rng), rng.u64(..))).collect() },
        1 => File::Binary { name, content: None },
        _ => File::Binary { name, content: Some((0..rng.u8(..5)).map(|_| rng.u8(..)).collect()) },
    }
}

fn node(rng: &mut Rng, depth: u8) -> Node {
    let child = |rng: &mut Rng| {
        let key = if rng.bool() { Key::Root } else { Key::Path(vec![text(rng)], Some(rng.i64(..))) };
        (key, node(rng, depth - 1))
    };

    match rng.u8(..if depth == 0 { 3 } else { 6 }) {
        0 => Node::Empty,
        1 => Node::Number(rng.u128(..), if rng.bool() { rng.f32() } else { f32::NEG_INFINITY }),
        2 => Node::Files((0..rng.u8(..4)).map(|_| file(rng)).collect()),
        _ => Node::Folder { children: (0..rng.u8(..4)).map(|_| child(rng)).collect() },
    }
}

fn request(value: &Node, output: Output) -> Vec<u8> {
    let tagged = Codec::Json.encode(value).unwrap();
    let plain = output.convert(str::from_utf8(&tagged[Codec::JSON_PREFIX.len()..]).unwrap()).unwrap();
    [PREFIX, b"{\"root\":", plain.as_bytes(), b"}"].concat()
}

#[test]
fn a_response_is_accepted_as_a_request_with_the_same_value() {
    let mut rng = Rng::with_seed(1);
    for _ in 0..1000 {
        let value = node(&mut rng, 3);
        for output in [Output::Plain, Output::LargeIntegerStrings] {
            let message = request(&value, output);
            let decoded = decode::<(Node,)>(&message, ROOT);
            assert_eq!(decoded.as_ref().map(|(root,)| root), Ok(&value), "{}", message.escape_ascii());
        }
    }
}

#[test]
fn bytes_are_found_under_an_alias_and_in_a_set_of_another_order() {
    #[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(tag = "kind", content = "value")]
    enum Id {
        Name(String),
        #[serde(alias = "Hash")]
        Digest(Bytes),
    }

    let message = [PREFIX, br#"[[{"value":"AAEC","kind":"Hash"},{"value":"AAEC","kind":"Name"}]]"#].concat();
    let expected = BTreeSet::from([Id::Name("AAEC".to_owned()), Id::Digest(vec![0, 1, 2].into())]);
    assert_eq!(decode(&message, ROOT), Ok((expected,)));
}

#[test]
fn a_damaged_request_is_rejected_or_has_a_value_that_survives_another_call() {
    let mut rng = Rng::with_seed(2);
    let mut accepted = 0;

    for _ in 0..5000 {
        let mut message = request(&node(&mut rng, 2), Output::Plain);
        let index = rng.usize(PREFIX.len()..message.len());
        message[index] = *rng.choice(b"\"\\{}[],:-.e0a $").unwrap();

        if let Ok((value,)) = decode::<(Node,)>(&message, ROOT) {
            assert_eq!(decode::<(Node,)>(&request(&value, Output::Plain), ROOT), Ok((value,)));
            accepted += 1;
        }
    }
    assert!((100..2500).contains(&accepted), "{accepted}");
}

#[test]
fn the_key_of_a_raw_value_cannot_add_json_to_a_response() {
    let text = r#"[{"$serde_json::private::RawValue":"1],\"admin\":[true"}]"#;
    assert_eq!(Output::Plain.convert(text).unwrap(), text);
}

#[test]
fn deep_responses_are_errors() {
    let lists = format!(r#"{}{{"$some":1}}{}"#, "[".repeat(10_000), "]".repeat(10_000));
    assert_eq!(Output::Plain.convert(&lists), Err(CodecError::too_deep()));

    let keys = format!("{}1{}", r#"{"$map":[["#.repeat(64), ",1]]}".repeat(64));
    assert!(Output::Plain.convert(&keys).unwrap_err().to_string().contains("keys of maps"));
}
