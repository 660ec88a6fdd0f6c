//! The slot of an unread stream that a waiting call has ended.

use std::time::{Duration, Instant};

use super::{
    super::{Call, Ending, Gate, Refusal, Scheduler},
    model::DEFAULTS,
};
use crate::base::Priority;

/// Returns the decision for a call that ends a stream with 5 s left. While it was waiting, another call took this many seconds.
fn decision_after_call_of(seconds: u64) -> Result<(), Refusal> {
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let mut scheduler = Scheduler::new(DEFAULTS);
    let slots = scheduler.add_slots(2);
    let method = scheduler.add_method(Gate::Slots(slots));

    let [_stream, measured] =
        [at(0), at(8 - seconds)].map(|at| scheduler.try_start(at, method, None, Duration::ZERO).unwrap());
    let call = Call {
        priority: Priority::Normal,
        is_continuation: false,
        caller: 0,
        deadline: Some(at(15)),
        wait_max: None,
        waited: Duration::ZERO,
    };
    let urgent = scheduler.enqueue(at(5), method, Call { priority: Priority::High, deadline: None, ..call });
    let ticket = scheduler.enqueue(at(5), method, call);

    scheduler.handle_ended(at(8), measured);
    scheduler.handle_released(at(8), measured, Ending::Returned);
    assert_eq!(scheduler.poll_output().unwrap().0, urgent);

    scheduler.handle_reclaimed(at(10), method, ticket);
    let (decided, decision) = scheduler.poll_output().unwrap();
    assert_eq!(decided, ticket);
    decision.map(drop)
}

#[test]
fn a_call_starts_in_the_slot_only_if_it_can_still_finish() {
    assert_eq!([4, 7].map(decision_after_call_of), [Ok(()), Err(Refusal::Expired)]);
}
