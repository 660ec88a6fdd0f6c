//! Writes a value so that equal values have equal bytes: the entries of maps and sets are sorted.
//!
//! Stores contain hashes of these bytes, so they must never change.

use crate::codec::{
    Codec, CodecError, json,
    model::erased::{ErasedSerialize, Event, Order, Sink},
};

/// The sink of a value in its canonical form. Each part starts with a letter for its kind.
pub(in crate::codec) struct CanonicalWriter {
    bytes: Vec<u8>,
    containers: Vec<Container>,
    /// The order of the list or map that starts next, if its iterator has shown it.
    next_order: Option<Order>,
    /// The order of other lists.
    list_order: Order,
    has_sets: bool,
}

/// An open container.
struct Container {
    /// The number of values per entry, if the entries are sorted: 1 for a set, 2 for a map.
    values_per_entry: Option<usize>,
    values: usize,
    /// The positions of the entries that are sorted.
    starts: Vec<usize>,
}

impl CanonicalWriter {
    pub(in crate::codec) fn new() -> Self {
        // No valid message starts with these bytes.
        let bytes = [Codec::JSON_PREFIX, b"\0"].concat();
        Self {
            bytes,
            containers: Vec::new(),
            next_order: None,
            list_order: Order::Significant,
            has_sets: false,
        }
    }

    /// Appends the content of the JSON `message` from which the value was decoded.
    pub(in crate::codec) fn append_message(&mut self, message: &[u8]) -> Result<(), CodecError> {
        // JSON does not show which of its arrays are the sets.
        if self.has_sets {
            self.list_order = Order::Arbitrary;
        }

        let content: serde_json::Value = json::decode(json::split(message).0, None)?;
        <dyn ErasedSerialize>::write_to(&content, self)
    }

    pub(in crate::codec) fn finish(self) -> Vec<u8> {
        self.bytes
    }

    fn start_value(&mut self) {
        if let Some(Container { values_per_entry: Some(per_entry), values, starts }) =
            self.containers.last_mut()
        {
            if values.is_multiple_of(*per_entry) {
                starts.push(self.bytes.len());
            }
            *values += 1;
        }
    }

    fn write_number(&mut self, kind: u8, mut number: u128) {
        self.bytes.push(kind);
        while number >= 0x80 {
            self.bytes.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.bytes.push(number as u8);
    }

    fn write_bytes(&mut self, kind: u8, bytes: &[u8]) {
        self.write_number(kind, bytes.len() as u128);
        self.bytes.extend_from_slice(bytes);
    }

    fn write_float(&mut self, float: f64) {
        // JSON has only one NaN, and -0.0 equals 0.0.
        let bits = if float.is_nan() { u64::MAX } else { (float + 0.0).to_bits() };
        self.write_number(b'f', bits.into());
    }

    fn open(&mut self, kind: u8, values_per_entry: Option<usize>) {
        self.bytes.push(kind);
        self.containers.push(Container { values_per_entry, values: 0, starts: Vec::new() });
    }

    fn open_list(&mut self) {
        let order = self.next_order.take().unwrap_or(Order::Significant);
        let is_set = order == Order::Arbitrary || self.list_order == Order::Arbitrary;

        self.has_sets |= is_set;
        self.open(b'[', is_set.then_some(1));
    }

    fn open_map(&mut self) {
        let order = self.next_order.take().unwrap_or(Order::Arbitrary);
        self.open(b'{', (order == Order::Arbitrary).then_some(2));
    }

    fn close(&mut self) {
        if let Some(Container { mut starts, .. }) = self.containers.pop()
            && let [first, _, ..] = starts[..]
        {
            starts.push(self.bytes.len());
            let content = self.bytes.split_off(first);

            let mut entries: Vec<_> =
                starts.windows(2).map(|range| &content[range[0] - first..range[1] - first]).collect();
            entries.sort_unstable();
            entries.iter().for_each(|entry| self.bytes.extend_from_slice(entry));
        }
        self.bytes.push(b'.');
    }
}

impl Sink for CanonicalWriter {
    fn write(&mut self, event: Event<'_>) {
        if !matches!(event, Event::End | Event::TypeName(_)) {
            self.start_value();
        }

        // The names of types, the sizes of numbers and the indices of variants are left out: other versions can have others.
        match event {
            Event::TypeName(_) | Event::SkippedField(_) => {}
            Event::Unit => self.bytes.push(b'u'),
            Event::None => self.bytes.push(b'n'),
            Event::Bool(value) => self.write_number(b'b', value.into()),
            Event::Unsigned { value, .. } => self.write_number(b'+', value),
            Event::Signed { value, .. } => {
                self.write_number(if value < 0 { b'-' } else { b'+' }, value.unsigned_abs());
            }
            Event::F32(value) => self.write_float(value.into()),
            Event::F64(value) => self.write_float(value),
            Event::Char(value) => self.write_number(b'c', value.into()),
            Event::String(value) => self.write_bytes(b's', value.as_bytes()),
            Event::Bytes(value) => self.write_bytes(b'y', value),
            Event::Field(name) | Event::UnitVariant(_, name) => self.write_bytes(b'k', name.as_bytes()),
            Event::Some => self.open(b'?', None),
            Event::Tuple | Event::Struct => self.open(b'(', None),
            Event::List => self.open_list(),
            Event::Map { .. } => self.open_map(),
            Event::Variant(_, name) => {
                self.open(b'v', None);
                self.write_bytes(b'k', name.as_bytes());
            }
            Event::End => self.close(),
        }
    }

    fn start_collection(&mut self, iterator: &'static str) {
        self.next_order = Order::of_iterator(iterator);
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests;
