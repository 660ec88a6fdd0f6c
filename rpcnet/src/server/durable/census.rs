//! Counts the open requests of a worker's cluster, for its metrics and its report, and removes the expired ones.

use std::{convert::Infallible, future::pending, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::state::DurableCalls;
use crate::{base::lasting::LastingFault, idempotency::OpenSummary, server::routing::router::service_of};

/// The least time between two counts.
const INTERVAL_MIN: Duration = Duration::from_secs(5);

/// The pause after a count is this multiple of its time. A count reads each open request, and must not slow a large backlog.
const PAUSE_FACTOR: u32 = 100;

/// The longest pause, which a slow store causes.
const INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Counts while the future is polled. Each of `methods` gets a summary, also without requests, so that its metrics exist.
pub(crate) async fn count_requests(calls: Arc<DurableCalls>, methods: Vec<String>) -> Infallible {
    let records = calls.engine.records();
    let (Some(store), false) = (records.durable_store(), methods.is_empty()) else { return pending().await };

    let mut fault = LastingFault::default().starting_after(INTERVAL_MAX);
    loop {
        let started_at = Instant::now();
        match store.summarize(calls.cluster_name()).await {
            Ok(summaries) => {
                let now = Instant::now().into_std();
                fault.handle_success(now);
                records.open_summaries.set(now, for_server(&methods, summaries));
            }
            Err(error) => {
                if let Some(seconds) = fault.handle_failure(Instant::now().into_std()) {
                    tracing::warn!(%error, seconds, "cannot count the open requests, so their metrics are outdated");
                }
            }
        }
        pause(started_at).await;
    }
}

/// Removes the requests whose results have expired while the future is polled, if the server has a durable method.
pub(crate) async fn sweep_requests(calls: Arc<DurableCalls>, has_durable_method: bool) -> Infallible {
    if !has_durable_method {
        return pending().await;
    }

    let mut fault = LastingFault::default().starting_after(INTERVAL_MAX);
    loop {
        let started_at = Instant::now();
        match calls.engine.store().sweep().await {
            Ok(()) => _ = fault.handle_success(Instant::now().into_std()),
            Err(error) => {
                if let Some(seconds) = fault.handle_failure(Instant::now().into_std()) {
                    tracing::warn!(%error, seconds, "cannot remove the expired requests of durable methods");
                }
            }
        }
        pause(started_at).await;
    }
}

async fn pause(started_at: Instant) {
    sleep((started_at.elapsed() * PAUSE_FACTOR).clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
}

fn for_server(methods: &[String], mut summaries: Vec<OpenSummary>) -> Vec<OpenSummary> {
    // Other services can share the store, and the rules of this server must not reveal their errors.
    for summary in &mut summaries {
        if !methods.iter().any(|method| service_of(method) == service_of(&summary.method)) {
            summary.error = None;
        }
    }

    for method in methods {
        if !summaries.iter().any(|summary| summary.method == *method) {
            summaries.push(OpenSummary { method: method.clone(), ..OpenSummary::default() });
        }
    }

    summaries.sort_by(|one, other| one.method.cmp(&other.method));
    summaries
}
