//! A period in which a worker fails more often than its peers, and the test of whether this is chance.

use std::collections::VecDeque;

use super::counts::Counts;

/// The results of a worker since a failure. It ends when the failure rate of the peers explains them.
#[derive(Debug)]
pub(super) struct Streak {
    own: Counts,
    /// All results of the peers at the start of the streak.
    peers_at_start: Counts,
    /// The keys whose failures were counted. A key that always goes to this worker and always fails counts once.
    failed_keys: VecDeque<u64>,
    /// The number of ejections in this streak.
    pub(super) ejections: u32,
}

/// The results of the other workers of a group.
#[derive(Debug, Clone, Copy)]
pub(super) struct PeerResults {
    pub(super) all: Counts,
    /// The last few hundred results.
    pub(super) recent: Counts,
}

/// The conclusion from a streak.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Finding {
    /// The failures can be chance.
    Inconclusive,
    /// The failures are unusual, but the peers have too few results from the same period. They may be failing as well.
    NeedsPeerResults,
    /// The worker fails more often than its peers.
    WorseThanPeers,
}

impl Streak {
    /// The evidence that ejects a worker. Chance reaches it less than once in a billion calls.
    const CONCLUSIVE: f64 = 21.0;
    /// The evidence from the period of the streak that confirms conclusive evidence from earlier results. Five failures of the
    /// worker and seven successes of its peers reach it.
    const CONFIRMING: f64 = 8.0;
    /// The lowest failure rate that is assumed for the peers. With it, four failures in nine calls are conclusive, and a streak
    /// continues while more than a tenth of the calls fail.
    const PEER_RATE_MIN: f64 = 0.001;
    const FAILED_KEYS_MAX: usize = 64;

    pub(super) fn new(peers: PeerResults) -> Self {
        Self { own: Counts::default(), peers_at_start: peers.all, failed_keys: VecDeque::new(), ejections: 0 }
    }

    /// Adds a result. Returns false, and adds nothing, for a further failure of the same key.
    pub(super) fn add(&mut self, has_failed: bool, key: Option<u64>) -> bool {
        if let Some(key) = key.filter(|_| has_failed) {
            if self.failed_keys.contains(&key) {
                return false;
            }
            self.failed_keys.truncate(Self::FAILED_KEYS_MAX - 1);
            self.failed_keys.push_front(key);
        }

        self.own.add(has_failed);
        true
    }

    /// Replaces the results of the worker, so that one further failure among its next calls is conclusive.
    pub(super) fn start_probation(&mut self, failures_min: u32) {
        let failures = u64::from(failures_min - 1);
        self.own = Counts { calls: failures + 1, failures };
        self.failed_keys.clear();
    }

    pub(super) fn has_ended(&self, peers: PeerResults) -> bool {
        self.own.is_explained_by(self.peer_rate(peers))
    }

    pub(super) fn finding(&self, peers: PeerResults, failures_min: u32) -> Finding {
        if self.own.failures < failures_min.into() {
            return Finding::Inconclusive;
        }

        let is_unusual = self.own.evidence_above(self.peer_rate(peers)) >= Self::CONCLUSIVE;
        let concurrent = self.own.evidence_against(peers.all - self.peers_at_start);
        if concurrent >= Self::CONCLUSIVE || is_unusual && concurrent >= Self::CONFIRMING {
            Finding::WorseThanPeers
        } else if is_unusual {
            Finding::NeedsPeerResults
        } else {
            Finding::Inconclusive
        }
    }

    /// Returns the failure rate that a healthy worker would have. The rate during the streak shows a common failure immediately.
    fn peer_rate(&self, peers: PeerResults) -> f64 {
        let concurrent = peers.all - self.peers_at_start;
        concurrent.failure_rate().max(peers.recent.failure_rate()).max(Self::PEER_RATE_MIN)
    }
}
