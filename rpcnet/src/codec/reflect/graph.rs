//! The parts of a traced type. A recursive type has cycles.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use crate::codec::model::erased::{AnyVisitor, Hint, Scalar};

/// An index into [`Graph::slots`].
pub(crate) type SlotId = usize;

/// The maximum number of slots. A type with more is not sent in bincode.
const SLOTS_MAX: usize = 20_000;

/// The maximum nesting of lists, options, tuples and maps without a struct or enum in between. A recursive type with
/// `#[serde(transparent)]` has no name by which its cycle could be detected.
const UNNAMED_DEPTH_MAX: usize = 16;

/// The parts of a type.
#[derive(Debug, Clone)]
pub(crate) struct Graph {
    pub(crate) slots: Vec<Slot>,
    pub(super) nodes: Vec<Node>,
    /// The nodes of structs and enums, which all their uses share.
    named_nodes: BTreeMap<Hint, usize>,
}

/// A position for a value: the whole message, a field, the content of a variant, or the elements of a list.
#[derive(Debug, Clone, Default)]
pub(crate) struct Slot {
    parent: Option<SlotId>,
    unnamed_depth: usize,
    /// The types that were requested here. There are several if the type depends on another value.
    nodes: Vec<usize>,
    /// The index of the sample value.
    pub(super) choice: usize,
    /// Whether the slot was part of a complete sample.
    pub(super) is_sampled: bool,
    /// Whether a value was accepted here.
    pub(super) has_succeeded: bool,
    /// Whether the search for a sample has ended with an error here.
    pub(super) has_failed: bool,
    /// For a further name of the preceding field: the main name of that field.
    pub(super) duplicate_of: Option<&'static str>,
    /// For a variant: the index and the name that the type writes. The name differs for an alias.
    pub(super) written_as: Option<(u32, &'static str)>,
    /// For a field: whether the type requires it, if this is known.
    pub(crate) is_required: Option<bool>,
    /// For a field: whether a sample did not write it.
    pub(crate) is_omitted: bool,
}

impl Slot {
    pub(super) fn is_unreadable(&self) -> bool {
        self.has_failed && !self.has_succeeded
    }
}

/// A type that was requested.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) hint: Hint,
    /// The slot in which the type was first requested.
    pub(super) slot: SlotId,
    /// The slots of its content. A struct or enum has one per name.
    pub(crate) children: Range<SlotId>,
    /// For an enum: the variant that was completed first. It does not need a value of the same enum.
    pub(super) base_variant: Option<SlotId>,
    /// For a struct or enum: whether it accepts an unknown field or variant.
    pub(crate) accepts_unknown: bool,
}

impl Node {
    /// Returns the names of the fields or variants.
    pub(super) fn names(&self) -> &'static [&'static str] {
        match self.hint {
            Hint::Struct(_, names) | Hint::Enum(_, names) => names,
            _ => &[],
        }
    }
}

/// A field or a variant.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) name: &'static str,
    pub(crate) aliases: Vec<&'static str>,
    pub(crate) slot: SlotId,
}

impl Member {
    pub(super) fn has_name(&self, name: &str) -> bool {
        self.name == name || self.aliases.contains(&name)
    }
}

impl Graph {
    pub(crate) const ROOT: SlotId = 0;

    pub(super) fn new() -> Self {
        Self { slots: vec![Slot::default()], nodes: Vec::new(), named_nodes: BTreeMap::new() }
    }

    /// Returns the type in a slot, or `None` if it is unknown or depends on the value.
    pub(crate) fn node(&self, slot: SlotId) -> Option<&Node> {
        let [node] = self.slots[slot].nodes[..] else { return None };
        let node = &self.nodes[node];
        let is_name = |key: &usize| self.nodes[*key].hint == Hint::Identifier;
        match node.hint {
            Hint::Any(_) | Hint::Ignored | Hint::Identifier => None,
            // A struct with `#[serde(flatten)]`.
            Hint::Map if self.slots[node.children.start].nodes.iter().any(is_name) => None,
            _ => Some(node),
        }
    }

