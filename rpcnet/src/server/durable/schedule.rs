//! The time of the next run of an open durable request. Pure.

use std::time::Duration;

use crate::idempotency::{Lane, NextRun, RunHistory, Stop, store::RecordId};

const FIRST_DELAY: Duration = Duration::from_secs(1);

/// The delay stops growing here, and the runs never stop: a deployment can mend any error.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// The age from which the failure of a request counts as lasting. A number of failures would take hours to reach in a backlog whose
/// steps hang.
const LASTING_AGE: Duration = Duration::from_secs(60);

/// The number of runs in a row whose worker stops, after which a request waits for an operator. It may be the cause.
const CRASHES_MAX: u32 = 10;

/// Returns the next run after one that has ended without a result.
pub(crate) fn after_failure(record: RecordId, earlier: RunHistory, stop: Stop) -> NextRun {
    let delay = doubled_delay(earlier.failures);
    let failures = earlier.failures.saturating_add(1);

    // The requests of one outage have failed together, and must not return together.
    let run_in = delay.mul_f64(0.75 + 0.25 * spread(record, failures));
    let lane = if earlier.age >= LASTING_AGE { Lane::Lasting } else { Lane::Recent };
    let history = RunHistory { failures, crashes: 0, lane, ..earlier };
    NextRun { run_in: Some(run_in), history, stop }
}

/// Returns the next run of a request whose worker has stopped, or `None` if it runs at once. `history` includes that crash.
pub(crate) fn after_crash(record: RecordId, history: RunHistory) -> Option<NextRun> {
    let crashes = history.crashes;
    if crashes <= 1 {
        return None;
    }

    // A request that ends its process takes those beside it along. At other times, they finish before they reach the limit.
    let delay = doubled_delay(crashes - 1).mul_f64(spread(record, crashes));
    let run_in = (crashes < CRASHES_MAX).then_some(delay);
    let stop = Stop::without_step(format!("its worker has stopped during {crashes} runs in a row"));
    Some(NextRun { run_in, history, stop })
}

/// Returns whether a request is still in [`Lane::Recent`] after its first minute and the longest delay.
///
/// Suppose that each run waits 10 s for a service that is down. Requests then enter that lane faster than they run. The overdue ones must
/// leave it without a run, or an order that fails once would wait behind all of them.
pub(crate) fn is_overdue(history: RunHistory) -> bool {
    history.lane == Lane::Recent && history.age > LASTING_AGE + DELAY_MAX
}

fn doubled_delay(times: u32) -> Duration {
    FIRST_DELAY.saturating_mul(2_u32.saturating_pow(times)).min(DELAY_MAX)
}

/// Returns a number from 0 to 1 that differs between requests and rounds. The id of a record is a hash, and so provides the randomness.
fn spread(record: RecordId, round: u32) -> f64 {
    f64::from(record.to_bits().rotate_left(round.wrapping_mul(17)) as u16) / f64::from(u16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records() -> impl Iterator<Item = RecordId> {
        let mut rng = fastrand::Rng::with_seed(1);
        (0..100).map(move |_| RecordId([rng.u64(..), rng.u64(..)]))
    }

    #[test]
    fn the_delay_doubles_from_a_second_to_a_minute_and_differs_between_requests() {
        for (failures, seconds) in [(0, 1.0), (1, 2.0), (5, 32.0), (6, 60.0), (u32::MAX, 60.0)] {
            let earlier = RunHistory { failures, crashes: 3, ..RunHistory::default() };
            let runs =
                Vec::from_iter(records().map(|record| after_failure(record, earlier, Stop::default())));

            let shares = runs.iter().map(|next| next.run_in.unwrap().as_secs_f64() / seconds);
            let least = shares.clone().fold(f64::MAX, f64::min);
            let most = shares.fold(0.0, f64::max);
            assert!(
                (0.75..0.8).contains(&least) && (0.95..=1.0).contains(&most),
                "{failures}: {least}, {most}"
            );
            assert_eq!(runs[0].history.crashes, 0);
        }
    }

    #[test]
    fn a_request_runs_at_once_after_its_first_crash_and_waits_for_an_operator_after_the_tenth() {
        let record = records().next().unwrap();
        let next = |crashes| after_crash(record, RunHistory { crashes, ..RunHistory::default() });

        assert_eq!(next(1), None);
        assert!(next(2).unwrap().run_in.unwrap() <= 2 * FIRST_DELAY);
        assert!(next(9).unwrap().run_in.unwrap() <= DELAY_MAX);
        assert_eq!(next(10).unwrap().run_in, None);
    }
}
