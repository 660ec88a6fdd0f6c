//! Tests that the sender checks only an excerpt of a large value, and still finds each change.

use std::{cell::Cell, collections::HashMap};

use serde::{Deserialize, Deserializer};

use super::*;
use crate::codec::WireValue;

thread_local! {
    static DECODED_LINES: Cell<usize> = const { Cell::new(0) };
}

fn count_line<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    DECODED_LINES.set(DECODED_LINES.get() + 1);
    u32::deserialize(deserializer)
}

fn is_42(number: &u8) -> bool {
    *number == 42
}

fn is_zero(number: &u8) -> bool {
    *number == 0
}

macro_rules! messages {
    ($($item:item)*) => { $(#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)] $item)* };
}

messages! {
    struct Line {
        #[serde(deserialize_with = "count_line")] id: u32,
        text: String,
        #[serde(default, skip_serializing_if = "is_zero")] discount: u8,
        #[serde(default, skip_serializing_if = "is_42")] fee: u8,
    }
    #[serde(untagged)] enum Amount { Float(f64), Integer(u64) }
    struct Order { lines: Vec<Line>, by_id: HashMap<u32, Line>, image: Vec<u8>, amounts: Vec<Amount> }
}

fn lines() -> Vec<Line> {
    (0..1_000)
        .map(|id| Line { id, text: "x".repeat(id as usize % 300), discount: id as u8 % 2, fee: 1 })
        .collect()
}

fn order() -> Order {
    let by_id = lines().into_iter().map(|line| (line.id, line)).collect();
    Order { lines: lines(), by_id, image: vec![200; 10_000], amounts: vec![Amount::Float(0.5); 1_000] }
}

/// Sends `value` as the second argument. Returns its codec, and the number of lines that the sender has decoded.
fn send<T: WireValue + PartialEq + Clone>(
    codecs: impl Into<Codecs>,
    value: T,
) -> Result<(Codec, usize), CodecError> {
    let message_type =
        MessageType::with_parts::<(u8, T)>(const { &[Traceable::of::<u8>(), Traceable::of::<T>()] });
    let layout = Layout::new("Orders/place", message_type, Some(vec!["id", "order"]));
    let mut out = BytesMut::from("earlier item");

    DECODED_LINES.set(0);
    layout.encode(codecs, &(1_u8, value.clone()), &mut out)?;
    let decoded_lines = DECODED_LINES.get();

    let message = out.strip_prefix(b"earlier item").unwrap();
    assert!(layout.decode::<(u8, T)>(message)? == (1, value), "the value has changed");
    Ok((Codec::of_message(message), decoded_lines))
}

#[test]
fn the_sender_decodes_one_element_per_structure_outside_of_the_ambiguous_parts() {
    assert_eq!(send(Codecs::ALL, order()), Ok((Codec::Named, 4)));
    assert_eq!(send(Codecs::ONLY_JSON, order()), Ok((Codec::Json, 4)));
    assert_eq!(send(Codecs::ALL, lines()), Ok((Codec::Named, 2)));
    assert_eq!(send(Codec::Named, lines()), Ok((Codec::Named, 2)));
}

#[test]
fn a_change_in_any_element_is_found() {
    for codec in [Codec::Named, Codec::Json] {
        for index in [0, 500, 999] {
            let (mut ambiguous, mut skipped) = (order(), order());
            ambiguous.amounts[index] = Amount::Integer(1);
            skipped.lines[index].fee = 42;

            let error = |value| send(codec, value).unwrap_err().to_string();
            assert!(
                error(ambiguous).starts_with("`order.amounts[]` in `Order` would arrive as another type")
            );
            assert!(error(skipped.clone()).starts_with("`order.lines[].fee` in `Line` is left out"));
            assert!(send(codec, skipped.lines).is_err());
        }
    }
}

#[test]
fn a_type_that_rejects_its_excerpt_is_checked_as_a_whole() {
    fn even<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u32>, D::Error> {
        let list = Vec::deserialize(deserializer)?;
        if list.len() % 2 == 0 { Ok(list) } else { Err(serde::de::Error::custom("a coordinate is missing")) }
    }
    messages! { struct Route { #[serde(deserialize_with = "even")] points: Vec<u32>, cost: Amount } }

    assert_eq!(
        send(Codecs::ALL, Route { points: vec![1; 8], cost: Amount::Float(1.0) }),
        Ok((Codec::Named, 0))
    );
    assert!(send(Codecs::ALL, Route { points: vec![1; 8], cost: Amount::Integer(1) }).is_err());
}

#[test]
fn a_sparse_list_that_fits_into_the_memory_limit_only_in_json_is_sent_so() {
    let sparse = |len| vec![None::<[u64; 16]>; len];
    assert_eq!(send(Codecs::ALL, (sparse(5_000), Amount::Float(1.0))), Ok((Codec::Named, 0)));
    assert_eq!(send(Codecs::ALL, (sparse(20_000), Amount::Float(1.0))), Ok((Codec::Json, 0)));
    assert_eq!(send(Codecs::ALL, (sparse(20_000), serde_json::Value::Null)), Ok((Codec::Json, 0)));
}
