//! Decides which members this node monitors. Each ring is a different hash order of the node ids, and a node monitors
//! its successor on each ring (Rapid, §4.1).
//!
//! φ needs a history of round trips per peer. With fixed observers, this costs the same in a cluster of any size. A
//! node that probes random members would meet a given one only once in N periods.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::NodeId;
use crate::membership::limits::{RING_COUNT, RING_MONITORS_MAX};
use crate::membership::message::hash;

/// The salt of the first ring's order. Ring `r` uses `RING_SALT + r`.
const RING_SALT: u64 = 0x7269_6e67_0000;
/// The initial number of successors kept per ring. Enough unless a large part of the cluster fails.
const RING_CAPACITY_INITIAL: usize = 64;
/// The factor by which the kept part grows when a walk reaches its end.
const RING_GROWTH_FACTOR: usize = 4;

/// The successors of this node on five rings, as far as they are needed.
///
/// In a cluster of 10 000, a node keeps 320 entries instead of five complete orders.
#[derive(Debug)]
pub(crate) struct ObserverRings {
    local_id: NodeId,
    rings: [ObserverRing; RING_COUNT],
}

/// One ring, starting after this node.
#[derive(Debug)]
struct ObserverRing {
    /// The position of this node on the ring.
    local_position: u64,
    /// The nearest successors with their distance from this node, in ascending order.
    successors: Vec<(u64, NodeId)>,
    /// The maximum number of successors to keep.
    capacity: usize,
    /// The ring has more members than `successors`.
    is_truncated: bool,
}

/// A walk needs more successors than the ring keeps. Call [`grow_rings`](super::MemberTable::grow_rings) and repeat it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RingTruncated;

/// The state of a successor, which decides how far a ring looks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SuccessorState {
    /// The successor is alive and responsive. The walk along the ring can end here.
    Responsive,
    /// The successor is suspect or overdue. It is monitored, and the walk along the ring continues.
    Unresponsive,
    /// Suspected by this node and enough others. It does not need to be monitored.
    SuspicionConfirmed,
    /// The successor failed recently. Its neighbours may be failing too.
    RecentlyFailed,
    /// The successor failed some time ago. Failures of its neighbours have been detected since.
    Failed,
}

/// The members to monitor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MonitorTargets {
    /// The members to monitor for failures.
    pub(crate) active: BTreeSet<NodeId>,
    /// The first failed successor of each ring. It is probed to detect when it responds again.
    pub(crate) failed: BTreeSet<NodeId>,
}

impl ObserverRings {
    pub(crate) fn new(local_id: NodeId) -> Self {
        let ring = |ring| ObserverRing {
            local_position: ring_position(ring, local_id),
            successors: Vec::new(),
            capacity: RING_CAPACITY_INITIAL,
            is_truncated: false,
        };
        Self { local_id, rings: std::array::from_fn(ring) }
    }

    /// Adds a member that is not on the rings yet.
    pub(crate) fn insert(&mut self, id: NodeId) {
        if id == self.local_id {
            return;
        }
        for (index, ring) in self.rings.iter_mut().enumerate() {
            ring.insert(ring.ring_distance(index, id), id);
        }
    }

    pub(crate) fn remove(&mut self, id: NodeId) {
        for (index, ring) in self.rings.iter_mut().enumerate() {
            if let Ok(position) = ring.successors.binary_search(&(ring.ring_distance(index, id), id)) {
                ring.successors.remove(position);
            }
        }
    }

    /// Extends the kept part of each ring. `members` are all members that belong on the rings.
    pub(crate) fn grow(&mut self, members: impl Iterator<Item = NodeId> + Clone) {
        for (index, ring) in self.rings.iter_mut().enumerate() {
            let all = members.clone().filter(|&id| id != self.local_id);
            let mut all: Vec<_> = all.map(|id| (ring.ring_distance(index, id), id)).collect();
            all.sort_unstable();
            ring.capacity *= RING_GROWTH_FACTOR;
            ring.is_truncated = all.len() > ring.capacity;
            all.truncate(ring.capacity);
            ring.successors = all;
        }
    }

