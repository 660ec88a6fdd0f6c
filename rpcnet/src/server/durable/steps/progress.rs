//! The steps of a request during one run: which of them may start, and whether the request may end. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use uuid::Uuid;

use super::{
    failure::{Failure, Severity},
    patches::Patches,
    phase::Phase,
    replay::{Event, Replay},
};
use crate::{
    base::Status,
    codec::UnknownFields,
    idempotency::{Obstacle, RequestKey, StepRow, StepValue},
};

/// The maximum number of steps of a request. Each rerun reads them all.
const STEPS_MAX: usize = 50_000;

/// The maximum size of their values together.
const VALUES_BYTES_MAX: usize = 4 << 20;

const NAME_BYTES_MAX: usize = 512;

/// The position of a new step: it follows all begun ones.
pub(super) const NEW: usize = usize::MAX;

const PATCH_ADVICE: &str = "deploy code that has that step, use `Context::patched` for a changed one, and give each loop a stable order";

const INSIDE_OK_ADVICE: &str = "the handler cannot continue or end after that error: if it is a refusal and no outage, let the step return \
    it inside `Ok`, as `Context::run_call` does";

#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(super) rows: Vec<StepRow>,
    pub(super) phase: Phase,
    /// The steps of the handler that runs in this phase.
    by_name: BTreeMap<String, usize>,
    reached: BTreeSet<usize>,
    /// The steps that earlier runs have begun, and that this one has not reached yet.
    unreached: BTreeSet<usize>,
    running: BTreeSet<usize>,
    patches: Patches,
    replay: Replay,
    changed: BTreeSet<usize>,
    /// The steps of the last writes, until they are on the disk.
    unconfirmed: BTreeSet<usize>,
    value_bytes: usize,
    signs_of_life: usize,
    gap_since: Option<Instant>,
    failure: Option<Failure>,
    has_ended: bool,
}

/// The state in which a run finds a step.
#[derive(Debug)]
pub(super) enum Reached {
    Stored {
        stored: StoredStep,
        end: Option<Event>,
    },
    WithoutValue(usize),
    New,
    /// It must not run, because the request is cancelled and the step is not in doubt.
    Cancelled,
}

/// The value of a step. The first run decodes it too, so that all runs get the same one.
#[derive(Debug)]
pub(super) struct StoredStep {
    pub(super) value: StepValue,
    pub(super) unknown_fields: UnknownFields,
}

impl StoredStep {
    pub(super) fn of(row: &StepRow) -> Option<Self> {
        let unknown_fields =
            if row.accepts_dropped_fields { UnknownFields::Ignore } else { UnknownFields::Reject };
        Some(Self { value: row.value.clone()?, unknown_fields })
    }
}

/// The reason for which a step waits for other branches of the handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wait {
    /// It runs once the steps before this position are reached.
    Start(usize),
    /// It returns its stored value once the events before this one are repeated.
    Value(Event),
    /// It neither runs nor returns, because the request is cancelled.
    Cancelled,
}

/// A step that may run once its start is stored.
#[derive(Debug)]
pub(super) struct Started {
    pub(super) row: StepRow,
    /// Whether an earlier run may have sent its keyed call.
    pub(super) was_in_doubt: bool,
    /// Whether an earlier run may have had any effect.
    pub(super) may_have_had_effect: bool,
}

impl Progress {
    pub(crate) fn new(rows: Vec<StepRow>, gap_since: Option<Instant>, is_cancelled: bool) -> Self {
        let phase = Phase::of(&rows, is_cancelled);
        let own = rows.iter().filter(|row| phase.owns(row));

        Self {
            by_name: own.clone().map(|row| (row.name.clone(), row.number as usize)).collect(),
            unreached: own.clone().filter(|row| !row.is_optional).map(|row| row.number as usize).collect(),
            value_bytes: own.clone().flat_map(|row| &row.value).map(|value| value.json.len()).sum(),
            replay: Replay::new(own),
            rows,
            phase,
            gap_since,
            ..Self::default()
        }
    }

    pub(crate) fn phase(&self) -> &Phase {
        &self.phase
    }

    /// Returns the progress for a further pass of the handler, if other answers of `Context::patched` can make it fit the begun steps.
    pub(crate) fn with_other_patches(&mut self) -> Option<Self> {
        // A slow branch can still have reached its steps after the failure.
        let is_misfit = self.failure.as_ref().is_some_and(Failure::is_misfit) && !self.unreached.is_empty();
        if !is_misfit || !self.running.is_empty() {
            return None;
        }

        let patches = self.patches.next_combination()?;
        Some(Self { patches, ..self.for_next_pass() })
    }

