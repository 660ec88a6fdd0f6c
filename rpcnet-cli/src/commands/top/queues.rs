//! The queue of a method in one interval, on one worker or on all.

use std::time::Duration;

use rpcnet_cluster::status::QueueStatus;

/// All sums saturate, because the numbers come from other processes.
#[derive(Debug, Default, PartialEq)]
pub(super) struct QueueSample {
    /// The sum of the limits of the workers that have one.
    pub(super) limit: Option<usize>,
    pub(super) queued: usize,
    pub(super) shed_per_second: f64,
    waits: u64,
    wait_micros: u64,
}

impl QueueSample {
    pub(super) fn between(earlier: QueueStatus, now: QueueStatus, elapsed: Duration) -> Self {
        Self {
            limit: now.limit,
            queued: now.queued,
            shed_per_second: now.shed.saturating_sub(earlier.shed) as f64 / elapsed.as_secs_f64(),
            waits: now.waits.saturating_sub(earlier.waits),
            wait_micros: now.wait_micros.saturating_sub(earlier.wait_micros),
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.limit = self.limit.into_iter().chain(other.limit).reduce(usize::saturating_add);
        self.queued = self.queued.saturating_add(other.queued);
        self.shed_per_second += other.shed_per_second;
        self.waits = self.waits.saturating_add(other.waits);
        self.wait_micros = self.wait_micros.saturating_add(other.wait_micros);
    }

    /// Returns `None` if no call has started from the queue.
    pub(super) fn mean_wait(&self) -> Option<Duration> {
        self.wait_micros.checked_div(self.waits).map(Duration::from_micros)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adds_up_the_last_interval_of_all_workers() {
        let earlier = QueueStatus { shed: 100, waits: 10, wait_micros: 9_000_000, ..QueueStatus::default() };
        let now = QueueStatus {
            limit: Some(4),
            running: 4,
            queued: 3,
            shed: 120,
            waits: 12,
            wait_micros: 9_008_000,
        };
        let unlimited = QueueStatus { queued: 1, waits: 2, ..QueueStatus::default() };

        let mut total = QueueSample::default();
        assert_eq!(total.mean_wait(), None);
        for (earlier, now) in [(earlier, now), (QueueStatus::default(), unlimited), (now, now)] {
            total.add(&QueueSample::between(earlier, now, Duration::from_secs(2)));
        }

        assert_eq!((total.limit, total.queued, total.shed_per_second), (Some(8), 7, 10.0));
        assert_eq!(total.mean_wait(), Some(Duration::from_millis(2)));
    }
}