    /// Returns the members to monitor: on each ring the first successor that has not failed and is not taken by another
    /// ring.
    ///
    /// With `look_ahead`, a ring whose successors are unresponsive also includes the members behind them.
    pub(crate) fn monitor_targets(
        &self,
        look_ahead: bool,
        classify: impl Fn(NodeId) -> SuccessorState,
    ) -> Result<MonitorTargets, RingTruncated> {
        let mut targets = MonitorTargets::default();
        // The first successors of all rings are chosen before any ring looks further. Otherwise the first ring could
        // use up the limit.
        let mut states = BTreeMap::new();
        let mut classify = |id| *states.entry(id).or_insert_with(|| classify(id));
        for ring in &self.rings {
            ring.add_first_successor(&mut targets, &mut classify)?;
        }
        if look_ahead {
            self.look_ahead(&mut targets, &mut classify)?;
        }
        Ok(targets)
    }

    /// Extends each ring that has found no responsive member by 1, 2, 4 … successors, in turns, up to the common limit
    /// of monitors.
    ///
    /// The limit is common because runs of unresponsive successors differ in length. With a fixed share per ring, a
    /// node on the small side of a partition would not reach the end of the long runs, while the share of other rings
    /// stays unused.
    fn look_ahead(
        &self,
        targets: &mut MonitorTargets,
        classify: &mut impl FnMut(NodeId) -> SuccessorState,
    ) -> Result<(), RingTruncated> {
        let mut walks: Vec<_> = self
            .rings
            .iter()
            .map(|ring| LookAhead { ring, visited: 0, counted: 0, found_responsive: false })
            .collect();
        let (mut target_count, mut growth) = (1, 2);
        while !walks.is_empty() && targets.active.len() < RING_MONITORS_MAX {
            let mut unfinished = Vec::with_capacity(walks.len());
            for mut walk in walks {
                if walk.advance_to(target_count, targets, classify)? {
                    unfinished.push(walk);
                }
            }
            walks = unfinished;
            // If the first successor of most rings is unresponsive, more than one host has failed. Larger steps are
            // faster then: each step takes the time until the new members are overdue.
            growth = if target_count == 1 && walks.len() * 2 > RING_COUNT { 4 } else { growth };
            target_count *= growth;
        }
        Ok(())
    }

    /// Returns the predecessor of this node on each ring. These monitor this node if they have the same view and are
    /// alive.
    pub(crate) fn predecessors(&self, members: impl Iterator<Item = NodeId> + Clone) -> BTreeSet<NodeId> {
        let others = members.filter(|&id| id != self.local_id);
        let last = |(index, ring): (usize, &ObserverRing)| {
            others.clone().max_by_key(|&id| (ring.ring_distance(index, id), id))
        };
        self.rings.iter().enumerate().filter_map(last).collect()
    }
}

impl ObserverRing {
    /// Returns the distance from this node to a member. `ring` is the index of this ring.
    fn ring_distance(&self, ring: usize, id: NodeId) -> u64 {
        ring_position(ring, id).wrapping_sub(self.local_position)
    }

    fn insert(&mut self, distance: u64, id: NodeId) {
        let index = self.successors.partition_point(|&entry| entry < (distance, id));
        if index == self.successors.len() && self.is_truncated {
            return;
        }
        self.successors.insert(index, (distance, id));
        if self.successors.len() > self.capacity {
            self.successors.pop();
            self.is_truncated = true;
        }
    }

    /// Returns the successor at `index`, or `None` if the ring has no more members.
    fn successor(&self, index: usize) -> Result<Option<NodeId>, RingTruncated> {
        match self.successors.get(index) {
            None if self.is_truncated => Err(RingTruncated),
            entry => Ok(entry.map(|&(_, id)| id)),
        }
    }

    /// Selects the first successor that has not failed and is not selected yet.
    fn add_first_successor(
        &self,
        targets: &mut MonitorTargets,
        classify: &mut impl FnMut(NodeId) -> SuccessorState,
    ) -> Result<(), RingTruncated> {
        let (mut index, mut first_failed) = (0, true);
        while let Some(id) = self.successor(index)? {
            if matches!(classify(id), SuccessorState::RecentlyFailed | SuccessorState::Failed) {
                if std::mem::take(&mut first_failed) {
                    targets.failed.insert(id);
                }
            } else if targets.active.insert(id) {
                return Ok(());
            }
            index += 1;
        }
        Ok(())
    }
}

