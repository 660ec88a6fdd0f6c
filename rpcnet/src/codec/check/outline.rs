//! Compares a value with the copy that is decoded from its message, so that the sender can reject a value that serde changes.
//!
//! The types need no `PartialEq`: the comparison counts what `Serialize` writes at each path. All elements of a list or map
//! have the same path, so their order does not matter.
//!
//! A `Deserialize` can change content on purpose, such as with `skip_deserializing` or by trimming a string. It then still
//! returns the same types and fields. So only these are compared, unless the caller asks for [`Strictness::Content`].

use std::{
    borrow::Cow,
    collections::BTreeMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use crate::codec::{
    CodecError,
    model::{
        arguments::{ArgumentNames, tuple_depth},
        bulk::Numbers,
        erased::{ErasedSerialize, Event, Scalar, Sink},
    },
};

/// The differences that a comparison rejects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::codec) enum Strictness {
    /// Changed types and fields.
    Types,
    /// Also changed numbers, strings, lengths and variants.
    Content,
}

const ROOT: usize = 0;

/// The maximum number of compared nodes, which take up to 1 KiB each. Each key of a flattened map adds nodes, so a large message
/// could otherwise take hundreds of times its size. All further paths share the node with this index.
const NODES_MAX: usize = 10_000;

/// The paths in both values, as a tree. It receives the sent value as a [`Sink`].
pub(in crate::codec) struct Outline {
    nodes: Vec<Node>,
    /// The open containers, each with the number of its complete values.
    open: Vec<(usize, usize)>,
    /// The parent of the next step.
    current: usize,
    last_entered: usize,
    /// The index into [`Node::totals`].
    side: usize,
    strictness: Strictness,
}

struct Node {
    parent: usize,
    step: Step,
    children: BTreeMap<Step, usize>,
    /// The node that was entered after this one. The elements of a list are alike, so it usually saves the search in `children`.
    successor: usize,
    /// For the sent and the received value.
    totals: [Total; 2],
}

impl Node {
    fn new(parent: usize, step: Step) -> Self {
        Self { parent, step, children: BTreeMap::new(), successor: ROOT, totals: Default::default() }
    }
}

/// The values at one path.
#[derive(Clone, Copy, Default, PartialEq)]
struct Total {
    count: usize,
    /// The part of `count` that `skip_serializing_if` has left out.
    skipped: usize,
    /// The sum of the hashes of scalars, for [`Strictness::Content`].
    hash: u64,
}

