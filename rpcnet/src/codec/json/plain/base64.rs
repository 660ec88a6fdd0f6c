//! Finds the strings in serde's buffers that are base64.
//!
//! A type for bytes accepts a string as its letters. So each string that equals some bytes of the decoded value is a
//! candidate. The reader replaces the candidates by marks with their places, and the marks that arrive as bytes are base64.

use std::collections::BTreeSet;

use super::Result;
use crate::codec::erased::{ErasedSerialize, Event, Sink};

/// The different bytes and names in a value.
#[derive(Default)]
pub(super) struct Contents {
    bytes: BTreeSet<Vec<u8>>,
    /// The strings and the names of fields.
    texts: BTreeSet<Vec<u8>>,
    collects_texts: bool,
}

impl Contents {
    pub(super) fn of(value: &dyn ErasedSerialize) -> Result<Self> {
        let mut contents = Self::default();
        value.write_to(&mut contents)?;

        if contents.has_bytes() {
            contents.collects_texts = true;
            value.write_to(&mut contents)?;
        }
        Ok(contents)
    }

    pub(super) fn has_bytes(&self) -> bool {
        !self.bytes.is_empty()
    }

    pub(super) fn is_candidate(&self, string: &str) -> bool {
        self.bytes.contains(string.as_bytes())
    }

    /// A key gets no mark, because the name of a field must not change.
    pub(super) fn is_bytes_key(&self, key: &str) -> bool {
        self.is_candidate(key) && !self.texts.contains(key.as_bytes())
    }

    /// Returns the places of the marks that are bytes.
    pub(super) fn marked_places(&self) -> BTreeSet<usize> {
        let place = |bytes: &Vec<u8>| str::from_utf8(bytes).ok()?.strip_prefix('\0')?.parse().ok();
        self.bytes.iter().filter_map(place).collect()
    }
}

pub(super) fn mark(place: usize) -> String {
    format!("\0{place}")
}

impl Sink for Contents {
    fn write(&mut self, event: Event<'_>) {
        match event {
            Event::Bytes(bytes) if !self.collects_texts && !bytes.is_empty() => {
                _ = self.bytes.insert(bytes.to_vec());
            }
            Event::String(text) | Event::Field(text) | Event::Variant(_, text)
                if self.collects_texts && self.is_candidate(text) =>
            {
                self.texts.insert(text.into());
            }
            _ => {}
        }
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}
