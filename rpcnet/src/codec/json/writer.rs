//! Writes the events of a value as JSON text.

use std::collections::BTreeSet;

use data_encoding::BASE64;
use serde::Serialize;

use super::{BYTES_TAG, FLOAT_TAG, MAP_TAG, RAW_TAG, SOME_TAG, TAGS, cursor::plain_len, number};
use crate::codec::{
    Codec,
    model::{
        arguments::{ArgumentNames, tuple_depth},
        erased::{Event, Sink},
    },
};

/// The initial capacity of the text. A message of this size would otherwise be moved seven times while it grows.
const TEXT_BYTES_INITIAL: usize = 1000;

/// The sink of a value that is encoded as JSON.
#[derive(Default)]
pub(in crate::codec) struct Writer<'n> {
    text: Vec<u8>,
    /// The names of the arguments that are not written yet.
    names: &'n [&'static str],
    /// The number of tuples around each argument, or 0 if the value is not a tuple of arguments.
    tuple_depth: usize,
    containers: Vec<Container>,
    /// The positions in `text` of the keys and values of all open objects.
    positions: Vec<usize>,
    skipped_fields: BTreeSet<&'static str>,
}

/// An open container.
enum Container {
    /// A tuple of arguments. All these tuples together are written as one object.
    Arguments,
    /// A `Some` whose content is at this position in the text.
    Some {
        start: usize,
    },
    Array {
        is_empty: bool,
    },
    /// An object whose keys and values are at `positions[first..]`.
    Object {
        first: usize,
        is_map: bool,
    },
}

impl<'n> Writer<'n> {
    pub(in crate::codec) fn new(names: ArgumentNames<'n>) -> Self {
        let mut text = Vec::with_capacity(TEXT_BYTES_INITIAL);
        text.extend_from_slice(Codec::JSON_PREFIX);

        Self {
            text,
            names: names.unwrap_or_default(),
            tuple_depth: names.map_or(0, |names| tuple_depth(names.len())),
            ..Self::default()
        }
    }

    pub(in crate::codec) fn len(&self) -> usize {
        self.text.len()
    }

    fn is_empty(&self) -> bool {
        self.text.len() == Codec::JSON_PREFIX.len()
    }

    /// Returns the message, and the names of the fields that were left out.
    pub(in crate::codec) fn finish(mut self) -> (Vec<u8>, BTreeSet<&'static str>) {
        if self.tuple_depth > 0 {
            self.text.extend_from_slice(if self.is_empty() { b"{}" } else { b"}" });
        }
        (self.text, self.skipped_fields)
    }

    /// Handles an event outside of all arguments. A method without arguments has `()` instead of a tuple.
    fn write_argument_tuple(&mut self, event: Event<'_>) {
        match event {
            Event::Tuple => self.containers.push(Container::Arguments),
            Event::End => self.close(),
            _ => {}
        }
    }

    fn write_argument_name(&mut self) {
        self.text.push(if self.is_empty() { b'{' } else { b',' });

        let name = self.names.split_off_first().expect("each argument has a name");
        self.write_string(name);
        self.text.push(b':');
    }

    #[inline]
    fn write_string(&mut self, string: &str) {
        if plain_len(string.as_bytes()) < string.len() {
            return self.write_scalar(string);
        }

        self.text.push(b'"');
        self.text.extend_from_slice(string.as_bytes());
        self.text.push(b'"');
    }

    #[inline]
    fn write_separator(&mut self) {
        match self.containers.last_mut() {
            Some(Container::Array { is_empty: is_empty @ true }) => *is_empty = false,
            Some(Container::Array { .. }) => self.text.push(b','),
            Some(Container::Object { first, .. }) => {
                match self.positions.len() - *first {
                    0 => {}
                    count if count.is_multiple_of(2) => self.text.push(b','),
                    _ => self.text.push(b':'),
                }
                self.positions.push(self.text.len());
            }
            Some(Container::Arguments) => self.write_argument_name(),
            Some(Container::Some { .. }) | None => {}
        }
    }

    fn write_scalar(&mut self, scalar: impl Serialize) {
        serde_json::to_writer(&mut self.text, &scalar).expect("writing a scalar to a vector does not fail");
    }

    fn write_float(&mut self, float: f64) {
        match float.is_finite() {
            true => self.write_scalar(float),
            false => self.write_tagged(FLOAT_TAG, |writer| writer.write_scalar(float.to_string())),
        }
    }

