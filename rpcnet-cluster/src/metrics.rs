//! The metrics of a cluster node, recorded with the [`metrics`](https://docs.rs/metrics) facade.
//!
//! The crate `rpcnet-http` installs a recorder and serves these metrics to Prometheus. To use another recorder, install it before
//! your program opens the HTTP port or joins a cluster. The recorder must use version 0.25 of `metrics`. Without a recorder,
//! nothing is stored, and each update costs a few nanoseconds.
//!
//! Only the changes of circuit breakers have labels, one of which is the worker. There are at most [`WORKER_LABELS_MAX`]
//! different workers in labels. For the other metrics, the log, the tracing spans and the
//! [`health_dashboard`](crate::health_dashboard) show which worker was involved.
//!
//! Several nodes in one process, for example in tests, share their counters. The gauge then has the value of the node that
//! updated it last.

use std::{collections::BTreeSet, net::SocketAddr};

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use parking_lot::Mutex;
use rpcnet::{Reason, Status};

use crate::base::{CircuitState, ClusterEvent, NodeId};

/// The description of a metric.
///
/// ```
/// use rpcnet_cluster::metrics::METRICS;
///
/// let labelled: Vec<_> = METRICS.iter().filter(|metric| !metric.labels.is_empty()).collect();
/// assert_eq!(labelled[0].labels, ["worker", "to"]);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metric {
    /// The name of the metric.
    pub name: &'static str,
    /// Whether the metric is a gauge. All other metrics are counters.
    pub is_gauge: bool,
    /// The names of the metric's labels.
    pub labels: &'static [&'static str],
    /// The meaning of the metric, as passed to the recorder.
    pub description: &'static str,
}

const NODE_FAILURES: &str = "cluster.node_failures";
const PARTITIONS: &str = "cluster.partitions";
const HEALTHY_NODES: &str = "cluster.healthy_nodes";
const CLAIMS_REJECTED: &str = "cluster.claims_rejected";
const NODE_CRASH: &str = "failures.node_crash";
const TIMEOUT: &str = "failures.timeout";
const PARTITION: &str = "failures.partition";
const RETRIES: &str = "calls.retries";
const BUDGET_EXHAUSTED: &str = "calls.budget_exhausted";
const HEDGES: &str = "calls.hedges";
const HEDGES_WON: &str = "calls.hedges_won";
const SHED: &str = "calls.shed";
const THROTTLED: &str = "calls.held_back";
const CIRCUIT_OPENED: &str = "circuit.opened";
const CIRCUIT_CHANGES: &str = "circuit.changes";

/// The maximum number of workers that have their own value in the label `worker`. Further workers share the value `others`.
///
/// Recorders store a time series for each value forever, and workers come and go. The value is the label of the worker's
/// node, or its address if the node has no label.
pub const WORKER_LABELS_MAX: usize = 1_024;

/// The label values that are in use.
static WORKER_LABELS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// All metrics.
///
/// ```
/// use rpcnet_cluster::metrics::METRICS;
///
/// for metric in &METRICS {
///     println!("{} {}: {}", metric.name, if metric.is_gauge { "gauge" } else { "counter" }, metric.description);
/// }
/// ```
pub const METRICS: [Metric; 15] = [
    counter_metric(NODE_FAILURES, "nodes that have failed"),
    counter_metric(PARTITIONS, "network partitions that this node has detected"),
    Metric { is_gauge: true, ..counter_metric(HEALTHY_NODES, "alive members, including this node") },
    counter_metric(
        CLAIMS_REJECTED,
        "records that were rejected because they contain the id of another node, or a generation that is out of range",
    ),
    counter_metric(
        NODE_CRASH,
        "attempts that failed because the worker was unreachable or the connection broke",
    ),
    counter_metric(TIMEOUT, "attempts that timed out"),
    counter_metric(PARTITION, "attempts that a worker rejected because it had lost its quorum"),
    counter_metric(RETRIES, "retries, not including hedged attempts"),
    counter_metric(BUDGET_EXHAUSTED, "calls that failed because the retry budget was exhausted"),
    counter_metric(HEDGES, "hedged attempts, sent because the first attempt was slow"),
    counter_metric(HEDGES_WON, "hedged attempts that responded before the first attempt"),
    counter_metric(SHED, "calls that were not sent because all workers were overloaded (`load_max`)"),
    counter_metric(THROTTLED, "calls that were not sent because the workers reject most calls (`throttle`)"),
    counter_metric(CIRCUIT_OPENED, "ejections of a worker because its calls failed or it was unreachable"),
    Metric {
        labels: &["worker", "to"],
        ..counter_metric(
            CIRCUIT_CHANGES,
            "changes of a worker's ejection, to `open` (ejected), `half_open` (a call tests it) or `closed`",
        )
    },
];

