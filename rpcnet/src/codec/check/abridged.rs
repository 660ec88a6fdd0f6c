//! Shortens a message for a question about one of its nodes, so that the question does not cost a pass over all its bytes.
//!
//! Each long list or map keeps only the element with the node, or else its first one. A long string becomes a short one. The type can
//! reject the result, or read it as another variant, so the caller must decode it once without its change.

use std::iter::repeat_n;

use super::received::{Kind, Received};

/// The number of children up to which a container can be a struct, a tuple or an array of fixed length.
const CHILDREN_MAX: usize = 32;

/// The same for an array of containers.
const CONTAINERS_MAX: usize = 4;

const STRING_BYTES_MAX: usize = 256;

/// The text between two [places](crate::codec::json::cursor::Cursor::place), and its replacement.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::codec) struct Edit<'e> {
    pub(in crate::codec) from: usize,
    pub(in crate::codec) to: usize,
    pub(in crate::codec) text: &'e str,
}

impl<'e> Edit<'e> {
    pub(in crate::codec) fn insert(place: usize, text: &'e str) -> Self {
        Self { from: place, to: place, text }
    }

    /// Applies edits that are in the order of the text.
    pub(in crate::codec) fn apply(text: &str, edits: impl IntoIterator<Item = Self>) -> String {
        let (mut edited, mut start) = (String::new(), 0);
        for edit in edits {
            edited.extend([&text[start..text.len() - edit.from], edit.text]);
            start = text.len() - edit.to;
        }
        edited + &text[start..]
    }
}

/// The cuts that shorten a message. The default has none.
#[derive(Default, PartialEq)]
pub(in crate::codec) struct Abridged {
    /// In the order of the text.
    cuts: Vec<Edit<'static>>,
    /// The number of bytes that each cut and the later ones remove.
    removed: Vec<isize>,
}

impl Abridged {
    /// Cuts the nodes that `may_cut` allows. Returns `None` unless that removes half of the message.
    pub(in crate::codec) fn around(
        received: &Received<'_>,
        node: usize,
        may_cut: &dyn Fn(usize) -> bool,
    ) -> Option<Self> {
        let mut abridged = Self::default();
        abridged.visit(received, Received::ROOT, &Vec::from_iter(received.ancestors(node)), may_cut);

        let mut sum = 0;
        let add = |cut: &Edit<'_>| {
            sum += (cut.from - cut.to) as isize - cut.text.len() as isize;
            sum
        };
        abridged.removed = abridged.cuts.iter().rev().map(add).collect();
        abridged.removed.reverse();

        let len = received.nodes[Received::ROOT].place();
        (abridged.place_of(len) <= len / 2).then_some(abridged)
    }

    pub(in crate::codec) fn text(&self, whole: &str) -> String {
        Edit::apply(whole, self.cuts.iter().copied())
    }

    /// Converts a place of the whole message that is not inside a cut.
    pub(in crate::codec) fn place_of(&self, place: usize) -> usize {
        let next = self.cuts.partition_point(|cut| cut.from > place);
        place.saturating_add_signed(-self.removed.get(next).unwrap_or(&0))
    }

    /// Converts a table with an entry per place of the whole message. The places of replacements get `filler`.
    pub(in crate::codec) fn table<T: Copy>(&self, whole: &[T], filler: T) -> Vec<T> {
        let (mut table, mut start) = (Vec::new(), 0);
        for cut in self.cuts.iter().rev() {
            table.extend(whole.get(start..=cut.to).unwrap_or_default());
            table.extend(repeat_n(filler, cut.text.len()));
            start = cut.from + 1;
        }
        table.extend(whole.get(start..).unwrap_or_default());
        table
    }

    /// `path` leads from the kept node to `node`, or is empty if `node` does not contain it.
    fn visit(
        &mut self,
        received: &Received<'_>,
        node: usize,
        path: &[usize],
        may_cut: &dyn Fn(usize) -> bool,
    ) {
        let nodes = &received.nodes;
        let (from, to) = (nodes[node].place(), nodes[node].place_after());
        let inner = path.split_last().map_or(path, |(_, inner)| inner);

        let kind = nodes[node].kind;
        if !matches!(kind, Kind::Array | Kind::Object) {
            let text = if kind == Kind::String { r#""AAAA","# } else { "[0]," };
            let is_long = matches!(kind, Kind::String | Kind::Opaque) && from - to > STRING_BYTES_MAX;
            return self.cuts.extend((is_long && path.is_empty() && may_cut(node)).then_some(Edit {
                from,
                to,
                text,
            }));
        }

        // The other members can select the code that reads the kept one.
        let is_cut = is_long(received, node) && may_cut(node) && (kind == Kind::Array || inner.len() != 1);
        let mut kept = node + 1..received.end(node);
        if is_cut {
            let child = inner.last().copied().unwrap_or(node + 1);
            let first = received.key_of(child).unwrap_or(child);
            kept = first..received.end(if kind == Kind::Object { received.end(first) } else { first });
            self.cuts.push(Edit { from: nodes[node + 1].place(), to: nodes[first].place(), text: "" });
        }

        let mut child = kept.start;
        while child < kept.end {
            self.visit(received, child, if inner.last() == Some(&child) { inner } else { &[] }, may_cut);
            child = received.end(child);
        }

        if child < received.end(node) {
            let text = if kind == Kind::Array { "]," } else { "}," };
            self.cuts.push(Edit { from: nodes[child].place(), to, text });
        }
    }
}

fn is_long(received: &Received<'_>, container: usize) -> bool {
    let mut children = received.children(container);
    let first = children.next().map(|first| received.nodes[first].kind);

    let count_max = match first {
        Some(Kind::Key) => 2 * CHILDREN_MAX,
        // The root is usually the tuple of the arguments.
        Some(Kind::Array | Kind::Object) if container != Received::ROOT => CONTAINERS_MAX,
        _ => CHILDREN_MAX,
    };
    children.nth(count_max - 1).is_some()
}
