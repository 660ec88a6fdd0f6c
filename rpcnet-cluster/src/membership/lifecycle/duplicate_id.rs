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

use super::limits::{DUPLICATE_STOP_DELAY, STREAM_PROBE_TIMEOUT};
use super::message::{Envelope, JoinRejection, PeerRequest};
use super::refutation::SelfUpdate;
use super::state_machine::LifecyclePhase;
use super::stream_requests::RequestPurpose;
use super::{Generation, Membership, MembershipOutput, NodeId, StreamFailure};

/// The members that reported another process with this node's id.
#[derive(Debug, Default)]
pub(super) struct DuplicateDetector {
    reporters: BTreeSet<NodeId>,
    detected_at: Option<Instant>,
    /// The address whose response is awaited.
    checked_addr: Option<SocketAddr>,
}

/// The number of members that must report the other process. Fewer are enough if there are no more members.
const REPORTERS_REQUIRED: usize = 2;

impl DuplicateDetector {
    /// Records who reported the other process. A record without a reporter may come from a node that announces a wrong address. It
    /// is only a hint.
    fn add_reporter(&mut self, claim: SelfUpdate) {
        if self.reporters.len() < REPORTERS_REQUIRED {
            self.reporters.extend(claim.reporter);
        }
    }
}

impl Membership {
    /// Checks whether another process with this node's id runs at `addr`.
    pub(super) fn check_duplicate(&mut self, now: Instant, addr: SocketAddr, claim: SelfUpdate) {
        if let Some(checked_addr) = self.duplicate_detector.checked_addr {
            // The members often report at the same time. Without this, only the first report of each second would count.
            if checked_addr == addr {
                self.duplicate_detector.add_reporter(claim);
            }
            return;
        }
        let local_generation = self.local_generation();
        let purpose = RequestPurpose::DuplicateCheck { addr, claim, local_generation };
        let request = self.send_request(now, addr, &PeerRequest::Ping, STREAM_PROBE_TIMEOUT, purpose);
        self.duplicate_detector.checked_addr = request.map(|_| addr);
    }

    /// Returns whether a response comes from another process with this node's id. `sent_generation` is the generation of this
    /// node when it sent the request. The address may be another one of this node itself, which then responds with a generation
    /// between that and the current one.
    pub(super) fn is_other_process_with_local_id(
        &self,
        from: &Envelope,
        sent_generation: Generation,
    ) -> bool {
        let own_generations = sent_generation..=self.local_generation();
        from.from == self.local_id && !own_generations.contains(&from.generation)
    }

    /// Refutes the claim if no other process with this node's id responded at `addr`. Otherwise stops this node if enough members
    /// have reported the other process. `other` is the generation of that process.
    pub(super) fn finish_duplicate_check(
        &mut self,
        now: Instant,
        addr: SocketAddr,
        claim: SelfUpdate,
        other: Option<Generation>,
    ) {
        let Some(other) = other else {
            self.duplicate_detector = DuplicateDetector::default();
            self.refute_if_wrong(now, claim.with_checked_addr());
            return;
        };
        let local_generation = self.local_generation();
        let required = REPORTERS_REQUIRED.min(self.table.live_peers.len().div_ceil(2));
        let detector = &mut self.duplicate_detector;
        detector.checked_addr = None;
        let detected_at = *detector.detected_at.get_or_insert(now);
        detector.add_reporter(claim);
        debug!(node = ?self.local_id, %addr, reporters = ?detector.reporters, "another process uses the id of this node");
        let has_waited = other < local_generation || now >= detected_at + DUPLICATE_STOP_DELAY;
        if detector.reporters.len() >= required.max(1) && has_waited {
            self.phase = LifecyclePhase::Left;
            self.outputs.push_back(MembershipOutput::ReplacedByDuplicate { addr });
            self.outputs.push_back(MembershipOutput::Left);
        }
    }

    /// Processes the rejection of this node's join request, and raises its generation above that of the member with its id.
    pub(super) fn handle_join_rejection(&mut self, now: Instant, seed: SocketAddr, rejection: JoinRejection) {
        let failure = match rejection {
            JoinRejection::LoopbackAddr => StreamFailure::LoopbackAddr,
            JoinRejection::IdInUse { addr, generation, confirmed } => {
                if self.table.live_count() == 1 {
                    self.raise_generation_above(now, generation);
                }
                StreamFailure::IdInUse { addr, confirmed }
            }
        };
        self.handle_join_failure(now, seed, failure);
    }
}
