//! Property tests: the classification of any loss, and the reports on both sides of any partition.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use fastrand::Rng;
use proptest::prelude::*;

use super::{member_change, node_id, peer_report};
use crate::{
    base::{ClusterEvent, NodeId, NodeState},
    partition::{
        PartitionDetector, PartitionOutput, QuorumRule, ViewSnapshot,
        baseline::{BURST_WINDOW, Baseline},
        loss::{Loss, classify_loss},
    },
    test_support::environment::sweep_size,
};

/// The loss threshold of the tests that do not vary it.
const LOSS_THRESHOLD: f64 = 0.1;

/// A lost member: when it became suspect, in milliseconds, and whether its process is known to have ended.
type LossSample = (u64, bool);

/// Returns the baseline of a node with `others` other members, of which the first ones are lost as given by `lost`.
fn baseline_after(start: Instant, others: usize, lost: &[LossSample]) -> Baseline {
    let mut baseline = Baseline::new(node_id(0), 0);
    for node in 1..=others {
        baseline.apply_change(start, &member_change(node, None, NodeState::Alive, false), 0);
    }
    baseline.form();
    for (node, &(suspected_after, crashed)) in (1..).zip(lost) {
        let suspected_at = start + Duration::from_millis(suspected_after);
        let suspected = member_change(node, Some(NodeState::Alive), NodeState::Suspect, false);
        baseline.apply_change(suspected_at, &suspected, 0);
        let failed = member_change(node, Some(NodeState::Suspect), NodeState::Failed, crashed);
        baseline.apply_change(suspected_at + Duration::from_secs(4), &failed, 0);
    }
    baseline
}

fn classify(others: usize, lost: &[LossSample], threshold: f64) -> Loss {
    classify_loss(&baseline_after(Instant::now(), others, lost), threshold)
}

/// Generates up to 29 other members, some of which are lost within 30 s. The times are multiples of 2.5 s, so that some of
/// them lie exactly on the end of a burst window.
fn arbitrary_losses() -> impl Strategy<Value = (usize, Vec<LossSample>)> {
    (1_usize..30).prop_flat_map(|others| {
        let sample = ((0_u64..12).prop_map(|step| step * 2_500), any::<bool>());
        (Just(others), proptest::collection::vec(sample, 0..=others))
    })
}

