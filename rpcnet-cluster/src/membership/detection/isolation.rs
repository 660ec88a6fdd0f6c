//! Detects whether this node itself is disconnected: if half of its monitored peers stop responding, it probes other
//! members before it suspects any peer.

use std::net::SocketAddr;
use std::time::Instant;

use fastrand::Rng;
use tracing::trace;

use crate::membership::limits::{
    ISOLATION_PROBE_INTERVAL, ISOLATION_PROBE_TIMEOUT, ISOLATION_PROBES, LINK_PROOF_TTL,
};
use crate::membership::message::{DatagramBody, Transmit};
use crate::membership::table::MemberTable;

/// Tracks whether any node responds to this one.
#[derive(Debug, Default)]
pub(super) struct IsolationDetector {
    check: Option<ConnectivityCheck>,
    /// When any node last responded.
    last_response_at: Option<Instant>,
}

/// A check that runs while at least half of the monitored peers are overdue.
#[derive(Debug)]
struct ConnectivityCheck {
    /// When the oldest unanswered probe was sent.
    silent_since: Instant,
    probed_at: Instant,
    probe_nonces: Vec<u64>,
    unanswered: bool,
    /// No other responsive node is left, and the maximum suspicion timeout has passed. The node may suspect its peers
    /// again, without confirmation by others.
    last_survivor: bool,
}

/// The next step of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IsolationAction {
    Nothing,
    /// Probe random members and the seeds.
    ProbeMembers,
    /// The node is connected again. Evidence gathered in the meantime is void.
    EndIsolation,
}

impl IsolationDetector {
    /// Returns whether this node is isolated. It then suspects no member, marks none as failed and monitors no
    /// additional ones.
    pub(super) fn is_isolated(&self) -> bool {
        self.check.as_ref().is_some_and(|check| check.unanswered && !check.last_survivor)
    }

    /// Returns whether no probed node has responded. Unlike [`is_isolated`](Self::is_isolated), this includes a last
    /// survivor.
    pub(super) fn is_unanswered(&self) -> bool {
        self.check.as_ref().is_some_and(|check| check.unanswered)
    }

    /// Returns when the silence began if this node is the last survivor.
    pub(super) fn last_survivor_since(&self) -> Option<Instant> {
        self.check.as_ref().filter(|check| check.last_survivor).map(|check| check.silent_since)
    }

    /// Returns when the silence began if this node is isolated.
    pub(super) fn isolated_since(&self) -> Option<Instant> {
        self.check
            .as_ref()
            .filter(|check| check.unanswered && !check.last_survivor)
            .map(|check| check.silent_since)
    }

    pub(super) fn assume_last_survivor(&mut self) {
        if let Some(check) = &mut self.check {
            check.last_survivor = true;
        }
    }

    /// Records a response of any node, including a refused connection, which proves that this node is connected.
    pub(super) fn record_response(&mut self, now: Instant) -> IsolationAction {
        self.last_response_at = Some(now);
        let Some(check) = &mut self.check else { return IsolationAction::Nothing };
        check.last_survivor = false;
        if std::mem::take(&mut check.unanswered) {
            IsolationAction::EndIsolation
        } else {
            IsolationAction::Nothing
        }
    }

    /// Returns whether a nonce belongs to the current round of probes.
    pub(super) fn has_probe_nonce(&self, nonce: u64) -> bool {
        self.check.as_ref().is_some_and(|check| check.probe_nonces.contains(&nonce))
    }

    /// Updates the check. `silent_since` is the time of the oldest unanswered probe if at least half of the monitored
    /// peers are overdue, otherwise `None`.
    pub(super) fn update(&mut self, now: Instant, silent_since: Option<Instant>) -> IsolationAction {
        let Some(silent_since) = silent_since else {
            let was_isolated = self.is_isolated();
            self.check = None;
            return if was_isolated { IsolationAction::EndIsolation } else { IsolationAction::Nothing };
        };
        let has_recent_response =
            self.last_response_at.is_some_and(|at| now.saturating_duration_since(at) < LINK_PROOF_TTL);
        let Some(check) = &mut self.check else {
            self.check = Some(ConnectivityCheck {
                silent_since,
                probed_at: now,
                probe_nonces: Vec::new(),
                unanswered: false,
                last_survivor: false,
            });
            return IsolationAction::ProbeMembers;
        };
        let elapsed = now.saturating_duration_since(check.probed_at);
        if elapsed >= ISOLATION_PROBE_TIMEOUT && !has_recent_response {
            check.unanswered = true;
        }
        if elapsed < ISOLATION_PROBE_INTERVAL {
            return IsolationAction::Nothing;
        }
        if !check.unanswered {
            check.silent_since = silent_since;
        }
        check.probed_at = now;
        check.probe_nonces.clear();
        IsolationAction::ProbeMembers
    }

    /// Returns the probes for [`IsolationAction::ProbeMembers`].
    pub(super) fn start_probes(
        &mut self,
        table: &MemberTable,
        seeds: impl Iterator<Item = SocketAddr>,
        rng: &mut Rng,
    ) -> Vec<Transmit> {
        let Some(check) = &mut self.check else { return Vec::new() };

        let members = table.random_peers(ISOLATION_PROBES, rng, |_| true);
        let mut targets: Vec<_> = members.into_iter().filter_map(|id| table.addr(id)).chain(seeds).collect();
        targets.sort();
        targets.dedup();
        trace!(
            node = ?table.local_id(),
            targets = targets.len(),
            "half of the monitored peers are overdue: probing other members and seeds"
        );

        check.probe_nonces = targets.iter().map(|_| rng.u64(..)).collect();
        let probes = targets.into_iter().zip(&check.probe_nonces);
        probes.map(|(to, &nonce)| Transmit::to_addr(to, DatagramBody::Ping { nonce })).collect()
    }

    pub(super) fn next_timeout(&self, now: Instant) -> Option<Instant> {
        let check = self.check.as_ref()?;
        let timeout_at = check.probed_at + ISOLATION_PROBE_TIMEOUT;
        Some(if now < timeout_at { timeout_at } else { check.probed_at + ISOLATION_PROBE_INTERVAL })
    }
}