/// A part of a path.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    TypeName(&'static str),
    Scalar(Scalar),
    Option,
    List,
    Tuple,
    Map,
    Struct,
    FlattenedStruct,
    Field(Cow<'static, str>),
    Position(usize),
    // The counts of the steps below depend on the content of the value.
    Variant(u32, &'static str),
    Content,
    Key,
    Element,
}

impl Outline {
    pub(in crate::codec) fn new(strictness: Strictness) -> Self {
        Self {
            nodes: vec![Node::new(ROOT, Step::Content)],
            open: Vec::new(),
            current: ROOT,
            last_entered: ROOT,
            side: 0,
            strictness,
        }
    }

    /// Returns an error that names the first difference between the sent value and `received`.
    pub(in crate::codec) fn compare(
        &mut self,
        received: &dyn ErasedSerialize,
        names: ArgumentNames<'_>,
    ) -> Result<(), CodecError> {
        (self.side, self.current) = (1, ROOT);
        received.write_to(self)?;
        self.find_difference().map_or(Ok(()), |node| Err(self.describe_difference(node, names)))
    }

    /// Moves to a child of the current node, and counts a value there.
    fn enter(&mut self, step: Step) -> &mut Total {
        let expected = self.nodes[self.last_entered].successor;
        let node = &self.nodes[expected];
        let is_expected = expected != ROOT && node.parent == self.current && node.step == step;

        self.current = if is_expected { expected } else { self.find_or_add_child(step) };
        self.nodes[self.last_entered].successor = self.current;
        self.last_entered = self.current;

        let total = &mut self.nodes[self.current].totals[self.side];
        total.count += 1;
        total
    }

    fn find_or_add_child(&mut self, step: Step) -> usize {
        let (parent, next) = (self.current, self.nodes.len());
        let child = self.nodes[parent].children.get(&step).copied().unwrap_or(next.min(NODES_MAX));
        if child == next {
            self.nodes[parent].children.insert(step.clone(), next);
            self.nodes.push(Node::new(parent, step));
        }
        child
    }

    fn open(&mut self, step: Step) {
        self.enter(step);
        self.open.push((self.current, 0));
    }

    /// Enters the next element of the innermost container. Returns false if `event` was only the name of a field.
    fn start_element(&mut self, event: Event<'_>) -> bool {
        let Some((_, count)) = self.open.last_mut().filter(|(node, _)| *node == self.current) else {
            return true;
        };
        let step = match (&self.nodes[self.current].step, event) {
            (Step::FlattenedStruct, Event::String(name)) if count.is_multiple_of(2) => {
                *count += 1;
                self.enter(Step::Field(name.to_owned().into()));
                return false;
            }
            (Step::Map | Step::FlattenedStruct, _) if count.is_multiple_of(2) => Step::Key,
            (Step::Map | Step::FlattenedStruct | Step::List, _) => Step::Element,
            (Step::Tuple, _) => Step::Position(*count),
            _ => Step::Content,
        };
        self.enter(step);
        true
    }

    fn end_element(&mut self) {
        if let Some((container, count)) = self.open.last_mut() {
            (self.current, *count) = (*container, *count + 1);
        }
    }

    /// Adds a value that contains no other values.
    fn add(&mut self, step: Step, event: Event<'_>) {
        let hash = match self.strictness {
            Strictness::Types => 0,
            Strictness::Content => BuildHasherDefault::<DefaultHasher>::new().hash_one(format!("{event:?}")),
        };
        let total = self.enter(step);
        total.hash = total.hash.wrapping_add(hash);
        total.skipped += usize::from(matches!(event, Event::SkippedField(_)));
        self.end_element();
    }

    /// Ignores the nodes below an accepted difference, because their counts are not comparable.
    fn find_difference(&self) -> Option<usize> {
        let mut is_equal = vec![true; self.nodes.len()];
        // Parents come before their children.
        for (index, Node { parent, step, totals: [sent, received], .. }) in
            self.nodes.iter().enumerate().take(NODES_MAX)
        {
            is_equal[index] = is_equal[*parent] && sent == received;
            let is_rejected = match step {
                _ if self.strictness == Strictness::Content => sent != received,
                Step::Variant(..) | Step::Content | Step::Key | Step::Element
                    if self.nodes[*parent].step != Step::FlattenedStruct =>
                {
                    false
                }
                _ => sent.count != received.count || sent.skipped > received.skipped,
            };
            if is_equal[*parent] && is_rejected {
                return Some(index);
            }
        }
        None
    }

    fn describe_difference(&self, index: usize, names: ArgumentNames<'_>) -> CodecError {
        const CAUSES: &str = "an `untagged` enum is read as the first variant that matches, and `flatten` assigns fields by their \
                              names; remove the attribute, or make the variants and names distinct";
        let Node { step, totals: [sent, received], .. } = &self.nodes[index];
        let (effect, advice) = match step {
            _ if sent.count == received.count && sent.skipped > received.skipped => (
                "is left out, but its default is another value",
                "make `skip_serializing_if` and `default` match",
            ),
            _ if self.strictness == Strictness::Content => (
                "would arrive changed",
                "give each field and variant its own name, and in a tuple use the same `skip` attributes for both directions",
            ),
            Step::Field(_) | Step::Key if sent.count > received.count => ("would be lost", CAUSES),
            Step::Field(_) | Step::Key => ("would be added", CAUSES),
            Step::Position(_) => ("would be added or lost", "do not leave out elements of a tuple"),
            _ => ("would arrive as another type", CAUSES),
        };
        CodecError::new(format_args!("{} {effect}: {advice}", self.locate(index, names)))
    }

    /// Returns the path of a node, and the name of the innermost type on it.
    fn locate(&self, index: usize, names: ArgumentNames<'_>) -> String {
        let ancestors =
            std::iter::successors(Some(index), |index| (*index != ROOT).then(|| self.nodes[*index].parent));
        let mut names = names.filter(|names| tuple_depth(names.len()) == 1);
        let (mut path, mut type_name) = (String::new(), None);
        for index in Vec::from_iter(ancestors).into_iter().rev() {
            match &self.nodes[index].step {
                Step::TypeName(name) => type_name = Some(name),
                Step::Field(name) => {
                    path += &format!(".{}", name.escape_debug().take(64).collect::<String>());
                }
                Step::Variant(_, name) => path += &format!(".{name}"),
                Step::Position(position) => match names.take().and_then(|names| names.get(*position)) {
                    Some(name) => path += name,
                    None => path += &format!(".{position}"),
                },
                Step::Key => path += "[key]",
                Step::Element => path += "[]",
                _ => {}
            }
        }
        match (path.trim_start_matches('.'), type_name) {
            ("", None) => "the value".to_owned(),
            ("", Some(name)) => format!("`{name}`"),
            (path, None) => format!("`{path}`"),
            (path, Some(name)) => format!("`{path}` in `{name}`"),
        }
    }
}

impl Sink for Outline {
    fn write(&mut self, event: Event<'_>) {
        match event {
            Event::End => {
                self.open.pop();
                self.end_element();
            }
            Event::Field(name) => _ = self.enter(Step::Field(name.into())),
            Event::SkippedField(name) => self.add(Step::Field(name.into()), event),
            _ if !self.start_element(event) => {}
            Event::TypeName(name) => _ = self.enter(Step::TypeName(name)),
            Event::None => self.add(Step::Option, event),
            Event::UnitVariant(index, name) => self.add(Step::Variant(index, name), event),
            Event::Some => self.open(Step::Option),
            Event::List => self.open(Step::List),
            Event::Tuple => self.open(Step::Tuple),
            Event::Map { has_len: true } => self.open(Step::Map),
            Event::Map { has_len: false } => self.open(Step::FlattenedStruct),
            Event::Struct => self.open(Step::Struct),
            Event::Variant(index, name) => self.open(Step::Variant(index, name)),
            _ => self.add(Step::Scalar(event.scalar().expect("all other events are handled above")), event),
        }
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}

/// Writes a value and records it in the same pass, because another thread can change a value behind an `Arc` between two passes.
pub(in crate::codec) struct Tee<'t, W>(pub(in crate::codec) &'t mut W, pub(in crate::codec) &'t mut Outline);

impl<W: Sink> Sink for Tee<'_, W> {
    fn write(&mut self, event: Event<'_>) {
        self.0.write(event);
        self.1.write(event);
    }

    fn write_numbers(&mut self, numbers: Numbers<'_>) {
        self.0.write_numbers(numbers);
        self.1.write_numbers(numbers);
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use serde::{Serialize, Serializer};

    use super::*;

    /// A flattened map with these keys.
    struct Fields(Vec<usize>);

    impl Serialize for Fields {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.collect_map(self.0.iter().map(|key| (key.to_string(), [Some(key)])).filter(|_| true))
        }
    }

    #[test]
    fn the_paths_of_a_large_value_are_limited_and_their_order_does_not_matter() {
        for (first_key, is_equal) in [(0, true), (1, false)] {
            let mut outline = Outline::new(Strictness::Types);
            <dyn ErasedSerialize>::write_to(&Fields((0..NODES_MAX).collect()), &mut outline).unwrap();
            let result = outline.compare(&Fields((first_key..NODES_MAX).rev().collect()), None);
            assert_eq!((result.is_ok(), outline.nodes.len()), (is_equal, NODES_MAX + 1));
        }
    }
}
