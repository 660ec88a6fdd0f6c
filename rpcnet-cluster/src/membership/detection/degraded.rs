//! Detects whether this node is degraded, which it then announces in its own record, so that all nodes agree.
//!
//! A node that is slow from time to time passes every probe in between. It differs from a healthy node by the number of
//! its incidents: refuted suspicions and times in which it did not run. Three incidents within five minutes make it
//! degraded, and a minute without one ends that.

use std::collections::VecDeque;
use std::time::Instant;

use crate::membership::limits::{
    DEGRADED_INCIDENTS, DEGRADED_INCIDENTS_WINDOW, DEGRADED_RECOVERY_TIME, INCIDENT_INTERVAL_MIN,
};

/// Detects that this node is degraded, from its recent pauses and refuted suspicions.
#[derive(Debug, Default)]
pub(super) struct DegradedDetector {
    /// The last incidents that counted, oldest first.
    incidents: VecDeque<Instant>,
    /// The last incident, even if it did not count because it was close to another one.
    last_incident_at: Option<Instant>,
    degraded: bool,
}

impl DegradedDetector {
    /// Records an incident. Incidents in quick succession count as one: a node that did not run notices this by itself,
    /// and also has to refute the suspicions of its observers.
    pub(super) fn record_incident(&mut self, now: Instant) {
        let is_separate =
            |&previous: &Instant| now.saturating_duration_since(previous) >= INCIDENT_INTERVAL_MIN;
        if self.incidents.back().is_none_or(is_separate) {
            self.incidents.push_back(now);
        }
        if self.incidents.len() > DEGRADED_INCIDENTS {
            self.incidents.pop_front();
        }
        let is_recent = |first: &Instant| now.saturating_duration_since(*first) < DEGRADED_INCIDENTS_WINDOW;
        self.degraded |=
            self.incidents.len() == DEGRADED_INCIDENTS && self.incidents.front().is_some_and(is_recent);
        self.last_incident_at = Some(now);
    }

    /// Returns whether this node is degraded. Older incidents still count after a recovery, so the next one within
    /// their five minutes makes the node degraded again.
    pub(super) fn is_degraded(&mut self, now: Instant) -> bool {
        if self.next_timeout().is_some_and(|recovers_at| recovers_at <= now) {
            self.degraded = false;
        }
        self.degraded
    }

    /// Returns when the node recovers if there is no further incident.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.last_incident_at
            .filter(|_| self.degraded)
            .map(|last_incident| last_incident + DEGRADED_RECOVERY_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// Records incidents at these seconds and returns after each whether the node is degraded.
    fn degraded_after_incidents(incidents: &[u64]) -> Vec<bool> {
        let (started_at, mut detector) = (Instant::now(), DegradedDetector::default());
        let at = |secs| started_at + Duration::from_secs(secs);
        let mut degraded = |&incident: &u64| {
            detector.record_incident(at(incident));
            detector.is_degraded(at(incident))
        };
        incidents.iter().map(&mut degraded).collect()
    }

    #[test]
    fn degrades_after_three_incidents_in_five_minutes() {
        assert_eq!(degraded_after_incidents(&[0, 149, 299]), [false, false, true]);
        assert_eq!(degraded_after_incidents(&[0, 149, 300, 448]), [false, false, false, true]);
    }

    #[test]
    fn counts_incidents_in_quick_succession_once() {
        assert_eq!(degraded_after_incidents(&[0, 1, 2, 3, 4]), [false; 5]);
        assert_eq!(degraded_after_incidents(&[0, 4, 5, 9, 10]), [false, false, false, false, true]);
    }

    #[test]
    fn recovers_after_a_minute_and_degrades_again_at_the_next_incident() {
        let (started_at, mut detector) = (Instant::now(), DegradedDetector::default());
        let at = |secs| started_at + Duration::from_secs(secs);
        [0, 10, 20, 22].into_iter().for_each(|incident| detector.record_incident(at(incident)));
        assert_eq!(
            detector.next_timeout(),
            Some(at(82)),
            "the last incident counts, even if it is close to another"
        );
        assert!(detector.is_degraded(at(81)));
        assert!(!detector.is_degraded(at(82)));
        assert_eq!(detector.next_timeout(), None);
        detector.record_incident(at(290));
        assert!(detector.is_degraded(at(290)));
        assert!(!detector.is_degraded(at(350)));
        detector.record_incident(at(800));
        assert!(!detector.is_degraded(at(800)), "earlier incidents have expired");
    }
}
