//! Finds the structure of a type by running its `Deserialize` on invented values, as the crate serde-reflection does.
//!
//! A `Deserialize` requests what it needs: a struct with these fields, a 32-bit number, one of these variants. The trace records
//! the requests in a [`Graph`]. Each *sample* is a small value that contains one part of the type that no earlier sample had.
//! Each sample is also serialized, to compare what the type writes with what it reads.
//!
//! This needs no derive, and works for the types of other crates. A JSON Schema would not be sufficient:
//! different layouts in bincode can have the same one.

mod ambiguity;
#[cfg(feature = "schemars")]
mod examples;
mod formats;
mod graph;
pub(crate) mod guess;
pub(crate) mod recorded;
mod sampler;
mod written;

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
};

use bytes::BytesMut;
use serde::{Serialize, de::DeserializeOwned};

pub(super) use self::ambiguity::{Ambiguity, PartId};
#[cfg(feature = "schemars")]
pub(crate) use self::examples::{Rejection, format_examples};
pub(crate) use self::graph::{Graph, Member, Node, SlotId};
use self::{
    recorded::Recorded,
    sampler::{Guesses, Probe, Run, Sampler},
    written::Mismatch,
};
pub(crate) use super::model::failures::FieldError;
use super::{
    CodecError,
    any_value::{AnyValue, BoxedValue, ReadBoxed, decode_boxed, read_boxed},
    bincode::encoder::{Encoder, Shape, ShapeCheck},
    check::outline::{Outline, Strictness},
    json,
    model::{
        erased::{ErasedDeserializer, ErasedSerialize, Hint, Sink},
        failures::Failures,
    },
};

/// The maximum number of values in all samples of a type. It limits a trace to a fraction of a second.
const VALUES_MAX: usize = 1_000_000;

/// The number of values before an error for which a trace tries other samples.
const SUSPECTS_MAX: usize = 8;

/// A type that can be traced.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Traceable {
    pub(crate) name: fn() -> &'static str,
    pub(super) deserialize: ReadBoxed,
    pub(super) decode_bincode: fn(&[u8]) -> SampleResult,
}

impl Traceable {
    pub(crate) const fn of<T: Serialize + DeserializeOwned + 'static>() -> Self {
        Self {
            name: std::any::type_name::<T>,
            deserialize: read_boxed::<T>,
            decode_bincode: decode_boxed::<T>,
        }
    }
}

type SampleResult = Result<BoxedValue, CodecError>;

/// The structure of a type.
#[derive(Clone)]
pub(crate) struct Trace {
    traced: Traceable,
    is_human_readable: bool,
    values_left: usize,
    guesses: Guesses,
    pub(crate) graph: Graph,
    /// The shapes in the samples.
    pub(super) shapes: Vec<Shape>,
    /// The first reason why bincode may change a value of the type.
    pub(super) json_reason: Option<String>,
    /// The reason why JSON would lose a field too.
    pub(super) rejection: Option<String>,
    /// Present if JSON can change some values of the type, so that the sender must check each one.
    pub(super) check: Option<Strictness>,
    /// Whether a sample has written a map or a set.
    pub(super) has_unordered_parts: bool,
    /// Whether a sample was written without a value that it was read with.
    pub(super) hides_values: bool,
}

impl Trace {
    /// Traces the form that a type has in bincode.
    pub(crate) fn binary(traced: Traceable) -> Self {
        Self::new(traced, false)
    }

    /// Traces the form that a type has in JSON. Also finds out which fields it requires and whether it accepts unknown names, and
    /// reaches the parts behind a value that the type rejects.
    pub(crate) fn human_readable(traced: Traceable) -> Self {
        let mut trace = Self::new(traced, true);
        trace.probe_all();

        // Guesses come last, because a panic ends the trace. `binary` has none: they would change the fingerprints of methods.
        let mut tried = BTreeSet::new();
        while trace.guess_values(&mut tried) {
            trace.explore_all();
            trace.probe_all();
        }
        trace
    }

    fn new(traced: Traceable, is_human_readable: bool) -> Self {
        let (graph, shapes) = (Graph::new(), Vec::new());
        let mut trace = Self {
            traced,
            is_human_readable,
            values_left: VALUES_MAX,
            guesses: Guesses::new(),
            graph,
            shapes,
            json_reason: None,
            rejection: None,
            check: None,
            has_unordered_parts: false,
            hides_values: false,
        };
        trace.explore_all();
        if trace.graph.has_dynamic_parts() {
            let reason = "its structure depends on the value, as with `untagged`, `tag`, `flatten` and `serde_json::Value`";
            trace.json_reason = Some(reason.to_owned());
        }
        if trace.graph.has_ambiguous_names() {
            trace.json_reason = Some("two fields or variants have the same name".to_owned());
            trace.check = Some(Strictness::Content);
        }
        trace.check = trace.check.max(trace.graph.has_hidden_parts().then_some(Strictness::Types));
        trace
    }

