//! Joins the cluster through seeds, which are contacted in the background with backoff and without a limit on attempts.
//!
//! A seed is only an address, not a member. While a responsive member has this address, nothing is done. Otherwise the
//! seed is contacted again. This also reconnects a cluster after a partition in which its sides have removed each
//! other's members.
//!
//! A seed that responds but cannot be joined may belong to a cluster that holds the quorum, for example with another key. A
//! starting node therefore does not found a cluster while it has such a seed. The response is not authenticated, so it has no
//! effect on a node that belongs to a cluster or has found one.
//!
//! The id of the node at an address is not known before the join. A request therefore describes its addressee: a node whose seeds are
//! mostly among the seeds and the stopped members of the sender. This holds for a restarted seed, which has the same seeds as before,
//! or none. Only a seed that the operator must have meant gets a request for any node.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use fastrand::Rng;
use tracing::debug;

use crate::base::NodeId;
use crate::membership::limits::{
    KNOWN_ADDRS_MAX, SEED_BACKOFF_MAX, SEED_BACKOFF_MIN, SEED_RECHECK_INTERVAL, SEED_REJECTION_TTL,
    SEEDS_MAX, STALE_SEED_ATTEMPTS,
};
use crate::membership::message::{Envelope, PeerRequest, Request, RequestPurpose};
use crate::membership::table::{MemberTable, MemberUpdate};
use crate::membership::{MembershipOutput, StreamFailure};

/// The seeds and their retry state.
#[derive(Debug, Default)]
pub(crate) struct Seeds {
    seeds: Vec<Seed>,
    /// A configured name has no address yet. It counts as a seed that does not respond.
    pub(crate) has_unresolved: bool,
    has_joined: bool,
    /// A message has arrived from an established node on the side with the quorum.
    has_found_cluster: bool,
}

#[derive(Clone, Copy, Debug)]
struct Seed {
    addr: SocketAddr,
    /// The number of consecutive failures.
    failed_attempts: u32,
    next_attempt_at: Instant,
    in_flight: bool,
    /// A member has had this address.
    was_member: bool,
    /// Its last response was [`StreamFailure::OtherSeeds`].
    has_other_seeds: bool,
    /// When the seed last responded without accepting this node. `None` if it has accepted the node or has ended since.
    rejected_at: Option<Instant>,
}

impl Seeds {
    /// Returns the request with which this node joins the cluster of the node at `to`: a seed, or the address of a member.
    pub(crate) fn join_request(&self, table: &MemberTable, to: SocketAddr) -> Request {
        debug!(node = ?table.local_id(), seed = %to, "sending join request");

        let mut known_addrs = Vec::new();
        if !self.seeds.iter().any(|seed| seed.addr == to && self.is_intended(table, seed)) {
            // A receiver whose seed is another running member joins through that one.
            let members = table.iter().filter(|&(id, _)| id == table.local_id() || !table.is_alive(id));
            known_addrs
                .extend(self.addrs().chain(members.map(|(_, member)| member.addr())).take(KNOWN_ADDRS_MAX));
        }

        let record = Box::new(MemberUpdate::Full(table.local_record().clone()));
        Request { to, message: PeerRequest::Join { record, known_addrs }, purpose: RequestPurpose::Join }
    }

    /// Returns whether a seed cannot be an outdated address: no member has had it, and it has outlasted DNS caches or is the only way
    /// into a cluster.
    fn is_intended(&self, table: &MemberTable, seed: &Seed) -> bool {
        // A node with a fixed id is rejected until its predecessor is known to be gone.
        let may_accept =
            |other: &Seed| other.rejected_at.is_some() || other.in_flight && other.failed_attempts == 0;
        let has_better_seed = self.has_found_cluster
            || self.seeds.iter().any(|other| other.addr != seed.addr && may_accept(other));
        let is_only_way = self.others(table).count() <= 1 || seed.has_other_seeds && !has_better_seed;

        !seed.was_member && (is_only_way || seed.failed_attempts >= STALE_SEED_ATTEMPTS)
    }

