//! Converts postcard to bincode along the trace of a type.

use super::binary::{BinaryFormat, BinaryWriter};
use crate::codec::{
    NESTING_DEPTH_MAX,
    erased::{Hint, Scalar},
    reflect::{Graph, SlotId, Trace, Traceable},
};

/// Returns `None` if `input` does not consist of values of these types, or has a part that the trace does not reach.
pub(super) fn to_bincode(parts: &[Traceable], input: &[u8]) -> Option<Vec<u8>> {
    let mut converter = Converter { input, output: BinaryWriter::new(BinaryFormat::Bincode) };
    for part in parts {
        converter.convert(&Trace::binary(*part).graph, Graph::ROOT, 0)?;
    }
    converter.input.is_empty().then_some(converter.output.bytes)
}

struct Converter<'i> {
    input: &'i [u8],
    output: BinaryWriter,
}

impl Converter<'_> {
    fn convert(&mut self, graph: &Graph, slot: SlotId, depth: usize) -> Option<()> {
        // A variant and its fields are two levels of the trace.
        let node = graph.node(slot).filter(|_| depth <= 2 * NESTING_DEPTH_MAX)?;
        let (count, slots) = match node.hint {
            Hint::Any(_) | Hint::Ignored | Hint::Identifier => return None,
            Hint::Scalar(scalar) => return self.convert_scalar(scalar),
            Hint::Option | Hint::List | Hint::Map => {
                (self.convert_varint()?, node.children.clone().collect())
            }
            Hint::NoContent | Hint::Newtype(_) | Hint::Tuple(..) => (1, node.children.clone().collect()),
            Hint::Struct(..) => (1, graph.members(node).iter().map(|field| field.slot).collect()),
            Hint::Enum(..) => {
                let index = usize::try_from(self.convert_varint()?).ok()?;
                (1, vec![graph.members(node).get(index)?.slot])
            }
        };

        for _ in 0..count {
            let bytes_left = self.input.len();
            slots.iter().try_for_each(|slot| self.convert(graph, *slot, depth + 1))?;
            // The end of the input does not limit the number of elements without bytes.
            if self.input.len() == bytes_left {
                break;
            }
        }
        Some(())
    }

    fn convert_scalar(&mut self, scalar: Scalar) -> Option<()> {
        let copied_bytes = match scalar {
            Scalar::Unit => 0,
            Scalar::Bool | Scalar::Unsigned { bits: 8 } | Scalar::Signed { bits: 8 } => 1,
            Scalar::Unsigned { .. } | Scalar::Signed { .. } => return self.convert_varint().map(drop),
            Scalar::F32 => 4,
            Scalar::F64 => 8,
            Scalar::Char => self.read_varint()?,
            Scalar::String | Scalar::Bytes => self.convert_varint()?,
        };
        self.output.bytes.extend(self.input.split_off(..usize::try_from(copied_bytes).ok()?)?);
        Some(())
    }

    fn convert_varint(&mut self) -> Option<u128> {
        self.read_varint().inspect(|value| self.output.write_varint(*value))
    }

    fn read_varint(&mut self) -> Option<u128> {
        let mut value = 0;
        for shift in (0..u128::BITS).step_by(7) {
            let byte = *self.input.split_off_first()?;
            value |= u128::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }
}