    fn write_tagged(&mut self, tag: &str, write_content: impl FnOnce(&mut Self)) {
        self.text.push(b'{');
        self.text.extend_from_slice(tag.as_bytes());
        self.text.push(b':');
        write_content(self);
        self.text.push(b'}');
    }

    fn open_object(&mut self, is_map: bool) {
        self.text.push(b'{');
        // Room for 16 members.
        self.positions.reserve(32);
        self.containers.push(Container::Object { first: self.positions.len(), is_map });
    }

    fn close(&mut self) {
        match self.containers.pop() {
            Some(Container::Some { start }) => self.close_some(start),
            Some(Container::Array { .. }) => self.text.push(b']'),
            Some(Container::Object { first, is_map }) => self.close_object(first, is_map),
            Some(Container::Arguments) | None => {}
        }
    }

    /// Adds a tag if the content alone would be read as `None`, or as a `Some` with fewer levels.
    fn close_some(&mut self, start: usize) {
        let content = &self.text[start..];
        let is_tagged = content.strip_prefix(b"{").is_some_and(|key| key.starts_with(SOME_TAG.as_bytes()));
        if content == b"null" || is_tagged {
            let content = self.text.split_off(start);
            self.write_tagged(SOME_TAG, |writer| writer.text.extend(content));
        }
    }

    /// Rewrites the object as a list of pairs if a key is not a string, or could be read as a tag.
    fn close_object(&mut self, first: usize, is_map: bool) {
        self.text.push(b'}');
        let tags = || TAGS.iter().chain(is_map.then_some(&RAW_TAG));
        let is_plain = |key: &[u8]| {
            key.starts_with(b"\"") && (key[1] != b'$' || !tags().any(|tag| key.starts_with(tag.as_bytes())))
        };
        if self.positions[first..].iter().step_by(2).all(|key| is_plain(&self.text[*key..])) {
            self.positions.truncate(first);
            return;
        }
        let mut positions = self.positions.split_off(first);
        positions.push(self.text.len());
        let start = positions[0] - 1;
        let object = self.text.split_off(start);
        self.write_tagged(MAP_TAG, |writer| {
            let separators = ["[["].into_iter().chain([",", "],["].into_iter().cycle());
            for (range, separator) in positions.windows(2).zip(separators) {
                writer.text.extend_from_slice(separator.as_bytes());
                writer.text.extend_from_slice(&object[range[0] - start..range[1] - start - 1]);
            }
            writer.text.extend_from_slice(b"]]");
        });
    }
}

impl Sink for Writer<'_> {
    #[inline(always)]
    fn write(&mut self, event: Event<'_>) {
        if self.containers.len() < self.tuple_depth {
            return self.write_argument_tuple(event);
        }

        if !matches!(event, Event::End | Event::TypeName(_) | Event::SkippedField(_)) {
            self.write_separator();
        }
        match event {
            Event::Unit | Event::None => self.write_scalar(()),
            Event::Bool(value) => self.write_scalar(value),
            Event::Unsigned { bits: ..=64, value } => self.write_scalar(value as u64),
            Event::Signed { bits: ..=64, value } => self.write_scalar(value as i64),
            Event::Unsigned { value, .. } => self.write_scalar(value),
            Event::Signed { value, .. } => self.write_scalar(value),
            Event::F32(value) => {
                if !number::try_write_f32(value, &mut self.text) {
                    self.write_float(number::widen(value));
                }
            }
            Event::F64(value) => self.write_float(value),
            Event::Char(value) => self.write_scalar(value),
            Event::String(value) => self.write_string(value),
            Event::Field(name) | Event::UnitVariant(_, name) => self.write_string(name),
            Event::Bytes(value) => {
                self.write_tagged(BYTES_TAG, |writer| {
                    let start = writer.text.len() + 1;
                    let end = start + BASE64.encode_len(value.len());
                    writer.text.resize(end + 1, b'"');
                    BASE64.encode_mut(value, &mut writer.text[start..end]);
                });
            }
            Event::Some => self.containers.push(Container::Some { start: self.text.len() }),
            Event::List | Event::Tuple => {
                self.text.push(b'[');
                self.containers.push(Container::Array { is_empty: true });
            }
            Event::Map { .. } => self.open_object(true),
            Event::Struct => self.open_object(false),
            Event::Variant(_, name) => {
                self.open_object(false);
                self.write_separator();
                self.write_string(name);
            }
            Event::SkippedField(name) => _ = self.skipped_fields.insert(name),
            Event::TypeName(_) => {}
            Event::End => self.close(),
        }
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}