    /// Returns whether most working seeds are among the addresses of a join request. A request without addresses is for any node.
    pub(crate) fn are_among(&self, table: &MemberTable, known_addrs: &[SocketAddr]) -> bool {
        if known_addrs.is_empty() {
            return true;
        }
        if self.seeds.is_empty() {
            return !self.has_unresolved;
        }

        let has_ended =
            |seed: &Seed| seed.was_member && !is_member_addr(table, seed.addr, |id| table.is_visible(id));
        let working = self
            .others(table)
            .filter(|seed| seed.rejected_at.is_some() || seed.failed_attempts == 0 && !has_ended(seed));
        let (known, unknown): (Vec<&Seed>, Vec<_>) =
            working.partition(|seed| known_addrs.contains(&seed.addr));
        unknown.is_empty() || known.len() > unknown.len()
    }

    /// Returns the seeds except this node.
    fn others(&self, table: &MemberTable) -> impl Iterator<Item = &Seed> {
        let local_addr = table.local_record().profile.addr;
        self.seeds.iter().filter(move |seed| seed.addr != local_addr)
    }

    pub(crate) fn addrs(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        self.seeds.iter().map(|seed| seed.addr)
    }

    /// Returns whether there are seeds other than this node, and none of them has responded yet or is a responsive member.
    pub(crate) fn is_join_pending(
        &self,
        table: &MemberTable,
        is_responsive: impl Fn(NodeId) -> bool,
    ) -> bool {
        !self.has_joined
            && (self.has_unresolved || self.others(table).next().is_some())
            && !self.others(table).any(|seed| is_member_addr(table, seed.addr, &is_responsive))
    }

    /// Returns whether a join request is pending, and none has been accepted yet.
    pub(crate) fn is_first_response_pending(&self) -> bool {
        !self.has_joined && self.seeds.iter().any(|seed| seed.in_flight)
    }

    /// Returns whether this node must not found a cluster, because a seed responds but cannot be joined.
    pub(crate) fn is_founding_blocked(&self, has_baseline: bool) -> bool {
        let blocks = |seed: &Seed| seed.rejected_at.is_some() || seed.has_other_seeds && !seed.was_member;
        self.seeks_cluster(has_baseline) && self.seeds.iter().any(blocks)
    }

    /// Replaces the list of seeds. Seeds that are in both lists keep their retry state.
    pub(crate) fn replace(&mut self, now: Instant, addrs: &[SocketAddr]) {
        let mut list: Vec<Seed> = Vec::new();
        for &addr in addrs {
            if list.len() < SEEDS_MAX && !list.iter().any(|seed| seed.addr == addr) {
                let new = Seed {
                    addr,
                    failed_attempts: 0,
                    next_attempt_at: now,
                    in_flight: false,
                    was_member: false,
                    has_other_seeds: false,
                    rejected_at: None,
                };
                list.push(self.find(addr).map_or(new, |known| *known));
            }
        }
        self.seeds = list;
    }

    pub(crate) fn record_sender(&mut self, sender: &Envelope) {
        self.has_found_cluster |= sender.is_established && !sender.in_minority;
    }

    /// Makes all seeds due now.
    pub(crate) fn retry_now(&mut self, now: Instant) {
        self.seeds.iter_mut().for_each(|seed| seed.next_attempt_at = seed.next_attempt_at.min(now));
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.seeds.iter().filter(|seed| !seed.in_flight).map(|seed| seed.next_attempt_at).min()
    }

    /// Returns the next seed that is due and not a responsive member. Call [`record_request`](Self::record_request) if it gets a request.
    pub(crate) fn poll_due(
        &mut self,
        now: Instant,
        table: &MemberTable,
        is_responsive: impl Fn(NodeId) -> bool,
    ) -> Option<SocketAddr> {
        for seed in self.seeds.iter_mut().filter(|seed| !seed.in_flight && seed.next_attempt_at <= now) {
            seed.next_attempt_at = now + SEED_RECHECK_INTERVAL;
            if !is_member_addr(table, seed.addr, &is_responsive) {
                return Some(seed.addr);
            }
            seed.was_member = true;
            seed.record_success();
        }
        None
    }

