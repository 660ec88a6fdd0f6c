//! The structure of a decoded value, and the pairs of its parts with the nodes of the message.

use std::{any::TypeId, cell::OnceCell, collections::BTreeSet};

use super::received::{Kind, Received, content};
use crate::codec::model::{
    bulk::Numbers,
    erased::{ErasedSerialize, Event, Order, Sink},
    hash::hash,
};

/// The length from which a list of bytes is not split into its elements.
const OPAQUE_LEN_MIN: usize = 1024;

/// The parts in the order in which `Serialize` writes them. As in JSON, the children of an object are its keys and values.
#[derive(Default)]
pub(in crate::codec) struct Decoded {
    pub(in crate::codec) parts: Vec<Part>,
    /// The texts of all names, without separators.
    names: String,
    /// The contents of all tags.
    tags: BTreeSet<u64>,
    /// The step that leads to each part. Few messages need them.
    steps: OnceCell<Vec<Step>>,
}

/// The position of a part in its container.
#[derive(Clone, Copy, Default)]
struct Step {
    container: usize,
    index: usize,
    /// The child before this one, which is the key of a value in an object.
    previous: usize,
}

pub(in crate::codec) struct Part {
    pub(in crate::codec) kind: PartKind,
    /// Identifies the Rust type, and for an object also the variant.
    pub(in crate::codec) identity: u64,
    /// Whether it is an object with a [`PartKind::Tag`].
    pub(in crate::codec) has_tag: bool,
    pub(in crate::codec) content: u64,
    /// The length of [`Decoded::names`] before this part.
    name_start: usize,
    /// The part after the last descendant.
    end: usize,
}

#[derive(Clone, Copy, PartialEq)]
pub(in crate::codec) enum PartKind {
    /// An integer type of Rust itself, which accepts no string.
    Integer,
    Float,
    /// An infinite `f32`.
    Infinity,
    Text,
    Bytes,
    /// The name of a field or variant.
    Name,
    /// The value of `#[serde(tag)]`.
    Tag,
    /// Another scalar, or a field that is left out.
    Other,
    List,
    Set,
    Tuple,
    Struct,
    Map,
    /// A struct with `#[serde(flatten)]`.
    Flattened,
}

impl PartKind {
    fn is_object(self) -> bool {
        matches!(self, Self::Struct | Self::Map | Self::Flattened)
    }
}

impl Decoded {
    /// Records a value. It has no parts if its `Serialize` fails.
    pub(in crate::codec) fn of(value: &dyn ErasedSerialize) -> Self {
        let mut recorder = Recorder::default();
        let is_complete = value.write_with_types_to(&mut recorder).is_ok() && recorder.open.is_empty();
        if is_complete { recorder.decoded } else { Self::default() }
    }

    pub(in crate::codec) fn root(&self) -> Option<usize> {
        (!self.parts.is_empty()).then_some(0)
    }

    /// Returns a hash of the types and variants of all parts. Unlike their content, it does not depend on a default such as the time.
    pub(in crate::codec) fn structure(&self) -> u64 {
        self.parts.iter().map(|part| hash((part.kind as u8, part.identity))).fold(0, u64::wrapping_add)
    }

    fn children(&self, part: usize) -> impl Iterator<Item = usize> + Clone {
        let end = self.parts[part].end;
        let inside = move |child: usize| Some(child).filter(|child| *child < end);
        std::iter::successors(inside(part + 1), move |child| inside(self.parts[*child].end))
    }

    fn keys(&self, object: usize) -> impl Iterator<Item = usize> {
        self.children(object).step_by(2).filter(move |key| self.value_of(*key) < self.parts[object].end)
    }

    pub(in crate::codec) fn value_of(&self, key: usize) -> usize {
        self.parts[key].end
    }

    /// Returns the names of the fields of an object.
    pub(in crate::codec) fn fields(&self, object: usize) -> impl Iterator<Item = &str> {
        let keys = self.keys(object).filter(|key| self.parts[*key].kind == PartKind::Name);
        keys.map(|key| &self.names[self.parts[key].name_start..self.parts[key + 1].name_start])
    }

    /// Identifies the type of an object and its written names, which show the variants of its flattened enums.
    pub(in crate::codec) fn signature(&self, object: usize) -> u64 {
        self.fields(object).fold(self.parts[object].identity, |signature, name| hash((signature, name)))
    }