    /// Returns the type in a slot without the newtypes around it, which no codec writes.
    pub(super) fn inner_node(&self, slot: SlotId) -> Option<&Node> {
        let is_newtype = |node: &Node| matches!(node.hint, Hint::Newtype(_));
        let inner = |node: &&Node| if is_newtype(node) { self.node(node.children.start) } else { None };
        std::iter::successors(self.node(slot), inner).take(self.nodes.len()).find(|node| !is_newtype(node))
    }

    /// Returns the fields of a struct or the variants of an enum.
    pub(crate) fn members(&self, node: &Node) -> Vec<Member> {
        let mut members: Vec<Member> = Vec::new();
        // serde lists all names of a member next to each other.
        for (slot, &name) in node.children.clone().zip(node.names()) {
            let Slot { duplicate_of, written_as, .. } = self.slots[slot];
            let main_name = duplicate_of.or(written_as.map(|(_, name)| name)).unwrap_or(name);
            match members.last_mut() {
                Some(last) if duplicate_of.is_some() || last.name == main_name => {
                    last.name = main_name;
                    last.aliases.push(name);
                }
                _ => members.push(Member { name: main_name, aliases: vec![name], slot }),
            }
        }
        members.iter_mut().for_each(|member| member.aliases.retain(|alias| *alias != member.name));
        members
    }

    /// Returns the index of the node for a request in a slot, and adds the node if it is new. Returns `None` at a limit.
    pub(super) fn insert(&mut self, slot: SlotId, hint: &Hint) -> Option<usize> {
        if let Some(node) = self.slots[slot].nodes.iter().find(|node| self.nodes[**node].hint == *hint) {
            return Some(*node);
        }
        let node = self.named_nodes.get(hint).copied().or_else(|| self.add_node(slot, *hint))?;
        self.slots[slot].nodes.push(node);
        Some(node)
    }

    fn add_node(&mut self, slot: SlotId, hint: Hint) -> Option<usize> {
        let count = match hint {
            Hint::Option | Hint::List | Hint::Newtype(_) => 1,
            Hint::Map => 2,
            Hint::Tuple(_, len) => len,
            Hint::Struct(_, names) | Hint::Enum(_, names) => names.len(),
            Hint::Any(_) | Hint::Ignored | Hint::Identifier | Hint::NoContent | Hint::Scalar(_) => 0,
        };
        let is_named = hint.type_key().is_some();
        let unnamed_depth = if is_named { 0 } else { self.slots[slot].unnamed_depth + 1 };
        if count > SLOTS_MAX - self.slots.len() || unnamed_depth > UNNAMED_DEPTH_MAX {
            return None;
        }
        let children = self.slots.len()..self.slots.len() + count;
        self.slots.resize_with(children.end, || Slot {
            parent: Some(slot),
            unnamed_depth,
            ..Slot::default()
        });
        if is_named {
            self.named_nodes.insert(hint, self.nodes.len());
        }
        self.nodes.push(Node { hint, slot, children, base_variant: None, accepts_unknown: false });
        Some(self.nodes.len() - 1)
    }

    /// Returns the slots from the root to `slot`.
    pub(crate) fn path_to(&self, slot: SlotId) -> Vec<SlotId> {
        let mut path: Vec<_> = std::iter::successors(Some(slot), |slot| self.slots[*slot].parent).collect();
        path.reverse();
        path
    }

    pub(super) fn needs_sample(&self, slot: SlotId) -> bool {
        let Slot { is_sampled, duplicate_of, written_as, .. } = self.slots[slot];
        // Only a sample for a variant itself shows how the variant is written.
        duplicate_of.is_none() && (!is_sampled || self.is_variant(slot) && written_as.is_none())
    }

    pub(super) fn is_variant(&self, slot: SlotId) -> bool {
        self.slots[slot]
            .parent
            .and_then(|parent| self.node(parent))
            .is_some_and(|node| matches!(node.hint, Hint::Enum(..)))
    }

    pub(super) fn has_dynamic_parts(&self) -> bool {
        (0..self.slots.len()).any(|slot| !self.slots[slot].nodes.is_empty() && self.node(slot).is_none())
    }

    /// Returns true if a slot can have content that the trace has not seen: it depends on the value, or follows a rejected sample.
    pub(super) fn is_hidden(&self, slot: SlotId) -> bool {
        let is_opaque = |node: &Node| {
            matches!(node.hint, Hint::Any(AnyVisitor::Buffer | AnyVisitor::Unknown) | Hint::Identifier)
        };
        let Slot { nodes, duplicate_of, .. } = &self.slots[slot];
        self.nodes_in(slot).any(is_opaque) || nodes.len() != 1 && duplicate_of.is_none()
    }

