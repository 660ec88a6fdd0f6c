//! Writes the events of a value.

use std::collections::BTreeSet;

use bytes::BytesMut;

use super::{NAME_BYTES_MAX, NAMES_MAX, PREFIX, tag};
use crate::codec::{
    CodecError,
    model::{
        arguments::ArgumentNames,
        bulk::Numbers,
        erased::{Event, Sink},
    },
};

/// The space that is reserved behind a long string or list, so that the rest of the message does not move it.
const TAIL_BYTES: usize = 256;

/// The sink of a value that is encoded.
pub(super) struct Writer<'o> {
    pub(super) out: &'o mut BytesMut,
    /// The position of the message in `out`.
    pub(super) start: usize,
    names: NameTable,
    containers: Vec<Container>,
    /// The number of `Some` directly around the next value. They are written only around a `null`.
    open_somes: usize,
    written: Written,
}

/// Facts about an encoded value.
#[derive(Default)]
pub(in crate::codec) struct Written {
    /// The names of the fields that were left out.
    pub(in crate::codec) skipped_fields: BTreeSet<&'static str>,
    /// The number of elements of lists that are not plain scalars. Each can take much more memory than bytes.
    pub(in crate::codec) compound_elements: usize,
}

#[derive(Clone, Copy, PartialEq)]
enum Container {
    Some,
    List,
    Other,
}

impl<'o> Writer<'o> {
    /// The position of the value in its message.
    pub(super) const VALUE_OFFSET: usize = PREFIX.len() + 4;

    pub(super) fn new(out: &'o mut BytesMut) -> Self {
        let start = out.len();
        out.extend_from_slice(PREFIX);
        out.extend_from_slice(&[0; 4]);

        let containers = Vec::with_capacity(16);
        Self { out, start, names: NameTable::new(), containers, open_somes: 0, written: Written::default() }
    }

    /// Completes the message, or removes it if `result` is an error.
    pub(super) fn finish(
        mut self,
        result: Result<(), CodecError>,
        argument_names: ArgumentNames<'_>,
    ) -> Result<Written, CodecError> {
        let value_len = u32::try_from(self.out.len() - self.start - Self::VALUE_OFFSET);
        let value_len = value_len.map_err(|_| CodecError::new("the value is larger than 4 GiB"));
        let value_len = result.and(value_len).inspect_err(|_| self.out.truncate(self.start))?;
        self.out[self.start..][PREFIX.len()..Self::VALUE_OFFSET].copy_from_slice(&value_len.to_le_bytes());

        let names = std::mem::take(&mut self.names.names);
        self.put_varint(names.len() as u128);
        names.iter().for_each(|name| self.put_bytes(name.as_bytes()));

        self.put_varint(argument_names.map_or(0, |names| names.len() as u128 + 1));
        argument_names.unwrap_or_default().iter().for_each(|name| self.put_bytes(name.as_bytes()));
        Ok(self.written)
    }

    #[inline(always)]
    fn put<const N: usize>(&mut self, bytes: [u8; N]) -> &mut Self {
        self.out.extend_from_slice(&bytes);
        self
    }

    #[inline(always)]
    fn put_varint(&mut self, mut number: u128) {
        while number >= 0x80 {
            self.put([number as u8 | 0x80]);
            number >>= 7;
        }
        self.put([number as u8]);
    }

    #[inline]
    fn put_bytes(&mut self, bytes: &[u8]) {
        self.put_varint(bytes.len() as u128);
        self.out.reserve(bytes.len() + TAIL_BYTES);
        self.out.extend_from_slice(bytes);
    }

    #[inline(always)]
    fn put_name(&mut self, name: &'static str) {
        match self.names.find_or_add(name) {
            Some(index) => _ = self.put([tag::FIRST_NAME + index]),
            None => self.put([tag::STRING]).put_bytes(name.as_bytes()),
        }
    }

    #[inline]
    fn count_compound(&mut self) -> &mut Self {
        self.written.compound_elements += usize::from(self.containers.last() == Some(&Container::List));
        self
    }

