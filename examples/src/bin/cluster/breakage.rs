//! Breaks a worker without killing it, repairs it, and follows its ejection.

use std::time::Duration;

use rpcnet::rpc_trait;

/// A service of each worker that simulates a fault.
#[rpc_trait]
pub(crate) trait Fault {
    /// While the worker is broken, it returns an error for each chunk. It stays a member of the cluster.
    #[rpc(idempotent)]
    async fn set_broken(&self, is_broken: bool) -> rpcnet::Result<()>;
}

/// The progress of the fault. All times are relative to the first call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Breakage {
    #[default]
    NotStarted,
    Broken,
    Ejected {
        at: Duration,
    },
    Repaired {
        at: Duration,
    },
    /// The worker gets calls again, `after` its repair.
    Recovered {
        after: Duration,
    },
}

impl Breakage {
    /// The worker breaks after the rate was measured, and long before another one is killed.
    const BREAK_AT: Duration = Duration::from_millis(2_500);
    /// The time from the ejection to the repair, so that the table shows the ejection.
    const REPAIR_AFTER: Duration = Duration::from_secs(1);

    /// Returns the next stage if it starts at `now`. `is_ejected` is the gateway's view of the worker.
    pub(crate) fn next(self, now: Duration, is_ejected: bool) -> Option<Self> {
        match self {
            Self::NotStarted if now >= Self::BREAK_AT => Some(Self::Broken),
            Self::Broken if is_ejected => Some(Self::Ejected { at: now }),
            Self::Ejected { at } if now >= at + Self::REPAIR_AFTER => Some(Self::Repaired { at: now }),
            Self::Repaired { at } if !is_ejected => Some(Self::Recovered { after: now - at }),
            _ => None,
        }
    }

    /// Returns the time from the repair until the worker got calls again.
    pub(crate) fn recovery_time(self) -> Option<Duration> {
        if let Self::Recovered { after } = self { Some(after) } else { None }
    }
}
