//! Invents one value of a type, and records what its `Deserialize` requests.

use std::collections::{BTreeMap, VecDeque};

use super::{
    graph::{Graph, SlotId},
    guess::GuessReader,
};
use crate::codec::{
    CodecError,
    model::erased::{Hint, Scalar, Source, Token},
};

// The sample values, in the order in which they are tried. Many types accept only some values.
pub(super) const NUMBERS: [u8; 4] = [1, 0, 10, 100];
const BYTE_LENGTHS: [usize; 9] = [16, 0, 4, 8, 12, 20, 24, 32, 64];
const LIST_LENGTHS: [usize; 5] = [0, 1, 2, 16, 32];
const ANY_VALUES: [Token<'static>; 4] =
    [Token::Unit, Token::Unsigned(1), Token::String("1"), Token::Bool(true)];
pub(super) const STRINGS: [&str; 22] = [
    "1",
    "",
    "sample",
    "USD",
    "US",
    "UTC",
    "Monday",
    "January",
    "2001-01-01T01:01:01Z",
    "2001-01-01T01:01:01",
    "2001-01-01T01:01:01+00:00[UTC]",
    "2001-01-01",
    "01:01:01",
    "PT1S",
    "1s",
    "1.0.0",
    "https://example.com/",
    "user@example.com",
    "01010101-0101-4101-8101-010101010101",
    "127.0.0.1",
    "127.0.0.1:1",
    "::1",
];

/// The values in JSON for the slots that accept no sample.
pub(super) type Guesses = BTreeMap<SlotId, String>;

/// A test of the struct or enum in the target slot.
#[derive(Clone, Copy)]
pub(super) enum Probe<'p> {
    None,
    /// Provides only these fields.
    Fields(&'p [SlotId]),
    /// Provides a field or variant that the type does not have.
    UnknownName,
}

/// The course of one run of a `Deserialize`.
#[derive(Default)]
pub(super) struct Run {
    /// The slots from the root to the target.
    pub(super) path: Vec<SlotId>,
    /// The slots of all values.
    pub(super) slots: Vec<SlotId>,
    /// The slots that have other sample values, each with the number of its values.
    pub(super) choices: Vec<(SlotId, usize)>,
    /// The slots whose values were not accepted yet when the run ended, starting with the outermost.
    pub(super) open_slots: Vec<SlotId>,
    /// The number of requests to each container that was open when the run ended, starting with the outermost. A run that got
    /// further compares as greater.
    pub(super) progress: Vec<usize>,
    /// The field or variant whose name was read last.
    pub(super) last_named: Option<SlotId>,
    pub(super) has_passed_probe: bool,
    /// Whether the run ended directly after the last field of the target.
    pub(super) is_at_target: bool,
}

/// The source of a sample. The sample contains the target slot, and is otherwise as small as possible.
pub(super) struct Sampler<'s> {
    graph: &'s mut Graph,
    guesses: &'s Guesses,
    /// The reader of the last guess in the sample.
    guess: Option<GuessReader<'s>>,
    probe: Probe<'s>,
    is_human_readable: bool,
    values_max: usize,
    containers: Vec<Container>,
    run: Run,
}

/// An open container.
struct Container {
    node: usize,
    steps: VecDeque<Step>,
    requests: usize,
    /// The slot whose value is being read.
    current: Option<SlotId>,
    is_on_path: bool,
}

/// A part of the content of a container.
enum Step {
    Name(&'static str, Option<SlotId>),
    Value(SlotId),
    /// The value after the name of [`Probe::UnknownName`].
    UnknownValue,
}

pub(super) fn too_many_parts() -> CodecError {
    CodecError::new("the type has too many parts")
}

impl<'s> Sampler<'s> {
    pub(super) fn new(
        graph: &'s mut Graph,
        guesses: &'s Guesses,
        target: SlotId,
        probe: Probe<'s>,
        is_human_readable: bool,
        values_max: usize,
    ) -> Self {
        let run = Run { path: graph.path_to(target), ..Run::default() };
        Self {
            graph,
            guesses,
            guess: None,
            probe,
            is_human_readable,
            values_max,
            containers: Vec::new(),
            run,
        }
    }

