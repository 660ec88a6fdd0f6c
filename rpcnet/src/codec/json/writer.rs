//! Writes the events of a value as JSON text.

use std::collections::BTreeSet;

use data_encoding::BASE64;
use serde::Serialize;

use super::{BYTES_TAG, FLOAT_TAG, MAP_TAG, SOME_TAG, TAGS};
use crate::codec::erased::{Event, Sink};

/// The sink of a value that is encoded as JSON.
#[derive(Default)]
pub(super) struct Writer {
    text: Vec<u8>,
    containers: Vec<Container>,
    /// The positions in `text` of the keys and values of all open objects.
    positions: Vec<usize>,
    skipped_fields: BTreeSet<&'static str>,
}

/// An open container.
enum Container {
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
    },
}

impl Writer {
    /// Returns the text, and the names of the fields that were left out.
    pub(super) fn finish(self) -> (Vec<u8>, BTreeSet<&'static str>) {
        (self.text, self.skipped_fields)
    }

    fn write_separator(&mut self) {
        match self.containers.last_mut() {
            Some(Container::Array { is_empty: is_empty @ true }) => *is_empty = false,
            Some(Container::Array { .. }) => self.text.push(b','),
            Some(Container::Object { first }) => {
                match self.positions.len() - *first {
                    0 => {}
                    count if count.is_multiple_of(2) => self.text.push(b','),
                    _ => self.text.push(b':'),
                }
                self.positions.push(self.text.len());
            }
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

    fn open_object(&mut self) {
        self.text.push(b'{');
        self.containers.push(Container::Object { first: self.positions.len() });
    }

    fn close(&mut self) {
        match self.containers.pop() {
            Some(Container::Some { start }) => self.close_some(start),
            Some(Container::Array { .. }) => self.text.push(b']'),
            Some(Container::Object { first }) => self.close_object(first),
            None => {}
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
    fn close_object(&mut self, first: usize) {
        self.text.push(b'}');
        let is_plain =
            |key: &[u8]| key.starts_with(b"\"") && !TAGS.iter().any(|tag| key.starts_with(tag.as_bytes()));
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

impl Sink for Writer {
    fn write(&mut self, event: Event<'_>) {
        if !matches!(event, Event::End | Event::TypeName(_) | Event::SkippedField(_)) {
            self.write_separator();
        }
        match event {
            Event::Unit | Event::None => self.write_scalar(()),
            Event::Bool(value) => self.write_scalar(value),
            Event::Unsigned { value, .. } => self.write_scalar(value),
            Event::Signed { value, .. } => self.write_scalar(value),
            Event::F32(value) => self.write_float(widen(value)),
            Event::F64(value) => self.write_float(value),
            Event::Char(value) => self.write_scalar(value),
            Event::String(value) => self.write_scalar(value),
            Event::Field(name) | Event::UnitVariant(_, name) => self.write_scalar(name),
            Event::Bytes(value) => {
                self.write_tagged(BYTES_TAG, |writer| writer.write_scalar(BASE64.encode(value)));
            }
            Event::Some => self.containers.push(Container::Some { start: self.text.len() }),
            Event::List | Event::Tuple => {
                self.text.push(b'[');
                self.containers.push(Container::Array { is_empty: true });
            }
            Event::Map { .. } | Event::Struct => self.open_object(),
            Event::Variant(_, name) => {
                self.open_object();
                self.write(Event::Field(name));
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

/// Returns the `f64` with the same decimal digits: 0.1 and not 0.10000000149. Returns the exact value if that `f64` would be
/// rounded to another `f32`, as for 7.038531e-26.
pub(super) fn widen(float: f32) -> f64 {
    format!("{float:e}").parse().ok().filter(|wide: &f64| *wide as f32 == float).unwrap_or(float.into())
}
