//! The permit of a call that has started, which its response stream keeps.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use super::{
    Admission, now,
    scheduler::{Ending, Run},
};
use crate::base::scheduling::requeue;

/// The time in one poll from which a handler counts as computing.
const COMPUTING_MIN: Duration = Duration::from_micros(500);

/// Counts a call as running until it is dropped.
#[derive(Debug)]
pub(crate) struct RunPermit {
    pub(super) admission: Arc<Admission>,
    pub(super) run: Run,
    /// When the task of the call got its turn.
    polled_at: Instant,
    pub(super) ending: Ending,
    computes: bool,
    took_one_poll: bool,
    is_running: bool,
}

impl RunPermit {
    #[inline]
    pub(super) fn new(admission: &Arc<Admission>, run: Run) -> Self {
        Self {
            admission: Arc::clone(admission),
            run,
            polled_at: run.started_at,
            ending: Ending::Unused,
            computes: admission.method(run.method).computes.load(Relaxed),
            took_one_poll: false,
            is_running: true,
        }
    }

    #[inline]
    pub(crate) fn computes(&self) -> bool {
        self.computes
    }

    /// Lets the calls that have arrived be admitted first. Those of a handler that never awaits would otherwise wait in the runtime,
    /// where no limit counts them.
    pub(crate) async fn let_others_arrive(&mut self) {
        requeue().await;
        self.polled_at = now();
    }

    /// A line of handlers that compute would keep the runtime from reading its sockets, also those of gossip. A timer needs that.
    pub(super) async fn let_runtime_read(&mut self) {
        if self.computes {
            tokio::time::sleep(Duration::from_nanos(1)).await;
        }
        self.polled_at = now();
    }

    #[inline]
    pub(crate) fn handle_started(&mut self) {
        self.ending = Ending::Returned;
    }

    #[inline]
    pub(crate) fn handle_returned(&mut self, took_one_poll: bool, nested_time: Duration) {
        self.took_one_poll = took_one_poll;
        self.run.nested_time = nested_time;
    }

    /// Records that the client of a write has given up, while its handler continues.
    #[cold]
    pub(crate) fn handle_given_up(&mut self) {
        if !std::mem::replace(&mut self.run.is_given_up, true) {
            let state = &mut *self.admission.lock();
            state.scheduler.handle_given_up(now(), self.run);
            self.admission.flush(state);
        }
    }

    /// Records that the call ends before its handler has returned.
    pub(crate) fn handle_dropped(&mut self) {
        self.ending = Ending::Dropped;
    }

    /// Records that the handler has returned a stream. The call keeps its place.
    pub(super) fn handle_stream_started(&mut self) {
        self.end(false);
        self.is_running = false;
        self.ending = Ending::Dropped;
    }

    #[inline]
    fn end(&mut self, releases_place: bool) {
        let now = now();

        if self.is_running && self.ending == Ending::Returned {
            let computes = self.took_one_poll && now >= self.polled_at + COMPUTING_MIN;
            self.ending = if computes { Ending::Computed } else { Ending::Returned };

            // Writes only a change, so that the flag stays in the caches of all cores.
            let flag = &self.admission.method(self.run.method).computes;
            if flag.load(Relaxed) != computes {
                flag.store(computes, Relaxed);
            }
        }

        let state = &mut *self.admission.lock();
        if releases_place {
            state.scheduler.handle_released(now, self.run, self.ending);
        }
        if self.is_running {
            state.scheduler.handle_ended(now, self.run);
        }
        self.admission.flush(state);
    }
}

impl Drop for RunPermit {
    #[inline]
    fn drop(&mut self) {
        self.end(true);
    }
}
