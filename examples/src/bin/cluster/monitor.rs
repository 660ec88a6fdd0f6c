//! The monitoring service of the gateway: worker states, cluster events, and the kill.

use std::time::Duration;

use rpcnet::rpc_trait;
use serde::{Deserialize, Serialize};

#[rpc_trait]
pub(crate) trait Monitor {
    /// Returns the address of the live page.
    #[rpc(read)]
    async fn page_url(&self) -> rpcnet::Result<String>;

    /// Returns the states of the workers, and the events from index `from_event`.
    #[rpc(read)]
    async fn report(&self, from_event: u32) -> rpcnet::Result<ClusterReport>;

    /// Kills the process of a worker while the gateway has at least one call to it in flight.
    ///
    /// The gateway sends the signal because only it knows the number of calls in flight. The method is not idempotent, so a
    /// call that may have run is not retried.
    async fn kill(&self, label: String, pid: i32) -> rpcnet::Result<KillReport>;
}

/// The gateway's view of the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ClusterReport {
    /// The time of the report on the gateway's clock.
    pub(crate) at: Duration,
    /// The workers, sorted by label.
    pub(crate) workers: Vec<WorkerStatus>,
    /// The events, oldest first.
    pub(crate) events: Vec<WorkerEvent>,
}

/// The state of a worker in the gateway's view.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct WorkerStatus {
    pub(crate) label: String,
    pub(crate) state: String,
    /// The suspicion level of the phi-accrual failure detector. 0 if the gateway does not monitor this worker.
    pub(crate) phi: f64,
    /// The gateway's calls to this worker that are in flight.
    pub(crate) in_flight: u32,
    /// The method and the error for which the gateway has ejected the worker.
    pub(crate) ejected_for: Option<String>,
}

/// A cluster event.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct WorkerEvent {
    /// The time on the gateway's clock.
    pub(crate) at: Duration,
    pub(crate) label: String,
    pub(crate) kind: EventKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum EventKind {
    Joined,
    Left,
    Suspected { phi: f64 },
    Failed,
    Recovered,
}

impl std::fmt::Display for WorkerEvent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let label = &self.label;
        match self.kind {
            EventKind::Joined => write!(f, "{label} joined"),
            EventKind::Left => write!(f, "{label} left"),
            // Another node has reported the suspicion.
            EventKind::Suspected { phi: 0.0 } => write!(f, "{label} is suspected"),
            EventKind::Suspected { phi } => write!(f, "{label} is suspected (phi {phi:.1})"),
            EventKind::Failed => write!(f, "{label} failed"),
            EventKind::Recovered => write!(f, "{label} recovered"),
        }
    }
}

/// The result of a kill.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct KillReport {
    /// The time on the gateway's clock.
    pub(crate) at: Duration,
    /// The gateway's calls to the worker that were in flight.
    pub(crate) in_flight: u32,
}