    /// Returns whether the value of an abridged message has an object with the same signature at the position of `object`.
    pub(in crate::codec) fn has_same_object(&self, abridged: &Self, object: usize) -> bool {
        let steps = self.steps.get_or_init(|| self.list_steps());
        let parts = std::iter::successors(Some(object), |part| Some(steps[*part].container));
        let path: Vec<_> = parts.take_while(|part| *part > 0).map(|part| steps[part]).collect();

        let follow = |container: usize, step: &Step| {
            let kind = Some(abridged.parts[container].kind)
                .filter(|kind| *kind == self.parts[step.container].kind)?;
            let mut children = abridged.children(container);

            if kind.is_object() {
                let is_same = |key: &usize| abridged.parts[*key].content == self.parts[step.previous].content;
                let key = abridged.keys(container).find(is_same).filter(|_| step.index % 2 == 1)?;
                Some(abridged.value_of(key))
            } else if children.clone().nth(1).is_none() {
                // A list that was cut has only the element with the object.
                children.next()
            } else {
                children.nth(step.index).filter(|_| kind != PartKind::Set)
            }
        };

        let found = abridged.root().and_then(|root| path.iter().rev().try_fold(root, follow));
        found.is_some_and(|part| {
            abridged.parts[part].kind.is_object() && abridged.signature(part) == self.signature(object)
        })
    }

    fn list_steps(&self) -> Vec<Step> {
        let mut steps = vec![Step::default(); self.parts.len()];
        for container in 0..self.parts.len() {
            let mut previous = container;
            for (index, child) in self.children(container).enumerate() {
                steps[child] = Step { container, index, previous: std::mem::replace(&mut previous, child) };
            }
        }
        steps
    }

    /// Returns the part for each element of an array. Returns `None` if `part` is not the list that was decoded from it.
    pub(in crate::codec) fn pair_elements(
        &self,
        received: &Received<'_>,
        array: usize,
        part: usize,
    ) -> Option<Vec<Option<usize>>> {
        let (elements, parts) = (received.children(array), self.children(part));
        match self.parts[part].kind {
            PartKind::List | PartKind::Tuple if elements.clone().count() == parts.clone().count() => {
                Some(parts.map(Some).collect())
            }
            PartKind::List | PartKind::Set => {
                let kind_of = |part: usize| (self.parts[part].kind, self.parts[part].identity);
                let is_uniform = parts.clone().all(|other| kind_of(other) == kind_of(part + 1));

                let mut unpaired = self.index(parts);
                let mut pairs: Vec<_> =
                    elements.map(|node| unpaired.take(received.nodes[node].content)).collect();

                // An element has another content if a field has got its default.
                let others =
                    unpaired.0.iter().map(|(_, part)| *part).filter(|part| is_uniform && *part != TAKEN);
                for (pair, other) in pairs.iter_mut().filter(|pair| pair.is_none()).zip(others) {
                    *pair = Some(other);
                }
                Some(pairs)
            }
            _ => None,
        }
    }

    /// Returns the key for each member of an object, and the other keys. Returns `None` if `part` is not the object that was decoded
    /// from these members.
    pub(in crate::codec) fn pair_members(
        &self,
        received: &Received<'_>,
        members: impl Iterator<Item = (usize, usize)>,
        part: usize,
    ) -> Option<(Vec<Option<usize>>, Unpaired)> {
        let mut unpaired = self.parts[part].kind.is_object().then(|| self.index(self.keys(part)))?;
        let mut keys = Vec::with_capacity(unpaired.0.len());

        for (key, value) in members {
            let found = unpaired.take(received.nodes[key].content);
            let found = found.or_else(|| self.take_other_form(received, key, &mut unpaired));

            // A tag that the value does not have anywhere is an alias.
            let sent = &received.nodes[value];
            if let Some(written) = found.map(|key| &self.parts[self.value_of(key)])
                && written.kind == PartKind::Tag
                && (sent.kind != Kind::String
                    || sent.content != written.content && self.tags.contains(&sent.content))
            {
                return None;
            }
            keys.push(found);
        }
        Some((keys, unpaired))
    }

    /// The key of a map can contain JSON, or be written in lower case, as a UUID is.
    fn take_other_form(&self, received: &Received<'_>, key: usize, unpaired: &mut Unpaired) -> Option<usize> {
        if let Some(json) = received.children(key).next() {
            return unpaired.take(received.nodes[json].content);
        }

        let lower_case = content::text(received.nodes[key].text.to_ascii_lowercase().as_bytes());
        let index = unpaired.find(lower_case)?;
        (self.parts[unpaired.0[index].1].kind == PartKind::Text).then(|| unpaired.take(lower_case))?
    }

