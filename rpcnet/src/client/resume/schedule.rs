//! Decides whether and when a broken stream is resumed. Contains no I/O.
//!
//! Each resumption is a new call, whose attempts and retry budget are those of its invoker. It replaces a stream that has ended,
//! so it adds no load. The schedule only repeats a call that has failed if no server was available, or if its connection broke.

use std::time::{Duration, Instant};

use crate::{
    base::{Code, Executed, Reason, Status},
    wire::CloseReason,
};

/// The time after which an open stream without items counts as making progress. A subscription can be idle for hours.
pub(crate) const IDLE_PROGRESS_TIME: Duration = Duration::from_secs(10);

/// The number of lost connections without progress that ends a stream. Its next item may be what crashes the workers.
const LOSSES_MAX: u32 = 3;

/// The number of breaks of any kind without progress that ends a stream. In a rolling restart, a stream can move to the worker
/// that drains next.
const BREAKS_MAX: u32 = 20;

/// The time for which a stream waits for a server. It covers the restart of the only one.
const WAIT_MAX: Duration = Duration::from_secs(30);

const DELAY_MIN: Duration = Duration::from_millis(20);
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The next step after a failure.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    CallAfter(Duration),
    /// The failure is a result, such as an error of the handler or the deadline.
    Fail,
    /// The failure has repeated too often.
    GiveUp(String),
}

/// The failures of a stream since its last progress.
#[derive(Debug, Default)]
pub(super) struct ResumeSchedule {
    breaks: u32,
    losses: u32,
    /// Since when no server is available, and the number of calls that have found none.
    unavailable: Option<(Instant, u32)>,
}

impl ResumeSchedule {
    pub(super) fn handle_progress(&mut self) {
        *self = Self::default();
    }

    /// Handles the error of a stream or of a call that resumes it. `random` is in `0.0..1.0`.
    pub(super) fn handle_failure(&mut self, now: Instant, status: &Status, random: f64) -> Step {
        match (status.reason(), status.executed()) {
            // In a rolling upgrade, the workers that can continue the stream may be restarting.
            (Reason::IncompatibleMethod | Reason::UnknownMethod, Executed::No | Executed::Unknown)
            | (Reason::TooManyCalls, Executed::No) => self.handle_unavailable(now, random),
            _ if is_closed_by_program(status) => Step::Fail,
            _ if status.code() != Code::Unavailable => Step::Fail,

            // `Other` is the reason with which a cluster client reports that it has no workers.
            (
                Reason::ConnectFailed | Reason::ConnectionLost | Reason::Draining | Reason::Other(_),
                Executed::No,
            ) => self.handle_unavailable(now, random),
            // After an attempt that may have run, the last failure of a cluster client can be that of a stopped worker.
            (Reason::ConnectFailed, Executed::Unknown) => self.handle_break(true, random),
            (Reason::ConnectionLost, _) => self.handle_break(true, random),
            (Reason::Draining, _) => self.handle_break(false, random),
            _ => Step::Fail,
        }
    }

    fn handle_break(&mut self, is_loss: bool, random: f64) -> Step {
        self.unavailable = None;
        self.losses += u32::from(is_loss);
        self.breaks += 1;

        match self.breaks {
            breaks if breaks >= BREAKS_MAX || self.losses >= LOSSES_MAX => {
                Step::GiveUp(format!("it broke {breaks} times without a new item"))
            }
            1 => Step::CallAfter(Duration::ZERO),
            breaks => Step::CallAfter(delay(breaks - 2, random)),
        }
    }

    fn handle_unavailable(&mut self, now: Instant, random: f64) -> Step {
        let (since, calls) = self.unavailable.get_or_insert((now, 0));
        if now.saturating_duration_since(*since) >= WAIT_MAX {
            return Step::GiveUp(format!("no server could continue it for {WAIT_MAX:?}"));
        }

        *calls += 1;
        Step::CallAfter(delay(*calls - 1, random))
    }
}

fn is_closed_by_program(status: &Status) -> bool {
    status.cause().and_then(|cause| cause.downcast_ref()) == Some(&CloseReason::ShutDown)
}

fn delay(doublings: u32, random: f64) -> Duration {
    DELAY_MIN.saturating_mul(1 << doublings.min(16)).min(DELAY_MAX).mul_f64(1.0 - random / 2.0)
}