const fn counter_metric(name: &'static str, description: &'static str) -> Metric {
    Metric { name, is_gauge: false, labels: &[], description }
}

/// Passes the descriptions of all metrics to the recorder, and registers the counters that have no labels. An alert would miss the
/// first increase of a counter that did not exist before.
///
/// A node calls this when it joins. Call it yourself if you install the recorder later, or use a registry without a node.
pub fn describe() {
    for Metric { name, is_gauge, description, labels } in METRICS {
        if is_gauge {
            describe_gauge!(name, Unit::Count, description);
        } else {
            describe_counter!(name, Unit::Count, description);
            if labels.is_empty() {
                counter!(name).increment(0);
            }
        }
    }
}

/// The alive members of the cluster, tracked by its events.
#[derive(Debug, Default)]
pub(crate) struct HealthyNodes(BTreeSet<NodeId>);

impl HealthyNodes {
    /// Updates the metrics for an event.
    pub(crate) fn handle_event(&mut self, event: &ClusterEvent) {
        match event {
            ClusterEvent::NodeJoined(node) | ClusterEvent::NodeRecovered(node) => {
                self.0.insert(node.id);
            }
            ClusterEvent::NodeSuspected { node, .. } | ClusterEvent::NodeLeft(node) => {
                self.0.remove(&node.id);
            }
            ClusterEvent::NodeFailed(node) => {
                counter!(NODE_FAILURES).increment(1);
                self.0.remove(&node.id);
            }
            ClusterEvent::PartitionDetected { .. } => counter!(PARTITIONS).increment(1),
            _ => return,
        }
        gauge!(HEALTHY_NODES).set(self.0.len() as f64);
    }
}

pub(crate) fn record_rejected_claims(count: u64) {
    if count > 0 {
        counter!(CLAIMS_REJECTED).increment(count);
    }
}

pub(crate) fn record_attempt_failure(status: &Status) {
    match status.reason() {
        Reason::ConnectFailed | Reason::ConnectionLost => counter!(NODE_CRASH).increment(1),
        Reason::DeadlineExceeded => counter!(TIMEOUT).increment(1),
        crate::reason::QUORUM_LOST => counter!(PARTITION).increment(1),
        _ => {}
    }
}

pub(crate) fn record_retry() {
    counter!(RETRIES).increment(1);
}

pub(crate) fn record_budget_exhausted() {
    counter!(BUDGET_EXHAUSTED).increment(1);
}

pub(crate) fn record_hedge() {
    counter!(HEDGES).increment(1);
}

pub(crate) fn record_hedge_win() {
    counter!(HEDGES_WON).increment(1);
}

pub(crate) fn record_load_shed() {
    counter!(SHED).increment(1);
}

pub(crate) fn record_throttled() {
    counter!(THROTTLED).increment(1);
}

pub(crate) fn record_circuit_opened() {
    counter!(CIRCUIT_OPENED).increment(1);
}

pub(crate) fn record_circuit_change(label: &str, addr: SocketAddr, to: CircuitState) {
    let to = match to {
        CircuitState::Closed => "closed",
        CircuitState::Open => "open",
        CircuitState::HalfOpen => "half_open",
    };
    let name = if label.is_empty() { addr.to_string() } else { protect_backslashes(label) };
    counter!(CIRCUIT_CHANGES, "worker" => worker_label(&mut WORKER_LABELS.lock(), name), "to" => to)
        .increment(1);
}

/// Doubles the backslashes of a label value that `metrics-exporter-prometheus` would change. The exporter takes a backslash before a
/// quote or a backslash for an escape, and moves one that is before a line break. It reads each pair as one backslash.
fn protect_backslashes(value: &str) -> String {
    let is_misread = ["\\\n", "\\\"", "\\\\"].iter().any(|pair| value.contains(pair));
    if is_misread { value.replace('\\', "\\\\") } else { value.to_owned() }
}

/// Returns the label value for a worker: its name, or `others` if too many names are in use.
fn worker_label(names: &mut BTreeSet<String>, name: String) -> String {
    if names.len() < WORKER_LABELS_MAX {
        names.insert(name.clone());
    }
    if names.contains(&name) { name } else { "others".to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_worker_labels_is_limited() {
        let mut names = BTreeSet::new();
        let labels: BTreeSet<_> =
            (0..10_000).map(|number| worker_label(&mut names, format!("worker-{number}"))).collect();
        assert_eq!((labels.len(), names.len()), (WORKER_LABELS_MAX + 1, WORKER_LABELS_MAX));
        assert_eq!(worker_label(&mut names, "worker-7".to_owned()), "worker-7", "a worker keeps its label");
    }
}
