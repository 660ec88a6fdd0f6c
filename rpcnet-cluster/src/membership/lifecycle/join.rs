//! Joins the cluster through seeds, which are contacted in the background with backoff and without a limit on attempts.
//!
//! A seed is only an address, not a member. While a responsive member has this address, nothing is done. Otherwise the
//! seed is contacted again. This also reconnects a cluster after a partition in which its sides have removed each
//! other's members.
//!
//! A seed that responds but cannot be joined may belong to a cluster that holds the quorum, for example with another key. A
//! starting node therefore does not found a cluster while it has such a seed. The response is not authenticated, so it has no
//! effect on a node that belongs to a cluster or has found one.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tracing::debug;

use super::limits::{
    SEED_BACKOFF_MAX, SEED_BACKOFF_MIN, SEED_RECHECK_INTERVAL, SEED_REJECTION_TTL, SEEDS_MAX,
    STREAM_SYNC_TIMEOUT,
};
use super::message::{Envelope, PeerRequest, RecordPage};
use super::record::MemberUpdate;
use super::state_machine::LifecyclePhase;
use super::stream_requests::RequestPurpose;
use super::transition::UpdateSource;
use super::{Membership, MembershipOutput, StreamFailure};

/// The seeds and their retry state.
#[derive(Debug, Default)]
pub(super) struct SeedJoiner {
    seeds: Vec<SeedState>,
    has_joined: bool,
    /// A message has arrived from an established node on the side with the quorum.
    has_found_cluster: bool,
}

#[derive(Clone, Copy, Debug)]
struct SeedState {
    addr: SocketAddr,
    /// The number of consecutive failures.
    failed_attempts: u32,
    next_attempt_at: Instant,
    in_flight: bool,
    /// When the seed last responded without accepting this node. `None` if it has accepted the node or has ended since.
    rejected_at: Option<Instant>,
}

impl SeedState {
    fn record_success(&mut self) {
        self.failed_attempts = 0;
        self.rejected_at = None;
    }

    fn record_failure(&mut self, now: Instant, failure: StreamFailure) {
        self.failed_attempts = self.failed_attempts.saturating_add(1);
        self.rejected_at = match failure {
            StreamFailure::Refused => None,
            _ if failure.is_rejection() => Some(now),
            _ => self.rejected_at.filter(|&at| now.saturating_duration_since(at) < SEED_REJECTION_TTL),
        };
    }
}

impl SeedJoiner {
    /// Replaces the list of seeds. Seeds that are in both lists keep their retry state.
    pub(super) fn replace(&mut self, now: Instant, addrs: &[SocketAddr]) {
        let mut list: Vec<SeedState> = Vec::new();
        for &addr in addrs {
            if list.len() < SEEDS_MAX && !list.iter().any(|seed| seed.addr == addr) {
                let new = SeedState {
                    addr,
                    failed_attempts: 0,
                    next_attempt_at: now,
                    in_flight: false,
                    rejected_at: None,
                };
                list.push(self.seeds.iter().copied().find(|seed| seed.addr == addr).unwrap_or(new));
            }
        }
        self.seeds = list;
    }

    pub(super) fn addrs(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        self.seeds.iter().map(|seed| seed.addr)
    }

    /// Records whether the sender of a message belongs to a running cluster.
    pub(super) fn record_sender(&mut self, sender: &Envelope) {
        self.has_found_cluster |= sender.is_established && !sender.in_minority;
    }

    /// Makes all seeds due now.
    pub(super) fn retry_now(&mut self, now: Instant) {
        self.seeds.iter_mut().for_each(|seed| seed.next_attempt_at = seed.next_attempt_at.min(now));
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.seeds.iter().filter(|seed| !seed.in_flight).map(|seed| seed.next_attempt_at).min()
    }

    fn find(&mut self, addr: SocketAddr) -> Option<&mut SeedState> {
        self.seeds.iter_mut().find(|seed| seed.addr == addr)
    }
}

impl Membership {
    /// Returns whether there are seeds other than this node, and none of them has responded yet or is a responsive member.
    pub(super) fn is_join_pending(&self) -> bool {
        let local_addr = self.table.local_record().profile.addr;
        let mut others = self.seeds.addrs().filter(|&addr| addr != local_addr).peekable();
        !self.seeds.has_joined && others.peek().is_some() && !others.any(|addr| self.is_member_addr(addr))
    }

