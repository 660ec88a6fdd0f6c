//! Limits the rate of warnings that each call can cause.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::MethodId;

/// The minimum time between two equal warnings. It is real time, like that of the log.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of subjects per event and interval. A subject can come from a peer.
const SUBJECTS_MAX: usize = 64;

/// The time of each warning by its event, and then by the hash of its subject.
static LOGGED_AT: Mutex<BTreeMap<&str, BTreeMap<MethodId, Instant>>> = Mutex::new(BTreeMap::new());

/// Returns whether this process may log `event` about `subject`, and assumes that it then does.
pub fn is_warning_due(event: &'static str, subject: &str) -> bool {
    is_due(LOGGED_AT.lock().entry(event).or_default(), MethodId::from_name(subject), Instant::now())
}

fn is_due(recent: &mut BTreeMap<MethodId, Instant>, subject: MethodId, now: Instant) -> bool {
    recent.retain(|_, logged_at| now - *logged_at < REPEAT_INTERVAL);

    let is_due = recent.len() < SUBJECTS_MAX && !recent.contains_key(&subject);
    if is_due {
        recent.insert(subject, now);
    }
    is_due
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limited_number_of_subjects_is_due_once_per_interval() {
        let (mut recent, start) = (BTreeMap::new(), Instant::now());
        let due = [0, 9, 10].map(|seconds| {
            let now = start + Duration::from_secs(seconds);
            (0..1_000).filter(|subject| is_due(&mut recent, MethodId::from_bits(*subject), now)).count()
        });
        assert_eq!(due, [SUBJECTS_MAX, 0, SUBJECTS_MAX]);
    }
}