    fn explore_all(&mut self) {
        let mut slot = Graph::ROOT;
        // Samples add further slots.
        while slot < self.graph.slots.len() {
            if self.graph.needs_sample(slot) {
                self.explore(slot);
            }
            slot += 1;
        }
    }

    /// Finds the required fields of each struct, and whether structs and enums accept unknown names.
    fn probe_all(&mut self) {
        for node in 0..self.graph.nodes.len() {
            let Node { hint, slot, .. } = self.graph.nodes[node];
            if matches!(hint, Hint::Struct(..) | Hint::Enum(..)) {
                let (_, run) = self.run(slot, Probe::UnknownName);
                self.graph.nodes[node].accepts_unknown |= run.has_passed_probe;
            }
            if matches!(hint, Hint::Struct(..)) {
                self.find_required_fields(node);
            }
        }
    }

    /// Guesses values for the slots in which a sample has failed, and adds them to `tried`. Returns whether it has found one.
    fn guess_values(&mut self, tried: &mut BTreeSet<SlotId>) -> bool {
        let mut slots: Vec<_> = (0..self.graph.slots.len())
            .rev()
            .filter(|slot| self.graph.slots[*slot].has_failed && !tried.contains(slot))
            .collect();
        // A type of known structure usually fails only because of its content, so it comes last.
        slots.sort_by_key(|slot| self.graph.node(*slot).is_some());

        let known = self.guesses.len();
        for slot in slots {
            // The slot accepts its value by now, or an earlier one must be guessed first.
            if !self.find_sample(slot).1.open_slots.contains(&slot) {
                continue;
            }

            tried.insert(slot);
            let found = guess::find(&mut |text| {
                self.guesses.insert(slot, text.to_owned());
                self.test_slot(slot)
            });
            if found.is_none() {
                self.guesses.remove(&slot);
            }
        }
        self.guesses.len() > known
    }

    /// Tests whether `slot` accepts its value. The values after it do not matter.
    fn test_slot(&mut self, slot: SlotId) -> Result<(), Option<FieldError>> {
        let ((_, run), failures) = Failures::observe(|| self.run(slot, Probe::None));
        let is_accepted = run.slots.contains(&slot) && !run.open_slots.contains(&slot);
        if is_accepted { Ok(()) } else { Err(failures.last_field_error()) }
    }

    /// Writes a sample with this JSON in `slot` to `sink`, if the type accepts it. Returns its errors, starting with the last.
    pub(crate) fn write_guess(
        &mut self,
        slot: SlotId,
        text: String,
        sink: &mut dyn Sink,
    ) -> Vec<Option<FieldError>> {
        let earlier = self.guesses.insert(slot, text);
        let ((sample, _), failures) = Failures::observe(|| self.run(slot, Probe::None));
        self.guesses.remove(&slot);
        self.guesses.extend(earlier.map(|text| (slot, text)));

        if let Ok(sample) = sample {
            sink.start_value((*sample).value_type());
            let _ = self.catch_panic(|_| <dyn ErasedSerialize>::write_with_types_to(&*sample, sink));
        }
        failures.recent.iter().map(|failure| failure.field_error()).collect()
    }

    /// Creates and checks a sample that contains `target`.
    fn explore(&mut self, target: SlotId) {
        let result = match self.find_sample(target) {
            (Ok(sample), run) => {
                run.slots.iter().for_each(|slot| self.graph.slots[*slot].is_sampled = true);
                self.catch_panic(|trace| trace.check_sample(&*sample, &run))
            }
            (Err(error), run) => {
                run.open_slots.iter().for_each(|slot| self.graph.slots[*slot].has_failed = true);
                Err(CodecError::new(format_args!(
                    "its `Deserialize` accepts none of the sample values: {error}"
                )))
            }
        };
        if let Err(error) = result {
            self.json_reason.get_or_insert_with(|| error.to_string());
        } else if self.graph.needs_sample(target) {
            self.json_reason
                .get_or_insert_with(|| "its `Deserialize` does not read all of its parts".to_owned());
        }
    }

    /// Repeats a run for as long as it gets further.
    fn find_sample(&mut self, target: SlotId) -> (SampleResult, Run) {
        loop {
            let (result, run) = self.run(target, Probe::None);
            let Err(error) = &result else { return (result, run) };
            if let (Some(FieldError::Duplicate(field)), Some(slot)) = (error.field_error(), run.last_named)
                && self.graph.slots[slot].duplicate_of.replace(field).is_none()
            {
                continue;
            }
            let is_known = run.open_slots.last().is_some_and(|slot| self.graph.slots[*slot].is_unreadable());
            if is_known || !self.replace_rejected_value(target, &run) {
                return (result, run);
            }
        }
    }

    /// Tries other samples for the last values of a failed run. Returns true if one of them lets the run get further.
    fn replace_rejected_value(&mut self, target: SlotId, failed: &Run) -> bool {
        for &(slot, choices) in failed.choices.iter().rev().take(SUSPECTS_MAX) {
            let rejected = self.graph.slots[slot].choice;
            for choice in rejected + 1..choices {
                self.graph.slots[slot].choice = choice;
                let (result, run) = self.run(target, Probe::None);
                if result.is_ok() || run.progress > failed.progress {
                    return true;
                }
            }
            self.graph.slots[slot].choice = rejected;
        }
        false
    }

