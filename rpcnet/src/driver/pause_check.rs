//! Lets a client notice a closed connection before it writes a call, although its runtime was paused.
//!
//! A runtime with the flavor `current_thread` polls its sockets only inside `block_on`, and only after it has run the tasks that are
//! ready. The first call of a synchronous program after a restart of the server would therefore be written to the old connection, and
//! its outcome would be unknown. A call that was not written is retried.
//!
//! Only calls wait for the check. If `block_on` returned during it, a cancellation would stay unsent until the next one.

use std::{
    pin::pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    time::Instant,
};

use crate::{base::background, wire::Role};

/// The time without input after which a call waits for the check. No server restarts faster, and a connection causes at most two
/// further system calls in this time.
const SILENCE_MAX: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(super) struct PauseCheck {
    /// When the driver has last seen the current state of the transport, or when the running check began.
    checked_at: Instant,
    step: Step,
    /// Whether the running check was restarted. On a busy thread, each one can take longer than [`SILENCE_MAX`].
    is_restarted: bool,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Idle,
    /// The runtime polls the sockets.
    PollingSockets,
    /// The tasks of the transport run. QUIC passes a packet through two of them.
    RunningTasks,
}

impl PauseCheck {
    /// Returns `None` for a server, and for a runtime that polls the sockets all the time.
    pub(super) fn new(role: Role) -> Option<Self> {
        let runtime = Handle::current();
        let can_pause = runtime.runtime_flavor() == RuntimeFlavor::CurrentThread
            && !background::is_background(runtime.id());

        (can_pause && role == Role::Connector).then(|| Self {
            checked_at: Instant::now(),
            step: Step::Idle,
            is_restarted: false,
        })
    }

    pub(super) fn handle_received(&mut self, now: Instant) {
        self.checked_at = now;
    }

    /// Returns whether the driver must read before it writes. In this case, it first yields until the transport is up to date.
    pub(super) fn poll_must_read(
        &mut self,
        cx: &mut Context<'_>,
        starts_call: impl FnOnce() -> bool,
    ) -> Poll<bool> {
        let is_outdated = self.checked_at.elapsed() >= SILENCE_MAX;

        match self.step {
            Step::Idle if is_outdated && starts_call() => self.start(cx, false),
            Step::Idle => Poll::Ready(false),
            // `block_on` can have returned during the check.
            _ if is_outdated && !self.is_restarted => self.start(cx, true),
            Step::PollingSockets => {
                self.step = Step::RunningTasks;
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            Step::RunningTasks => {
                self.step = Step::Idle;
                self.checked_at = Instant::now();
                Poll::Ready(true)
            }
        }
    }

    fn start(&mut self, cx: &mut Context<'_>, is_restarted: bool) -> Poll<bool> {
        *self = Self { checked_at: Instant::now(), step: Step::PollingSockets, is_restarted };

        // Unlike `wake_by_ref`, this wakes the task after the runtime has polled the sockets.
        pin!(tokio::task::yield_now()).poll(cx).map(|()| true)
    }
}