/// The walk of one ring past unresponsive successors.
struct LookAhead<'a> {
    ring: &'a ObserverRing,
    /// The number of successors visited.
    visited: usize,
    /// The number of visited successors that count for the step size: all except those that failed some time ago. Some
    /// of them need no monitor, but show how far the failure reaches.
    counted: usize,
    found_responsive: bool,
}

impl LookAhead<'_> {
    /// Continues until `target_count` successors are counted. Returns `false` if the walk is complete: it has found a
    /// responsive member, the ring has no more members, or the limit of monitors is reached.
    fn advance_to(
        &mut self,
        target_count: usize,
        targets: &mut MonitorTargets,
        classify: &mut impl FnMut(NodeId) -> SuccessorState,
    ) -> Result<bool, RingTruncated> {
        while self.counted < target_count {
            let Some(id) = self.ring.successor(self.visited)? else { return Ok(false) };
            self.visited += 1;
            match classify(id) {
                SuccessorState::Failed => continue,
                SuccessorState::RecentlyFailed | SuccessorState::SuspicionConfirmed => {}
                state => {
                    if targets.active.len() >= RING_MONITORS_MAX && !targets.active.contains(&id) {
                        return Ok(false);
                    }
                    targets.active.insert(id);
                    self.found_responsive |= state == SuccessorState::Responsive;
                }
            }
            self.counted += 1;
        }
        Ok(!self.found_responsive)
    }
}

