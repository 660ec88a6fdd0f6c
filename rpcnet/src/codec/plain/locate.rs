//! Finds the value that has caused an error inside one of serde's buffers. The reader knows only the path to the buffer.

use super::{
    conversions::found,
    lexer::{Mark, POISON, Probe},
    passes::{Pass, Passes},
};
use crate::codec::{
    CodecError,
    check::received::{Kind, Received},
    model::{
        arguments::unknown_name,
        failures::{Failure, Found},
    },
};

/// The number of probes that halve the suspects. If several are left, the error names their container.
const PROBES_MAX: usize = 10;

/// Returns the error of a failed pass with the whole path, or `None` if the reader has found the best path.
pub(super) fn locate(passes: &mut Passes<'_>, received: &Received<'_>, pass: &Pass) -> Option<CodecError> {
    let [error, _] = pass.error.as_ref()?;
    let failure = *pass.failures.recent.front()?;
    let container = received.at_place(pass.observed.last_container)?;

    if let (Failure::Missing(_), Some((place, fields))) = (failure, pass.observed.last_ignored)
        && let Some(value) =
            received.at_place(place).filter(|value| received.parent(*value) == Some(container))
    {
        let misspelled =
            unknown_name("field", received.nodes[received.key_of(value)?].text, fields.iter().copied());
        return Some(passes.error_at(received, value, misspelled));
    }

    let mut search = Search { passes, received, pass };
    let node =
        search.find(failure, container).filter(|node| search.is_hidden(*node) && *node != container)?;
    Some(passes.error_at(received, node, error.clone()))
}

struct Search<'s, 'p> {
    passes: &'s mut Passes<'p>,
    received: &'s Received<'s>,
    pass: &'s Pass,
}

impl Search<'_, '_> {
    fn is_hidden(&self, node: usize) -> bool {
        self.pass.observed.mark(self.received.nodes[node].place()) == Mark::Hidden
    }

    fn find(&mut self, failure: Failure, container: usize) -> Option<usize> {
        let received = self.received;
        let nodes = container..received.end(container);
        nodes.clone().find(|node| self.is_hidden(*node))?;

        match failure {
            Failure::Type(rejected) | Failure::Value(rejected) | Failure::UnknownVariant(rejected, _) => {
                if let Found::String { address } = rejected {
                    return received.at_place(self.pass.observed.place_of_string(address)?);
                }
                let form = |node: usize| self.passes.form(received.nodes[node].place());
                let suspects: Vec<_> =
                    nodes.filter(|node| found(received, *node, form(*node)) == Some(rejected)).collect();
                self.bisect(&suspects, POISON)
            }
            Failure::Missing(name) => {
                let lacks_name = |node: &usize| {
                    received.nodes[*node].kind == Kind::Object
                        && received.members(*node).all(|(key, _)| received.nodes[key].text != name)
                };
                self.bisect(&Vec::from_iter(nodes.filter(lacks_name)), Probe::Insert(name))
            }
            // Usually a type has parsed a string. It is the cause if the error occurs after its start, and before the next member.
            Failure::Custom => {
                let is_string =
                    |node: &usize| received.nodes[*node].kind == Kind::String && self.is_hidden(*node);
                let suspects: Vec<_> = nodes.filter(is_string).collect();
                let node = self.bisect(&suspects, POISON)?;

                let key = received.ancestors(node).find_map(|node| received.key_of(node))?;
                (!self.fails_before(POISON, &[node])? && self.fails_before(Probe::Repeat, &[key])?)
                    .then_some(node)
            }
            Failure::Duplicate(_) | Failure::Unreadable => None,
        }
    }

    /// serde reads the suspects in their order, and stops at the first error.
    fn bisect(&mut self, mut suspects: &[usize], probe: Probe) -> Option<usize> {
        for _ in 0..PROBES_MAX {
            if suspects.len() > 1 {
                let (earlier, later) = suspects.split_at(suspects.len() / 2);
                suspects = if self.fails_before(probe, later)? { earlier } else { later };
            }
        }

        let last = *suspects.last()?;
        self.received.ancestors(suspects[0]).find(|node| last < self.received.end(*node))
    }

    /// Returns whether the error stays the same with a probe at these nodes.
    fn fails_before(&mut self, probe: Probe, nodes: &[usize]) -> Option<bool> {
        let places = nodes.iter().map(|node| self.received.nodes[*node].place());
        Some(self.passes.probe(probe, places).ok()?.error == self.pass.error)
    }
}
