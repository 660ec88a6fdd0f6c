//! The time for which a run of a backlog counts as starting. Pure.
//!
//! Suppose that shipping is busy, and each run waits 1 s for it. Each run then counts as starting until it ends, so a lane sends only 16 at
//! once. A run that takes more than twice the median seems to hang, and makes room for the next one.

use std::{collections::VecDeque, time::Duration};

pub(super) const START_TIME_MIN: Duration = Duration::from_millis(250);

/// Below half of the default timeout, so that new calls have time to wait behind the runs. Slow methods still get 4 starts per second.
const START_TIME_MAX: Duration = Duration::from_secs(4);

/// The number of runs in the median. Eight slow runs raise it, which is half of the runs that a lane starts at once.
const RUNS_KEPT: usize = 15;

/// The durations of the last runs of a method on this worker, with or without a caller.
#[derive(Debug, Default)]
pub(super) struct Pace {
    durations: VecDeque<Duration>,
}

impl Pace {
    pub(super) fn handle_run_end(&mut self, duration: Duration) {
        self.durations.truncate(RUNS_KEPT - 1);
        self.durations.push_front(duration);
    }

    /// Returns twice the median duration, within the limits. A run that only waits in line with the others ends before that.
    pub(super) fn start_time(&self) -> Duration {
        let mut durations = Vec::from_iter(self.durations.iter().copied());
        durations.sort_unstable();

        let median = durations.get(durations.len() / 2).copied().unwrap_or_default();
        median.saturating_mul(2).clamp(START_TIME_MIN, START_TIME_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start_millis(runs: &[(usize, u64)]) -> u128 {
        let mut pace = Pace::default();
        for &(count, millis) in runs {
            (0..count).for_each(|_| pace.handle_run_end(Duration::from_millis(millis)));
        }
        pace.start_time().as_millis()
    }

    #[test]
    fn the_start_time_follows_the_majority_of_the_last_runs() {
        assert_eq!(start_millis(&[]), 250);
        assert_eq!(start_millis(&[(100, 10), (7, 60_000)]), 250);
        assert_eq!(start_millis(&[(100, 10), (8, 700)]), 1400);
        assert_eq!(start_millis(&[(100, 10), (8, 60_000)]), 4000);
        assert_eq!(start_millis(&[(100, 60_000), (8, 10)]), 250);
    }
}
