//! Reports about calls: their attempts, results and waiting times.

use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

use rpcnet::{Status, workspace::text::Printable};

use crate::base::NodeId;

/// A report about one call, successful or not: the workers it was sent to, how each attempt ended, and how long it waited.
///
/// Use [`ResilientClient::call_with_report`](crate::ResilientClient::call_with_report) to get the report of one call, and
/// [`ResilientClient::on_call_report`](crate::ResilientClient::on_call_report) to get those of all calls, including calls of
/// generated clients. The text form is a single line for logs.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::{ClusterMembership, LoadBalancing, ResilientClient, WorkerRegistry};
///
/// let cluster = ClusterMembership::builder().join().await?;
/// let client = ResilientClient::new(WorkerRegistry::new(&cluster, LoadBalancing::PeakEwma));
/// # let client = client.with(rpcnet::CallOptions::new().timeout(std::time::Duration::from_millis(10)));
/// let (result, report) = client.call_with_report("compute", vec![1]).await;
/// assert!(result.is_err() && report.attempts.is_empty(), "there is no worker");
/// println!("waited {:?} of {:?}", report.wait_time, report.elapsed);
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct CallReport {
    /// The full name of the method, such as `Compute/square`.
    pub method: String,
    /// The attempts in the order of their start; at most [`ATTEMPTS_MAX`](Self::ATTEMPTS_MAX).
    pub attempts: Vec<AttemptReport>,
    /// The number of attempts that are missing in [`attempts`](Self::attempts).
    pub attempts_omitted: usize,
    /// The duration of the call.
    pub elapsed: Duration,
    /// The part of [`elapsed`](Self::elapsed) without a running attempt: the delays before retries, and the time without an
    /// available worker.
    pub wait_time: Duration,
    /// The status of a failed call. `None` if the method responded, even with an error of its own.
    pub failure: Option<Status>,
}

/// One attempt of a call.
///
/// ```
/// use rpcnet_cluster::CallReport;
///
/// fn log(report: &CallReport) {
///     for attempt in &report.attempts {
///         println!("{} after {:?}, for {:?}: {:?}", attempt.addr, attempt.started_after, attempt.elapsed, attempt.end);
///     }
/// }
/// # let _ = log;
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct AttemptReport {
    /// The node id of the worker.
    pub worker: NodeId,
    /// The label of the worker; may be empty.
    pub label: Arc<str>,
    /// The address of the worker.
    pub addr: SocketAddr,
    /// The time from the start of the call to the start of the attempt.
    pub started_after: Duration,
    /// The duration of the attempt.
    pub elapsed: Duration,
    /// Whether the attempt is a hedge: sent to a second worker while the first attempt was still running.
    pub is_hedge: bool,
    /// How the attempt ended.
    pub end: AttemptEnd,
}

/// How an attempt ended.
///
/// ```
/// use rpcnet_cluster::{AttemptEnd, CallReport};
///
/// fn hedge_responded_first(report: &CallReport) -> bool {
///     report.attempts.iter().any(|attempt| attempt.is_hedge && matches!(attempt.end, AttemptEnd::Responded))
/// }
/// # let _ = hedge_responded_first;
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum AttemptEnd {
    /// The method returned a value or an error. After an error, a parallel attempt can still succeed.
    Responded,
    /// The attempt failed.
    Failed(Status),
    /// The attempt was cancelled because a parallel attempt succeeded first.
    LostRace,
}

impl CallReport {
    /// The maximum number of attempts in a report. It bounds the report of a call that finds a thousand workers unreachable.
    pub const ATTEMPTS_MAX: usize = 16;

    /// Returns whether the call was hedged.
    pub fn is_hedged(&self) -> bool {
        self.attempts.iter().any(|attempt| attempt.is_hedge)
    }
}

impl fmt::Display for CallReport {
    /// One line, for example `Compute/square: worker-1 at 10.0.0.1:7001 failed after 2ms, worker-2 at 10.0.0.2:7001
    /// responded after 7ms, 9ms in total, 0ns waiting`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.method)?;
        for attempt in &self.attempts {
            let (elapsed, hedge) = (attempt.elapsed, if attempt.is_hedge { " (hedge)" } else { "" });
            let end = match &attempt.end {
                AttemptEnd::Responded => "responded",
                AttemptEnd::Failed(_) => "failed",
                AttemptEnd::LostRace => "was cancelled",
            };
            write!(f, "{} at {}{hedge} {end} after {elapsed:?}, ", Printable(&attempt.label), attempt.addr)?;
        }
        write!(f, "{:?} in total, {:?} waiting", self.elapsed, self.wait_time)
    }
}

#[derive(Clone)]
pub(super) struct ReportCallback(pub(super) Arc<dyn Fn(&CallReport) + Send + Sync>);

impl fmt::Debug for ReportCallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReportCallback")
    }
}