    pub(super) fn finish(self) -> Run {
        Run {
            open_slots: self.containers.iter().filter_map(|container| container.current).collect(),
            // The end of a container is further than any position in it.
            progress: self
                .containers
                .iter()
                .map(|container| container.requests)
                .chain([usize::MAX])
                .collect(),
            is_at_target: self.is_in_target()
                && self.containers.last().is_some_and(|last| last.current.is_none()),
            ..self.run
        }
    }

    fn is_in_target(&self) -> bool {
        self.containers.len() == self.run.path.len()
            && self.containers.last().is_some_and(|last| last.is_on_path)
    }

    /// Records a request to the innermost container, which shows that its previous value was accepted.
    fn continue_container(&mut self) -> Option<&mut Container> {
        let container = self.containers.last_mut()?;
        container.requests += 1;
        if let Some(slot) = container.current.take() {
            self.graph.slots[slot].has_succeeded = true;
        }
        Some(container)
    }

    fn pick<T: Copy>(&mut self, slot: SlotId, values: &[T]) -> T {
        self.run.choices.push((slot, values.len()));
        values[self.graph.slots[slot].choice % values.len()]
    }

    fn read_value(&mut self, slot: SlotId, hint: &Hint) -> Result<Token<'s>, CodecError> {
        self.run.slots.push(slot);
        if let Some(container) = self.containers.last_mut() {
            container.current = Some(slot);
        }
        let node = self.graph.insert(slot, hint).filter(|_| self.run.slots.len() <= self.values_max);
        let node = node.ok_or_else(too_many_parts)?;

        if let Some(text) = self.guesses.get(&slot)
            && !self.examines_content(slot)
        {
            return self.guess.insert(GuessReader::new(text)).read(hint);
        }

        Ok(match hint {
            Hint::Any(_) => self.pick(slot, &ANY_VALUES),
            Hint::Ignored | Hint::NoContent | Hint::Scalar(Scalar::Unit) => Token::Unit,
            Hint::Identifier | Hint::Scalar(Scalar::Char) => Token::String("a"),
            Hint::Scalar(Scalar::Bool) => Token::Bool(self.pick(slot, &[true, false])),
            Hint::Scalar(Scalar::F32 | Scalar::F64) => Token::Float(self.pick(slot, &NUMBERS).into()),
            Hint::Scalar(Scalar::String) => Token::String(self.pick(slot, &STRINGS)),
            Hint::Scalar(Scalar::Bytes) => Token::Bytes(&[1; 64][..self.pick(slot, &BYTE_LENGTHS)]),
            Hint::Scalar(_) => Token::Unsigned(self.pick(slot, &NUMBERS).into()),
            _ => self.open(slot, node),
        })
    }

    /// Returns whether the next value, in `slot`, is on the path to the target.
    fn is_on_path(&self, slot: SlotId) -> bool {
        self.run.path.get(self.containers.len()) == Some(&slot)
            && self.containers.last().is_none_or(|outer| outer.is_on_path)
    }

    /// Returns whether the next value, in `slot`, contains the target or is probed.
    fn examines_content(&self, slot: SlotId) -> bool {
        self.is_on_path(slot) && (self.run.path.last() != Some(&slot) || !matches!(self.probe, Probe::None))
    }

