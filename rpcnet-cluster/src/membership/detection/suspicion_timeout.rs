//! Suspicion timeouts: long after a single report, short when several observers agree (Lifeguard, §IV-B).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::base::NodeId;
use crate::membership::limits::{SUSPICION_MAX_MULTIPLIER, SUSPICION_PER_DOUBLING};

/// Returns the minimum suspicion timeout in a cluster of `live` members. A refutation needs log2 N rounds of gossip.
pub(super) fn suspicion_timeout_min(floor: Duration, live: usize) -> Duration {
    let doublings = (live.max(1) as f64).log2();
    floor.max(SUSPICION_PER_DOUBLING.mul_f64(doublings))
}

/// Returns the suspicion timeout after a single report.
pub(super) fn suspicion_timeout_max(floor: Duration, live: usize) -> Duration {
    suspicion_timeout_min(floor, live) * SUSPICION_MAX_MULTIPLIER
}

/// Returns the suspicion timeout `max − (max − min)·ln(C + 1)/ln(K + 1)`, at least `min`.
///
/// `confirmations` is C, the number of reports after the first whose reporters are alive. `expected` is K, the number
/// of confirmations after which the timeout is shortest.
pub(super) fn suspicion_timeout(
    floor: Duration,
    live: usize,
    confirmations: usize,
    expected: usize,
) -> Duration {
    let (min, max) = (suspicion_timeout_min(floor, live), suspicion_timeout_max(floor, live));
    if expected == 0 {
        return max;
    }
    let share = ((confirmations + 1) as f64).ln() / ((expected + 1) as f64).ln();
    max - (max - min).mul_f64(share.min(1.0))
}

/// The pending suspicions and when to evaluate each of them.
#[derive(Debug, Default)]
pub(super) struct SuspicionTimers {
    /// The pending suspicions, at most one per member.
    active: BTreeMap<NodeId, ActiveSuspicion>,
    by_expiry: BTreeSet<(Instant, NodeId)>,
}

#[derive(Clone, Copy, Debug)]
struct ActiveSuspicion {
    started_at: Instant,
    expires_at: Instant,
}

impl SuspicionTimers {
    /// Returns when the pending suspicion of this member started.
    pub(super) fn started_at(&self, id: NodeId) -> Option<Instant> {
        self.active.get(&id).map(|suspicion| suspicion.started_at)
    }

    /// Starts a suspicion, or reschedules the evaluation of a pending one.
    pub(super) fn schedule(&mut self, id: NodeId, started_at: Instant, expires_at: Instant) {
        self.cancel(id);
        self.active.insert(id, ActiveSuspicion { started_at, expires_at });
        self.by_expiry.insert((expires_at, id));
    }

    pub(super) fn cancel(&mut self, id: NodeId) {
        if let Some(suspicion) = self.active.remove(&id) {
            self.by_expiry.remove(&(suspicion.expires_at, id));
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.by_expiry.first().map(|&(expires_at, _)| expires_at)
    }

    /// Returns the members whose suspicion must be evaluated.
    pub(super) fn expired(&self, now: Instant) -> Vec<NodeId> {
        self.by_expiry.iter().take_while(|&&(expires_at, _)| expires_at <= now).map(|&(_, id)| id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLOOR: Duration = Duration::from_secs(3);

    #[test]
    fn confirmations_shorten_the_timeout_to_the_minimum() {
        let timeouts: Vec<_> = (0..4).map(|c| suspicion_timeout(FLOOR, 10, c, 2).as_secs_f64()).collect();
        assert_eq!(timeouts[0], 18.0);
        assert!((timeouts[1] - 8.536).abs() < 0.01, "{timeouts:?}");
        assert_eq!(&timeouts[2..], [3.0, 3.0]);
    }

    #[test]
    fn uses_the_maximum_if_no_confirmation_is_expected() {
        assert_eq!(suspicion_timeout(FLOOR, 2, 0, 0), Duration::from_secs(18));
    }

    #[test]
    fn the_minimum_grows_with_the_cluster() {
        assert_eq!(suspicion_timeout_min(FLOOR, 100), FLOOR);
        assert!((suspicion_timeout_min(FLOOR, 1_000).as_secs_f64() - 3.986).abs() < 0.01);
    }
}
