//! Decides when a lasting fault is logged: at its start, in rare reminders, and at its end.
//!
//! A loop finds a [`LastingFault`] in each of its rounds. A [`RepeatedFault`] occurs in single calls, which can also succeed in between.

use std::time::{Duration, Instant};

/// The time between two warnings. A log that keeps the last hour then has the cause of each current fault.
pub(super) const REMINDER_INTERVAL: Duration = Duration::from_secs(15 * 60);

/// The time before each line of a repeated fault. The last one continues. The early lines show how frequent the fault is.
const BACKOFF: [Duration; 4] =
    [Duration::ZERO, Duration::from_secs(10), Duration::from_secs(100), REMINDER_INTERVAL];

/// The time in which the occurrences of a repeated fault are counted, to find a surge.
const MINUTE: Duration = Duration::from_secs(60);

/// A minute is a surge if it has this many times the occurrences of the quietest one since the last line. An outage of a method that
/// usually fails each tenth call must reach it.
const SURGE_FACTOR: u64 = 5;

/// The fewest occurrences in a surge. Smaller numbers vary by chance.
const SURGE_COUNT_MIN: u64 = 10;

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

/// A fault that each call can cause. Its lines back off to the reminders of a lasting fault, unless it becomes much more frequent.
#[derive(Debug)]
pub(crate) struct RepeatedFault {
    last_at: Instant,
    logged_at: Instant,
    /// The position of the next line in [`BACKOFF`].
    step: usize,
    occurrences: u64,
    suppressed: u64,
    rate: Rate,
}

/// A line that must be logged.
#[derive(Debug)]
#[non_exhaustive]
pub struct Due {
    /// The occurrences without a line since the last one.
    pub suppressed: u64,
    /// The description of a rise in frequency.
    pub surge: Option<String>,
    /// The end of the message, so that a surge does not look like a reminder. Empty without a surge.
    pub note: &'static str,
}

/// The occurrences of a fault per minute.
#[derive(Debug)]
struct Rate {
    minute_started_at: Instant,
    count: u64,
    /// The count of the last complete minute.
    previous: Option<u64>,
    /// The lowest count since the last line. A comparison with the previous minute would miss a gradual rise.
    quietest: Option<u64>,
}

impl RepeatedFault {
    pub(crate) fn new(now: Instant) -> Self {
        Self { last_at: now, logged_at: now, step: 0, occurrences: 0, suppressed: 0, rate: Rate::new(now) }
    }

    /// Continues the count of faults that this one replaces.
    pub(crate) fn with_suppressed(self, suppressed: u64) -> Self {
        Self { suppressed, ..self }
    }

    pub(crate) fn handle_occurrence(&mut self, now: Instant) -> Option<Due> {
        if self.has_ended(now) {
            *self = Self { suppressed: self.suppressed, occurrences: self.occurrences, ..Self::new(now) };
        }
        self.last_at = now;
        self.occurrences += 1;

        let surge = self.rate.add(now);
        if surge.is_none() && now - self.logged_at < BACKOFF[self.step] {
            self.suppressed += 1;
            return None;
        }

        self.logged_at = now;
        self.step = (self.step + 1).min(BACKOFF.len() - 1);
        self.rate.quietest = self.rate.previous;
        let note = if surge.is_some() { " (surge: much more often than before)" } else { "" };
        Some(Due { suppressed: self.take_suppressed(), surge, note })
    }

    /// Returns whether the next occurrence would be a new fault.
    pub(crate) fn has_ended(&self, now: Instant) -> bool {
        now - self.last_at >= REMINDER_INTERVAL
    }

    pub(crate) fn has_recurred(&self) -> bool {
        self.occurrences > 1
    }

    pub(crate) fn last_at(&self) -> Instant {
        self.last_at
    }

    pub(crate) fn take_suppressed(&mut self) -> u64 {
        std::mem::take(&mut self.suppressed)
    }
}