/// A second implementation of the classification, which does not sort the times.
fn expected_loss(others: usize, lost: &[LossSample], threshold: f64) -> Loss {
    let (lost_count, total) = (lost.len(), others + 1);
    let is_small = |count: usize| {
        (count < 2 || (count as f64) < threshold * total as f64) && (total - lost_count) * 2 > total
    };
    let window = BURST_WINDOW.as_millis() as u64;
    let lost_in_window =
        |start: u64| lost.iter().filter(|&&(at, _)| at >= start && at - start <= window).count();
    if lost_count == 0 {
        Loss::None
    } else if is_small(lost_count) {
        Loss::BelowThreshold
    } else if lost.iter().filter(|(_, crashed)| *crashed).count() * 2 > lost_count {
        Loss::MassCrash
    } else if is_small(lost.iter().filter(|(_, crashed)| !crashed).count()) {
        Loss::BelowThreshold
    } else if lost.iter().any(|&(start, _)| lost_in_window(start) * 5 >= lost_count * 4) {
        Loss::NetworkPartition
    } else {
        Loss::Gradual
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: sweep_size(256, 2_000), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_classification_matches_the_second_implementation(
        (others, lost) in arbitrary_losses(),
        threshold in 0.01_f64..0.5,
    ) {
        prop_assert_eq!(classify(others, &lost, threshold), expected_loss(others, &lost, threshold));
    }

    #[test]
    fn the_classification_does_not_depend_on_the_order_of_the_members_or_on_the_start_time(
        (others, lost) in arbitrary_losses(),
        seed in any::<u64>(),
        delay in 0_u64..100_000,
    ) {
        let mut shuffled: Vec<_> = lost.iter().map(|&(at, crashed)| (at + delay, crashed)).collect();
        Rng::with_seed(seed).shuffle(&mut shuffled);
        prop_assert_eq!(classify(others, &shuffled, LOSS_THRESHOLD), classify(others, &lost, LOSS_THRESHOLD));
    }

    /// Otherwise both halves would continue as complete clusters.
    #[test]
    fn losing_half_of_the_members_in_one_window_is_a_partition_for_any_threshold(
        remaining in 1_usize..15,
        more in 0_usize..15,
        times in proptest::collection::vec(0_u64..=5_000, 30),
        threshold in 0.01_f64..=0.5,
    ) {
        let lost: Vec<_> = times.iter().take(remaining + more).map(|&at| (at, false)).collect();
        prop_assert_eq!(classify(remaining - 1 + lost.len(), &lost, threshold), Loss::NetworkPartition);
    }

    #[test]
    fn members_lost_one_after_another_are_never_a_partition(
        others in 2_usize..30,
        gaps in proptest::collection::vec(5_001_u64..60_000, 2..30),
    ) {
        let lost = gaps.iter().take(others).scan(0, |at, gap| { *at += gap; Some((*at, false)) });
        prop_assert_ne!(classify(others, &lost.collect::<Vec<_>>(), LOSS_THRESHOLD), Loss::NetworkPartition);
    }

    #[test]
    fn evidence_of_crashes_never_turns_a_loss_into_a_partition(
        (others, lost) in arbitrary_losses(),
        unchanged in 0_usize..30,
    ) {
        let mut with_crashes = lost.clone();
        with_crashes.iter_mut().skip(unchanged).for_each(|(_, crashed)| *crashed = true);
        if classify(others, &with_crashes, LOSS_THRESHOLD) == Loss::NetworkPartition {
            prop_assert_eq!(classify(others, &lost, LOSS_THRESHOLD), Loss::NetworkPartition);
        }
    }

    #[test]
    fn a_higher_threshold_never_reports_more(
        (others, lost) in arbitrary_losses(),
        one in 0.01_f64..0.5,
        other in 0.01_f64..0.5,
    ) {
        let is_reported = |threshold| !matches!(classify(others, &lost, threshold), Loss::None | Loss::BelowThreshold);
        prop_assert!(is_reported(one.min(other)) || !is_reported(one.max(other)));
    }

    #[test]
    fn a_member_that_is_back_does_not_affect_the_classification(
        (others, lost) in arbitrary_losses(),
        returned in any::<prop::sample::Index>(),
    ) {
        prop_assume!(!lost.is_empty());
        let (start, returned) = (Instant::now(), returned.index(lost.len()));
        let mut baseline = baseline_after(start, others, &lost);
        let alive = member_change(returned + 1, Some(NodeState::Failed), NodeState::Alive, false);
        baseline.apply_change(start + Duration::from_secs(100), &alive, 0);
        let mut still_lost = lost;
        still_lost.remove(returned);
        prop_assert_eq!(classify_loss(&baseline, LOSS_THRESHOLD), classify(others, &still_lost, LOSS_THRESHOLD));
        prop_assert_eq!(baseline.member_count(), others + 1);
    }
}

/// The detector of the first node on one side of a partition.
struct TestSide {
    local_node: usize,
    members: Vec<usize>,
    detector: PartitionDetector,
    events: Vec<ClusterEvent>,
}

impl TestSide {
    /// Creates the detector in a cluster of `nodes` nodes that has been stable for 10 s. `members` are the nodes of this
    /// side.
    fn stable(start: Instant, members: Vec<usize>, nodes: usize) -> Self {
        let local_node = members[0];
        let settings = (QuorumRule::Majority, LOSS_THRESHOLD, false);
        let detector = PartitionDetector::new(settings, node_id(local_node), 0);
        let mut side = Self { local_node, members, detector, events: Vec::new() };
        for other in (0..nodes).filter(|&other| other != local_node) {
            let joined = member_change(other, None, NodeState::Alive, false);
            side.detector.handle_member_change(start, &joined, 0);
        }
        let all: Vec<_> = (0..nodes).collect();
        (1..=20).for_each(|tick| side.evaluate(start + Duration::from_millis(500) * tick, &all, false));
        side
    }

    /// Separates this side from the others for 30 s. `silent_after` is when each node stops responding, in milliseconds.
    ///
    /// The members of the other sides become suspect and fail. A node that is alone on its side is isolated instead and
    /// marks no member as failed.
    fn split_off(&mut self, start: Instant, silent_after: &[u64]) {
        let is_alone = self.members.len() == 1;
        let all = 0..silent_after.len();
        let mut others: Vec<_> = all.clone().filter(|other| !self.members.contains(other)).collect();
        others.sort_unstable_by_key(|&other| Reverse(silent_after[other]));
        for tick in 0..60 {
            let now = start + Duration::from_millis(500) * tick;
            while let Some(other) =
                others.pop_if(|&mut other| !is_alone && has_failed_by(start, silent_after[other], now))
            {
                let silent_at = start + Duration::from_millis(silent_after[other]);
                let suspected = member_change(other, Some(NodeState::Alive), NodeState::Suspect, false);
                self.detector.handle_member_change(silent_at, &suspected, 0);
                let failed = member_change(other, Some(NodeState::Suspect), NodeState::Failed, false);
                self.detector.handle_member_change(now, &failed, 0);
            }
            let visible =
                if is_alone { all.clone().collect() } else { [&self.members[..], &others].concat() };
            self.evaluate(now, &visible, is_alone);
        }
    }

    fn evaluate(&mut self, now: Instant, visible: &[usize], is_isolated: bool) {
        let observed: Vec<_> =
            visible.iter().filter(|&&node| node != self.local_node).map(|&node| node_id(node)).collect();
        if !is_isolated {
            let report = peer_report(self.detector.local_side().0);
            observed.iter().for_each(|&peer| self.detector.handle_peer_report(now, peer, report));
        }
        let visible_members = || visible.iter().map(|&node| (node_id(node), true)).collect();
        let view = ViewSnapshot {
            local_id: node_id(self.local_node),
            is_isolated,
            not_joined: false,
            is_healthy: true,
            root_hash: 1,
            observed: &observed,
            unresponsive: &[],
            contacted_at: Some(now),
            visible_members: &visible_members,
            member_at: &|_| None,
        };
        self.detector.evaluate(now, &view, &mut Rng::with_seed(1));
        while let Some(output) = self.detector.poll_output() {
            if let PartitionOutput::Event(event) = output {
                self.events.push(event);
            }
        }
    }

    /// Returns the minority and the majority of the reported partition, if one was reported.
    fn detected_sides(&self) -> Option<(BTreeSet<NodeId>, BTreeSet<NodeId>)> {
        self.events.iter().find_map(|event| match event {
            ClusterEvent::PartitionDetected { minority, majority } => {
                Some((minority.iter().copied().collect(), majority.iter().copied().collect()))
            }
            _ => None,
        })
    }
}

/// Returns whether a node has failed by `now`: 4 s after it stopped responding.
fn has_failed_by(start: Instant, silent_after: u64, now: Instant) -> bool {
    start + Duration::from_millis(silent_after + 4_000) <= now
}

/// Splits a cluster into sides, and returns them after 30 s. `assigned` contains the side of each node.
fn split_cluster(assigned: &[usize], silent_after: &[u64]) -> Vec<TestSide> {
    let start = Instant::now();
    let nodes = assigned.len();
    let sides: BTreeSet<_> = assigned.iter().copied().collect();
    let members_of = |side| (0..nodes).filter(|&node| assigned[node] == side).collect();
    let mut sides: Vec<_> =
        sides.into_iter().map(|side| TestSide::stable(start, members_of(side), nodes)).collect();
    let split_at = start + Duration::from_secs(10);
    sides.iter_mut().for_each(|side| side.split_off(split_at, &silent_after[..nodes]));
    sides
}

proptest! {
    #![proptest_config(ProptestConfig { cases: sweep_size(64, 300), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn at_most_one_side_of_a_partition_continues_as_the_cluster(
        assigned in proptest::collection::vec(0_usize..4, 2..24),
        silent_after in proptest::collection::vec(0_u64..2_000, 24),
    ) {
        let sides = split_cluster(&assigned, &silent_after);
        prop_assert!(sides.iter().filter(|side| side.detector.quorum().held).count() <= 1);
        let is_majority = |side: &&TestSide| {
            side.detected_sides().is_some_and(|(_, majority)| majority.contains(&node_id(side.local_node)))
        };
        prop_assert!(sides.iter().filter(is_majority).count() <= 1);
        for side in &sides {
            let (lost, total) = (assigned.len() - side.members.len(), assigned.len());
            if lost * 2 >= total && total > 1 {
                prop_assert!(side.detected_sides().is_some(), "{lost} of {total} lost, not detected: {:?}", side.events);
            }
            if let Some((minority, majority)) = side.detected_sides() {
                let (own, other) =
                    if side.detector.quorum().held { (majority, minority) } else { (minority, majority) };
                prop_assert_eq!(&own, &side.members.iter().map(|&node| node_id(node)).collect::<BTreeSet<_>>());
                prop_assert!(own.is_disjoint(&other));
                prop_assert_eq!(own.len() + other.len(), total, "each node is on one side");
            }
        }
    }

    #[test]
    fn both_sides_of_a_partition_report_the_same_minority_and_majority(
        assigned in proptest::collection::vec(0_usize..2, 2..24),
        silent_after in proptest::collection::vec(0_u64..2_000, 24),
    ) {
        let sides = split_cluster(&assigned, &silent_after);
        let reports: Vec<_> = sides.iter().filter_map(TestSide::detected_sides).collect();
        if let [first, second] = &reports[..] {
            prop_assert_eq!(first, second);
        }
    }
}