    #[inline]
    fn open(&mut self, tag: u8, container: Container) {
        self.count_compound().put([tag]).containers.push(container);
    }
}

impl Sink for Writer<'_> {
    #[inline(always)]
    fn write(&mut self, event: Event<'_>) {
        let somes = std::mem::take(&mut self.open_somes);
        match event {
            Event::Unit | Event::None => {
                (0..somes).for_each(|_| _ = self.put([tag::SOME]));
                self.count_compound().put([tag::NULL]);
            }
            Event::Bool(value) => _ = self.put([if value { tag::TRUE } else { tag::FALSE }]),
            Event::Unsigned { value, .. } => self.put([tag::UNSIGNED]).put_varint(value),
            Event::Signed { value: value @ 0.., .. } => {
                self.put([tag::UNSIGNED]).put_varint(value.cast_unsigned());
            }
            Event::Signed { value, .. } => self.put([tag::NEGATIVE]).put_varint((!value).cast_unsigned()),
            Event::F32(value) => _ = self.put([tag::F32]).put(value.to_le_bytes()),
            Event::F64(value) => _ = self.put([tag::F64]).put(value.to_le_bytes()),
            Event::Char(value) => {
                self.put([tag::STRING]).put_bytes(value.encode_utf8(&mut [0; 4]).as_bytes());
            }
            Event::String(value) => self.put([tag::STRING]).put_bytes(value.as_bytes()),
            Event::Bytes(value) => self.put([tag::BYTES]).put_bytes(value),
            Event::Field(name) => self.put_name(name),
            Event::UnitVariant(_, name) => self.count_compound().put_name(name),
            Event::SkippedField(name) => _ = self.written.skipped_fields.insert(name),
            Event::TypeName(_) => self.open_somes = somes,
            Event::Some => {
                self.open_somes = somes + 1;
                self.count_compound().containers.push(Container::Some);
            }
            Event::List => self.open(tag::LIST, Container::List),
            Event::Tuple => self.open(tag::LIST, Container::Other),
            Event::Map { .. } | Event::Struct => self.open(tag::MAP, Container::Other),
            Event::Variant(_, name) => {
                self.open(tag::MAP, Container::Other);
                self.put_name(name);
            }
            Event::End => {
                if self.containers.pop() != Some(Container::Some) {
                    self.put([tag::END]);
                }
            }
        }
    }

    fn write_numbers(&mut self, numbers: Numbers<'_>) {
        let tag = match numbers {
            Numbers::U8(_) => tag::U8_LIST,
            Numbers::F32(_) => tag::F32_LIST,
            Numbers::F64(_) => tag::F64_LIST,
        };

        self.open_somes = 0;
        self.put([tag]).put_varint(numbers.len() as u128);
        self.out.reserve(numbers.byte_len() + TAIL_BYTES);
        numbers.append_to(self.out);
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}

/// The names of the fields and variants in a message.
struct NameTable {
    names: Vec<&'static str>,
    /// For each name, the index of the one that has followed it last. The elements of a list are alike, so this usually saves the
    /// search.
    successors: [u8; NAMES_MAX],
    last: usize,
}

impl NameTable {
    fn new() -> Self {
        Self { names: Vec::with_capacity(32), successors: [0; NAMES_MAX], last: 0 }
    }

    /// Returns the index of a name, or `None` if it does not fit into the table.
    #[inline]
    fn find_or_add(&mut self, name: &'static str) -> Option<u8> {
        let expected = self.successors[self.last];
        let is_expected =
            self.names.get(usize::from(expected)).is_some_and(|known| std::ptr::eq(*known, name));
        let index = if is_expected { expected } else { self.search(name)? };

        self.last = index.into();
        Some(index)
    }

    #[inline(never)]
    fn search(&mut self, name: &'static str) -> Option<u8> {
        let index = self.names.iter().position(|known| *known == name).unwrap_or(self.names.len());
        if index == NAMES_MAX || name.len() > NAME_BYTES_MAX {
            return None;
        }
        if index == self.names.len() {
            self.names.push(name);
        }

        self.successors[self.last] = index as u8;
        Some(index as u8)
    }
}
