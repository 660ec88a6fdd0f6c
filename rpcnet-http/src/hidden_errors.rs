//! Logs the errors whose texts HTTP clients do not get, so that each trace id in a response is in a line.
//!
//! The port writes these lines itself. A worker can be on another host, suppresses repeated errors, and logs nothing for a recorded response.

use std::{
    collections::BTreeMap,
    fmt,
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use parking_lot::Mutex;
use rpcnet::{Identity, Reason, TraceContext};
use tokio::time::Instant;
use uuid::Uuid;

/// The time for which the two limits below apply to the errors of one method and reason.
const PERIOD: Duration = Duration::from_secs(60);

/// The number of errors that get a line of their own. Further ones share a line and an id with those of the same wording.
const OWN_LINES_MAX: usize = 5;

/// The number of wordings with a shared line. A client can choose a part of a text, so all further wordings share one more line.
const WORDINGS_MAX: usize = 16;

/// The id by which an operator finds an error in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TraceId(u128);

impl TraceId {
    fn generate() -> Self {
        Self(Uuid::new_v4().as_u128())
    }
}

impl fmt::Display for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A method, and the reason of a status or `None` for an `AppError`.
type Kind = (String, Option<Reason>);

/// The recent lines of a port. Only the methods that it serves or forwards have entries.
#[derive(Debug, Default)]
pub(crate) struct HiddenErrors(Mutex<BTreeMap<Kind, Period>>);

#[derive(Debug)]
struct Period {
    started_at: Instant,
    own_lines: usize,
    /// The ids of the shared lines by wording. `None` stands for those beyond [`WORDINGS_MAX`].
    shared: BTreeMap<Option<u64>, TraceId>,
}

/// The line that has the id of an error.
enum Line {
    Own,
    /// A new line, with the errors that will share it.
    Shared(TraceId, &'static str),
    Earlier(TraceId),
}

impl HiddenErrors {
    /// Returns the id of a line with this error, which it writes unless a recent one stands for it.
    pub(crate) fn log(
        &self,
        method: &str,
        reason: Option<Reason>,
        error: &str,
        trace: Option<TraceContext>,
        caller: Option<&Identity>,
    ) -> TraceId {
        let (now, wording) = (Instant::now(), wording(error));
        let line = self
            .0
            .lock()
            .entry((method.to_owned(), reason))
            .or_insert_with(|| Period::new(now))
            .add(now, wording);

        let (id, shared_with) = match line {
            Line::Own => (trace.map_or_else(TraceId::generate, |trace| TraceId(trace.trace_id())), None),
            Line::Shared(id, errors) => (id, Some(errors)),
            Line::Earlier(id) => return id,
        };
        let (reason, caller) = (reason.map(tracing::field::debug), caller.map(Identity::as_str));
        tracing::warn!(target: "rpcnet::http_errors", trace_id = %id, method, reason, ?error, caller, shared_with, "an HTTP call failed");
        id
    }
}

impl Period {
    fn new(started_at: Instant) -> Self {
        Self { started_at, own_lines: 0, shared: BTreeMap::new() }
    }

    fn add(&mut self, now: Instant, wording: u64) -> Line {
        if now.saturating_duration_since(self.started_at) >= PERIOD {
            *self = Self::new(now);
        }
        if self.own_lines < OWN_LINES_MAX {
            self.own_lines += 1;
            return Line::Own;
        }

        let has_room = self.shared.len() < WORDINGS_MAX || self.shared.contains_key(&Some(wording));
        let key = has_room.then_some(wording);
        if let Some(id) = self.shared.get(&key) {
            return Line::Earlier(*id);
        }

        // Other clients get this id too, so it must not be the trace of this one.
        let id = TraceId::generate();
        self.shared.insert(key, id);
        Line::Shared(id, if has_room { "similar errors" } else { "other errors of this method" })
    }
}

/// Returns a hash of the words without digits, so that texts that differ in an id or an address have the same one.
fn wording(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    let words = text.split(|character: char| character.is_whitespace() || "\",{}".contains(character));
    for word in words.filter(|word| !word.bytes().any(|byte| byte.is_ascii_digit())) {
        word.hash(&mut hasher);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn endless_wordings_get_a_bounded_number_of_ids_per_minute() {
        let errors = HiddenErrors::default();
        let log = |length| errors.log("Shop/pay", None, &"x".repeat(length), None, None).0;

        let ids = BTreeSet::from_iter((0..1000).map(log));
        assert_eq!(ids.len(), OWN_LINES_MAX + WORDINGS_MAX + 1);

        tokio::time::advance(PERIOD).await;
        assert!(!ids.contains(&log(999)));
    }
}