fn ring_position(ring: usize, id: NodeId) -> u64 {
    hash(RING_SALT + ring as u64, &id.to_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn id(number: u128) -> NodeId {
        NodeId::new(Uuid::from_u128(number))
    }

    fn rings_of(local_id: NodeId, nodes: u128) -> ObserverRings {
        let mut rings = ObserverRings::new(local_id);
        (0..nodes).for_each(|number| rings.insert(id(number)));
        rings
    }

    fn rings(nodes: u128) -> ObserverRings {
        rings_of(id(0), nodes)
    }

    /// Extends the rings and repeats if they are truncated, like `MemberTable`.
    fn monitor_targets(
        rings: &mut ObserverRings,
        members: &BTreeSet<NodeId>,
        look_ahead: bool,
        classify: impl Fn(NodeId) -> SuccessorState,
    ) -> MonitorTargets {
        loop {
            match rings.monitor_targets(look_ahead, &classify) {
                Ok(targets) => return targets,
                Err(RingTruncated) => rings.grow(members.iter().copied()),
            }
        }
    }

    fn successors(rings: &ObserverRings, ring: usize, count: usize) -> Vec<NodeId> {
        rings.rings[ring].successors.iter().take(count).map(|&(_, id)| id).collect()
    }

    #[test]
    fn monitors_at_most_five_responsive_members() {
        for (nodes, expected) in [(1, 0), (2, 1), (3, 2), (5, 4), (6, 5), (50, 5)] {
            let targets = rings(nodes).monitor_targets(true, |_| SuccessorState::Responsive).unwrap();
            assert_eq!(targets.active.len(), expected, "of {nodes}");
        }
    }

    #[test]
    fn every_node_has_at_least_two_observers() {
        for nodes in [3, 6, 7, 10, 40] {
            for subject in (0..nodes).map(id) {
                let is_monitored_by = |&observer: &NodeId| {
                    let targets =
                        rings_of(observer, nodes).monitor_targets(false, |_| SuccessorState::Responsive);
                    targets.unwrap().active.contains(&subject)
                };
                let observers =
                    (0..nodes).map(id).filter(|&observer| observer != subject).filter(is_monitored_by);
                assert!(observers.count() >= 2, "{subject:?} of {nodes}");
            }
        }
    }

    #[test]
    fn looks_past_unresponsive_successors_up_to_a_limit() {
        let rings = rings(200);
        let unresponsive = rings.monitor_targets(true, |_| SuccessorState::Unresponsive).unwrap();
        assert!(unresponsive.active.len() > RING_COUNT && unresponsive.active.len() <= RING_MONITORS_MAX);
        let isolated = rings.monitor_targets(false, |_| SuccessorState::Unresponsive).unwrap();
        assert_eq!(isolated.active.len(), RING_COUNT);
    }

    #[test]
    fn replaces_a_failed_successor_and_still_probes_it() {
        let rings = rings(50);
        let targets_before = rings.monitor_targets(true, |_| SuccessorState::Responsive).unwrap();
        let failed = *targets_before.active.iter().next().expect("five members are monitored");
        let classify = |id| if id == failed { SuccessorState::Failed } else { SuccessorState::Responsive };
        let targets_after = rings.monitor_targets(true, classify).unwrap();
        assert_eq!(targets_after.failed, BTreeSet::from([failed]));
        assert_eq!(targets_after.active.len(), RING_COUNT);
    }

    #[test]
    fn a_ring_can_use_monitors_that_other_rings_do_not_need() {
        let rings = rings(200);
        // Twelve unresponsive successors in a row on one ring: more than a fifth of the monitors.
        let run = successors(&rings, 0, 12);
        let classify =
            |id| if run.contains(&id) { SuccessorState::Unresponsive } else { SuccessorState::Responsive };
        let targets = rings.monitor_targets(true, classify).unwrap();
        assert!(run.iter().all(|id| targets.active.contains(id)), "{} of 12", targets.active.len());
    }

    #[test]
    fn confirmed_suspects_use_no_monitors() {
        let rings = rings(200);
        let run = successors(&rings, 0, 50);
        let classify = |id| match run.iter().position(|&unresponsive| unresponsive == id) {
            Some(0..48) => SuccessorState::SuspicionConfirmed,
            Some(_) => SuccessorState::Unresponsive,
            None => SuccessorState::Responsive,
        };
        let targets = rings.monitor_targets(true, classify).unwrap();
        assert!(run[48..].iter().all(|id| targets.active.contains(id)));
        assert!(targets.active.len() <= RING_MONITORS_MAX);
    }

    #[test]
    fn truncated_rings_select_the_same_members_as_complete_ones() {
        let mut rng = fastrand::Rng::with_seed(7);
        let states = [
            SuccessorState::Responsive,
            SuccessorState::Unresponsive,
            SuccessorState::SuspicionConfirmed,
            SuccessorState::RecentlyFailed,
            SuccessorState::Failed,
        ];
        for _ in 0..50 {
            let (mut members, mut truncated) = (BTreeSet::new(), ObserverRings::new(id(0)));
            for _ in 0..rng.usize(1..1_500) {
                let member = id(rng.u128(1..800));
                if members.insert(member) {
                    truncated.insert(member);
                } else {
                    members.remove(&member);
                    truncated.remove(member);
                }
            }
            // From all responsive to nearly all failed, which makes the walks long.
            let (salt, unresponsive) = (rng.u64(..), rng.u64(1..200));
            let classify = |id: NodeId| {
                let random = hash(salt, &id.to_bytes());
                if random % 200 >= unresponsive {
                    SuccessorState::Responsive
                } else {
                    states[1 + random as usize / 200 % 4]
                }
            };
            let mut complete = ObserverRings::new(id(0));
            complete.rings.iter_mut().for_each(|ring| ring.capacity = usize::MAX);
            members.iter().for_each(|&member| complete.insert(member));
            for look_ahead in [false, true] {
                let all = complete.monitor_targets(look_ahead, classify).unwrap();
                assert_eq!(
                    monitor_targets(&mut truncated, &members, look_ahead, classify),
                    all,
                    "of {}",
                    members.len()
                );
            }
        }
    }

    #[test]
    fn keeps_few_successors_of_a_large_cluster() {
        let rings = rings(5_000);
        assert!(
            rings
                .rings
                .iter()
                .all(|ring| ring.successors.len() == RING_CAPACITY_INITIAL && ring.is_truncated)
        );
    }

    #[test]
    fn predecessors_are_the_members_whose_first_successor_is_this_node() {
        let members: BTreeSet<_> = (0..40).map(id).collect();
        let predecessors = rings(40).predecessors(members.iter().copied());
        let first = |&member: &NodeId| {
            (0..RING_COUNT).any(|ring| successors(&rings_of(member, 40), ring, 1) == [id(0)])
        };
        assert_eq!(predecessors, members.into_iter().filter(first).collect());
    }
}
