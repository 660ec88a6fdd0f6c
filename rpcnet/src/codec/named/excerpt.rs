//! Shortens a message to the parts that its sender has to check.
//!
//! The sender decodes its message to find out whether serde changes the value. Outside of the [ambiguous parts](Ambiguity) of a
//! type, this depends only on the structure of a value. There, an excerpt keeps one element of a list or map per structure, and
//! shortens long strings and lists of numbers.
//!
//! The structure of the decoded excerpt is compared by a hash. A difference proves nothing, because a type can reject a short
//! list or change a value on purpose: an [`Outline`](crate::codec::check::outline::Outline) of the whole value decides then.

use std::ops::Range;

use bytes::BytesMut;

use super::{
    PREFIX, tag,
    writer::{Writer, Written},
};
use crate::{
    base::MethodId,
    codec::{
        CodecError,
        model::{
            arguments::ArgumentNames,
            bulk::Numbers,
            erased::{ErasedSerialize, Event, Sink},
            hash::mix,
        },
        reflect::{Ambiguity, PartId},
    },
};

/// The length in bytes above which a string or a list of numbers is shortened. Values of a fixed length, such as keys, are shorter.
const KEPT_BYTES_MAX: usize = 256;

/// The number of structures per list that are compared with each further element.
const STRUCTURES_MAX: usize = 64;

/// A shortened message, and the structure of its value.
pub(in crate::codec) struct Excerpt {
    pub(in crate::codec) message: Vec<u8>,
    structure: u64,
}

impl Excerpt {
    /// Appends the whole message to `out`, and returns its excerpt. Leaves `out` unchanged if this fails.
    pub(in crate::codec) fn encode(
        value: &dyn ErasedSerialize,
        names: ArgumentNames<'_>,
        ambiguity: &Ambiguity,
        out: &mut BytesMut,
    ) -> Result<(Self, Written), CodecError> {
        let mut selector = Selector::new(ambiguity, out);
        let result = value.write_to(&mut selector);

        let Selector { writer, hash: structure, cuts, .. } = selector;
        let start = writer.start;
        let value_end = writer.out.len();
        let written = writer.finish(result, names)?;

        let mut message =
            Vec::with_capacity(out.len() - start - cuts.iter().map(Cut::saved_bytes).sum::<usize>());
        let mut kept_from = start;
        for cut in cuts {
            message.extend_from_slice(&out[kept_from..cut.range.start]);
            message.extend_from_slice(cut.replacement);
            kept_from = cut.range.end;
        }

        let value_len = (message.len() + value_end - kept_from - Writer::VALUE_OFFSET) as u32;
        message.extend_from_slice(&out[kept_from..]);
        message[PREFIX.len()..Writer::VALUE_OFFSET].copy_from_slice(&value_len.to_le_bytes());
        Ok((Self { message, structure }, written))
    }

    /// Returns whether the value that was decoded from the excerpt has the structure of the sent one.
    pub(in crate::codec) fn matches(&self, decoded: &dyn ErasedSerialize, ambiguity: &Ambiguity) -> bool {
        let mut discarded = BytesMut::with_capacity(2 * self.message.len() + KEPT_BYTES_MAX);
        let mut selector = Selector::new(ambiguity, &mut discarded);
        decoded.write_to(&mut selector).is_ok() && selector.hash == self.structure
    }
}

/// A part of the message that its excerpt lacks.
struct Cut {
    range: Range<usize>,
    replacement: &'static [u8],
}

impl Cut {
    fn saved_bytes(&self) -> usize {
        self.range.len() - self.replacement.len()
    }
}

/// Writes a message, hashes the structure of its value, and selects the cuts.
struct Selector<'s> {
    writer: Writer<'s>,
    ambiguity: &'s Ambiguity,
    containers: Vec<Container>,
    /// The hash of the innermost container, or of its current entry if it is a list or map.
    hash: u64,
    /// The hashes of the entries that the open lists and maps have kept.
    structures: Vec<u64>,
    /// In ascending order.
    cuts: Vec<Cut>,
}

/// An open container.
struct Container {
    part: PartId,
    /// The name of the current field or variant.
    member: &'static str,
    /// The number of complete values.
    values: usize,
    /// 1 for a list, 2 for a map, and otherwise 0.
    values_per_entry: usize,
    /// Whether the keys are the names of flattened fields.
    is_flattened: bool,
    /// The hash of the outer container, plus those of the kept entries. The order of a set or map does not change a sum.
    sum: u64,
    entry_start: usize,
    first_structure: usize,
}

/// Identifies a name by its address. The same code writes both values, and a second address would only cause the full check.
#[inline]
fn name_id(kind: u64, name: &'static str) -> u64 {
    (name.as_ptr().addr() as u64) << 16 ^ (name.len() as u64) << 8 ^ kind
}

impl<'s> Selector<'s> {
    fn new(ambiguity: &'s Ambiguity, out: &'s mut BytesMut) -> Self {
        let containers = Vec::with_capacity(8);
        Self {
            writer: Writer::new(out),
            ambiguity,
            containers,
            hash: 0,
            structures: Vec::new(),
            cuts: Vec::new(),
        }
    }

    /// Returns the part of the type that the next value belongs to.
    #[inline]
    fn next_part(&self) -> PartId {
        match self.containers.last() {
            Some(outer) => self.ambiguity.child(outer.part, outer.values, outer.member),
            None => self.ambiguity.root(),
        }
    }