    fn open_guess(&mut self) -> Option<&mut GuessReader<'s>> {
        self.guess.as_mut().filter(|guess| guess.is_in_container())
    }

    fn open(&mut self, slot: SlotId, node: usize) -> Token<'static> {
        let (depth, path) = (self.containers.len(), &self.run.path);
        let (hint, children) = (self.graph.nodes[node].hint, self.graph.nodes[node].children.clone());
        let is_on_path = self.is_on_path(slot);
        let next_on_path =
            path.get(depth + 1).copied().filter(|child| is_on_path && children.contains(child));
        let probe = if is_on_path && depth + 1 == path.len() { self.probe } else { Probe::None };
        let values =
            |count| std::iter::repeat_n(children.clone(), count).flatten().map(Step::Value).collect();
        let len_min = usize::from(next_on_path.is_some());
        let (token, steps) = match (hint, probe) {
            (Hint::Option, _) if self.pick(slot, &[0, 1]).max(len_min) == 0 => return Token::Unit,
            (Hint::Option | Hint::Newtype(_), _) => (Token::Wrapper, values(1)),
            (Hint::Tuple(..), _) => (Token::List, values(1)),
            (Hint::List, _) => (Token::List, values(self.pick(slot, &LIST_LENGTHS).max(len_min))),
            (Hint::Map, _) => (Token::Map, values(self.pick(slot, &[0, 1]).max(len_min))),
            (_, Probe::UnknownName) => (Token::Map, [Step::Name("\0", None), Step::UnknownValue].into()),
            (Hint::Struct(..), Probe::Fields(fields)) => (Token::Map, self.named_steps(node, fields)),
            (Hint::Struct(..), _) => {
                (Token::Map, self.named_steps(node, &self.order_fields(node, next_on_path)))
            }
            _ => {
                let variant = next_on_path.or_else(|| self.pick_variant(node));
                (Token::Map, self.named_steps(node, variant.as_slice()))
            }
        };
        self.containers.push(Container { node, steps, requests: 0, current: None, is_on_path });
        token
    }

    fn named_steps(&self, node: usize, slots: &[SlotId]) -> VecDeque<Step> {
        let node = &self.graph.nodes[node];
        let steps = |slot: &SlotId| {
            [Step::Name(node.names()[slot - node.children.start], Some(*slot)), Step::Value(*slot)]
        };
        slots.iter().filter(|slot| node.children.contains(slot)).flat_map(steps).collect()
    }

    /// Starts with the field that leads to the target. It is then reached even if another field accepts no sample.
    fn order_fields(&self, node: usize, first: Option<SlotId>) -> Vec<SlotId> {
        let fields = &self.graph.nodes[node].children;
        let first = first.unwrap_or(fields.start);
        let rotated = (first..fields.end).chain(fields.start..first);
        rotated.filter(|field| self.graph.slots[*field].duplicate_of.is_none()).collect()
    }

    /// Picks another variant at each level of a recursive enum, until one of them ends the recursion.
    fn pick_variant(&self, node: usize) -> Option<SlotId> {
        let variants = self.graph.nodes[node].children.clone();
        let readable = variants.filter(|variant| !self.graph.slots[*variant].is_unreadable());
        let level = self.containers.iter().filter(|container| container.node == node).count();
        self.graph.nodes[node].base_variant.or_else(|| readable.cycle().nth(level))
    }
}

impl<'s> Source<'s> for Sampler<'s> {
    fn read(&mut self, hint: &Hint) -> Result<Token<'s>, CodecError> {
        if let Some(guess) = self.open_guess() {
            return guess.read(hint);
        }

        let Some(container) = self.continue_container() else { return self.read_value(Graph::ROOT, hint) };
        match container.steps.pop_front() {
            Some(Step::Value(slot)) => self.read_value(slot, hint),
            Some(Step::Name(name, slot)) => {
                self.run.last_named = slot;
                Ok(Token::String(name))
            }
            step => {
                self.run.has_passed_probe |= step.is_some();
                Err(CodecError::new("the sample has no further value"))
            }
        }
    }

    fn advance(&mut self) -> Result<bool, CodecError> {
        if let Some(guess) = self.open_guess() {
            return guess.advance();
        }

        Ok(self.continue_container().is_some_and(|container| !container.steps.is_empty()))
    }

    fn close(&mut self) -> Result<(), CodecError> {
        if let Some(guess) = self.open_guess() {
            return guess.close();
        }

        self.run.has_passed_probe |= self.is_in_target();
        if let Some(Container { node, current: Some(slot), .. }) = self.containers.pop() {
            self.graph.slots[slot].has_succeeded = true;
            self.graph.nodes[node].base_variant.get_or_insert(slot);
        }
        Ok(())
    }

    fn has_indices(&self) -> bool {
        true
    }

    fn is_human_readable(&self) -> bool {
        self.is_human_readable
    }
}