    fn index(&self, parts: impl Iterator<Item = usize>) -> Unpaired {
        let mut index = Vec::with_capacity(16);
        index.extend(parts.map(|part| (self.parts[part].content, part)));
        index.sort_unstable_by_key(|(content, part)| u128::from(*content) << 64 | *part as u128);
        Unpaired(index)
    }
}

/// Parts with their contents, sorted. Each part is paired once, so that repeated names do not repeat the work.
pub(in crate::codec) struct Unpaired(Vec<(u64, usize)>);

/// Replaces a part that was paired. It is the root, which keeps the order.
const TAKEN: usize = 0;

impl Unpaired {
    #[inline]
    fn find(&self, content: u64) -> Option<usize> {
        let index = self.0.partition_point(|entry| *entry <= (content, TAKEN));
        (self.0.get(index)?.0 == content).then_some(index)
    }

    #[inline]
    fn take(&mut self, content: u64) -> Option<usize> {
        self.find(content).map(|index| std::mem::replace(&mut self.0[index].1, TAKEN))
    }

    pub(in crate::codec) fn take_field(&mut self, name: &str) -> Option<usize> {
        self.take(content::text(name.as_bytes()))
    }

    /// Returns whether each part was paired.
    pub(in crate::codec) fn is_empty(&self) -> bool {
        self.0.iter().all(|(_, part)| *part == TAKEN)
    }

    /// Returns whether a part with this content was paired.
    pub(in crate::codec) fn was_taken(&self, content: u64) -> bool {
        self.0.binary_search(&(content, TAKEN)).is_ok()
    }
}

/// Builds a [`Decoded`].
#[derive(Default)]
struct Recorder {
    decoded: Decoded,
    /// `None` stands for a `Some`, which is not a part.
    open: Vec<Option<Container>>,
    /// The innermost Rust type of the next value.
    next_type: Option<TypeId>,
    /// The identity of the variant whose content is next.
    next_variant: u64,
    next_type_name: &'static str,
    is_set_next: bool,
}

/// An open container.
struct Container {
    part: usize,
    type_name: &'static str,
    /// The number of complete children.
    count: usize,
    last_key: u64,
}

impl Recorder {
    fn container(&mut self) -> Option<&mut Container> {
        self.open.iter_mut().rev().flatten().next()
    }

    fn push(&mut self, kind: PartKind, content: u64) -> usize {
        let variant = std::mem::take(&mut self.next_variant);
        let parts = &mut self.decoded.parts;
        parts.push(Part {
            kind,
            identity: self.next_type.take().map_or(variant, hash),
            has_tag: false,
            content,
            name_start: self.decoded.names.len(),
            end: parts.len() + 1,
        });
        self.next_type_name = "";
        parts.len() - 1
    }

    fn add(&mut self, kind: PartKind, content: u64) {
        let part = self.push(kind, content);
        self.complete(part);
    }

    fn add_name(&mut self, name: &str) {
        self.add(PartKind::Name, content::text(name.as_bytes()));
        self.decoded.names += name;
    }

    fn add_integer(&mut self, number: i128) {
        let integers = [TypeId::of::<u8>, TypeId::of::<u16>, TypeId::of::<u32>, TypeId::of::<u64>]
            .into_iter()
            .chain([TypeId::of::<i8>, TypeId::of::<i16>, TypeId::of::<i32>, TypeId::of::<i64>]);
        let is_primitive = integers.map(|id| id()).any(|id| Some(id) == self.next_type);
        self.add(if is_primitive { PartKind::Integer } else { PartKind::Other }, content::integer(number));
    }

    /// serde writes tags, and the names of flattened fields, as `str`. No field has this type.
    fn add_string(&mut self, text: &str) {
        let is_str = self.next_type == Some(TypeId::of::<str>());
        let position = self.container().map(|container| (container.part, container.count));

        let kind = match position
            .filter(|_| is_str)
            .map(|(part, count)| (self.decoded.parts[part].kind, count))
        {
            Some((kind, count)) if kind.is_object() && count.is_multiple_of(2) => return self.add_name(text),
            Some((PartKind::Struct | PartKind::Map, 1) | (PartKind::Flattened, _)) => PartKind::Tag,
            _ => PartKind::Text,
        };
        self.add(kind, content::text(text.as_bytes()));
    }