    pub(crate) fn record_request(&mut self, addr: SocketAddr) {
        if let Some(seed) = self.find(addr) {
            seed.in_flight = true;
        }
    }

    pub(crate) fn handle_success(
        &mut self,
        now: Instant,
        local_id: NodeId,
        addr: SocketAddr,
        sender: &Envelope,
    ) -> Option<MembershipOutput> {
        if sender.from == local_id {
            debug!(node = ?local_id, seed = %addr, "seed removed: it is this node itself");
            self.seeds.retain(|seed| seed.addr != addr);
            return Some(MembershipOutput::SeedIsSelf { seed: addr });
        }

        if let Some(seed) = self.find(addr) {
            seed.in_flight = false;
            seed.next_attempt_at = now + SEED_RECHECK_INTERVAL;
            seed.record_success();
        }
        self.record_sender(sender);

        let had_joined = std::mem::replace(&mut self.has_joined, true);
        (!had_joined).then_some(MembershipOutput::Joined { seed: addr })
    }

    pub(crate) fn handle_failure(
        &mut self,
        now: Instant,
        local_id: NodeId,
        addr: SocketAddr,
        failure: StreamFailure,
        has_baseline: bool,
        rng: &mut Rng,
    ) -> Option<MembershipOutput> {
        let jitter = 0.5 + 0.5 * rng.f64();
        let seeks_cluster = self.seeks_cluster(has_baseline);
        let seed = self.find(addr)?;

        let mut backoff = seed_backoff(seed.failed_attempts);
        seed.record_failure(now, failure);
        if seeks_cluster && seed.rejected_at.is_some() {
            // If this seed ends, writes can fail on all nodes until the next attempt.
            backoff = backoff.min(SEED_RECHECK_INTERVAL);
        }

        let retry_in = backoff.mul_f64(jitter);
        seed.in_flight = false;
        seed.next_attempt_at = now + retry_in;

        let attempts = seed.failed_attempts;
        debug!(node = ?local_id, seed = %addr, %failure, attempts, ?retry_in, "join request failed");
        Some(MembershipOutput::SeedUnreachable { seed: addr, failure, attempts, retry_in })
    }

    fn seeks_cluster(&self, has_baseline: bool) -> bool {
        !has_baseline && !self.has_found_cluster
    }

    fn find(&mut self, addr: SocketAddr) -> Option<&mut Seed> {
        self.seeds.iter_mut().find(|seed| seed.addr == addr)
    }
}

impl Seed {
    fn record_success(&mut self) {
        self.failed_attempts = 0;
        self.has_other_seeds = false;
        self.rejected_at = None;
    }

    fn record_failure(&mut self, now: Instant, failure: StreamFailure) {
        self.failed_attempts = self.failed_attempts.saturating_add(1);
        self.has_other_seeds = failure == StreamFailure::OtherSeeds;
        self.rejected_at = match failure {
            StreamFailure::Refused => None,
            _ if failure.is_rejection() => Some(now),
            _ => self.rejected_at.filter(|&at| now.saturating_duration_since(at) < SEED_REJECTION_TTL),
        };
    }
}

/// Returns whether this node or a responsive member has this gossip address. An unresponsive member may have been replaced by
/// another process at the same address.
fn is_member_addr(table: &MemberTable, addr: SocketAddr, is_responsive: impl Fn(NodeId) -> bool) -> bool {
    table.iter().any(|(id, member)| member.addr() == addr && is_responsive(id))
}

fn seed_backoff(attempts: u32) -> Duration {
    SEED_BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(attempts.min(16))).min(SEED_BACKOFF_MAX)
}
