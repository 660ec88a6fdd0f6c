//! Compares what the `Serialize` of a sample writes with what its `Deserialize` reads.

use super::{
    graph::{Graph, Node, SlotId},
    recorded::{Kind, Recorded, Recorder},
};
use crate::codec::{
    CodecError,
    model::erased::{ErasedSerialize, Hint, Scalar},
};

/// A difference between writing and reading, with its description.
pub(super) enum Mismatch {
    /// bincode could read a value at the wrong position.
    Positions(String),
    /// JSON would lose a value too.
    Names(String),
    /// An element of a tuple struct or tuple variant is written as its default. Both codecs could move the elements.
    TupleElement,
}

impl Recorded {
    pub(super) fn record(value: &dyn ErasedSerialize, is_human_readable: bool) -> Result<Self, CodecError> {
        let mut recorder = Recorder::new(is_human_readable);
        value.write_to(&mut recorder)?;
        recorder.result.ok_or_else(|| CodecError::new("its `Serialize` writes an incomplete value"))
    }

    /// Compares the sample for the slot at the end of `path` with the graph, and records there how its members are written.
    /// Also returns whether a value of the sample was left out or replaced.
    pub(super) fn compare(&self, graph: &mut Graph, path: &[SlotId]) -> (Vec<Mismatch>, bool) {
        let mut comparison =
            Comparison { graph, mismatches: Vec::new(), hides_values: false, is_in_tuple: false };
        comparison.compare(self, Graph::ROOT, path);
        (comparison.mismatches, comparison.hides_values)
    }
}

struct Comparison<'g> {
    graph: &'g mut Graph,
    mismatches: Vec<Mismatch>,
    hides_values: bool,
    /// Whether the current value is inside a tuple struct or tuple variant, without a struct in between.
    is_in_tuple: bool,
}

impl Comparison<'_> {
    /// `path` is the rest of the path to the target. It contains `slot` if the value is on that path.
    fn compare(&mut self, written: &Recorded, slot: SlotId, path: &[SlotId]) {
        const BYTE: Scalar = Scalar::Unsigned { bits: 8 };
        let Some(node) = self.graph.inner_node(slot).cloned() else { return };
        let path = path.iter().position(|step| *step == slot).map_or(&[][..], |index| &path[index + 1..]);
        let is_same = match (written.kind, node.hint) {
            (Kind::Struct, Hint::Struct(key, _)) => {
                // A named field cannot move. If it is written as its default, its `serialize_with` hides it on purpose.
                let was_in_tuple = std::mem::take(&mut self.is_in_tuple);
                self.compare_struct(written, &node, key.name, path);
                self.is_in_tuple = was_in_tuple;
                return;
            }
            (Kind::Variant(index, name), Hint::Enum(..)) => {
                return self.compare_variant(written, &node, (index, name), path);
            }
            (Kind::Scalar(written), Hint::Scalar(read)) => written == read,
            (Kind::Scalar(Scalar::Bytes), Hint::List) => self
                .graph
                .inner_node(node.children.start)
                .is_none_or(|element| element.hint == Hint::Scalar(BYTE)),
            (Kind::List, Hint::Scalar(Scalar::Bytes)) => {
                written.children.iter().all(|element| element.kind == Kind::Scalar(BYTE))
            }
            (Kind::Tuple, Hint::Tuple(_, len)) => written.children.len() == len,
            (Kind::Option, Hint::Option) | (Kind::List, Hint::List) | (Kind::Map { .. }, Hint::Map) => {
                // If the `Deserialize` has discarded the content of the sample, it is not known how content is written.
                !written.children.is_empty() || !path.iter().any(|step| node.children.contains(step))
            }
            _ => false,
        };
        // The first sample of each scalar differs from its default.
        let is_first_sample = self.graph.slots[node.slot].choice == 0;
        let is_lost = written.is_default && is_first_sample;
        self.hides_values |= !is_same || written.is_other_scalar && is_first_sample;
        if self.is_in_tuple && (is_lost || !is_same) {
            self.mismatches.push(Mismatch::TupleElement);
        }
        if !is_same {
            let reason = "its `Serialize` writes another structure than its `Deserialize` reads";
            return self.mismatches.push(Mismatch::Positions(reason.to_owned()));
        }
        let was_in_tuple = self.is_in_tuple;
        self.is_in_tuple |=
            matches!(node.hint, Hint::Tuple(key, _) if key.is_some() || self.graph.is_variant(slot));
        for (child, slot) in written.children.iter().zip(node.children.cycle()) {
            self.compare(child, slot, path);
        }
        self.is_in_tuple = was_in_tuple;
    }

    fn compare_struct(&mut self, written: &Recorded, node: &Node, name: &str, path: &[SlotId]) {
        let fields = self.graph.members(node);
        let mut omitted = None;
        for field in &fields {
            match written.children.iter().find(|child| field.has_name(child.field)) {
                Some(child) if child.kind == Kind::Skipped => self.graph.slots[field.slot].is_omitted = true,
                Some(child) => self.compare(child, field.slot, path),
                None => {
                    self.graph.slots[field.slot].is_omitted = true;
                    self.hides_values = true;
                    omitted = Some(field.name);
                }
            }
        }
        let unread =
            written.children.iter().map(|child| child.field).find(|name| !node.names().contains(name));
        let is_in_order =
            fields.iter().zip(&written.children).all(|(field, child)| field.has_name(child.field));
        let name = if name.is_empty() { "a variant".to_owned() } else { format!("`{name}`") };
        self.mismatches.push(match (omitted, unread) {
            (Some(omitted), Some(unread)) => Mismatch::Names(format!(
                "{name} writes the field `{unread}`, but reads `{omitted}` instead; use the same `rename` and `skip` attributes \
                 for both directions"
            )),
            (Some(field), _) => Mismatch::Positions(format!("{name} can leave out the field `{field}`")),
            (_, Some(field)) => Mismatch::Positions(format!("{name} writes the field `{field}`, but does not read it")),
            _ if is_in_order => return,
            _ => Mismatch::Positions(format!("{name} writes its fields in another order than it reads them")),
        });
    }

    fn compare_variant(
        &mut self,
        written: &Recorded,
        node: &Node,
        (index, name): (u32, &'static str),
        path: &[SlotId],
    ) {
        let Some(position) = node.names().iter().position(|known| *known == name) else {
            return self.mismatches.push(Mismatch::Names(format!(
                "an enum writes the variant `{name}`, but does not read it; use the same `rename` attributes for both directions"
            )));
        };
        let on_path = path.iter().copied().find(|slot| node.children.contains(slot));
        if let Some(slot) = on_path {
            self.graph.slots[slot].written_as = Some((index, name));
        }
        for content in &written.children {
            self.compare(content, on_path.unwrap_or(node.children.start + position), path);
        }
    }
}
