//! The last errors of a worker, for the health dashboard and the live page. They stay when the worker recovers.

use std::{
    fmt::Display,
    sync::Arc,
    time::{Duration, Instant},
};

use rpcnet::Status;

/// The minimum time between two samples, each of which decodes an error. The live page has one update per second.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct LastErrors {
    of_worker: Option<Arc<str>>,
    /// A later error of a call, which can be a normal result.
    sample: Option<Arc<str>>,
    sampled_at: Option<Instant>,
}

impl LastErrors {
    pub(super) fn of_worker(&self) -> Option<Arc<str>> {
        self.of_worker.clone()
    }

    pub(super) fn of_any_call(&self) -> Option<Arc<str>> {
        self.sample.clone().or_else(|| self.of_worker())
    }

    /// Records a failure of the worker.
    pub(super) fn set(&mut self, error: impl Display) {
        self.of_worker = Some(error.to_string().into());
        self.sample = None;
    }

    /// Returns whether a sample is due, and assumes that it follows.
    pub(super) fn start_sample(&mut self, now: Instant) -> bool {
        let is_due = self.sampled_at.is_none_or(|at| now >= at + SAMPLE_INTERVAL);
        if is_due {
            self.sampled_at = Some(now);
        }
        is_due
    }

    pub(super) fn set_sample(&mut self, text: String) {
        self.sample = Some(text.into());
    }
}

/// Returns the code and the text of a status for a log or a report.
pub(crate) fn status_text(status: &Status) -> String {
    format!("{}: {}", status.code(), status.error_text())
}
