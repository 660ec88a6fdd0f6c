//! Finds the parts of a type in which serde can change a value depending on its content, such as an `untagged` enum.

use super::graph::{Graph, SlotId};
use crate::codec::model::erased::{Event, Hint};

/// Identifies a part of a type in its [`Ambiguity`].
pub(in crate::codec) type PartId = usize;

/// The containers that lead from the root of a type to its ambiguous parts.
#[derive(Debug, Default)]
pub(in crate::codec) struct Ambiguity {
    root: PartId,
    containers: Vec<Container>,
}

#[derive(Debug)]
struct Container {
    hint: Hint,
    /// With the names of fields and variants.
    children: Vec<(&'static str, PartId)>,
}

impl Ambiguity {
    /// A part that the trace has seen completely, with all of its content.
    pub(in crate::codec) const PLAIN: PartId = 0;
    /// A part whose content is unknown.
    const HIDDEN: PartId = 1;
    const FIRST_CONTAINER: PartId = 2;

    /// Adds a traced type, makes it the root, and returns its id.
    pub(in crate::codec) fn add_type(&mut self, graph: &Graph) -> PartId {
        let is_ambiguous = find_ambiguous_slots(graph);
        let mut ids = vec![Self::PLAIN; graph.slots.len()];
        let mut nodes = Vec::new();

        for slot in (0..ids.len()).filter(|slot| is_ambiguous[*slot]) {
            ids[slot] = match graph.inner_node(slot) {
                Some(node) => {
                    nodes.push(node);
                    Self::FIRST_CONTAINER + self.containers.len() + nodes.len() - 1
                }
                None => Self::HIDDEN,
            };
        }

        for node in nodes {
            let children = match node.hint {
                Hint::Struct(..) | Hint::Enum(..) => {
                    graph.members(node).iter().map(|member| (member.name, ids[member.slot])).collect()
                }
                _ => node.children.clone().map(|child| ("", ids[child])).collect(),
            };
            self.containers.push(Container { hint: node.hint, children });
        }

        self.root = ids[Graph::ROOT];
        self.root
    }

    /// Adds a tuple of known parts, and makes it the root.
    pub(in crate::codec) fn add_tuple(&mut self, parts: &[PartId]) {
        if parts.iter().any(|part| *part != Self::PLAIN) {
            let children = parts.iter().map(|part| ("", *part)).collect();
            self.root = Self::FIRST_CONTAINER + self.containers.len();
            self.containers.push(Container { hint: Hint::Tuple(None, parts.len()), children });
        }
    }

    pub(in crate::codec) fn root(&self) -> PartId {
        self.root
    }

    /// Returns `part` if `event` starts the container that it reads, and otherwise a part with unknown content.
    #[inline]
    pub(in crate::codec) fn open(&self, part: PartId, event: Event<'_>) -> PartId {
        let Some(container) = self.container(part) else { return part };
        match (container.hint, event) {
            (Hint::Option, Event::Some)
            | (Hint::List, Event::List)
            | (Hint::Tuple(..), Event::Tuple)
            | (Hint::Map, Event::Map { has_len: true })
            | (Hint::Struct(..), Event::Struct)
            | (Hint::Enum(..), Event::Variant(..)) => part,
            _ => Self::HIDDEN,
        }
    }

    /// Returns the part of the value at `index` in a container. In a struct or enum, `name` identifies the value.
    #[inline]
    pub(in crate::codec) fn child(&self, part: PartId, index: usize, name: &str) -> PartId {
        let Some(Container { hint, children }) = self.container(part) else { return part };
        let child = match hint {
            Hint::Struct(..) | Hint::Enum(..) => children.iter().find(|(known, _)| *known == name),
            Hint::Tuple(..) => children.get(index),
            _ => children.iter().cycle().nth(index % 2),
        };
        child.map_or(Self::HIDDEN, |(_, part)| *part)
    }

    #[inline]
    fn container(&self, part: PartId) -> Option<&Container> {
        self.containers.get(part.checked_sub(Self::FIRST_CONTAINER)?)
    }
}

/// Returns for each slot whether it is hidden, or contains a hidden one.
fn find_ambiguous_slots(graph: &Graph) -> Vec<bool> {
    let mut is_ambiguous: Vec<_> = (0..graph.slots.len()).map(|slot| graph.is_hidden(slot)).collect();
    let children = |slot: SlotId| graph.nodes_in(slot).flat_map(|node| node.children.clone());

    // Children follow their parents, except where a type is used again.
    loop {
        let mut has_changed = false;
        for slot in (0..is_ambiguous.len()).rev() {
            if !is_ambiguous[slot] && children(slot).any(|child| is_ambiguous[child]) {
                is_ambiguous[slot] = true;
                has_changed = true;
            }
        }
        if !has_changed {
            return is_ambiguous;
        }
    }
}