    pub(super) fn has_hidden_parts(&self) -> bool {
        (0..self.slots.len()).any(|slot| self.is_hidden(slot))
    }

    /// Returns all types that were requested in a slot.
    pub(crate) fn nodes_in(&self, slot: SlotId) -> impl Iterator<Item = &Node> {
        self.slots[slot].nodes.iter().map(|node| &self.nodes[*node])
    }

    /// Returns true if two fields or variants of a type have the same name. serde then only reads the first one.
    pub(super) fn has_ambiguous_names(&self) -> bool {
        self.nodes.iter().any(|node| BTreeSet::from_iter(node.names()).len() < node.names().len())
    }

    /// Returns the names of the fields of all structs, and whether a sample has left out each one.
    pub(crate) fn fields(&self) -> impl Iterator<Item = (&'static str, bool)> {
        let structs = self.nodes.iter().filter(|node| matches!(node.hint, Hint::Struct(..)));
        structs
            .flat_map(|node| self.members(node))
            .map(|field| (field.name, self.slots[field.slot].is_omitted))
    }

    /// Describes the type. Two types with the same description have the same bytes in bincode, and the same names of fields and
    /// variants. The names of types are left out.
    pub(crate) fn describe(&self) -> String {
        let mut text = String::new();
        self.describe_slot(Self::ROOT, &mut BTreeMap::new(), &mut text);
        text
    }

    /// Appends whether each value is an `Option` that has `depth` tuples around it in `slot`.
    pub(crate) fn find_options(&self, slot: SlotId, depth: usize, are_options: &mut Vec<bool>) {
        match self.inner_node(slot) {
            Some(node) if depth > 0 => {
                for child in node.children.clone() {
                    self.find_options(child, depth - 1, are_options);
                }
            }
            node => are_options.push(node.is_some_and(|node| node.hint == Hint::Option)),
        }
    }

    /// `seen` numbers the containers that were described, by their first slots.
    fn describe_slot(&self, slot: SlotId, seen: &mut BTreeMap<SlotId, usize>, text: &mut String) {
        let Some(node) = self.inner_node(slot) else { return text.push('?') };
        text.push_str(&kind_name(&node.hint));
        if node.children.is_empty() {
            return;
        }
        if let Some(number) = seen.get(&node.children.start) {
            return text.push_str(&format!("#{number}"));
        }
        seen.insert(node.children.start, seen.len());
        text.push('(');
        let members = self.members(node);
        for child in node.children.clone().filter(|child| self.slots[*child].duplicate_of.is_none()) {
            if let Some((index, name)) = self.slots[child].written_as {
                text.push_str(&format!("{index} `{name}` "));
            } else if let Some(field) = members.iter().find(|field| field.slot == child) {
                text.push_str(&format!("`{}` ", field.name));
            }
            self.describe_slot(child, seen, text);
            text.push(',');
        }
        text.push(')');
    }
}

fn kind_name(hint: &Hint) -> String {
    let name = match hint {
        Hint::Scalar(Scalar::Unsigned { bits }) => return format!("u{bits}"),
        Hint::Scalar(Scalar::Signed { bits }) => return format!("i{bits}"),
        Hint::Scalar(Scalar::Unit) | Hint::NoContent => "unit",
        Hint::Scalar(Scalar::Bool) => "bool",
        Hint::Scalar(Scalar::F32) => "f32",
        Hint::Scalar(Scalar::F64) => "f64",
        Hint::Scalar(Scalar::Char) => "char",
        Hint::Scalar(Scalar::String) => "string",
        Hint::Scalar(Scalar::Bytes) => "list(u8,)",
        Hint::Option => "option",
        Hint::List => "list",
        Hint::Map => "map",
        Hint::Tuple(..) => "tuple",
        Hint::Struct(..) => "struct",
        Hint::Enum(..) => "enum",
        Hint::Any(_) | Hint::Ignored | Hint::Identifier | Hint::Newtype(_) => "?",
    };
    name.to_owned()
}
