//! Detects another running process with the id of this node.
//!
//! Usually the members reject the process that joins later. Both processes are accepted if they join at the same time at
//! different members, or during a network partition. Each member then keeps one of them, and sends the other one a suspect notice
//! with the known address. If a process with this node's id responds there, one of the two must stop. Two members must report it,
//! so that one member with outdated data cannot stop this node. A malicious member with the gossip key can: it can forge both
//! reports, and respond with this node's id.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Instant;

use tracing::debug;

use super::refutation::Claim;
use crate::base::{Generation, NodeId};
use crate::membership::limits::DUPLICATE_STOP_DELAY;
use crate::membership::message::{Envelope, PeerRequest, Request, RequestPurpose};
use crate::membership::table::{MemberRecord, MemberTable};

/// The number of members that must report the other process. Fewer are enough if there are no more members.
const REPORTERS_REQUIRED: usize = 2;

/// The members that reported another process with this node's id.
#[derive(Debug, Default)]
pub(super) struct DuplicateDetector {
    reporters: BTreeSet<NodeId>,
    detected_at: Option<Instant>,
    check: Option<Check>,
}

/// A probe of the address in a claim.
#[derive(Clone, Copy, Debug)]
struct Check {
    addr: SocketAddr,
    claim: Claim,
    /// The generation of this node when it sent the request.
    sent_generation: Generation,
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DuplicateOutcome {
    /// No other process with this node's id has responded, so this claim may be refuted.
    NoDuplicate(Claim),
    Undecided,
    /// Enough members have accepted the process at this address, so this node must stop.
    Replaced(SocketAddr),
}

impl DuplicateDetector {
    /// Returns the probe of `addr`, unless a check is running.
    pub(super) fn start_check(
        &mut self,
        addr: SocketAddr,
        claim: Claim,
        local_generation: Generation,
    ) -> Option<Request> {
        if let Some(running) = self.check {
            // The members often report at the same time. Without this, only the first report of each second would count.
            if running.addr == addr {
                self.add_reporter(claim);
            }
            return None;
        }

        self.check = Some(Check { addr, claim, sent_generation: local_generation });
        Some(Request { to: addr, message: PeerRequest::Ping, purpose: RequestPurpose::DuplicateCheck })
    }

    pub(super) fn cancel_check(&mut self) {
        self.check = None;
    }

    /// Evaluates the running check. `responder` is `None` if the probe has failed.
    pub(super) fn finish_check(
        &mut self,
        now: Instant,
        table: &MemberTable,
        responder: Option<&Envelope>,
    ) -> DuplicateOutcome {
        let Some(check) = self.check.take() else { return DuplicateOutcome::Undecided };
        let local = table.local_record();
        let Some(other) = responder.filter(|responder| check.is_other_process(local, responder)) else {
            *self = Self::default();
            return DuplicateOutcome::NoDuplicate(check.claim.with_checked_addr());
        };

        let detected_at = *self.detected_at.get_or_insert(now);
        self.add_reporter(check.claim);
        debug!(node = ?local.id, addr = %check.addr, reporters = ?self.reporters, "another process uses the id of this node");

        let peer_count = table.live_count() - 1;
        let is_confirmed = self.reporters.len() >= peer_count.div_ceil(2).clamp(1, REPORTERS_REQUIRED);
        let has_waited = other.generation < local.generation || now >= detected_at + DUPLICATE_STOP_DELAY;
        if is_confirmed && has_waited {
            DuplicateOutcome::Replaced(check.addr)
        } else {
            DuplicateOutcome::Undecided
        }
    }

    /// Records which member reported the other process. A record without a reporter may come from a node that announces a wrong
    /// address. It is only a hint.
    fn add_reporter(&mut self, claim: Claim) {
        if self.reporters.len() < REPORTERS_REQUIRED {
            self.reporters.extend(claim.reporter);
        }
    }
}

impl Check {
    /// Returns whether a response comes from another process with this node's id. The address may be another one of this node
    /// itself, which then responds with a generation between that of the request and the current one.
    fn is_other_process(&self, local: &MemberRecord, responder: &Envelope) -> bool {
        let own_generations = self.sent_generation..=local.generation;
        responder.from == local.id && !own_generations.contains(&responder.generation)
    }
}
