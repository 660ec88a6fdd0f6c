//! The JSON of a message as a tree.

use crate::codec::{
    CodecError, NESTING_DEPTH_MAX,
    json::{
        self,
        cursor::{self, Cursor, Scratch},
    },
    model::{hash::hash, position::Position},
};

type Result<T = ()> = std::result::Result<T, CodecError>;

/// A level of a value is at most two levels of JSON: a variant and its struct.
pub(in crate::codec) const DEPTH_MAX: usize = 2 * NESTING_DEPTH_MAX + 2;

/// The number of bytes from which an array of small integers is not split into its elements.
const OPAQUE_BYTES_MIN: usize = 1024;

/// The nodes in the order of the text. The children of an object are its keys and values. The child of a key is its JSON, if it has any.
pub(in crate::codec) struct Received<'t> {
    pub(in crate::codec) nodes: Vec<Node<'t>>,
}

pub(in crate::codec) struct Node<'t> {
    pub(in crate::codec) kind: Kind,
    /// The content of a string or key, or the text of another scalar.
    pub(in crate::codec) text: &'t str,
    /// Equal to the content of the part that a type writes for this node, if the type has changed nothing.
    pub(in crate::codec) content: u64,
    place: u32,
    /// The place of the next token.
    place_after: u32,
    parent: u32,
    /// The index of an element in its array, or the node of a value's key.
    step: u32,
    /// The node after the last descendant.
    end: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::codec) enum Kind {
    Null,
    Bool,
    Number,
    String,
    Key,
    Array,
    Object,
    /// A long array of small integers, or a value so deep that only a `RawValue` accepts it. Neither needs a check.
    Opaque,
}

impl Node<'_> {
    /// Returns the [place](Cursor::place) of the node.
    pub(in crate::codec) fn place(&self) -> usize {
        self.place as usize
    }

    pub(in crate::codec) fn place_after(&self) -> usize {
        self.place_after as usize
    }
}

impl<'t> Received<'t> {
    pub(in crate::codec) const ROOT: usize = 0;

    /// Parses a text whose syntax is valid. `space` gets the strings with escapes.
    pub(in crate::codec) fn parse(text: &'t str, space: &'t mut Vec<u8>) -> Result<Self> {
        u32::try_from(text.len()).map_err(|_| CodecError::new("the JSON is larger than 4 GiB"))?;

        let mut parser = Parser { nodes: Vec::new(), scratch: Scratch::with_keys(space, text), offset: 0 };
        parser.value(&mut Cursor::new(text), Self::ROOT, 0, 0)?;
        Ok(Self { nodes: parser.nodes })
    }

    pub(in crate::codec) fn children(&self, node: usize) -> impl Iterator<Item = usize> + Clone {
        let end = self.end(node);
        let inside = move |child: usize| Some(child).filter(|child| *child < end);
        std::iter::successors(inside(node + 1), move |child| inside(self.end(*child)))
    }

    /// Returns the keys and values of an object.
    pub(in crate::codec) fn members(&self, object: usize) -> impl Iterator<Item = (usize, usize)> + Clone {
        self.children(object).step_by(2).map(|key| (key, self.end(key)))
    }