    /// An enum with `tag` and `content` is a struct whose first field is an enum of the same name.
    fn add_unit_variant(&mut self, name: &str) {
        let type_name = self.next_type_name;
        let is_tag = self.container().is_some_and(|outer| outer.type_name == type_name && outer.count == 1);
        self.add(if is_tag { PartKind::Tag } else { PartKind::Other }, content::text(name.as_bytes()));
    }

    fn open(&mut self, kind: PartKind) {
        let type_name = if kind == PartKind::Struct { self.next_type_name } else { "" };
        let part = self.push(kind, 0);
        self.open.push(Some(Container { part, type_name, count: 0, last_key: 0 }));
        self.is_set_next = false;
    }

    fn close(&mut self) {
        if let Some(Some(Container { part, .. })) = self.open.pop() {
            let end = self.decoded.parts.len();
            let closed = &mut self.decoded.parts[part];
            (closed.content, closed.end) = (hash(closed.content), end);
            self.complete(part);
        }
    }

    /// Adds a complete part to its container.
    fn complete(&mut self, part: usize) {
        let Part { kind, content, .. } = self.decoded.parts[part];
        let Some(container) = self.open.iter_mut().rev().flatten().next() else { return };
        let outer = &mut self.decoded.parts[container.part];
        container.count += 1;
        if kind == PartKind::Tag {
            outer.has_tag = true;
            self.decoded.tags.insert(content);
        }

        if !outer.kind.is_object() {
            outer.content = outer.content.wrapping_add(content);
        } else if container.count.is_multiple_of(2) {
            outer.content = outer.content.wrapping_add(content::member(container.last_key, content));
        } else {
            container.last_key = content;
        }

        // The names tell the variants of an `untagged` enum apart. Those of a flattened struct depend on its content.
        if kind == PartKind::Tag || kind == PartKind::Name && outer.kind == PartKind::Struct {
            outer.identity = hash((outer.identity, content));
        }
    }
}

impl Sink for Recorder {
    fn write(&mut self, event: Event<'_>) {
        match event {
            Event::Unit | Event::None => self.add(PartKind::Other, 0),
            Event::Bool(value) => {
                self.add(PartKind::Other, content::text(if value { b"true" } else { b"false" }));
            }
            Event::Unsigned { value, .. } => self.add_integer(value.try_into().unwrap_or(i128::MAX)),
            Event::Signed { value, .. } => self.add_integer(value),
            Event::F32(value) if value.is_infinite() => {
                self.add(PartKind::Infinity, content::float(value.into()));
            }
            Event::F32(value) => self.add(PartKind::Float, content::float(value.into())),
            Event::F64(value) => self.add(PartKind::Float, content::float(value)),
            Event::Char(value) => self.add_string(value.encode_utf8(&mut [0; 4])),
            Event::String(value) => self.add_string(value),
            Event::Bytes(value) => self.add(PartKind::Bytes, content::text(value)),
            Event::UnitVariant(_, name) => self.add_unit_variant(name),
            Event::TypeName(name) => self.next_type_name = name,
            Event::Field(name) => self.add_name(name),
            Event::SkippedField(name) => {
                self.add_name(name);
                self.add(PartKind::Other, 0);
            }
            Event::Some => self.open.push(None),
            Event::List => self.open(if self.is_set_next { PartKind::Set } else { PartKind::List }),
            Event::Tuple => self.open(PartKind::Tuple),
            Event::Struct => self.open(PartKind::Struct),
            Event::Map { has_len } => self.open(if has_len { PartKind::Map } else { PartKind::Flattened }),
            Event::Variant(_, name) => {
                self.next_type_name = "";
                let variant = hash((self.next_type, name));
                self.open(PartKind::Struct);
                self.add_name(name);
                self.next_variant = variant;
            }
            Event::End => self.close(),
        }
    }

    fn write_numbers(&mut self, numbers: Numbers<'_>) {
        match numbers {
            Numbers::U8(bytes) if bytes.len() >= OPAQUE_LEN_MIN => self.add(PartKind::Other, 0),
            _ => numbers.for_each_event(|event| self.write(event)),
        }
    }

    fn start_value(&mut self, value_type: TypeId) {
        self.next_type = Some(value_type);
    }

    fn start_collection(&mut self, iterator: &'static str) {
        self.is_set_next = Order::of_iterator(iterator) == Some(Order::Arbitrary);
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}