    pub(super) fn for_next_pass(&mut self) -> Self {
        let changed = self.take_last_changes().iter().map(|row| row.number as usize).collect();
        let is_cancelled = !matches!(self.phase, Phase::Forward);

        Self { changed, ..Self::new(self.rows.clone(), self.gap_since, is_cancelled) }
    }

    pub(super) fn reach(&mut self, name: &str) -> Result<Reached, Status> {
        if !self.patches.handle_step(name) {
            let problem = "does not show which path of `Context::patched` the request has taken";
            return Err(self.fail(Failure::blocked(Obstacle::NewStep, name, problem)));
        }

        let Some(&index) = self.by_name.get(name) else {
            return Ok(if self.phase.is_settling() { Reached::Cancelled } else { Reached::New });
        };
        if !self.reached.insert(index) {
            return Err(self.fail(used_twice(name)));
        }
        self.unreached.remove(&index);

        let row = &self.rows[index];
        self.replay.handle_reached(row);

        Ok(match StoredStep::of(row) {
            Some(stored) => Reached::Stored { stored, end: Event::end_of(row) },
            None if self.phase.is_settling() && !row.is_in_doubt() => Reached::Cancelled,
            None => Reached::WithoutValue(index),
        })
    }

    /// Returns whether a step must still wait for other branches of the handler.
    pub(super) fn blocks(&self, wait: Wait) -> bool {
        let is_pending = match wait {
            Wait::Start(NEW) if self.failure.is_some() => false,
            Wait::Start(position) => self.first_unreached_before(position).is_some(),
            Wait::Value(end) => self.replay.has_event_before(end),
            Wait::Cancelled => true,
        };
        is_pending && self.has_only_step_failures() && !self.has_ended
    }

    pub(super) fn handle_value_returned(&mut self, end: Event) {
        self.replay.handle_returned(end);
        self.handle_sign_of_life();
    }

    /// Returns the number of steps that a run must reach before it repeats this one.
    pub(super) fn start_position(&self, index: usize) -> usize {
        match self.rows[index].waits_for {
            Some(count) => count as usize,
            // An earlier release has not stored the order of the starts. After an early patch, the numbers count all the same: its
            // wrong path could otherwise repeat a charge without the discount before it.
            None if self.patches.has_early() => index,
            None => 0,
        }
    }

    pub(crate) fn handle_pause(&mut self) {
        self.patches.handle_pause();
    }

    fn has_only_step_failures(&self) -> bool {
        self.failure.as_ref().is_none_or(|failure| {
            matches!(failure.severity, Severity::Recorded | Severity::Transient | Severity::Lasting)
        })
    }

    /// Returns a number that rises while the handler can still reach further steps.
    pub(super) fn activity(&self) -> usize {
        self.reached.len() + self.signs_of_life
    }

    /// Notes that the handler still polls a step, or that one has ended.
    pub(super) fn handle_sign_of_life(&mut self) {
        self.signs_of_life += 1;
    }

    /// Starts a step that no run has begun.
    pub(super) fn start_new(
        &mut self,
        now: Instant,
        request: RequestKey<'_>,
        name: &str,
    ) -> Result<Started, Status> {
        if self.by_name.contains_key(name) {
            return Err(self.fail(used_twice(name)));
        }
        self.check_may_continue(name)?;

        if let Some(begun) = self.first_unreached_before(NEW) {
            let problem = format!(
                "is new, but this run has not reached step {begun:?}, which an earlier run has begun; {PATCH_ADVICE}, or check the data and \
                 allow the new step (`--allow`)"
            );
            return Err(self.fail(Failure::blocked(Obstacle::NewStep, name, &problem)));
        }
        if let Some(failure) = self.unread_step() {
            return Err(self.fail(failure));
        }
        self.check_room(name)?;

        for (patch, answer) in std::mem::take(&mut self.patches.answers) {
            let index =
                self.add(StepRow { id: Uuid::nil(), ..self.phase.new_row(request, self.rows.len(), &patch) });
            let value = StepValue { json: answer.to_string(), is_error: false };
            (self.rows[index].value, self.rows[index].is_optional) = (Some(value), true);
        }

        let index = self.add(self.phase.new_row(request, self.rows.len(), name));
        self.rows[index].in_doubt_since = self.gap_since;
        Ok(Started { may_have_had_effect: false, ..self.start(now, index) })
    }

