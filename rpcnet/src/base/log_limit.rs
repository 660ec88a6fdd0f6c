//! Limits the rate of warnings that each call can cause.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::MethodId;

/// The minimum time between two equal warnings.
pub(crate) const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of subjects per event and interval. A subject can come from a peer.
const SUBJECTS_MAX: usize = 64;

static EVENTS: Mutex<BTreeMap<&str, Warnings>> = Mutex::new(BTreeMap::new());

/// Returns `Some` if this process may log `event` about `subject`, and assumes that it then does. The number is that of the
/// suppressed lines since the last one of this event, about any subject.
pub fn warning_due(event: &'static str, subject: &str) -> Option<u64> {
    EVENTS.lock().entry(event).or_default().add(MethodId::from_name(subject), Instant::now())
}

#[derive(Default)]
struct Warnings {
    /// The time of each recent line, by the hash of its subject.
    recent: BTreeMap<MethodId, Instant>,
    suppressed: u64,
}

impl Warnings {
    fn add(&mut self, subject: MethodId, now: Instant) -> Option<u64> {
        self.recent.retain(|_, logged_at| now - *logged_at < REPEAT_INTERVAL);
        if self.recent.len() >= SUBJECTS_MAX || self.recent.contains_key(&subject) {
            self.suppressed += 1;
            return None;
        }

        self.recent.insert(subject, now);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limited_number_of_subjects_is_due_once_per_interval() {
        let (mut warnings, start) = (Warnings::default(), Instant::now());
        let due = [0, 9, 10].map(|seconds| {
            let now = start + Duration::from_secs(seconds);
            (0..1_000).filter_map(|subject| warnings.add(MethodId::from_bits(subject), now)).count()
        });
        assert_eq!(due, [SUBJECTS_MAX, 0, SUBJECTS_MAX]);
    }

    #[test]
    fn the_next_line_counts_the_suppressed_ones() {
        let (mut warnings, start) = (Warnings::default(), Instant::now());
        let lines = [0, 1, 2, 10, 20]
            .map(|seconds| warnings.add(MethodId::from_bits(1), start + Duration::from_secs(seconds)));
        assert_eq!(lines, [Some(0), None, None, Some(2), Some(0)]);
    }
}
