//! The quorum: at most one side of a network partition may continue as the cluster.

use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

/// A lost quorum is held again after enough members have been reachable for this time. An unstable link would otherwise
/// switch the quorum on and off.
const REGAIN_DELAY: Duration = Duration::from_secs(5);

/// The rule that decides which side of a network partition may continue as the cluster.
///
/// **Writes need [`FixedSize`](Self::FixedSize).** The other rules serve only the leader and the events about partitions. They count the
/// members of the last view that was stable for five seconds. Each node has its own view, so both sides can have a leader if nodes are
/// replaced during a partition. A node can also wait for members that are gone.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::num::NonZeroUsize;
/// use rpcnet_cluster::{ClusterMembership, QuorumRule};
///
/// // At most five nodes run at once. A side with three of them may write.
/// let five = NonZeroUsize::new(5).unwrap();
/// let node = ClusterMembership::builder().quorum(QuorumRule::FixedSize(five)).join().await?;
/// assert!(!node.quorum().borrow().held, "a single node does not hold this quorum");
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum QuorumRule {
    /// More than half of the baseline. If there are two equal halves, the one with the lowest node id holds the quorum.
    ///
    /// This is the default, because it needs no setting. It suits a leader for work that two nodes may do at once.
    #[default]
    Majority,
    /// Like [`Majority`](Self::Majority), but counts only the nodes with this tag.
    ///
    /// Use it for a cluster in which some nodes can be the leader and other nodes come and go. While no node has the tag, no
    /// side holds the quorum.
    Tagged {
        /// The name of the tag.
        key: String,
        /// The value of the tag.
        value: String,
    },
    /// More than half of this number, which is the most nodes that ever run at once.
    ///
    /// Each reachable node counts, whatever its id and address, so replacements restore a lost quorum. The number includes nodes that
    /// start, drain or serve no calls. While more nodes run, both sides of a partition can hold the quorum, and each node that
    /// reaches them logs a warning.
    FixedSize(NonZeroUsize),
}

/// The quorum as seen by this node, from [`ClusterMembership::quorum`](crate::ClusterMembership::quorum).
///
/// The quorum is advisory. A node notices within ten seconds after the start of a network partition that it has lost the
/// quorum, and both sides accept writes until then. Data that must never diverge needs a consensus protocol.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::ClusterMembership;
///
/// let node = ClusterMembership::builder().join().await?;
/// let quorum = *node.quorum().borrow();
/// println!("{} of {} nodes are reachable, {} are needed", quorum.visible, quorum.total, quorum.needed);
/// assert!(!quorum.held, "a node does not hold the quorum in its first five seconds");
/// # Ok(()) }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quorum {
    /// Whether this node's side holds the quorum, when the value was published.
    ///
    /// **It does not permit a write**: it is outdated for a moment after a pause of the process, and both sides can have it without a
    /// fixed size. Use [`require_quorum`](crate::ClusterMembership::require_quorum), which checks both.
    ///
    /// The value becomes `false` as soon as too few nodes are reachable. It becomes `true` again after enough nodes have been
    /// reachable for five seconds. A node that was in the minority of a partition, or that the other nodes had marked as
    /// failed, holds the quorum again when [`PartitionHealed`](crate::ClusterEvent::PartitionHealed) is emitted.
    ///
    /// It is `false` in the first five seconds of a node. Without a fixed size, a node must also reach the cluster of its seeds.
    pub held: bool,
    /// The number of reachable nodes that count for the quorum, including this node.
    ///
    /// Nodes that have been suspect for one second, or have not responded to this node for three seconds, are not included.
    pub visible: usize,
    /// The number of reachable nodes that the quorum needs.
    pub needed: usize,
    /// The number of all nodes that count for the quorum, reachable or not. With [`QuorumRule::FixedSize`], it is that size.
    pub total: usize,
    /// A counter that increases each time this node gains or loses the quorum. Values of different nodes are not comparable.
    pub epoch: u64,
}

/// The members that count for the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QuorumCount {
    pub(crate) reachable: usize,
    pub(crate) total: usize,
    /// The member with the lowest id is reachable. Decides a tie.
    pub(crate) has_lowest_id: bool,
}

impl QuorumRule {
    /// Returns how many reachable members the quorum needs.
    pub(crate) fn needed(&self, count: QuorumCount) -> usize {
        let majority = count.total / 2 + 1;
        match self {
            Self::FixedSize(size) => size.get() / 2 + 1,
            Self::Majority | Self::Tagged { .. } => {
                let is_tie = count.total > 0 && count.reachable * 2 == count.total;
                if is_tie && count.has_lowest_id { count.reachable } else { majority }
            }
        }
    }

    pub(crate) fn fixed_size(&self) -> Option<usize> {
        match self {
            Self::FixedSize(size) => Some(size.get()),
            _ => None,
        }
    }

    pub(crate) fn is_satisfied_by(&self, count: QuorumCount) -> bool {
        count.reachable >= self.needed(count)
    }
}

/// The published quorum: lost immediately, regained after [`REGAIN_DELAY`].
#[derive(Debug, Default)]
pub(crate) struct QuorumTracker {
    pub(crate) current: Quorum,
    /// This node's side holds the quorum as far as known. While this node needs contact after a pause, the published quorum is
    /// not held.
    pub(crate) is_on_quorum_side: bool,
    /// The number of times that `is_on_quorum_side` became `false`.
    losses: u64,
    satisfied_since: Option<Instant>,
}

