//! Finds values that a type accepts at one position inside a slot of its trace.

use serde_json::{Map, Value};

use super::written::{Kind, Step, Written};
use crate::codec::{
    erased::Hint,
    reflect::{FieldError, Graph, SlotId, Trace, guess, recorded::Recorder},
};

/// The maximum number of samples for one slot.
const SAMPLES_MAX: usize = 100_000;

pub(super) type Members = Map<String, Value>;

/// A position in the JSON of a slot.
#[derive(Default)]
pub(super) struct Hole {
    before: String,
    after: String,
    /// The path to the same position in the written value.
    steps: Vec<Step>,
}

impl Hole {
    pub(super) fn depth(&self) -> usize {
        self.steps.len()
    }

    pub(super) fn inner(&self, before: &str, after: &str, step: Step) -> Self {
        let steps = [&self.steps[..], &[step]].concat();
        Self { before: [&self.before, before].concat(), after: [after, &self.after].concat(), steps }
    }

    pub(super) fn member(&self, object: &Members, name: &str) -> Self {
        let member = |(name, value): (&String, &Value)| format!("{}:{value},", Value::from(&**name));
        let others = String::from_iter(object.iter().filter(|(other, _)| *other != name).map(member));
        self.inner(&format!("{{{others}{}:", Value::from(name)), "}", Step::Name(name.to_owned()))
    }

    pub(super) fn element(&self, tuple: &[Value], index: usize) -> Self {
        let before = String::from_iter(tuple[..index].iter().map(|element| format!("{element},")));
        let after = String::from_iter(tuple[index + 1..].iter().map(|element| format!(",{element}")));
        self.inner(&format!("[{before}"), &format!("{after}]"), Step::Index(index))
    }

    /// Returns the position of the value in a map, or of the content of a variant. `index` is that of the written child.
    pub(super) fn entry(&self, key: &Value, index: usize) -> Self {
        self.inner(&format!(r#"{{"$map":[[{key},"#), "]]}", Step::Index(index))
    }
}

/// A value that was accepted.
pub(super) struct Example {
    pub(super) sent: Value,
    pub(super) written: Written,
}

/// The conditions for an object in [`Examples::find`].
pub(super) struct Wanted<'w> {
    /// Members that it has besides the guessed ones.
    pub(super) members: &'w Members,
    /// The error that the guesses correct, counted from the last. An `untagged` enum has one per variant.
    pub(super) error: Option<usize>,
    pub(super) test: &'w dyn Fn(&Written) -> bool,
}

pub(super) struct Examples {
    trace: Trace,
    slot: SlotId,
    /// The path to the slot in a written sample.
    steps: Vec<Step>,
    samples_left: usize,
}

impl Examples {
    pub(super) fn new(trace: &Trace, slot: SlotId) -> Self {
        let path = trace.graph.path_to(slot);
        let steps = path.windows(2).filter_map(|slots| step(&trace.graph, slots[0], slots[1])).collect();
        Self { trace: trace.clone(), slot, steps, samples_left: SAMPLES_MAX }
    }

    /// Returns the value that the type writes for `sent`, and its errors, starting with the last.
    pub(super) fn read(&mut self, hole: &Hole, sent: &Value) -> (Option<Written>, Vec<Option<FieldError>>) {
        let Some(samples_left) = self.samples_left.checked_sub(1) else { return (None, Vec::new()) };
        self.samples_left = samples_left;

        let mut recorder = Recorder::new(true);
        let errors =
            self.trace.write_guess(self.slot, format!("{}{sent}{}", hole.before, hole.after), &mut recorder);
        let written = recorder
            .result
            .map(Written::from)
            .and_then(|root| self.steps.iter().chain(&hole.steps).try_fold(root, Written::into_child));
        (written, errors)
    }

    pub(super) fn kind_of(&mut self, hole: &Hole, sent: &Value) -> Option<Kind> {
        self.read(hole, sent).0.map(|written| written.kind)
    }

    /// Returns a value that is neither `None` nor left out.
    pub(super) fn find(&mut self, hole: &Hole, wanted: Option<&Wanted<'_>>) -> Option<Example> {
        let mut found = None;
        guess::find(&mut |guess| {
            let mut sent: Value = serde_json::from_str(guess).map_err(|_| None)?;
            if let Some(wanted) = wanted {
                sent.as_object_mut().ok_or(None)?.extend(wanted.members.clone());
            }

            // In a buffer, a struct also accepts an array.
            let (written, errors) = self.read(hole, &sent);
            let is_found = |written: &Written| match written.kind {
                Kind::None | Kind::Skipped => false,
                Kind::Object => sent.is_object() && wanted.is_none_or(|wanted| (wanted.test)(written)),
                _ => wanted.is_none(),
            };
            found = written.filter(is_found).map(|written| Example { sent, written });

            match wanted.and_then(|wanted| wanted.error) {
                _ if found.is_some() => Ok(()),
                Some(index) => Err(errors.get(index).copied().flatten()),
                None => Err(errors.into_iter().flatten().next()),
            }
        });
        found
    }
}

fn step(graph: &Graph, parent: SlotId, child: SlotId) -> Option<Step> {
    let node = graph.nodes_in(parent).find(|node| node.children.contains(&child))?;
    let member = graph.members(node).into_iter().find(|member| member.slot == child);
    match node.hint {
        Hint::Option | Hint::Newtype(_) => None,
        _ => {
            Some(member.map_or(Step::Index(child - node.children.start), |member| {
                Step::Name(member.name.to_owned())
            }))
        }
    }
}
