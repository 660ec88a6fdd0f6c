//! The phases of a request that is cancelled with an undo. They follow from its steps. Pure.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use crate::idempotency::{RequestKey, StepRow};

#[derive(Debug, Default)]
pub(crate) enum Phase {
    /// The request is not cancelled.
    #[default]
    Forward,
    /// The handler runs only the steps in doubt, so that none takes effect after the undo. These have not ended in this run.
    Settling { in_doubt: BTreeSet<usize> },
    /// The undo runs.
    Undo {
        /// The steps of the handler that have taken effect, by their names.
        done: BTreeMap<String, usize>,
        /// Those that the undo has not read or kept in this run.
        unread: BTreeSet<usize>,
    },
}

impl Phase {
    pub(crate) fn of(rows: &[StepRow], is_cancelled: bool) -> Self {
        if !is_cancelled {
            return Self::Forward;
        }

        let in_doubt = BTreeSet::from_iter((0..rows.len()).filter(|index| rows[*index].is_in_doubt()));
        if !in_doubt.is_empty() && !rows.iter().any(|row| row.is_undo) {
            return Self::Settling { in_doubt };
        }

        let is_done = |row: &StepRow| {
            !row.is_undo && !row.is_optional && row.value.as_ref().is_some_and(|value| !value.is_error)
        };
        let done = rows.iter().zip(0..).filter(|(row, _)| is_done(row));
        let done = BTreeMap::from_iter(done.map(|(row, index)| (row.name.clone(), index)));
        Self::Undo { unread: done.values().copied().collect(), done }
    }

    pub(crate) fn is_settling(&self) -> bool {
        matches!(self, Self::Settling { .. })
    }

    pub(crate) fn is_undo(&self) -> bool {
        matches!(self, Self::Undo { .. })
    }

    /// Returns whether a step belongs to the handler of this phase.
    pub(crate) fn owns(&self, row: &StepRow) -> bool {
        row.is_undo == self.is_undo()
    }

    /// Returns the row of a new step. Stores and programs keep its id, so that must never change.
    pub(crate) fn new_row(&self, request: RequestKey<'_>, number: usize, name: &str) -> StepRow {
        let (is_undo, id) = (self.is_undo(), request.step_id(name));
        let id = if is_undo { Uuid::new_v5(&id, b"undo") } else { id };

        StepRow { is_undo, ..StepRow::new(number as u32, name.to_owned(), id) }
    }
}