impl QuorumTracker {
    /// Updates the quorum.
    ///
    /// `is_barred` prevents this node from holding it: during a partition in which the node is in the minority, and before the
    /// first baseline is formed. `has_contact` is `false` after a pause of this node, until a majority has responded. There is
    /// no delay after that.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        rule: &QuorumRule,
        count: QuorumCount,
        (is_barred, has_contact): (bool, bool),
    ) {
        let (Quorum { held: was_held, epoch, .. }, was_on_quorum_side) =
            (self.current, self.is_on_quorum_side);
        let (visible, needed, total) = (count.reachable, rule.needed(count), count.total);
        let is_satisfied = visible >= needed;
        self.satisfied_since = if is_satisfied { self.satisfied_since.or(Some(now)) } else { None };
        // The delay applies only after a loss, not to the first quorum.
        let delay_is_over = self.losses == 0 || self.is_delay_over(now);
        self.is_on_quorum_side = is_satisfied && !is_barred && (was_on_quorum_side || delay_is_over);
        self.losses += u64::from(was_on_quorum_side && !self.is_on_quorum_side);
        let held = self.is_on_quorum_side && has_contact;
        self.current = Quorum { held, visible, needed, total, epoch: epoch + u64::from(held != was_held) };
    }

    /// Returns whether this node lacks the quorum, and has reached enough members for [`REGAIN_DELAY`].
    pub(crate) fn is_delay_over(&self, now: Instant) -> bool {
        self.regained_at().is_some_and(|at| at <= now)
    }

    /// Skips the delay after a partition has healed: the views have already agreed for several seconds.
    pub(crate) fn handle_healed(&mut self, now: Instant) {
        self.satisfied_since = self.satisfied_since.and(now.checked_sub(REGAIN_DELAY));
    }

    /// Returns when the quorum will be held again if the number of reachable members stays sufficient.
    pub(crate) fn regained_at(&self) -> Option<Instant> {
        let since = self.satisfied_since.filter(|_| !self.is_on_quorum_side)?;
        Some(since + REGAIN_DELAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn quorum_count(reachable: usize, total: usize, has_lowest_id: bool) -> QuorumCount {
        QuorumCount { reachable, total, has_lowest_id }
    }

    #[test]
    fn a_side_holds_the_quorum_by_its_size_or_by_the_lowest_id() {
        let of_four = QuorumRule::FixedSize(NonZeroUsize::new(4).expect("four is not zero"));
        let table = [
            // (rule, reachable, total, has the lowest id, holds the quorum)
            (&QuorumRule::Majority, 3, 5, false, true),
            (&QuorumRule::Majority, 2, 5, true, false),
            (&QuorumRule::Majority, 2, 4, true, true),
            (&QuorumRule::Majority, 2, 4, false, false),
            (&QuorumRule::Majority, 1, 2, true, true),
            (&QuorumRule::Majority, 1, 1, true, true),
            (&QuorumRule::Majority, 0, 0, false, false),
            (&of_four, 3, 4, false, true),
            (&of_four, 2, 4, true, false),
        ];
        for (rule, reachable, total, has_lowest_id, expected) in table {
            assert_eq!(
                rule.is_satisfied_by(quorum_count(reachable, total, has_lowest_id)),
                expected,
                "{rule:?}, {reachable} of {total}, lowest id: {has_lowest_id}"
            );
        }
    }

    #[test]
    fn the_quorum_is_lost_immediately_and_regained_after_five_seconds() {
        let (start, rule) = (Instant::now(), QuorumRule::Majority);
        let at = |secs| start + Duration::from_secs(secs);
        let mut tracker = QuorumTracker::default();
        tracker.update(at(0), &rule, quorum_count(5, 5, true), (false, true));
        assert!(tracker.current.held);
        tracker.update(at(1), &rule, quorum_count(2, 5, true), (false, true));
        assert_eq!(tracker.current, Quorum { held: false, visible: 2, needed: 3, total: 5, epoch: 2 });
        tracker.update(at(2), &rule, quorum_count(5, 5, true), (false, true));
        assert!(!tracker.current.held);
        assert_eq!(tracker.regained_at(), Some(at(7)));
        tracker.update(at(4), &rule, quorum_count(2, 5, true), (false, true));
        tracker.update(at(5), &rule, quorum_count(5, 5, true), (false, true));
        tracker.update(at(9), &rule, quorum_count(5, 5, true), (false, true));
        assert!(!tracker.current.held);
        tracker.update(at(10), &rule, quorum_count(5, 5, true), (false, true));
        assert_eq!(tracker.current, Quorum { held: true, visible: 5, needed: 3, total: 5, epoch: 3 });
        tracker.update(at(20), &rule, quorum_count(5, 5, true), (true, true));
        assert!(!tracker.current.held);
    }

    proptest! {
        #[test]
        fn at_most_one_side_holds_the_quorum_for_any_rule_and_any_partition(
            sides in proptest::collection::vec(0_usize..4, 0..40),
            tagged in proptest::collection::vec(any::<bool>(), 40),
            is_by_tag in any::<bool>(),
        ) {
            let rule = if is_by_tag {
                QuorumRule::Tagged { key: "role".into(), value: "db".into() }
            } else {
                QuorumRule::Majority
            };
            let counted: Vec<_> = (0..sides.len()).filter(|&node| !is_by_tag || tagged[node]).collect();
            let sides_with_quorum = (0..4).filter(|&side| {
                let reachable = counted.iter().filter(|&&node| sides[node] == side).count();
                let has_lowest_id = counted.first().is_some_and(|&node| sides[node] == side);
                rule.is_satisfied_by(quorum_count(reachable, counted.len(), has_lowest_id))
            });
            prop_assert!(sides_with_quorum.count() <= 1);
        }
    }
}
