//! The violations of the rules.

/// A kind of violation, with its counter in the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Harm {
    pub(crate) key: &'static str,
    pub(crate) description: &'static str,
}

macro_rules! harms {
    ($($name:ident = $key:literal, $description:literal;)+) => {
        $(pub(super) const $name: Harm = Harm { key: $key, description: $description };)+
        pub(crate) const HARMS: &[Harm] = &[$($name),+];
    };
}

harms! {
    UNSAFE_RETRY = "unsafe_retry", "rule 1: a write that is not idempotent ran twice";
    FALSELY_NOT_RUN = "falsely_not_run", "rule 2: a call has run, but its error has `Executed::No`";
    TWICE_AFTER_JOIN = "twice_after_join", "rule 10: a request id ran again on a worker that had joined";
    TWICE_IN_DRAIN = "twice_in_drain", "rule 10: a request id ran again while its worker was draining";
    TWICE_AFTER_STALL = "twice_after_stall", "rule 10: a request id ran again although workers were only slow";
    TWICE_AFTER_FAULT = "twice_after_fault", "rule 10: a request id ran again after a worker failed, refused, was not ready or was missed";
    OTHER_RESPONSE = "other_response", "rule 10: a repeat succeeded without the first response";
    KEYED_FAILED = "keyed_failed", "rule 10: a keyed call failed although nothing prevented it";
    KEYED_NOT_MOVED = "keyed_not_moved", "rule 10: new request ids stayed with a worker that fails or is not ready";
    LOST_TO_LOCK = "lost_to_lock", "rule 11: a call that takes a lock lost the result of its first attempt";
    LOST_RESULT = "lost_result", "rule 11: another call lost the result of its first attempt";
    WRITE_OUTLIVED = "write_outlived", "rule 11: an attempt of a write was at work after the call had returned";
    NO_CANCEL_OUTLIVED = "no_cancel_outlived", "rule 11: an attempt of a `no_cancel` write was at work after the call had returned";
    NEEDLESS_BACKUP = "needless_backup", "rule 11: a call of the usual length ran twice on healthy workers, or any call twice on one";
    FORBIDDEN_BACKUP = "forbidden_backup", "rule 11: a call of a method with `no_backup` ran twice at the same time";
    EJECTED_FOR_BACKUP = "ejected_for_backup", "rule 11: a healthy worker was ejected for the errors of further attempts";
    IDLE_SERVICE_FAILED = "idle_service_failed", "rule 12: a call to an idle service failed";
    IDLE_METHOD_FAILED = "idle_method_failed", "rule 12: a call to an idle method of a troubled service failed";
    IDLE_SELECTION_FAILED = "idle_selection_failed", "rule 12: a call to the idle workers of a troubled method failed";
    RETRY_DENIED = "retry_denied", "rule 12: a call to an idle service got no retry";
    FAILED_AFTER_STORE = "failed_after_store", "rule 12: a call failed after the store had recovered";
    FAILED_AFTER_QUORUM = "failed_after_quorum", "rule 12: a call failed after the quorum had returned";
    BUDGET_EXCEEDED = "budget_exceeded", "rule 12: the retries in an outage exceeded one budget";
    NOT_THROTTLED = "not_throttled", "rule 12: clients derived by `select` were not throttled in an overload";
    BEYOND_SLOTS = "beyond_slots", "rule 15: more calls ran at once than the worker has slots";
    ITEMS_DIFFER = "items_differ", "rule 16: a stream lost, repeated or reordered an item";
    FEWER_ITEMS = "fewer_items", "rule 16: a stream or a run delivered fewer items than without `resume`";
    CHANGE_NOTICED = "change_noticed", "rule 17: a planned change failed a call or ended a stream";
}

/// A violation, with the events that show it.
#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) harm: Harm,
    /// The reason of the failed calls, if there are any.
    pub(crate) symptom: String,
    pub(crate) events: Vec<String>,
}

impl Violation {
    pub(super) fn new(harm: Harm, events: Vec<String>) -> Self {
        Self { harm, symptom: String::new(), events }
    }

    /// Returns its harm and its symptom, by which the report groups the seeds.
    pub(crate) fn kind(&self) -> String {
        format!("{} {}", self.harm.key, self.symptom).trim_end().to_owned()
    }
}
