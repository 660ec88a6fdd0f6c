//! How good a worker is for a call, or why it gets none.

use serde::{Deserialize, Serialize};

/// The strongest reason against a worker. The lowest value is the best.
///
/// Clients select by it, and rank the values from `Diverted` to `NotReady` alike. `rpcnet why` prints it for the worker as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Standing {
    /// There is no such reason.
    Healthy,
    /// It is in slow start after an ejection, or the key of the call is on trial at other workers.
    Diverted,
    /// The method may be failing there.
    Paused,
    /// It reports that it was paused or disconnected repeatedly.
    Degraded,
    /// The cluster suspects it.
    Suspect,
    /// It reports itself as not ready. Up to here, a retry prefers it to a worker that the call has tried.
    NotReady,
    /// The method fails there. From here on, it gets calls only if no better worker exists.
    Ejected,
    /// Its connection was lost, and another call is opening a new one.
    Reconnecting,
    /// Connecting has failed recently.
    Unreachable,
    /// It has rejected the method as unknown. From here on, it gets no calls.
    LacksMethod,
    /// It has announced other services.
    LacksService,
    /// It is starting or draining.
    NotServing,
    /// A later release has reported a reason that this one lacks.
    #[serde(other)]
    Unknown,
}

impl Standing {
    /// Returns the standing in a few words.
    pub fn text(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Diverted => "diverted",
            Self::Paused => "paused",
            Self::Degraded => "degraded",
            Self::Suspect => "suspect",
            Self::NotReady => "not ready",
            Self::Ejected => "ejected",
            Self::Reconnecting => "reconnecting",
            Self::Unreachable => "unreachable",
            Self::LacksMethod => "without the method",
            Self::LacksService => "without the service",
            Self::NotServing => "not serving",
            Self::Unknown => "unknown",
        }
    }
}
