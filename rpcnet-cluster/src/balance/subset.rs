//! Subsetting: in a large cluster, a client sends its calls to a few workers, so that it needs few connections.
//!
//! Each client has its own order of all workers. Its subset is the shortest start of this order that has enough usable workers,
//! of which half are idle. The subset therefore grows under load and replaces failed workers without a controller or a timer.
//! A controller with a smoothed load would react too late to many calls that start together.
//!
//! Calls with a request id or an affinity key ignore the subset, because all clients must select the same worker for a key.
//!
//! Sources: Finagle's deterministic aperture; Ward and Wankadia, "Reinventing Backend Subsetting at Google", 2022.

use std::hash::Hasher;

use siphasher::sip::SipHasher13;

use super::{Candidate, hash_key, zone_aware};
use crate::base::{Node, NodeId, is_majority};

/// Determines the order in which a client adds workers to its subset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SubsetPosition {
    /// The workers form a ring, and the client starts at this fraction of it, in units of 2⁻⁶⁴. Clients with equal distances
    /// cover the ring evenly.
    OnRing(u64),
    /// A random order with this seed, for a client that has no list of the other clients. At random positions on a ring, all
    /// workers of some subsets would have too many clients.
    Random(u64),
}

impl SubsetPosition {
    /// The tag that groups nodes with the same program.
    const ROLE_TAG: &str = "role";

    /// Returns the position of a member of the cluster, or `None` if it is not among `nodes`.
    ///
    /// Gossip does not show which nodes make calls. Nodes with the same role and zone probably make the same calls, so each
    /// such group is spread over the whole ring.
    pub(crate) fn of_member(id: NodeId, nodes: &[Node]) -> Option<Self> {
        fn group(node: &Node) -> (Option<&str>, Option<&str>, bool) {
            (node.tag(SubsetPosition::ROLE_TAG), node.tag(zone_aware::ZONE_TAG), node.rpc_addr.is_some())
        }
        let own_group @ (role, zone, _) = group(nodes.iter().find(|node| node.id == id)?);
        let (mut rank, mut count) = (0_u128, 0);
        for node in nodes.iter().filter(|node| group(node) == own_group) {
            rank += u128::from(node.id < id);
            count += 1;
        }
        // Without an offset, the first nodes of all groups would have the same subset.
        let offset = hash_key([role, zone].map(Option::unwrap_or_default).join("/").as_bytes());
        Some(Self::OnRing(offset.wrapping_add(((rank << 64) / count) as u64)))
    }

    /// Returns the indexes of the workers in the order of this client. `workers` is sorted by id.
    fn order(self, mut workers: Vec<(usize, NodeId)>) -> Vec<usize> {
        match self {
            Self::OnRing(fraction) => {
                let start = (u128::from(fraction) * workers.len() as u128) >> 64;
                workers.rotate_left(start as usize);
            }
            Self::Random(seed) => workers.sort_by_cached_key(|(_, id)| {
                let mut hasher = SipHasher13::new_with_keys(seed, 0);
                hasher.write(id.as_uuid().as_bytes());
                hasher.finish()
            }),
        }
        workers.into_iter().map(|(index, _)| index).collect()
    }
}

/// Why a worker cannot get a call now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unusable {
    Disconnected,
    /// The worker is ejected for the method, lacks it, has reached `load_max`, or was already tried.
    ForThisCall,
}

/// The workers that a client uses at one moment.
#[derive(Debug, Default)]
pub(crate) struct Subset {
    pub(crate) indexes: Vec<usize>,
    /// Whether the subset is restricted to workers of the preferred zone that have spare capacity.
    pub(crate) is_local: bool,
    /// The highest slow-start factor of the workers.
    pub(super) slow_start_factor_max: f64,
    /// The number of workers that were checked to find the subset.
    pub(crate) checked_count: usize,
}

/// The order in which a client adds workers to its subset. Immutable: a change of the registry creates a new one.
#[derive(Debug, Default)]
pub(crate) struct SubsetOrder {
    all: Vec<usize>,
    /// The workers of the preferred zone. Empty if calls go to all zones.
    local: Vec<usize>,
    zones: usize,
    size_min: usize,
}

impl SubsetOrder {
    /// Creates the order of `workers`, which are sorted by id and have an index each.
    pub(crate) fn new<'a>(
        workers: impl Iterator<Item = (usize, Candidate<'a>)>,
        position: SubsetPosition,
        size_min: usize,
    ) -> Self {
        let (mut all, mut local, mut zones) = (Vec::new(), Vec::new(), 0);
        for (index, worker) in workers {
            all.push((index, worker.id()));
            if let Some(zone_count) = zone_aware::zones_if_local(&worker) {
                local.push((index, worker.id()));
                zones = zone_count;
            }
        }
        if !zone_aware::is_preferred(local.len(), all.len(), zones) {
            local.clear();
        }
        Self { all: position.order(all), local: position.order(local), zones, size_min }
    }

    /// Returns whether calls stay in the preferred zone, although there are other workers.
    pub(crate) fn prefers_zone(&self) -> bool {
        (1..self.all.len()).contains(&self.local.len())
    }

    /// Finds the current subset and stores it in `subset`. `check` returns the worker with an index if it is usable.
    ///
    /// The subset is empty if no worker is usable, or if more than half are disconnected. The caller
    /// must then consider all workers.
    pub(crate) fn find_subset<'a>(
        &self,
        subset: &mut Subset,
        check: impl Fn(usize) -> Result<Candidate<'a>, Unusable>,
    ) {
        (subset.checked_count, subset.is_local) = (0, true);
        let unusable = self.fill(subset, &check);
        if subset.indexes.is_empty()
            || !zone_aware::is_preferred(self.local.len() - unusable, self.all.len() - unusable, self.zones)
        {
            subset.is_local = false;
            self.fill(subset, &check);
        }
    }

    /// Replaces the workers of `subset`. Returns the number of unusable workers that were skipped.
    fn fill<'a>(
        &self,
        subset: &mut Subset,
        check: impl Fn(usize) -> Result<Candidate<'a>, Unusable>,
    ) -> usize {
        let order = if subset.is_local { &self.local } else { &self.all };
        let is_partial = needs_subset(order.len(), self.size_min);
        let (mut idle, mut unusable, mut disconnected) = (0, 0, 0);
        subset.indexes.clear();
        subset.slow_start_factor_max = 0.0;
        for index in order {
            subset.checked_count += 1;
            match check(*index) {
                Ok(worker) if subset.is_local && !worker.has_spare_capacity() => {}
                Ok(worker) => {
                    subset.indexes.push(*index);
                    subset.slow_start_factor_max =
                        subset.slow_start_factor_max.max(worker.slow_start_factor());
                    // A worker that rejects calls as overloaded has none in flight, but is not idle.
                    idle += usize::from(is_partial && worker.in_flight_and_failures() == 0);
                }
                Err(reason) => {
                    unusable += 1;
                    disconnected += usize::from(reason == Unusable::Disconnected);
                }
            }
            if is_partial && (self.size_min..=idle * 2).contains(&subset.indexes.len()) {
                break;
            }
        }
        if is_majority(disconnected, self.all.len()) {
            subset.indexes.clear();
        }
        unusable
    }
}

/// Returns whether a client uses only some of `worker_count` workers. A subset must save at least half of the connections.
pub(crate) fn needs_subset(worker_count: usize, size_min: usize) -> bool {
    worker_count > size_min.saturating_mul(2)
}
