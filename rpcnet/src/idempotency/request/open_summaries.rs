//! The last count of the open durable requests, which the metrics and the reports of a server read without a query.

use std::time::Instant;

use parking_lot::Mutex;

use crate::idempotency::interface::OpenSummary;

#[derive(Debug, Default)]
pub(crate) struct OpenSummaries(Mutex<Option<(Instant, Vec<OpenSummary>)>>);

impl OpenSummaries {
    pub(crate) fn set(&self, now: Instant, summaries: Vec<OpenSummary>) {
        *self.0.lock() = Some((now, summaries));
    }

    /// The ages continue to grow while the store cannot be read, because no request ends without it.
    pub(super) fn get(&self, now: Instant) -> Vec<OpenSummary> {
        let Some((counted_at, mut summaries)) = self.0.lock().clone() else { return Vec::new() };

        for summary in summaries.iter_mut().filter(|summary| summary.open > 0) {
            summary.oldest_age += now.saturating_duration_since(counted_at);
        }
        summaries
    }
}
