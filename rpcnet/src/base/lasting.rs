//! Decides when a lasting fault is logged: at its start, in rare reminders, and at its end.

use std::time::{Duration, Instant};

/// The time between two warnings. A log that keeps the last hour then has the cause of each current fault.
const REMINDER_INTERVAL: Duration = Duration::from_secs(15 * 60);

/// A fault that a loop finds in each of its rounds.
#[derive(Debug, Default)]
pub struct LastingFault {
    start_delay: Duration,
    end_delay: Duration,
    period: Option<Period>,
}

#[derive(Debug)]
struct Period {
    started_at: Instant,
    failed_at: Instant,
    warned_at: Option<Instant>,
}

impl LastingFault {
    /// Ignores a fault that ends within `delay`.
    #[must_use]
    pub fn starting_after(self, delay: Duration) -> Self {
        Self { start_delay: delay, ..self }
    }

    /// Continues a logged fault that returns within `delay`, so that frequent changes do not fill the log.
    #[must_use]
    pub fn ending_after(self, delay: Duration) -> Self {
        Self { end_delay: delay, ..self }
    }

    /// Returns the seconds since the start of the fault if a warning is due.
    pub fn handle_failure(&mut self, now: Instant) -> Option<u64> {
        let period = self.period.get_or_insert(Period { started_at: now, failed_at: now, warned_at: None });
        period.failed_at = now;

        let due_at =
            period.warned_at.map_or(period.started_at + self.start_delay, |at| at + REMINDER_INTERVAL);
        (now >= due_at).then(|| {
            period.warned_at = Some(now);
            (now - period.started_at).as_secs()
        })
    }

    /// Returns the seconds for which the fault has lasted if its end must be logged.
    pub fn handle_success(&mut self, now: Instant) -> Option<u64> {
        let has_ended =
            |period: &mut Period| period.warned_at.is_none() || now >= period.failed_at + self.end_delay;
        let period = self.period.take_if(has_ended)?;

        period.warned_at.map(|_| (period.failed_at - period.started_at).as_secs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds of an hour at which a line is due.
    fn lines(fails: impl Fn(u64) -> bool) -> Vec<u64> {
        let (start, seconds) = (Instant::now(), Duration::from_secs);
        let mut fault = LastingFault::default().starting_after(seconds(2)).ending_after(seconds(10));

        let is_due = |second: &u64| {
            let now = start + seconds(*second);
            if fails(*second) { fault.handle_failure(now) } else { fault.handle_success(now) }.is_some()
        };
        (0..3_600).filter(is_due).collect()
    }

    #[test]
    fn a_long_fault_has_a_start_reminders_and_an_end() {
        assert_eq!(lines(|second| second <= 2_000), [2, 902, 1_802, 2_010]);
    }

    #[test]
    fn short_faults_and_short_recoveries_are_not_logged() {
        assert_eq!(lines(|second| second % 4 < 2), [0; 0]);
        assert_eq!(lines(|second| second % 8 < 4 && second < 100), [2, 109]);
    }
}