    fn open(&mut self, event: Event<'_>) {
        let (kind, member, values_per_entry) = match event {
            Event::Variant(index, name) => (name_id(1, name) ^ u64::from(index).rotate_right(16), name, 0),
            Event::Some => (2, "", 0),
            Event::Tuple => (3, "", 0),
            Event::Struct => (4, "", 0),
            Event::List => (5, "", 1),
            _ => (6, "", 2),
        };

        self.containers.push(Container {
            part: self.ambiguity.open(self.next_part(), event),
            member,
            values: 0,
            values_per_entry,
            is_flattened: matches!(event, Event::Map { has_len: false }),
            sum: mix(std::mem::take(&mut self.hash), kind),
            entry_start: self.writer.out.len(),
            first_structure: self.structures.len(),
        });
    }

    fn close(&mut self) {
        if let Some(container) = self.containers.pop() {
            self.structures.truncate(container.first_structure);
            self.end_value(mix(container.sum, 7));
        }
    }

    #[inline(always)]
    fn end_value(&mut self, kind: u64) {
        self.hash = mix(self.hash, kind);

        let Some(container) = self.containers.last_mut() else { return };
        container.values += 1;
        if container.values_per_entry == 1
            || container.values_per_entry == 2 && container.values.is_multiple_of(2)
        {
            self.end_entry();
        }
    }

    /// Keeps or cuts the entry of a list or map that was written last.
    fn end_entry(&mut self) {
        let Some(container) = self.containers.last_mut() else { return };
        let structure = std::mem::take(&mut self.hash);
        let end = self.writer.out.len();
        let start = std::mem::replace(&mut container.entry_start, end);

        if container.part == Ambiguity::PLAIN && !container.is_flattened {
            let known = &self.structures[container.first_structure..];
            if known.contains(&structure) {
                return self.cut_entry(start..end);
            }
            if known.len() < STRUCTURES_MAX {
                self.structures.push(structure);
            }
        }
        container.sum = container.sum.wrapping_add(structure);
    }

    fn cut_entry(&mut self, range: Range<usize>) {
        while self.cuts.pop_if(|inner| inner.range.start >= range.start).is_some() {}

        match self.cuts.last_mut() {
            Some(last) if last.range.end == range.start => last.range.end = range.end,
            _ => self.cuts.push(Cut { range, replacement: &[] }),
        }
    }

    /// Ends a string or a list of numbers that has started at `start`.
    #[inline]
    fn end_sequence(&mut self, start: usize, replacement: &'static [u8]) {
        let range = start..self.writer.out.len();
        if range.len() > KEPT_BYTES_MAX && self.next_part() == Ambiguity::PLAIN && !self.is_at_key() {
            self.cuts.push(Cut { range, replacement });
        }
        self.end_value(0x80 | u64::from(replacement[0]));
    }

    #[inline]
    fn is_at_key(&self) -> bool {
        self.containers.last().is_some_and(|map| map.values_per_entry == 2 && map.values.is_multiple_of(2))
    }
}

impl Sink for Selector<'_> {
    #[inline(always)]
    fn write(&mut self, event: Event<'_>) {
        let start = self.writer.out.len();
        self.writer.write(event);

        match event {
            Event::Unit => self.end_value(8),
            Event::None => self.end_value(9),
            Event::Bool(_) => self.end_value(10),
            Event::Unsigned { bits, .. } => self.end_value(u64::from(bits) << 8 | 11),
            Event::Signed { bits, .. } => self.end_value(u64::from(bits) << 8 | 12),
            Event::F32(_) => self.end_value(13),
            Event::F64(_) => self.end_value(14),
            Event::Char(_) => self.end_value(15),
            Event::UnitVariant(index, name) => {
                self.end_value(name_id(16, name) ^ u64::from(index).rotate_right(16));
            }
            Event::String(name)
                if self.containers.last().is_some_and(|map| map.is_flattened) && self.is_at_key() =>
            {
                self.end_value(MethodId::from_name(name).to_bits());
            }
            Event::String(_) => self.end_sequence(start, &[tag::STRING, 1, b'a']),
            Event::Bytes(_) => self.end_sequence(start, &[tag::BYTES, 1, 1]),
            Event::TypeName(name) => self.hash = mix(self.hash, name_id(17, name)),
            Event::SkippedField(name) => self.hash = mix(self.hash, name_id(18, name)),
            Event::Field(name) => {
                self.hash = mix(self.hash, name_id(19, name));
                if let Some(container) = self.containers.last_mut() {
                    container.member = name;
                }
            }
            Event::End => self.close(),
            Event::Some
            | Event::List
            | Event::Tuple
            | Event::Map { .. }
            | Event::Struct
            | Event::Variant(..) => {
                self.open(event);
            }
        }
    }

    fn write_numbers(&mut self, numbers: Numbers<'_>) {
        let start = self.writer.out.len();
        self.writer.write_numbers(numbers);

        // The replacement is a list with the number 1.
        self.end_sequence(
            start,
            match numbers {
                Numbers::U8(_) => &[tag::U8_LIST, 1, 1],
                Numbers::F32(_) => &[tag::F32_LIST, 1, 0, 0, 0x80, 0x3f],
                Numbers::F64(_) => &[tag::F64_LIST, 1, 0, 0, 0, 0, 0, 0, 0xf0, 0x3f],
            },
        );
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}
