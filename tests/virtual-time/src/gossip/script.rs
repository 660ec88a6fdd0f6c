//! A scenario as data: a list of actions with delays.

use std::num::NonZeroUsize;
use std::time::Duration;

/// A scenario for a number of nodes and a seed.
#[derive(Clone, Debug, Default)]
pub struct Script {
    /// The number of nodes, running or not.
    pub node_count: usize,
    /// The addresses through which all nodes join.
    pub seeds: Vec<u32>,
    /// Whether nodes with odd numbers form a second cluster, by default with another name and the same seeds.
    pub two_clusters: bool,
    /// The seeds of the second cluster, if it has other seeds instead of another name.
    pub second_seeds: Option<Vec<u32>>,
    /// By how many milliseconds the wall clock of each node is ahead. Empty if all clocks are right.
    pub clock_offsets: Vec<u64>,
    /// Two nodes whose processes both use the id of the first one. Each side of a split then counts this id, so both sides may
    /// hold the quorum.
    pub nodes_with_same_id: Option<[u32; 2]>,
    /// The most processes that run at once, if the quorum is a share of this number.
    pub fixed_size: Option<NonZeroUsize>,
    /// The steps in order.
    pub steps: Vec<ScriptStep>,
}

/// An action with the delay before it.
#[derive(Clone, Debug)]
pub struct ScriptStep {
    /// The time that passes before the action.
    pub delay: Duration,
    /// The action.
    pub action: ScriptAction,
}

/// An action of a scenario: a fault, a recovery, or an instruction for the evaluation.
#[derive(Clone, Debug)]
pub enum ScriptAction {
    /// Starts or restarts processes.
    Start(Vec<u32>),
    /// Restarts processes at addresses that were never used before.
    RestartAtNewAddress(Vec<u32>),
    /// Starts a node at the address of another one, whose process has ended.
    StartAtAddressOf {
        /// The new node.
        node: u32,
        /// The previous owner of the address.
        predecessor: u32,
    },
    /// Stops hosts. They do not respond any more.
    Crash(Vec<u32>),
    /// Ends processes. Their hosts refuse connections.
    Exit(Vec<u32>),
    /// Lets processes leave the cluster gracefully.
    Leave(Vec<u32>),
    /// Lets processes announce their shutdown. They keep running, as during a drain.
    AnnounceShutdown(Vec<u32>),
    /// Restarts two processes, each at the address of the other one.
    SwapAddresses([u32; 2]),
    /// Pauses processes.
    Stall(Vec<u32>),
    /// Suspends hosts. Packets to them are lost, and their clocks stop, as when a virtual machine is paused.
    Suspend(Vec<u32>),
    /// Resumes paused processes and suspended hosts. They read the waiting messages before their timers fire.
    Resume(Vec<u32>),
    /// Sets the share of all datagrams that is lost.
    SetLoss(f64),
    /// Sets the shares of all datagrams that are duplicated and delayed.
    SetDuplicationAndDelay {
        /// The share that arrives twice. A quarter of the second copies arrive up to 20 s later, as if they were replayed.
        duplicate_ratio: f64,
        /// The share that is delayed by up to 50 ms.
        delay_ratio: f64,
    },
    /// Sets whether a firewall rejects the packets of blocked links and splits, so that their senders get an error. Otherwise
    /// it drops them.
    RejectBlockedPackets(bool),
    /// Sets the packet loss of single nodes.
    SetNodeLoss {
        /// The nodes.
        nodes: Vec<u32>,
        /// The share of incoming packets that is lost.
        ingress_loss: f64,
        /// The share of outgoing packets that is lost.
        egress_loss: f64,
    },
    /// Blocks directed links. The nodes do not count as faulty, because they can reach each other through other nodes.
    BlockLinks(Vec<(u32, u32)>),
    /// Splits the network.
    Split {
        /// The nodes of each side, at most four sides.
        sides: Vec<Vec<u32>>,
        /// Whether the first side still reaches all others.
        bridged: bool,
    },
    /// Sets the nodes that must report the current split and its end.
    ExpectPartitionReports(Vec<u32>),
    /// Runs until no node reports a split, or until this time has passed.
    AwaitPartitionHealed(Duration),
    /// Ends splits, blocked links and the packet loss of single nodes. [`SetLoss`](Self::SetLoss) stays in effect.
    HealNetwork,
    /// From now on, wrong reports about any node are excused.
    ExcuseAllFaults,
    /// Ends all excuses after this time, because all faults are over.
    EndFaultExcuse(Duration),
    /// From now on, each observer must report each subject as failed.
    ExpectDetection {
        /// The nodes that must report.
        observers: Vec<u32>,
        /// The failed nodes.
        subjects: Vec<u32>,
    },
    /// Runs until all expected failures are reported, or until this time has passed.
    AwaitDetection(Duration),
    /// Runs until all running nodes see exactly each other, or until this time has passed. Records the duration under this
    /// name.
    AwaitConvergence(&'static str, Duration),
    /// Starts the measurement of the traffic.
    StartMeasuring,
    /// Ends the measurement of the traffic.
    StopMeasuring,
    /// Requires that all views are complete at the end of the run, because all faults are over.
    RequireConvergence,
    /// Requires that exactly one of [`Script::nodes_with_same_id`] is part of the cluster now.
    RequireOneProcessPerId,
    /// Does nothing. Used for the delay before it.
    NoAction,
}

impl Script {
    /// Returns the node whose id the process of `node` uses.
    pub(crate) fn id_of(&self, node: u32) -> u32 {
        self.nodes_with_same_id.filter(|nodes| nodes.contains(&node)).map_or(node, |[first, _]| first)
    }

    /// Returns the nodes whose processes use this id.
    pub(crate) fn nodes_with_id(&self, id: u32) -> impl Iterator<Item = u32> + Clone + use<> {
        let copy = self.nodes_with_same_id.and_then(|[first, second]| (first == id).then_some(second));
        std::iter::once(id).chain(copy)
    }

    /// Returns whether the quorum must be on one side only. A majority that follows the members is checked only while they stay.
    pub(crate) fn has_unique_quorum(&self) -> bool {
        use ScriptAction::{Crash, Exit, Leave};
        let ends_process = |step: &ScriptStep| matches!(step.action, Crash(_) | Exit(_) | Leave(_));

        self.fixed_size.is_some() || !self.steps.iter().any(ends_process)
    }

    /// Adds an action after a delay.
    #[must_use]
    pub fn then(mut self, delay: Duration, action: ScriptAction) -> Self {
        self.steps.push(ScriptStep { delay, action });
        self
    }

    /// Adds an action without a delay.
    #[must_use]
    pub fn at_once(self, action: ScriptAction) -> Self {
        self.then(Duration::ZERO, action)
    }
}
