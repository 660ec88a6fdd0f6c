//! Detects how long the machine has slept, by suspend or hibernation. `Instant` stands still meanwhile on Linux and macOS, so the
//! time since the first attempt of a call would be too short.

use std::{
    collections::VecDeque,
    time::{Duration, Instant, SystemTime},
};

use parking_lot::Mutex;

static SLEEP_LOG: Mutex<SleepLog> = Mutex::new(SleepLog::new());

/// Returns how long the machine has slept since `since`. A change of the system clock can make the result too long.
///
/// A sleep is detected by comparing the clocks with those of the previous call. So call this at every attempt: otherwise, a sleep
/// before `since` would count.
pub(crate) fn time_asleep(now: Instant, since: Instant) -> Duration {
    let mut log = SLEEP_LOG.lock();
    // The real monotonic clock, because `now` is virtual in tests with paused time.
    log.compare_clocks(now, Instant::now(), SystemTime::now());
    log.time_asleep(since)
}

/// Records a sleep that was detected at `detected_at`.
#[cfg(test)]
pub(crate) fn simulate_sleep(detected_at: Instant, asleep: Duration) {
    SLEEP_LOG.lock().sleeps.push_back((detected_at, asleep));
}

/// The detected sleeps of the machine.
#[derive(Debug)]
struct SleepLog {
    last_reading: Option<(Instant, SystemTime)>,
    /// When each sleep was detected, and how long it was.
    sleeps: VecDeque<(Instant, Duration)>,
}

impl SleepLog {
    /// Smaller differences between the clocks are adjustments of the system clock.
    const SLEEP_MIN: Duration = Duration::from_secs(1);
    /// The maximum number of recorded sleeps. Above it, the oldest two are combined.
    const SLEEPS_MAX: usize = 64;

    const fn new() -> Self {
        Self { last_reading: None, sleeps: VecDeque::new() }
    }

    /// Records a sleep if the system clock has advanced further than the monotonic clock since the last call.
    fn compare_clocks(&mut self, now: Instant, monotonic: Instant, system: SystemTime) {
        let Some((last_monotonic, last_system)) = self.last_reading.replace((monotonic, system)) else {
            return;
        };
        let awake = monotonic.saturating_duration_since(last_monotonic);
        // An error means that the system clock was set back.
        let elapsed = system.duration_since(last_system).unwrap_or_default();
        let asleep = elapsed.saturating_sub(awake);
        if asleep < Self::SLEEP_MIN {
            return;
        }
        if self.sleeps.len() == Self::SLEEPS_MAX
            && let Some((_, oldest)) = self.sleeps.pop_front()
            && let Some((_, next)) = self.sleeps.front_mut()
        {
            *next = next.saturating_add(oldest);
        }
        self.sleeps.push_back((now, asleep));
    }

    fn time_asleep(&self, since: Instant) -> Duration {
        let later = self.sleeps.iter().filter(|(detected_at, _)| *detected_at > since);
        later.fold(Duration::ZERO, |total, (_, asleep)| total.saturating_add(*asleep))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// A machine with a clock that stands still while it sleeps, and one that does not.
    struct Machine {
        monotonic: Instant,
        system: SystemTime,
        log: SleepLog,
    }

    impl Machine {
        fn new() -> Self {
            let mut machine =
                Self { monotonic: Instant::now(), system: SystemTime::now(), log: SleepLog::new() };
            machine.observe();
            machine
        }

        fn run(&mut self, time: Duration) {
            self.monotonic += time;
            self.system += time;
        }

        fn sleep(&mut self, time: Duration) {
            self.system += time;
        }

        fn observe(&mut self) -> Instant {
            self.log.compare_clocks(self.monotonic, self.monotonic, self.system);
            self.monotonic
        }
    }

    #[test]
    fn only_sleeps_after_the_first_attempt_count() {
        let mut machine = Machine::new();
        machine.sleep(60 * MINUTE);
        let first_attempt_at = machine.observe();
        machine.run(MINUTE);
        machine.sleep(10 * MINUTE);
        machine.run(MINUTE);
        machine.observe();
        assert_eq!(machine.log.time_asleep(first_attempt_at), 10 * MINUTE);
        machine.sleep(5 * MINUTE);
        machine.run(MINUTE);
        let second_attempt_at = machine.observe();
        assert_eq!(machine.log.time_asleep(first_attempt_at), 15 * MINUTE);
        assert_eq!(machine.log.time_asleep(second_attempt_at), Duration::ZERO);
    }

    #[test]
    fn small_and_backward_changes_of_the_system_clock_are_ignored() {
        let mut machine = Machine::new();
        let first_attempt_at = machine.observe();
        machine.run(MINUTE);
        machine.system += Duration::from_millis(900);
        machine.observe();
        machine.run(MINUTE);
        machine.system -= 60 * MINUTE;
        machine.observe();
        assert_eq!(machine.log.time_asleep(first_attempt_at), Duration::ZERO);
        machine.run(MINUTE);
        machine.sleep(10 * MINUTE);
        machine.observe();
        assert_eq!(machine.log.time_asleep(first_attempt_at), 10 * MINUTE, "a sleep is detected after that");
    }

    #[test]
    fn many_sleeps_are_combined_without_losing_time() {
        let mut machine = Machine::new();
        let first_attempt_at = machine.observe();
        for _ in 0..2 * SleepLog::SLEEPS_MAX {
            machine.run(MINUTE);
            machine.sleep(MINUTE);
            machine.observe();
        }
        assert_eq!(machine.log.sleeps.len(), SleepLog::SLEEPS_MAX);
        assert_eq!(machine.log.time_asleep(first_attempt_at), 2 * SleepLog::SLEEPS_MAX as u32 * MINUTE);
    }
}