    /// Starts with a struct without fields, and adds each field that the type reports as missing.
    fn find_required_fields(&mut self, node: usize) {
        let (slot, fields) = (self.graph.nodes[node].slot, self.graph.members(&self.graph.nodes[node]));
        let mut required = Vec::new();
        loop {
            let (result, run) = self.run(slot, Probe::Fields(&required));
            if let Ok(sample) = &result {
                // The other fields have their defaults, which are the values that `skip_serializing_if` usually leaves out.
                let hides_values = self.hides_values;
                let _ = self.catch_panic(|trace| trace.check_sample(&**sample, &run));
                // A default differs from the sample values too.
                self.hides_values = hides_values;
            }
            let missing = result.err().and_then(|error| error.field_error());
            let missing = fields.iter().position(|field| missing == Some(FieldError::Missing(field.name)));
            let missing =
                missing.filter(|index| run.is_at_target && !required.contains(&fields[*index].slot));
            required.extend(missing.map(|index| fields[index].slot));
            // serde reports the first missing field, so the earlier ones are known too.
            let known =
                if run.has_passed_probe { fields.len() } else { missing.map_or(0, |index| index + 1) };
            for field in &fields[..known] {
                self.graph.slots[field.slot].is_required = Some(required.contains(&field.slot));
            }
            if missing.is_none() {
                return;
            }
        }
    }

    fn run(&mut self, target: SlotId, probe: Probe<'_>) -> (SampleResult, Run) {
        let mut run = Run::default();
        if self.values_left == 0 {
            return (Err(sampler::too_many_parts()), run);
        }
        let result = self.catch_panic(|trace| {
            let mut sampler = Sampler::new(
                &mut trace.graph,
                &trace.guesses,
                target,
                probe,
                trace.is_human_readable,
                trace.values_left,
            );
            let result = (trace.traced.deserialize)(&mut ErasedDeserializer::new(&mut sampler, VALUES_MAX));
            run = sampler.finish();
            result
        });
        self.values_left = self.values_left.saturating_sub(run.slots.len() + 1);
        (result, run)
    }

    /// Ends the trace at the first panic, because each panic prints a message.
    fn catch_panic<T>(
        &mut self,
        run: impl FnOnce(&mut Self) -> Result<T, CodecError>,
    ) -> Result<T, CodecError> {
        catch_unwind(AssertUnwindSafe(|| run(self))).unwrap_or_else(|_| {
            self.values_left = 0;
            Err(CodecError::new("a sample value caused a panic"))
        })
    }

    /// Returns true if the sample leaves out a field, and does not pass through JSON unchanged.
    fn has_other_default(&self, sample: &dyn AnyValue) -> bool {
        let (mut message, mut outline) = (BytesMut::new(), Outline::new(Strictness::Types));
        let skipped_fields = json::encode(sample, None, Some(&mut outline), &mut message).unwrap_or_default();
        let mut compare = |deserializer: &mut ErasedDeserializer<'_, '_>| {
            outline.compare(&*(self.traced.deserialize)(deserializer)?, None)
        };
        !skipped_fields.is_empty() && json::decode_with(&message, None, &mut compare).is_err()
    }

    /// Checks that the type writes what it reads, and that the sample passes through bincode unchanged.
    fn check_sample(&mut self, sample: &dyn AnyValue, run: &Run) -> Result<(), CodecError> {
        let written = Recorded::record(sample, self.is_human_readable)?;
        self.has_unordered_parts |= written.has_unordered_parts();

        let (mismatches, hides_values) = written.compare(&mut self.graph, &run.path);
        self.hides_values |= hides_values;
        for mismatch in mismatches {
            match mismatch {
                Mismatch::Positions(reason) => self.json_reason.get_or_insert(reason),
                Mismatch::Names(reason) => self.rejection.get_or_insert(reason),
                Mismatch::TupleElement => {
                    self.check = Some(Strictness::Content);
                    self.json_reason.get_or_insert("a tuple writes other elements than it reads".to_owned())
                }
            };
        }
        if self.check.is_none() && self.has_other_default(sample) {
            self.check = Some(Strictness::Types);
        }
        if self.is_human_readable || self.json_reason.is_some() {
            return Ok(());
        }
        let (mut sent, mut received) = (BytesMut::new(), BytesMut::new());
        sample.put(&mut Encoder::new(&mut sent, ShapeCheck::Collect(&mut self.shapes)))?;
        let decoded = (self.traced.decode_bincode)(&sent);
        let result = decoded.and_then(|value| value.put(&mut Encoder::new(&mut received, ShapeCheck::Off)));
        if result.is_err() || sent != received {
            return Err(CodecError::new(
                "bincode changes a sample value, as with `#[serde(skip)]` on a variant before others",
            ));
        }
        Ok(())
    }
}
