//! The cases that a rule does not cover. Each has a bound, so that a fault cannot hide behind it.

/// A reason for which the checker accepts a failed call or a second execution.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Excuse {
    pub(crate) key: &'static str,
    pub(crate) description: &'static str,
    /// The most uses per 100 seeds: about twice their mean, and more if a single seed can have many.
    pub(crate) bound: usize,
}

macro_rules! excuses {
    ($($name:ident = $key:literal, $bound:literal, $description:literal;)+) => {
        $(pub(super) const $name: Excuse = Excuse { key: $key, description: $description, bound: $bound };)+
        pub(crate) const EXCUSES: &[Excuse] = &[$($name),+];
    };
}

excuses! {
    RECORD_ENDED = "record_ended", 200, "a repeat ran or failed after its record had ended with its worker";
    RECORD_PAUSED = "record_paused", 10, "a repeat ran while the worker with its record was in a long pause";
    UNKNOWN_WORKER = "unknown_worker", 50, "a repeat failed because its client could not learn of its worker";
    UNTRACEABLE = "untraceable", 2, "a repeat failed after a worker that had refused it had stopped";
    STOPPED_IN_NOTE = "stopped_in_note", 10, "a repeat failed after a worker had stopped during the first call, and only one client had a list";
    TOO_SLOW = "too_slow", 80, "a call failed because its handler was too slow";
    LAYER_REJECTED = "layer_rejected", 750, "a keyed call failed at a layer, or because the records were full";
    NO_OTHER_WORKER = "no_other_worker", 110, "a worker refused a keyed call while another one had a fault";
    NO_TOKEN = "no_token", 250, "a keyed call failed before its token was accepted";
    DISCONNECTED = "disconnected", 30, "a call lost contact with its attempt in a kill, a pause or an outage of the network";
    AT_DEADLINE = "at_deadline", 1, "a write reached its deadline before its other attempt was confirmed as cancelled";
    UNHEALTHY_WORKER = "unhealthy_worker", 2, "a call of the usual length got a backup on a worker with a fault";
    PASSED_ON_ERROR = "passed_on_error", 4, "a worker was ejected for the errors of the next tier or of the database";
    LIMITED_CAPACITY = "limited_capacity", 4_000, "a keyed call failed in a system, where only rules 17 and 18 judge it";
    NO_ROOM = "no_room", 8, "a run with planned changes lost calls, but has no room without them either";
    BEYOND_DRAIN = "beyond_drain", 10, "a call was longer than the drain time";
}
