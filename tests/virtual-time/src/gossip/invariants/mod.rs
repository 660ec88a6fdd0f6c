//! The invariants that are checked in every run, one per file.

mod bounded_output;
mod convergence;
mod events_match_view;
mod matching_partition_reports;
mod no_false_failure;
mod no_false_partition;
mod no_self_failure;
mod no_stale_rejoin;
mod only_owner_raises_incarnation;
mod quorum_recovers;
mod reconciles_before_writing;
mod single_failure_event;
mod single_majority;

use std::time::Duration;

use super::protocol_core::{MemberVersion, ViewChange};

/// The number of violations that are kept. More are only counted.
const VIOLATIONS_KEPT_MAX: usize = 8;

/// A change in the view of one process, compared with the real state of the simulation.
#[derive(Debug)]
pub(crate) struct Observation {
    pub(crate) observer: u32,
    /// Identifies the process of the observer.
    pub(crate) observer_start_number: u32,
    pub(crate) change: ViewChange,
    /// The version that the subject has now.
    pub(crate) subject_version: MemberVersion,
    /// Whether the process that the change refers to is still there.
    pub(crate) is_subject_running: bool,
    pub(crate) known_fault: Option<KnownFault>,
}

/// A fault that excuses a wrong view of another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KnownFault {
    /// The simulation injects a fault into the observed node, or did so recently.
    SubjectFaulty,
    /// The simulation injects a fault into the observing node, or did so recently.
    ObserverFaulty,
    /// The nodes are on different sides of a split, or were recently.
    Partitioned,
}

/// An activity of a process whose extent is limited.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ProcessActivity {
    /// A datagram was sent. `bytes_max` is the limit of the protocol.
    DatagramSent { bytes: usize, bytes_max: usize },
    /// A request or response was sent on a stream.
    StreamMessageSent { bytes: usize },
    /// An input was processed and caused this number of datagrams.
    InputHandled { datagrams: usize },
    /// A timer fired. `repetitions` counts the timeouts at the same virtual time before it.
    TimerRan { repetitions: u32 },
}

/// The state at the end of a run.
#[derive(Debug, Default)]
pub(crate) struct FinalState {
    /// Whether all faults have ended, so that all views must be complete.
    pub(crate) must_converge: bool,
    /// A node with a wrong view, and the first nodes about which it is wrong.
    pub(crate) incomplete_view: Option<(u32, Vec<u32>)>,
    /// An observer and a node for which the observer's member list differs from its events.
    pub(crate) event_mismatch: Option<(u32, u32)>,
    /// A running node without a quorum.
    pub(crate) without_quorum: Option<u32>,
    pub(crate) partition_errors: super::partition_tracker::PartitionErrors,
}

/// A condition that must hold in every run. The methods return a description of the violation.
pub(crate) trait Invariant {
    fn name(&self) -> &'static str;

    fn check_observation(&mut self, _observation: &Observation) -> Result<(), String> {
        Ok(())
    }

    fn check_final_state(&mut self, _state: &FinalState) -> Result<(), String> {
        Ok(())
    }
}

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The virtual time of the violation.
    pub at: Duration,
    /// The name of the invariant.
    pub invariant: &'static str,
    /// A description of the violation.
    pub description: String,
}

/// Checks all invariants and collects the violations.
pub(crate) struct InvariantChecker {
    invariants: Vec<Box<dyn Invariant>>,
    pub(crate) violations: Vec<Violation>,
    /// The number of all violations, including those that are not kept.
    pub(crate) violations_total: u64,
}

impl Default for InvariantChecker {
    fn default() -> Self {
        let invariants: Vec<Box<dyn Invariant>> = vec![
            Box::new(no_false_failure::NoFalseFailure),
            Box::new(no_stale_rejoin::NoStaleRejoin::default()),
            Box::new(only_owner_raises_incarnation::OnlyOwnerRaisesIncarnation),
            Box::new(single_failure_event::SingleFailureEvent::default()),
            Box::new(no_self_failure::NoSelfFailure),
            Box::new(convergence::Convergence),
            Box::new(events_match_view::EventsMatchView),
            Box::new(single_majority::SingleMajority),
            Box::new(quorum_recovers::QuorumRecovers),
            Box::new(reconciles_before_writing::ReconcilesBeforeWriting),
            Box::new(matching_partition_reports::MatchingPartitionReports),
            Box::new(no_false_partition::NoFalsePartition),
        ];
        Self { invariants, violations: Vec::new(), violations_total: 0 }
    }
}

impl InvariantChecker {
    pub(crate) fn check_observation(&mut self, at: Duration, observation: &Observation) {
        self.check_each(at, |invariant| invariant.check_observation(observation));
    }

    pub(crate) fn check_activity(&mut self, at: Duration, activity: ProcessActivity) {
        if let Err(description) = bounded_output::check(activity) {
            self.record(Violation { at, invariant: bounded_output::NAME, description });
        }
    }

    pub(crate) fn check_final_state(&mut self, at: Duration, state: &FinalState) {
        self.check_each(at, |invariant| invariant.check_final_state(state));
    }

    fn check_each(&mut self, at: Duration, mut check: impl FnMut(&mut dyn Invariant) -> Result<(), String>) {
        for index in 0..self.invariants.len() {
            if let Err(description) = check(self.invariants[index].as_mut()) {
                self.record(Violation { at, invariant: self.invariants[index].name(), description });
            }
        }
    }

    pub(crate) fn record(&mut self, violation: Violation) {
        self.violations_total += 1;
        if self.violations.len() < VIOLATIONS_KEPT_MAX {
            self.violations.push(violation);
        }
    }
}
