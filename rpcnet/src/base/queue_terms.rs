//! The terms of a call in the queue of a server: its priority, its origin, and how long it waits.

use std::{num::NonZeroU32, time::Duration};

use bytes::{Buf, BufMut};

use super::Reason;

/// The order in which a busy server starts waiting calls. It rejects those of the lowest priority first.
///
/// A call has the priority of [`CallOptions::priority`](crate::CallOptions::priority), else that of `#[rpc(priority = "…")]`, else
/// that of the call whose handler makes it.
///
/// ```
/// use rpcnet::{CallOptions, Priority};
///
/// let nightly_export = CallOptions::new().priority(Priority::Low);
/// assert!(nightly_export.get_priority() < Some(Priority::Normal));
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Priority {
    /// For work that can be repeated later, such as reports and prefetching.
    Low = 1,
    /// The default.
    #[default]
    Normal = 2,
    /// For calls that must succeed during an overload.
    High = 3,
}

/// The reason with which a server refuses a call that has reached its [`WaitLimit`]. The status has the expected wait as its
/// `retry_after`, or none if the call would probably be rejected.
pub(crate) const FULL: Reason = Reason::Other(27);

/// The wait of a call whose client can try other servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WaitLimit {
    max_millis: u16,
    waited_millis: u32,
}

impl WaitLimit {
    /// The call waits for at most `max`, which is less than a minute. It keeps the place that it has earned in the time `waited`.
    #[inline]
    pub fn new(max: Duration, waited: Duration) -> Self {
        Self {
            max_millis: u16::try_from(max.as_millis()).unwrap_or(u16::MAX).min(u16::MAX - 1),
            // Rounded up, because zero marks a call that has not waited.
            waited_millis: u32::try_from(waited.as_micros().div_ceil(1_000)).unwrap_or(u32::MAX),
        }
    }

    /// Returns the longest time that the call waits.
    pub fn max(self) -> Duration {
        Duration::from_millis(self.max_millis.into())
    }

    pub(crate) fn after_waiting(self, time: Duration) -> Self {
        Self::new(self.max(), self.waited().saturating_add(time))
    }

    pub(crate) fn waited(self) -> Duration {
        Duration::from_millis(self.waited_millis.into())
    }
}

/// The part of a call's head for the queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct QueueTerms {
    /// `None` for the priority of the server's method.
    pub(crate) priority: Option<Priority>,
    /// A hash of the first caller in a chain of nested calls. The origins of one client take turns like separate clients.
    pub(crate) origin: Option<NonZeroU32>,
    pub(crate) wait: Option<WaitLimit>,
}

impl QueueTerms {
    pub(crate) const BYTES: usize = 11;

    #[inline]
    pub(crate) fn is_set(&self) -> bool {
        self.priority.is_some() || self.origin.is_some() || self.wait.is_some()
    }

    pub(crate) fn encode(self, out: &mut impl BufMut) {
        let wait = self.wait.unwrap_or(WaitLimit { max_millis: u16::MAX, waited_millis: 0 });

        let mut bytes = [self.priority.map_or(0, |priority| priority as u8); Self::BYTES];
        bytes[1..5].copy_from_slice(&self.origin.map_or(0, NonZeroU32::get).to_le_bytes());
        bytes[5..7].copy_from_slice(&wait.max_millis.to_le_bytes());
        bytes[7..].copy_from_slice(&wait.waited_millis.to_le_bytes());
        out.put_slice(&bytes);
    }

    /// Returns `None` if the terms are truncated. A priority of a later release counts as none.
    pub(crate) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let number = bytes.try_get_u8().ok()?;
        let priority =
            [Priority::Low, Priority::Normal, Priority::High].into_iter().find(|it| *it as u8 == number);
        let origin = NonZeroU32::new(bytes.try_get_u32_le().ok()?);

        let wait = WaitLimit {
            max_millis: bytes.try_get_u16_le().ok()?,
            waited_millis: bytes.try_get_u32_le().ok()?,
        };
        Some(Self { priority, origin, wait: (wait.max_millis != u16::MAX).then_some(wait) })
    }
}
