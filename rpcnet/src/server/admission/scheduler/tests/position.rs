//! The wait that a full server reports to a call that searches for room.

use std::time::{Duration, Instant};

use super::{
    super::{Call, Gate, Refusal, Scheduler},
    model::DEFAULTS,
};
use crate::base::Priority;

/// Returns a call that has waited for this number of seconds.
fn call(waited: u64) -> Call {
    Call {
        priority: Priority::Normal,
        is_continuation: false,
        caller: 0,
        deadline: None,
        wait_max: None,
        waited: Duration::from_secs(waited),
    }
}

/// Returns the number of calls that a server with these waiting calls reports as ahead of `searching`.
///
/// Checks that a refusal at the arrival and one after a wait have the same number, because a client compares them.
fn calls_ahead(waiting: &[(usize, Call)], searching: Call) -> u64 {
    let now = Instant::now();
    let mut scheduler = Scheduler::new(DEFAULTS);
    let slots = scheduler.add_slots(1);
    let method = scheduler.add_method(Gate::Slots(slots));

    scheduler.try_start(now, method, None, Duration::ZERO).unwrap();
    for &(count, call) in waiting {
        (0..count).for_each(|_| _ = scheduler.enqueue(now, method, call));
    }

    let [at_arrival, after_wait] = [0, 1].map(Duration::from_secs).map(|wait| {
        scheduler.enqueue(now, method, Call { wait_max: Some(wait), ..searching });
        scheduler.handle_timeout(now + wait);

        match scheduler.poll_output() {
            Some((_, Err(Refusal::Full { expected_wait: Some(wait) }))) => wait,
            other => panic!("{other:?}"),
        }
    });
    assert_eq!(at_arrival, after_wait);

    at_arrival.div_duration_f64(scheduler.expected_wait(method, 0)).round() as u64 - 1
}

#[test]
fn a_call_that_has_waited_passes_only_the_younger_calls() {
    let waiting = [(10, call(8)), (50, call(2))];

    assert_eq!([9, 8, 5, 0].map(|waited| calls_ahead(&waiting, call(waited))), [0, 10, 10, 60]);
}

#[test]
fn a_call_takes_turns_with_another_caller_but_waits_for_all_calls_of_a_higher_priority() {
    let behind = |priority| calls_ahead(&[(50, Call { caller: 1, priority, ..call(0) })], call(5));

    assert_eq!([Priority::Normal, Priority::High].map(behind), [1, 50]);
}

#[test]
fn a_call_far_back_in_a_long_queue_counts_as_the_last_one() {
    let behind = |older| calls_ahead(&[(older, call(8)), (500, call(2))], call(5));

    assert_eq!([200, 300].map(behind), [200, 800]);
}
