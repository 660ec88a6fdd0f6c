//! Checks that the invariants of the simulator detect nodes with deliberate bugs.

use std::collections::BTreeSet;
use std::time::Instant;

use rpcnet_cluster::membership::RecordPool;
use rpcnet_simulators::gossip::{
    Action, MemberVersion, ProcessConfig, ProtocolCore, RequestFailure, Rpcnet, ViewChange, ViewChangeKind,
};

use super::scenarios::simulate;

/// An RpcNet node with the bug number `BUG`.
struct BuggyNode<const BUG: u8> {
    inner: Rpcnet,
    node: u32,
    extra_action: Option<Action>,
    /// The failures that this node has reported.
    failed_changes: Vec<ViewChange>,
    /// The nodes that this node ignores.
    ignored_nodes: BTreeSet<u32>,
}

/// Reports each failure twice.
const DUPLICATES_FAILURE_EVENT: u8 = 0;
/// Accepts a failed node again without a newer version.
const REVIVES_FAILED_NODE: u8 = 1;
/// Reports a higher incarnation than the node has.
const INVENTS_INCARNATION: u8 = 2;
/// Node 1 reports node 2 as failed from the start.
const REPORTS_FALSE_FAILURE: u8 = 3;
/// Node 1 ignores all datagrams and streams.
const IGNORES_MESSAGES: u8 = 4;
/// A sync over a stream revives failed nodes (memberlist, issue 312).
const SYNC_REVIVES_FAILED_NODE: u8 = 5;
/// Refutes the suspicion of another node by raising that node's incarnation (rpcnet 0.1.0).
const REFUTES_FOR_OTHERS: u8 = 6;
/// Ignores a failed node even after a restart (memberlist, issue 311).
const IGNORES_RESTARTED_NODE: u8 = 7;

impl<const BUG: u8> BuggyNode<BUG> {
    fn apply_bug(&mut self, change: ViewChange) -> ViewChange {
        let failed = change.kind == ViewChangeKind::Failed;
        match BUG {
            DUPLICATES_FAILURE_EVENT if failed => self.extra_action = Some(Action::ViewChanged(change)),
            REVIVES_FAILED_NODE if failed => {
                self.extra_action =
                    Some(Action::ViewChanged(ViewChange { kind: ViewChangeKind::Joined, ..change }));
            }
            INVENTS_INCARNATION if change.kind == ViewChangeKind::Joined => {
                let incarnation = change.version.incarnation + 1;
                return ViewChange { version: MemberVersion { incarnation, ..change.version }, ..change };
            }
            SYNC_REVIVES_FAILED_NODE if failed => self.failed_changes.push(change),
            IGNORES_RESTARTED_NODE if failed => {
                self.ignored_nodes.insert(change.node);
            }
            REFUTES_FOR_OTHERS if change.kind == ViewChangeKind::Suspected => {
                let incarnation = change.version.incarnation + 1;
                let version = MemberVersion { incarnation, ..change.version };
                self.extra_action = Some(Action::ViewChanged(ViewChange {
                    kind: ViewChangeKind::Recovered,
                    version,
                    ..change
                }));
            }
            REPORTS_FALSE_FAILURE if (self.node, change.node) == (1, 2) => {
                return ViewChange { kind: ViewChangeKind::Failed, ..change };
            }
            _ => {}
        }
        change
    }
}

impl<const BUG: u8> ProtocolCore for BuggyNode<BUG> {
    type Shared = RecordPool;

    const NAME: &'static str = "buggy";
    const DATAGRAM_OVERHEAD: usize = Rpcnet::DATAGRAM_OVERHEAD;
    const DATAGRAM_MAX: usize = Rpcnet::DATAGRAM_MAX;
    const INVARIANTS_REQUIRED: bool = true;

