//! Writes the events of a value as serde_json does: without the tags of [`Codec::Json`](crate::Codec::Json).

use serde::Serialize;

use crate::codec::erased::{Event, Sink};

#[derive(Default)]
pub(super) struct JsonWriter {
    pub(super) text: Vec<u8>,
    /// The open containers: the closing bracket (`Some` has none), and the number of keys and values.
    containers: Vec<(Option<u8>, usize)>,
}

impl JsonWriter {
    /// Writes the separator in front of a key or value. Returns whether it is a key.
    fn write_separator(&mut self) -> bool {
        let Some((Some(bracket), count)) = self.containers.iter_mut().rfind(|(bracket, _)| bracket.is_some())
        else {
            return false;
        };
        let is_object = *bracket == b'}';
        let is_key = is_object && count.is_multiple_of(2);

        if *count > 0 {
            self.text.push(if is_object && !is_key { b':' } else { b',' });
        }
        *count += 1;
        is_key
    }

    fn write_scalar(&mut self, scalar: impl Serialize) {
        let mut text = serde_json::to_string(&scalar).expect("each scalar has a form in JSON");
        if self.write_separator() && !text.starts_with('"') {
            text = format!("\"{text}\"");
        }
        self.text.extend(text.as_bytes());
    }

    fn open(&mut self, [opening, closing]: [u8; 2]) {
        self.write_separator();
        self.text.push(opening);
        self.containers.push((Some(closing), 0));
    }
}

impl Sink for JsonWriter {
    fn write(&mut self, event: Event<'_>) {
        match event {
            Event::TypeName(_) | Event::SkippedField(_) => {}
            Event::Unit | Event::None => self.write_scalar(()),
            Event::Bool(value) => self.write_scalar(value),
            Event::Unsigned { value, .. } => self.write_scalar(value),
            Event::Signed { value, .. } => self.write_scalar(value),
            Event::F32(value) => self.write_scalar(value),
            Event::F64(value) => self.write_scalar(value),
            Event::Char(value) => self.write_scalar(value),
            Event::String(value) => self.write_scalar(value),
            Event::Bytes(value) => self.write_scalar(value),
            Event::Field(name) | Event::UnitVariant(_, name) => self.write_scalar(name),
            Event::Some => self.containers.push((None, 0)),
            Event::List | Event::Tuple => self.open(*b"[]"),
            Event::Map { .. } | Event::Struct => self.open(*b"{}"),
            Event::Variant(_, name) => {
                self.open(*b"{}");
                self.write_scalar(name);
            }
            Event::End => self.text.extend(self.containers.pop().and_then(|(bracket, _)| bracket)),
        }
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}
