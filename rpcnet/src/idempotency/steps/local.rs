//! The journals of a server whose store keeps none. They are here between the runs of their requests.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Once,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::idempotency::values::RecordId;

/// The size from which new requests are refused before their first effect. It is that of about 100 000 small orders.
pub(super) const BYTES_MAX: usize = 64 << 20;

#[derive(Debug)]
pub(crate) struct LocalJournals {
    state: Mutex<State>,
    pub(super) warning: Once,
}

#[derive(Debug, Default)]
struct State {
    journals: HashMap<RecordId, (Instant, Box<[u8]>)>,
    by_age: BTreeSet<(Instant, RecordId)>,
    bytes: usize,
}

impl Default for LocalJournals {
    fn default() -> Self {
        Self { state: Mutex::default(), warning: Once::new() }
    }
}

impl LocalJournals {
    pub(super) fn take(&self, record: RecordId) -> Option<Box<[u8]>> {
        self.state.lock().take(record)
    }

    pub(super) fn insert(&self, now: Instant, record: RecordId, journal: Box<[u8]>) {
        let mut state = self.state.lock();
        state.take(record);

        state.bytes += journal.len();
        state.by_age.insert((now, record));
        state.journals.insert(record, (now, journal));
    }

    /// Returns whether a new journal has room. Old ones are removed only now, because a custom store can have a longer window.
    pub(super) fn make_room(&self, now: Instant, window: Duration) -> bool {
        let mut state = self.state.lock();
        while state.bytes >= BYTES_MAX
            && let Some(&(ended_at, record)) = state.by_age.first()
            && now.saturating_duration_since(ended_at) > window
        {
            state.take(record);
        }
        state.bytes < BYTES_MAX
    }
}

impl State {
    fn take(&mut self, record: RecordId) -> Option<Box<[u8]>> {
        let (ended_at, journal) = self.journals.remove(&record)?;
        self.by_age.remove(&(ended_at, record));
        self.bytes -= journal.len();
        Some(journal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_journals_without_a_run_in_the_window_make_room() {
        let (journals, start, window) = (LocalJournals::default(), Instant::now(), Duration::from_secs(300));
        let [abandoned, retried] = [1, 2].map(|number| RecordId([number, 0]));
        for (record, ended_at) in [(retried, start), (abandoned, start), (retried, start + window)] {
            journals.insert(ended_at, record, vec![0; BYTES_MAX / 2].into());
        }

        assert!(!journals.make_room(start + window, window));
        assert!(journals.make_room(start + 2 * window, window));
        assert!(journals.take(abandoned).is_none() && journals.take(retried).is_some());
    }
}