impl Rate {
    fn new(now: Instant) -> Self {
        Self { minute_started_at: now, count: 0, previous: None, quietest: None }
    }

    /// Counts an occurrence, and describes the surge that it completes.
    fn add(&mut self, now: Instant) -> Option<String> {
        let elapsed = now - self.minute_started_at;
        if elapsed >= MINUTE {
            let previous = if elapsed >= 2 * MINUTE { 0 } else { self.count };
            let quietest = self.quietest.map_or(previous, |quietest| quietest.min(previous));
            *self = Self { previous: Some(previous), quietest: Some(quietest), ..Self::new(now) };
        }
        self.count += 1;

        let usual = self.quietest?;
        if self.count < SURGE_COUNT_MIN.max(SURGE_FACTOR * usual) {
            return None;
        }

        // The next surge is measured against a complete minute of this one.
        let (count, elapsed) = (self.count, now - self.minute_started_at);
        *self = Self::new(now);
        Some(format!("{count} in {elapsed:.0?}, after {usual} per minute"))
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

    /// Returns the second of each line in two hours, and whether it reports a surge. `rate` returns the occurrences in a second.
    fn repeated_lines(rate: impl Fn(u64) -> u64) -> Vec<(u64, bool)> {
        let start = Instant::now();
        let mut fault = RepeatedFault::new(start);

        let seconds = (0..7_200).flat_map(|second| (0..rate(second)).map(move |_| second));
        let line = |second| {
            let due = fault.handle_occurrence(start + Duration::from_secs(second))?;
            Some((second, due.surge.is_some()))
        };
        seconds.filter_map(line).collect()
    }

    fn surges(rate: impl Fn(u64) -> u64) -> Vec<u64> {
        repeated_lines(rate).into_iter().filter(|(_, is_surge)| *is_surge).map(|(second, _)| second).collect()
    }

    #[test]
    fn a_repeated_fault_backs_off_and_is_new_after_a_pause() {
        let lines =
            repeated_lines(|second| 5 * u64::from(second < 2_000 || (5_600..5_800).contains(&second)));
        assert_eq!(lines, [0, 10, 110, 1_010, 1_910, 5_600, 5_610, 5_710].map(|second| (second, false)));
    }

    #[test]
    fn a_hundredfold_rate_has_one_line_within_seconds_whenever_it_begins() {
        for start in (990..1_080).step_by(3) {
            let lines = surges(|second| if (start..start + 200).contains(&second) { 100 } else { 1 });
            assert!(matches!(lines[..], [second] if second <= start + 5), "{start}: {lines:?}");
        }
    }

    #[test]
    fn the_surge_of_a_rare_fault_and_a_gradual_one_are_logged() {
        assert_eq!(
            surges(|second| u64::from(second % 300 == 0 || second > 2_000 && second % 3 == 0)),
            [2_028]
        );

        let gradual = surges(|second| 1 << (second.saturating_sub(1_200) / 60).min(3));
        assert!(matches!(gradual[..], [1_380..1_440]), "{gradual:?}");
    }

    #[test]
    fn a_second_outage_is_logged_like_the_first() {
        for usual in [0, 1] {
            let is_outage = |second| (300..420).contains(&second) || (600..720).contains(&second);
            let lines = repeated_lines(|second| if is_outage(second) { 100 } else { usual });
            assert!(lines.iter().any(|(second, _)| (600..605).contains(second)), "{lines:?}");
        }
    }

    #[test]
    fn random_arrivals_are_rarely_a_surge() {
        for per_minute in [1, 3, 6, 12, 30] {
            let surges = surges(|second| u64::from(fastrand::Rng::with_seed(second).u64(0..60) < per_minute));
            assert!(surges.len() <= 8, "{per_minute}: {surges:?}");
        }
    }

    #[test]
    fn short_faults_and_short_recoveries_are_not_logged() {
        assert_eq!(lines(|second| second % 4 < 2), [0; 0]);
        assert_eq!(lines(|second| second % 8 < 4 && second < 100), [2, 109]);
    }
}
