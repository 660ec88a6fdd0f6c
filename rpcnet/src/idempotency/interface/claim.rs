//! A server's claim of a request, and the reply of its store.

use std::time::Duration;

use tokio::time::Instant;

use crate::idempotency::values::{CallerId, Fingerprint, Fingerprints, HashSecret, RecordId, StoredResponse};

/// A request that a server wants to run if it is new.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Claim {
    /// The id of the request's record.
    pub record: RecordId,
    /// The caller, for the limits per caller.
    pub caller: CallerId,
    /// The fingerprint of the encoded arguments. The request has the arguments of an existing record if this fingerprint or
    /// `value_fingerprint` equals that of the record.
    pub fingerprint: Fingerprint,
    /// The fingerprint of the decoded arguments. It is the same for equal values with other bytes, such as a map in another order.
    /// After [`ClaimResult::ArgumentsMismatch`], the server can claim again with the values that earlier releases have computed.
    ///
    /// If it equals `fingerprint`, it need not be stored: a record without it uses its `fingerprint`. If a store ignores it,
    /// a retry with other bytes is rejected.
    pub value_fingerprint: Fingerprint,
    /// Other ids that release 0.1 can have given to the record. If `record` does not exist but one of these does, return
    /// [`ClaimResult::FormerRecord`]. A store without records of that release can ignore them.
    pub former_records: Vec<RecordId>,
    /// The fingerprint of the same arguments in release 0.1. It counts as equal to `fingerprint`, and is replaced by it if the
    /// request runs again. If a store ignores it, the caller gets `OutcomeUnknown` instead of a rerun.
    pub former_fingerprint: Option<Fingerprint>,
    /// The key of the hashes above. It differs from that of the store if the store was created anew in the meantime.
    pub(crate) secret: HashSecret,
    pub(crate) if_missing: IfMissing,
    pub(crate) received_at: Instant,
    /// For a retry: whether an earlier attempt may have reached another process.
    pub may_have_run_elsewhere: bool,
    /// Whether the request may run again if the outcome of an earlier run is not known.
    pub rerun_on_unknown: bool,
    /// Whether a record with an unknown outcome yields [`ClaimResult::OutcomeUnknown`] despite `rerun_on_unknown`. The server claims
    /// again without it once the holder has had time to renew. If a store ignores it, its own stalls can cause reruns.
    pub defers_takeover: bool,
    /// Whether a [step](crate::Context::run_step) has made the call.
    pub is_step: bool,
}

/// The treatment of a request without a record. With `rerun_on_unknown`, one that would be refused runs as a rerun.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfMissing {
    /// It is new.
    Create,
    /// It is new if the records reach back this far from the arrival of the call.
    CreateIfKnownFor(Duration),
    /// It may have run.
    Refuse,
}

impl Claim {
    pub(crate) fn fingerprints(&self) -> Fingerprints {
        Fingerprints { message: self.fingerprint, value: self.value_fingerprint }
    }

    /// Returns the time from the first attempt until now, or `None` if the call is not a retry. Can be longer than the
    /// actual time, but not shorter.
    ///
    /// Call this after you have read the store's clock. An earlier result makes the first attempt look younger than a
    /// record that the store has removed, and the request runs twice.
    pub fn first_attempt_age(&self) -> Option<Duration> {
        match self.if_missing {
            IfMissing::Create => None,
            IfMissing::CreateIfKnownFor(age) => Some(age.saturating_add(self.received_at.elapsed())),
            IfMissing::Refuse => Some(Duration::MAX),
        }
    }

    /// Notes that the request has a record. It must not run as a new one if the store loses that meanwhile.
    pub(crate) fn handle_record_found(&mut self) {
        if self.if_missing == IfMissing::Create {
            self.if_missing = IfMissing::CreateIfKnownFor(Duration::ZERO);
        }
    }
}

/// The response of a store to a [`Claim`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClaimResult {
    /// The request is recorded as running. The server runs it.
    Run {
        /// Identifies this execution in [`finish`](super::RecordStore::finish) and [`renew`](super::RecordStore::renew). A later
        /// execution of the same request gets a greater number.
        fence: u64,
        /// Whether the request may have run before.
        is_rerun: bool,
    },
    /// The request is running in another process. The server claims it again after `retry_after`.
    InFlight {
        /// The time to wait before the next claim.
        retry_after: Duration,
    },
    /// The request has ended with this response.
    Responded(StoredResponse),
    /// The request has ended, but its response is no longer stored.
    ResponseDiscarded,
    /// The request was started, and it is not known what it did.
    OutcomeUnknown,
    /// The request id was used with different arguments.
    ArgumentsMismatch,
    /// There is no record, but the retry is so old that its record may have been removed.
    MaybeForgotten,
    /// The request is new, but the limit of records is reached.
    Full {
        /// The time until there will be room.
        retry_after: Duration,
        /// Whether the share of the caller is full, instead of the whole store.
        caller_limit_reached: bool,
    },
    /// The request has no record, but one of [`Claim::former_records`] exists. The store has recorded nothing. The server finds
    /// out with further claims whether that record belongs to the request.
    FormerRecord {
        /// The id of the existing record.
        record: RecordId,
        /// Its response, if it has one.
        response: Option<StoredResponse>,
    },
}

/// The state of a record, as [`RecordStore::read`](super::RecordStore::read) finds it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecordState {
    /// The request has no record.
    Missing,
    /// The record belongs to a call with other arguments.
    OtherArguments,
    /// The request is running, and its claim has not expired.
    Running,
    /// The request has ended with this response.
    Responded(StoredResponse),
    /// The request has ended, but its response is no longer stored.
    ResponseDiscarded,
    /// The request was started, and it is not known what it did.
    OutcomeUnknown,
}

impl RecordState {
    /// Returns the state that a record had before a claim without `rerun_on_unknown`.
    pub(crate) fn before_claim(result: ClaimResult) -> Self {
        match result {
            ClaimResult::ArgumentsMismatch => Self::OtherArguments,
            ClaimResult::InFlight { .. } => Self::Running,
            ClaimResult::Responded(response) => Self::Responded(response),
            ClaimResult::ResponseDiscarded => Self::ResponseDiscarded,
            ClaimResult::OutcomeUnknown => Self::OutcomeUnknown,
            ClaimResult::Run { .. }
            | ClaimResult::MaybeForgotten
            | ClaimResult::Full { .. }
            | ClaimResult::FormerRecord { .. } => Self::Missing,
        }
    }
}