    /// Returns whether this node still waits for the members that a seed knows. In a large cluster, the response to a join
    /// request has only a part of them, and a sync follows.
    pub(crate) fn is_receiving_members(&self, now: Instant) -> bool {
        let awaits_response = !self.seeds.has_joined && self.seeds.seeds.iter().any(|seed| seed.in_flight);
        awaits_response || self.is_join_pending() || self.anti_entropy.is_syncing(now)
    }

    /// Returns whether this node must not found a cluster, because a seed responds but cannot be joined.
    pub(super) fn is_founding_blocked(&self) -> bool {
        self.is_without_cluster() && self.seeds.seeds.iter().any(|seed| seed.rejected_at.is_some())
    }

    fn is_without_cluster(&self) -> bool {
        !self.partition_detector.has_baseline() && !self.seeds.has_found_cluster
    }

    pub(super) fn contact_due_seeds(&mut self, now: Instant) {
        if !matches!(self.phase, LifecyclePhase::Running) {
            return;
        }
        let due = |seed: &SeedState| !seed.in_flight && seed.next_attempt_at <= now;
        let due: Vec<_> = self.seeds.seeds.iter().filter(|seed| due(seed)).map(|seed| seed.addr).collect();
        for addr in due {
            let is_member = self.is_member_addr(addr);
            let in_flight = !is_member && self.send_join_request(now, addr);
            let Some(seed) = self.seeds.find(addr) else { continue };
            seed.in_flight = in_flight;
            seed.next_attempt_at = now + SEED_RECHECK_INTERVAL;
            if is_member {
                seed.record_success();
            }
        }
    }

    pub(super) fn send_join_request(&mut self, now: Instant, seed: SocketAddr) -> bool {
        debug!(node = ?self.local_id, %seed, "sending join request");
        let record = Box::new(MemberUpdate::Full(self.table.local_record().clone()));
        let purpose = RequestPurpose::Join { seed };
        self.send_request(now, seed, &PeerRequest::Join { record }, STREAM_SYNC_TIMEOUT, purpose).is_some()
    }

    pub(super) fn handle_join_response(
        &mut self,
        now: Instant,
        seed: SocketAddr,
        from: &Envelope,
        page: RecordPage,
    ) {
        if let Some(seed) = self.seeds.find(seed) {
            seed.in_flight = false;
            seed.record_success();
            seed.next_attempt_at = now + SEED_RECHECK_INTERVAL;
        }
        if from.from == self.local_id {
            // The seed is another address of this node.
            debug!(node = ?self.local_id, %seed, "seed removed: it is this node itself");
            self.seeds.seeds.retain(|other| other.addr != seed);
            self.outputs.push_back(MembershipOutput::SeedIsSelf { seed });
            return;
        }
        debug!(
            node = ?self.local_id,
            %seed,
            member = ?from.from,
            records = page.updates.len(),
            "join request accepted"
        );
        self.seeds.record_sender(from);
        self.notify_if_forgotten(now, from, seed);
        for update in page.updates {
            self.merge_update(now, update, UpdateSource::Stream { rebroadcast: false });
        }
        // The page may not contain all records: sync until the root hashes are equal.
        self.anti_entropy.schedule_now(now, from.from, seed, from.root_hash != self.table.root_hash());
        if !std::mem::replace(&mut self.seeds.has_joined, true) {
            self.outputs.push_back(MembershipOutput::Joined { seed });
        }
    }

    pub(super) fn handle_join_failure(&mut self, now: Instant, addr: SocketAddr, failure: StreamFailure) {
        let jitter = 0.5 + 0.5 * self.rng.f64();
        let is_without_cluster = self.is_without_cluster();
        let Some(seed) = self.seeds.find(addr) else { return };

        let mut backoff = seed_backoff(seed.failed_attempts);
        seed.record_failure(now, failure);
        if is_without_cluster && seed.rejected_at.is_some() {
            // There may be no quorum at all between the end of this seed and the next attempt.
            backoff = backoff.min(SEED_RECHECK_INTERVAL);
        }

        let retry_in = backoff.mul_f64(jitter);
        seed.in_flight = false;
        seed.next_attempt_at = now + retry_in;
        let attempts = seed.failed_attempts;
        debug!(node = ?self.local_id, seed = %addr, %failure, attempts, ?retry_in, "join request failed");
        self.outputs.push_back(MembershipOutput::SeedUnreachable { seed: addr, failure, attempts, retry_in });
    }
}

fn seed_backoff(attempts: u32) -> Duration {
    SEED_BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(attempts.min(16))).min(SEED_BACKOFF_MAX)
}