    /// Returns the [tag](json::TAGS) of an object that stands for another value.
    pub(in crate::codec) fn tag_of(&self, object: usize) -> Option<&'static str> {
        let (key, _) = self.members(object).next()?;
        json::TAGS.into_iter().find(|tag| tag.trim_matches('"') == self.nodes[key].text)
    }

    /// Returns the keys and values of an object, or of the pairs in `{"$map":…}`.
    pub(in crate::codec) fn entries(&self, object: usize) -> Vec<(usize, usize)> {
        let entry = |pair| self.children(pair).next().zip(self.children(pair).nth(1));

        match self.members(object).next() {
            Some((_, pairs)) if self.tag_of(object) == Some(json::MAP_TAG) => {
                self.children(pairs).filter_map(entry).collect()
            }
            _ => self.members(object).collect(),
        }
    }

    pub(in crate::codec) fn end(&self, node: usize) -> usize {
        self.nodes[node].end as usize
    }

    /// Returns `node` and the nodes around it, starting with the innermost.
    pub(in crate::codec) fn ancestors(&self, node: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(Some(node), |node| self.parent(*node))
    }

    pub(in crate::codec) fn parent(&self, node: usize) -> Option<usize> {
        (node != Self::ROOT).then(|| self.nodes[node].parent as usize)
    }

    /// Returns the key of a value in an object, or the node itself if it is a key.
    pub(in crate::codec) fn key_of(&self, node: usize) -> Option<usize> {
        (self.nodes[self.parent(node)?].kind == Kind::Object).then(|| self.nodes[node].step as usize)
    }

    /// Returns the index of an element in its array.
    pub(in crate::codec) fn index_of(&self, element: usize) -> usize {
        self.nodes[element].step as usize
    }

    /// Returns whether a value is `null`, `false`, 0, or has no content.
    pub(in crate::codec) fn is_empty(&self, node: usize) -> bool {
        let Node { kind, text, .. } = self.nodes[node];
        match kind {
            Kind::Array | Kind::Object => self.end(node) == node + 1,
            Kind::String => text.is_empty(),
            _ => matches!(text, "null" | "false" | "0"),
        }
    }

    pub(in crate::codec) fn at_place(&self, place: usize) -> Option<usize> {
        self.nodes.binary_search_by(|node| place.cmp(&node.place())).ok()
    }

    /// Returns the path to a node, for an error.
    pub(in crate::codec) fn positions(&self, node: usize) -> Vec<Position<'t>> {
        let position = |node: usize| match self.nodes[self.parent(node)?].kind {
            Kind::Object => Some(Position::at(Some(self.nodes[self.key_of(node)?].text), 1)),
            Kind::Array => Some(Position::at(None, self.index_of(node) + 1)),
            _ => None,
        };

        let mut positions: Vec<_> = self.ancestors(node).filter_map(position).collect();
        positions.reverse();
        positions
    }
}

struct Parser<'t> {
    nodes: Vec<Node<'t>>,
    scratch: Scratch<'t>,
    /// The [offset](Cursor::offset_in_key) of the places, inside a key.
    offset: usize,
}

impl<'t> Parser<'t> {
    fn push(&mut self, cursor: &Cursor<'t>, parent: usize, step: usize) -> usize {
        let [place, parent, step] = [self.offset + cursor.place(), parent, step].map(|number| number as u32);
        self.nodes.push(Node {
            kind: Kind::Null,
            text: "",
            content: 0,
            place,
            place_after: 0,
            parent,
            step,
            end: 0,
        });
        self.nodes.len() - 1
    }

    fn finish(&mut self, cursor: &Cursor<'t>, node: usize, kind: Kind, text: &'t str, content: u64) -> u64 {
        let (end, place_after) = (self.nodes.len() as u32, (self.offset + cursor.place()) as u32);
        self.nodes[node] = Node { kind, text, content, end, place_after, ..self.nodes[node] };
        content
    }

    /// Returns the content of the value.
    fn value(&mut self, cursor: &mut Cursor<'t>, parent: usize, step: usize, depth: usize) -> Result<u64> {
        let node = self.push(cursor, parent, step);
        let (kind, text) = match cursor.peek() {
            _ if depth > DEPTH_MAX || is_long_integer_array(cursor.rest()) => {
                return cursor.take_value().map(|_| self.finish(cursor, node, Kind::Opaque, "", 0));
            }
            Some(b'[') => return self.array(cursor, node, depth + 1),
            Some(b'{') => return self.object(cursor, node, depth + 1),
            Some(b'"') => (Kind::String, self.string(cursor)?),
            Some(b'n') => {
                return cursor.take_literal().map(|text| self.finish(cursor, node, Kind::Null, text, 0));
            }
            Some(b't' | b'f') => (Kind::Bool, cursor.take_literal()?),
            _ => (Kind::Number, cursor.take_literal()?),
        };
        Ok(self.finish(cursor, node, kind, text, content::text(text.as_bytes())))
    }

