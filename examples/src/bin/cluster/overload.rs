//! Sends three times as many calls as the workers can serve, and a few urgent ones among them.

use std::{fmt, net::SocketAddr, time::Duration};

use rpcnet::{CallOptions, Executed, Priority, rpc_trait};
use rpcnet_cluster::{ResilientClient, WorkerRegistry};
use tokio::{task::JoinSet, time::interval};

/// A service of each worker that simulates a slow disk.
#[rpc_trait]
pub(crate) trait Archive {
    /// Takes [`STORE_TIME`], and one of the worker's [`DISK_SLOTS`].
    #[rpc(idempotent, timeout = "500ms", priority = "low")]
    async fn store(&self) -> rpcnet::Result<()>;
}

pub(crate) const DISK_SLOTS: usize = 2;
pub(crate) const STORE_TIME: Duration = Duration::from_millis(20);

/// The calls per call that the workers can serve.
pub(crate) const LOAD_FACTOR: usize = 3;

/// The number of times that all slots become free during the overload: two seconds.
const ROUNDS: usize = 100;

/// The results of the calls.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct OverloadCounts {
    pub(crate) served: usize,
    /// The calls that have failed without running.
    pub(crate) rejected: usize,
    pub(crate) timed_out: usize,
    pub(crate) urgent_failed: usize,
}

/// Overloads these workers, and waits for the last response.
pub(crate) async fn run(workers: &[SocketAddr]) -> OverloadCounts {
    let registry = WorkerRegistry::static_list(workers.iter().map(ToString::to_string)).build();
    let archive = ArchiveClient::new(ResilientClient::new(registry));
    let urgent = archive.with(CallOptions::new().priority(Priority::High).timeout(Duration::from_secs(5)));

    let (mut calls, mut urgent_calls) = (JoinSet::new(), JoinSet::new());
    let mut rounds = interval(STORE_TIME);
    for _ in 0..ROUNDS {
        rounds.tick().await;
        for _ in 0..LOAD_FACTOR * DISK_SLOTS * workers.len() {
            let archive = archive.clone();
            calls.spawn(async move { archive.store().await });
        }

        let urgent = urgent.clone();
        urgent_calls.spawn(async move { urgent.store().await });
    }

    let mut counts = OverloadCounts::default();
    for result in calls.join_all().await {
        match result {
            Ok(()) => counts.served += 1,
            Err(error) if error.executed() == Executed::No => counts.rejected += 1,
            Err(_) => counts.timed_out += 1,
        }
    }
    counts.urgent_failed = urgent_calls.join_all().await.iter().filter(|result| result.is_err()).count();
    counts
}

impl fmt::Display for OverloadCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { served, rejected, timed_out, urgent_failed } = self;
        write!(
            f,
            "{served} calls were served, {rejected} were rejected before they ran, {timed_out} timed out; "
        )?;
        write!(f, "{} of {ROUNDS} urgent calls succeeded", ROUNDS - urgent_failed)
    }
}
