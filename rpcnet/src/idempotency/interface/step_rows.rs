//! The stored steps of a durable request, and their writes. Not part of the API.

use std::time::Instant;

use uuid::Uuid;

use super::runs::NextRun;
use crate::idempotency::values::{RecordId, StoredResponse};

/// One step of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepRow {
    /// Its position among the steps of its request, from 0 and without gaps.
    pub number: u32,
    /// The name that the handler has given it.
    pub name: String,
    /// The id that its function gets.
    pub id: Uuid,
    /// Its value, once its function has returned one.
    pub value: Option<StepValue>,
    /// The time from which its keyed call may have reached a server. Each start sets it, and only a run that has sent nothing clears it.
    pub in_doubt_since: Option<Instant>,
    /// The keyed call that it has made since then.
    pub call: Option<StepCallMark>,
    /// Whether its last run has proved that it has no effect: it is one keyed call, which was never executed.
    pub has_no_effect: bool,
    /// Whether it belongs to the undo of its request. Such steps follow all others.
    pub is_undo: bool,
    /// Whether a run need not reach it: an operator has allowed or skipped it, or it is the answer of `Context::patched`.
    pub is_optional: bool,
    /// The number of steps that a rerun reaches before it runs this one, or returns its value. Without a value, it is 0 if an operator has
    /// allowed the step, and `None` if an earlier release has begun it.
    pub waits_for: Option<u32>,
    /// The position of its value among those of its request, from 1. It is `None` for a patch, and for a value of an earlier release.
    pub end_number: Option<u32>,
    /// Whether an operator has accepted that a run drops fields of its value.
    pub accepts_dropped_fields: bool,
    /// The calls that an earlier release has recorded for it, in JSON.
    pub earlier_calls: Option<String>,
}

impl StepRow {
    /// Creates the row of a step that has not started.
    pub fn new(number: u32, name: String, id: Uuid) -> Self {
        Self {
            number,
            name,
            id,
            value: None,
            in_doubt_since: None,
            call: None,
            has_no_effect: false,
            is_undo: false,
            is_optional: false,
            waits_for: Some(number),
            end_number: None,
            accepts_dropped_fields: false,
            earlier_calls: None,
        }
    }

    /// Returns whether it may have taken effect without a value.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.value.is_none() && !self.is_optional && !self.has_no_effect
    }
}

/// The stored value of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepValue {
    /// The value in JSON.
    pub json: String,
    /// Whether it is the error of a method, which `Context::run_call` has put inside `Ok`.
    pub is_error: bool,
}

/// The keyed call of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StepCallMark {
    /// The id of the called method in its records.
    pub method: u64,
    /// The result of the call so far.
    pub state: CallState,
}

/// The result of the keyed call of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallState {
    /// It has no response.
    Sent,
    /// Its service has a record without a response, and refuses the id for good.
    Interrupted,
    /// Its service has recorded an error.
    Failed,
    /// It has succeeded.
    Answered,
}

impl CallState {
    /// All states.
    pub const ALL: [Self; 4] = [Self::Sent, Self::Interrupted, Self::Failed, Self::Answered];

    /// Returns the name that stores keep.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Sent => "sent",
            Self::Interrupted => "interrupted",
            Self::Failed => "failed",
            Self::Answered => "answered",
        }
    }
}

/// One write of the holder of a claim.
#[derive(Debug, Clone)]
pub struct StepWrite {
    /// The record of the request.
    pub record: RecordId,
    /// The fence of the claim.
    pub fence: u64,
    /// The steps that are new or have changed, in their order. A store never removes a value, and never makes a doubt younger.
    pub steps: Vec<StepRow>,
    /// All else that the transaction does.
    pub kind: WriteKind,
}

/// The purpose of a write.
#[derive(Debug, Clone)]
pub enum WriteKind {
    /// Stores starts and values. It can arrive late, so it clears no doubt and no mark of a call.
    Progress,
    /// Like `Progress`, without a wait for the disk.
    Marks,
    /// Stores the facts of the request. Its steps are rows from then on. It can arrive late, like `Progress`.
    Facts(RequestFacts),
    /// Ends the request with this response.
    Respond(StoredResponse),
    /// Ends the claim, and leaves the request open. A held request stays held.
    Release(NextRun),
    /// For a run whose claim a cancel with an undo has taken: keeps the next run waiting for another lease. For each other run, the
    /// result is [`StoreError::Fenced`](crate::store::StoreError::Fenced).
    DelayUndo,
    /// Like `DelayUndo`, but stores the outcomes of the steps, and lets the next run start.
    ReleaseToUndo,
}

/// The facts about a request that a conversion or an operator adds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RequestFacts {
    /// The time from which an earlier release may have run steps without storing them. Each new step is in doubt since then.
    pub gap_since: Option<Instant>,
    /// Whether an operator has accepted that a run drops fields of the arguments.
    pub accepts_dropped_fields: bool,
    /// Whether the write holds the request for an operator. A store does not return it.
    pub holds: bool,
    /// Whether the write gives the request an undo. A store does not return it either.
    pub adds_undo: bool,
}

/// The result of a write with a valid fence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Written {
    /// The write is stored.
    Stored,
    /// The steps are stored, but the run had already ended the request, as with a commit of its handler.
    AfterResponse,
    /// Another transaction has locked the request. Repeat the write.
    Locked,
}

/// The steps of a request in the form of releases 0.2.4 and 0.2.5.
#[derive(Debug, Clone, Default)]
pub struct EarlierJournal {
    /// The entries, in the order of their indexes.
    pub entries: Vec<Vec<u8>>,
    /// Whether the store may have lost writes since the last entry.
    pub may_lack_entries: bool,
}
