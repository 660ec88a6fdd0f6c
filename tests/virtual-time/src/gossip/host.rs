//! A simulated machine with one process.

use std::time::Duration;

use super::event_queue::HostEvent;

/// The number of datagrams and requests that wait for a stalled process. More are lost, as with a full socket buffer.
pub(crate) const PENDING_EVENTS_MAX: usize = 4_096;

/// The host of one node.
pub(crate) struct Host<C> {
    pub(crate) core: C,
    pub(crate) addr: u32,
    pub(crate) state: ProcessState,
    /// The number of times that the process was started.
    pub(crate) start_number: u32,
    pub(crate) next_timer: Option<Duration>,
    /// The time of the last timeout, and how many followed the first one at that time.
    pub(crate) timer_runs: (Duration, u32),
    /// Events that arrived while the process was stalled.
    pub(crate) pending_events: Vec<HostEvent>,
    /// When the host was suspended.
    pub(crate) suspended_since: Option<Duration>,
    /// The total time for which the host was suspended. The process does not notice it.
    pub(crate) clock_lag: Duration,
    /// Until this time, the process may still hold the quorum wrongly: its clock had stopped, so it notices a split as if the
    /// split had started when the host resumed.
    pub(crate) may_hold_quorum_until: Duration,
    /// Whether the process has ever held the quorum.
    pub(crate) has_held_quorum: bool,
    /// The end of the node's fault and its aftermath. Until then, reports about the node do not count as false.
    pub(crate) faulty_until: Duration,
    /// The last result of [`ProtocolCore::quorum`](super::ProtocolCore::quorum).
    pub(crate) last_quorum: Option<(bool, usize, usize)>,
    pub(crate) sent_bytes: u64,
    /// The value of `sent_bytes` at the last full second.
    pub(crate) sent_bytes_before_second: u64,
}

/// The state of a host and its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProcessState {
    Running,
    /// The process is paused. Its host still receives messages.
    Stalled,
    /// The process has ended. Its host refuses connections.
    Exited,
    /// The host does not respond.
    HostDown,
}

impl<C> Host<C> {
    pub(crate) fn new(core: C, addr: u32, start_number: u32) -> Self {
        Self {
            core,
            addr,
            state: ProcessState::Running,
            start_number,
            next_timer: None,
            timer_runs: (Duration::ZERO, 0),
            pending_events: Vec::new(),
            suspended_since: None,
            clock_lag: Duration::ZERO,
            may_hold_quorum_until: Duration::ZERO,
            has_held_quorum: false,
            faulty_until: Duration::ZERO,
            last_quorum: None,
            sent_bytes: 0,
            sent_bytes_before_second: 0,
        }
    }

    /// Returns whether there is a process, running or stalled.
    pub(crate) fn has_process(&self) -> bool {
        matches!(self.state, ProcessState::Running | ProcessState::Stalled)
    }
}