    /// Starts a step that has a row, and no value.
    ///
    /// It also runs after the failure of another step. The two are parallel, and that one could otherwise fail first in each run.
    pub(super) fn restart(&mut self, now: Instant, index: usize) -> Result<Started, Status> {
        if self.rows[index].is_optional || !self.has_only_step_failures() || self.has_ended {
            self.check_may_continue(&self.rows[index].name.clone())?;
        }

        // Suppose that a rollback has removed the step `discount`. The charge would then run at the full price.
        if let Some(begun) = self.first_unreached_before(self.start_position(index)) {
            let problem = format!(
                "has followed step {begun:?} in an earlier run, but this run has not reached that one; {PATCH_ADVICE}, or check the data \
                 and allow the step (`--allow`)"
            );
            return Err(self.fail(Failure::blocked(Obstacle::NewStep, &self.rows[index].name, &problem)));
        }
        Ok(self.start(now, index))
    }

    fn start(&mut self, now: Instant, index: usize) -> Started {
        self.running.insert(index);

        let row = self.row_mut(index);
        let (was_in_doubt, may_have_had_effect) = (row.in_doubt_since.is_some(), row.is_in_doubt());
        row.in_doubt_since.get_or_insert(now);
        (row.is_optional, row.has_no_effect) = (false, false);

        Started { row: row.clone(), was_in_doubt, may_have_had_effect }
    }

    fn add(&mut self, row: StepRow) -> usize {
        let index = self.rows.len();
        self.by_name.insert(row.name.clone(), index);
        self.rows.push(row);

        self.reached.insert(index);
        self.changed.insert(index);
        index
    }

    /// Suppose that a label fails, and the handler refunds. The next run could get the label, and ship a refunded order.
    fn check_may_continue(&mut self, name: &str) -> Result<(), Status> {
        if self.has_ended {
            return Err(
                Failure::of_step(Severity::Transient, name, "starts after the end of its run").to_status()
            );
        }
        let Some(failure) = &mut self.failure else { return Ok(()) };

        // The request must not end without this step either.
        if failure.severity == Severity::Recorded {
            failure.severity = Severity::Transient;
            failure.advice = Some(INSIDE_OK_ADVICE);
        }
        Err(failure.to_status())
    }

    fn check_room(&mut self, name: &str) -> Result<(), Status> {
        let longest =
            self.patches.answers.keys().map(String::as_str).chain([name]).max_by_key(|name| name.len());
        let longest = longest.unwrap_or(name);

        let problem = if longest.len() > NAME_BYTES_MAX {
            format!(
                "has a name of {} bytes, and the limit is {NAME_BYTES_MAX}; use a key instead of the data",
                longest.len()
            )
        } else if self.by_name.len() + self.patches.answers.len() >= STEPS_MAX {
            format!(
                "exceeds the limit of {STEPS_MAX} steps per request; handle several items per step, or split the request"
            )
        } else {
            return Ok(());
        };

        let name = if longest.len() > NAME_BYTES_MAX { longest } else { name };
        let failure =
            Failure::of_step(Severity::Held, &name[..name.floor_char_boundary(NAME_BYTES_MAX)], &problem);
        Err(self.fail(failure))
    }

    /// Returns the answer for a patch, which is stored with the next new step.
    pub(super) fn patched(&mut self, name: &str) -> bool {
        let name = format!("patched({name:?})");

        match self.by_name.get(&name) {
            Some(index) => self.rows[*index].value.as_ref().is_some_and(|value| value.json == "true"),
            None => self.patches.answer(name, !self.unreached.is_empty()),
        }
    }

    /// Returns a row for a change that the next write stores.
    pub(super) fn row_mut(&mut self, index: usize) -> &mut StepRow {
        self.changed.insert(index);
        &mut self.rows[index]
    }