    /// A string with a lone surrogate counts as empty. Only a `RawValue` accepts it, or a key whose content is not read as JSON.
    #[inline]
    fn string(&mut self, cursor: &mut Cursor<'t>) -> Result<&'t str> {
        cursor.take_string().map_or(Ok(""), |string| self.scratch.keep(string))
    }

    fn array(&mut self, cursor: &mut Cursor<'t>, node: usize, depth: usize) -> Result<u64> {
        cursor.expect("[")?;
        let (mut sum, mut index) = (0_u64, 0);
        while !cursor.take("]") {
            sum = sum.wrapping_add(self.value(cursor, node, index, depth)?);
            index += 1;
        }
        Ok(self.finish(cursor, node, Kind::Array, "", hash(sum)))
    }

    fn object(&mut self, cursor: &mut Cursor<'t>, node: usize, depth: usize) -> Result<u64> {
        cursor.expect("{")?;
        let mut sum = 0_u64;
        while !cursor.take("}") {
            let key = self.push(cursor, node, self.nodes.len());
            let name = self.key(cursor, key, depth)?;
            sum = sum.wrapping_add(content::member(name, self.value(cursor, node, key, depth)?));
        }
        Ok(self.finish(cursor, node, Kind::Object, "", hash(sum)))
    }

    fn key(&mut self, cursor: &mut Cursor<'t>, node: usize, depth: usize) -> Result<u64> {
        let text = self.string(cursor)?;

        let may_be_json =
            matches!(text.as_bytes(), [b'0'..=b'9' | b'-' | b'[' | b'{', ..] | b"true" | b"false" | b"null");
        if may_be_json && cursor::is_valid(text) {
            let offset = Cursor::offset_in_key(self.nodes[node].place(), text);
            let outer = std::mem::replace(&mut self.offset, offset);
            self.value(&mut Cursor::new(text), node, 0, depth + 1)?;
            self.offset = outer;
        }
        Ok(self.finish(cursor, node, Kind::Key, text, content::text(text.as_bytes())))
    }
}

/// Returns whether a text starts with a long array of integers that a float represents exactly.
fn is_long_integer_array(text: &str) -> bool {
    let Some(rest) = text.as_bytes().strip_prefix(b"[") else { return false };
    let len = rest.iter().take_while(|byte| matches!(byte, b'0'..=b'9' | b'-' | b',' | ..=b' ')).count();

    len >= OPAQUE_BYTES_MIN
        && rest.get(len) == Some(&b']')
        && rest[..len].split(|byte| !byte.is_ascii_digit()).all(|digits| digits.len() <= 15)
}

/// The hashes by which the members of objects and the elements of sets are paired. The order of a collection, members that are `null`,
/// and the way in which a number is written have no effect.
pub(super) mod content {
    use super::hash;

    pub(in crate::codec::check) fn text(text: &[u8]) -> u64 {
        let digits =
            matches!(text, [b'0'..=b'9' | b'-' | b'N' | b'I', ..]).then(|| str::from_utf8(text).ok());
        let number = |digits: &str| digits.parse().map(integer).or_else(|_| digits.parse().map(float)).ok();
        digits.flatten().and_then(number).unwrap_or_else(|| hash(text))
    }

    pub(in crate::codec::check) fn integer(number: i128) -> u64 {
        hash(number)
    }

    pub(in crate::codec::check) fn float(number: f64) -> u64 {
        if number.fract() == 0.0 { integer(number as i128) } else { hash((number as f32).to_bits()) }
    }

    pub(in crate::codec::check) fn member(key: u64, value: u64) -> u64 {
        if value == 0 { 0 } else { hash((key, value)) }
    }
}
