//! Writes the events of a value as bincode or postcard. They differ only in integers and characters.

use crate::codec::erased::{Event, Sink};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BinaryFormat {
    Bincode,
    Postcard,
}

pub(crate) struct BinaryWriter {
    format: BinaryFormat,
    pub(crate) bytes: Vec<u8>,
    pub(crate) has_option: bool,
    containers: Vec<Container>,
}

/// An open container.
struct Container {
    start: usize,
    values: u128,
    /// The number of values per element, or 0 if the container is written without its length.
    values_per_element: u128,
}

impl BinaryWriter {
    pub(crate) fn new(format: BinaryFormat) -> Self {
        Self { format, bytes: Vec::new(), has_option: false, containers: Vec::new() }
    }

    pub(super) fn write_varint(&mut self, mut value: u128) {
        if self.format == BinaryFormat::Postcard {
            while value >= 0x80 {
                self.bytes.push(value as u8 | 0x80);
                value >>= 7;
            }
            return self.bytes.push(value as u8);
        }

        let (first_byte, length) = match value {
            0..=250 => (value as u8, 0),
            251..=0xffff => (251, 2),
            0x1_0000..=0xffff_ffff => (252, 4),
            0x1_0000_0000..=0xffff_ffff_ffff_ffff => (253, 8),
            _ => (254, 16),
        };
        self.bytes.push(first_byte);
        self.bytes.extend(&value.to_le_bytes()[..length]);
    }

    fn write_with_length(&mut self, bytes: &[u8]) {
        self.write_varint(bytes.len() as u128);
        self.bytes.extend(bytes);
    }

    fn open(&mut self, values_per_element: u128) {
        self.containers.push(Container { start: self.bytes.len(), values: 0, values_per_element });
    }

    fn close(&mut self) {
        let Some(container) = self.containers.pop() else { return };
        if let Some(length) = container.values.checked_div(container.values_per_element) {
            let content = self.bytes.split_off(container.start);
            self.write_varint(length);
            self.bytes.extend(content);
        }
    }
}

impl Sink for BinaryWriter {
    fn write(&mut self, event: Event<'_>) {
        if let Some(container) = self.containers.last_mut() {
            container.values += u128::from(!matches!(event, Event::End | Event::TypeName(_)));
        }
        self.has_option |= matches!(event, Event::None | Event::Some);

        match event {
            Event::Unit | Event::TypeName(_) | Event::Field(_) | Event::SkippedField(_) => {}
            Event::Bool(value) => self.bytes.push(value.into()),
            Event::Unsigned { bits: 8, value } => self.bytes.push(value as u8),
            Event::Signed { bits: 8, value } => self.bytes.push(value as u8),
            Event::Unsigned { value, .. } => self.write_varint(value),
            // Zigzag encoding.
            Event::Signed { value, .. } => self.write_varint(((value << 1) ^ (value >> 127)) as u128),
            Event::F32(value) => self.bytes.extend(value.to_le_bytes()),
            Event::F64(value) => self.bytes.extend(value.to_le_bytes()),
            Event::Char(value) if self.format == BinaryFormat::Postcard => {
                self.write_with_length(value.to_string().as_bytes());
            }
            Event::Char(value) => self.bytes.extend(value.to_string().as_bytes()),
            Event::String(value) => self.write_with_length(value.as_bytes()),
            Event::Bytes(value) => self.write_with_length(value),
            Event::None => self.bytes.push(0),
            Event::Some => {
                self.bytes.push(1);
                self.open(0);
            }
            Event::UnitVariant(index, _) => self.write_varint(index.into()),
            Event::Variant(index, _) => {
                self.write_varint(index.into());
                self.open(0);
            }
            Event::Tuple | Event::Struct => self.open(0),
            Event::List => self.open(1),
            Event::Map { .. } => self.open(2),
            Event::End => self.close(),
        }
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}