    pub(super) fn end_with_value(&mut self, index: usize, value: StepValue) -> Result<(), Status> {
        self.handle_end(index);
        self.handle_sign_of_life();

        let bytes = value.json.len();
        if self.value_bytes + bytes > VALUES_BYTES_MAX {
            let problem = format!(
                "has a value of {bytes} bytes, and those of a request can have {} MiB together; store it elsewhere, and return its key",
                VALUES_BYTES_MAX >> 20
            );
            return Err(self.fail(Failure::of_step(Severity::Held, &self.rows[index].name, &problem)));
        }

        self.value_bytes += bytes;

        // An allowed or converted step can precede steps with lower numbers, which then need its value.
        let is_in_order = self.rows[index].waits_for == Some(index as u32);
        let waits_for = match self.unreached.first() {
            Some(first) if !is_in_order => *first,
            _ => self.rows.len(),
        };
        let end_number = self.replay.next_end_number();

        let row = self.row_mut(index);
        (row.value, row.earlier_calls) = (Some(value), None);
        (row.waits_for, row.end_number) = (Some(waits_for as u32), Some(end_number));
        Ok(())
    }

    pub(super) fn end_without_value(&mut self, index: usize, failure: Failure) -> Status {
        self.handle_end(index);
        self.fail(failure)
    }

    fn handle_end(&mut self, index: usize) {
        self.running.remove(&index);
        if let Phase::Settling { in_doubt } = &mut self.phase {
            in_doubt.remove(&index);
        }
    }

    /// Returns the failure of a step that the handler has dropped. After a recorded error, each run would drop it again.
    pub(super) fn failure_of_drop(&self, name: &str) -> Failure {
        match &self.failure {
            Some(Failure { severity: Severity::Recorded, step: Some(failed), .. }) => {
                let problem = format!(
                    "was dropped after the error of step {failed:?}, as by `try_join!`; use `join!`, which awaits each step"
                );
                Failure::blocked(Obstacle::Handler, name, &problem)
            }
            _ => Failure::of_step(Severity::Transient, name, "was dropped, as by a timeout or `try_join!`"),
        }
    }

    /// Keeps new steps from starting. Returns the status of the failure that the run reports.
    pub(crate) fn fail(&mut self, failure: Failure) -> Status {
        self.failure.take_if(|earlier| earlier.severity < failure.severity);
        self.failure.get_or_insert(failure).to_status()
    }

    pub(crate) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// Returns an error, and fails the run, unless each begun step has a value or has returned a recorded error in this run.
    pub(crate) fn check_may_end(&mut self) -> Result<(), Status> {
        if let Some(failure) = &mut self.failure
            && failure.severity > Severity::Recorded
        {
            if failure.severity == Severity::Transient && failure.cause.is_some() {
                failure.advice.get_or_insert(INSIDE_OK_ADVICE);
            }
            return Err(failure.to_status());
        }

        let failure = if let Some(index) = self.running.first() {
            Failure::blocked(
                Obstacle::Handler,
                &self.rows[*index].name,
                "still runs at the end of the handler; await each step",
            )
        } else if let Some(begun) = self.first_unreached_before(NEW) {
            let problem = format!(
                "was begun by an earlier run, and this one ends without reaching it; {PATCH_ADVICE}, or check the data and skip the step if \
                 it has no value (`--skip`)"
            );
            Failure::blocked(Obstacle::UnreachedStep, begun, &problem)
        } else if let Some(failure) = self.obstacle_of_cancel() {
            failure
        } else {
            return Ok(());
        };
        Err(self.fail(failure))
    }

    /// Keeps the tasks of a handler that has returned from starting steps. Returns whether one of them still runs a step.
    pub(crate) fn end(&mut self) -> bool {
        self.has_ended = true;
        self.has_running_step()
    }

    pub(crate) fn has_running_step(&self) -> bool {
        !self.running.is_empty()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    pub(super) fn first_unreached_before(&self, position: usize) -> Option<&str> {
        self.unreached.range(..position).next().map(|index| self.rows[*index].name.as_str())
    }

    /// Returns the steps for the next write, including those of a last one without a confirmation.
    pub(crate) fn take_changes(&mut self) -> Vec<StepRow> {
        self.unconfirmed.append(&mut self.changed);
        self.unconfirmed.iter().map(|index| self.rows[*index].clone()).collect()
    }

    /// Like [`take_changes`](Self::take_changes), with each reached step that has no value. Only the last write can end its doubt.
    pub(crate) fn take_last_changes(&mut self) -> Vec<StepRow> {
        self.changed.extend(self.reached.iter().filter(|index| self.rows[**index].value.is_none()));
        self.take_changes()
    }

    pub(crate) fn confirm_changes(&mut self) {
        self.unconfirmed.clear();
    }
}

fn used_twice(name: &str) -> Failure {
    Failure::blocked(
        Obstacle::Handler,
        name,
        "is used twice; give each step its own name (in a loop, name it after its item, and not after its position)",
    )
}