    fn describe_settings(nodes: usize) -> String {
        Rpcnet::describe_settings(nodes)
    }
    fn new(config: &ProcessConfig, pool: &RecordPool) -> Self {
        Self {
            inner: Rpcnet::new(config, pool),
            node: config.node,
            extra_action: None,
            failed_changes: Vec::new(),
            ignored_nodes: BTreeSet::new(),
        }
    }
    fn join(&mut self, now: Instant, seeds: &[u32]) {
        self.inner.join(now, seeds);
    }
    fn handle_datagram(&mut self, now: Instant, from: u32, bytes: &[u8]) -> bool {
        (BUG == IGNORES_MESSAGES && self.node == 1) || self.inner.handle_datagram(now, from, bytes)
    }
    fn handle_stream_request(&mut self, now: Instant, bytes: &[u8]) -> Option<Vec<u8>> {
        if BUG == IGNORES_MESSAGES && self.node == 1 {
            None
        } else {
            self.inner.handle_stream_request(now, bytes)
        }
    }
    fn handle_stream_reply(&mut self, now: Instant, id: u64, result: Result<Vec<u8>, RequestFailure>) {
        let ignored = BUG == IGNORES_MESSAGES && self.node == 1;
        if let Some(failed) = self.failed_changes.pop() {
            self.extra_action =
                Some(Action::ViewChanged(ViewChange { kind: ViewChangeKind::Recovered, ..failed }));
        }
        self.inner.handle_stream_reply(now, id, if ignored { Err(RequestFailure::TimedOut) } else { result });
    }
    fn handle_timeout(&mut self, now: Instant) {
        self.inner.handle_timeout(now);
    }
    fn leave(&mut self, now: Instant) {
        self.inner.leave(now);
    }
    fn poll_action(&mut self) -> Option<Action> {
        // `apply_bug` does not run for its own actions, which would create an endless loop.
        if let Some(extra) = self.extra_action.take() {
            return Some(extra);
        }
        loop {
            match self.inner.poll_action()? {
                Action::ViewChanged(change) if self.ignored_nodes.contains(&change.node) => {}
                Action::ViewChanged(change) if self.node != change.node => {
                    return Some(Action::ViewChanged(self.apply_bug(change)));
                }
                other => return Some(other),
            }
        }
    }
    fn next_timeout(&self) -> Option<Instant> {
        self.inner.next_timeout()
    }
    fn version(&self) -> MemberVersion {
        self.inner.version()
    }
    fn is_visible(&self, node: u32) -> bool {
        self.inner.is_visible(node) && !self.ignored_nodes.contains(&node)
    }
}

fn violated_invariants<const BUG: u8>(scenario: &str) -> Vec<&'static str> {
    simulate::<BuggyNode<BUG>>(scenario, 5, 1)
        .violations
        .iter()
        .map(|violation| violation.invariant)
        .collect()
}

#[test]
fn each_deliberate_bug_violates_its_invariant() {
    assert!(
        violated_invariants::<INVENTS_INCARNATION>("bootstrap")
            .contains(&"only its owner raises an incarnation")
    );
    assert!(
        violated_invariants::<REPORTS_FALSE_FAILURE>("bootstrap")
            .contains(&"no false failure without a fault")
    );
    assert!(
        violated_invariants::<IGNORES_MESSAGES>("steady").contains(&"views converge after the faults end")
    );
    assert!(
        violated_invariants::<DUPLICATES_FAILURE_EVENT>("crash").contains(&"each failure is reported once")
    );
    assert!(
        violated_invariants::<REVIVES_FAILED_NODE>("crash")
            .contains(&"members return only with a newer version")
    );
    assert!(violated_invariants::<REVIVES_FAILED_NODE>("crash").contains(&"the events match the view"));
}

/// Returns the first seed of the scenario `chaos` in which this invariant detects the bug.
fn first_violating_chaos_seed<const BUG: u8>(invariant: &str) -> Option<u64> {
    let detects_bug = |seed: &u64| {
        let outcome = simulate::<BuggyNode<BUG>>("chaos", 5, *seed);
        outcome.violations.iter().any(|violation| violation.invariant == invariant)
    };
    (0..5).find(detects_bug)
}

/// Without the bugs, these seeds violate no invariant: see `the_faults_of_chaos_happen`.
#[test]
fn chaos_detects_three_known_bugs_within_five_seeds() {
    let found = [
        first_violating_chaos_seed::<SYNC_REVIVES_FAILED_NODE>("members return only with a newer version"),
        first_violating_chaos_seed::<REFUTES_FOR_OTHERS>("only its owner raises an incarnation"),
        first_violating_chaos_seed::<IGNORES_RESTARTED_NODE>("views converge after the faults end"),
    ];
    println!("detected with the seeds {found:?}");
    assert!(found.iter().all(Option::is_some), "{found:?}");
}
