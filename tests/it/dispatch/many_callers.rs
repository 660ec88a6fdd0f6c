//! The cost of many simultaneous keyed calls.

use std::time::Instant;

use rpcnet::{RequestIdTracker, prelude::Uuid};

#[test]
fn a_refused_attempt_costs_about_the_same_among_few_and_many_request_ids() {
    let fastest_refusal = |count| {
        let (tracker, now) = (RequestIdTracker::new(), Instant::now());
        for id in 0..count {
            tracker.record_attempt(now, Uuid::from_u128(id), (), None);
        }

        let refuse = |batch: u128| {
            let started_at = Instant::now();
            (0..10).for_each(|index| tracker.forget(Uuid::from_u128(10 * batch + index)));
            started_at.elapsed()
        };
        (0..20).map(refuse).min().unwrap()
    };

    let (few, many) = (fastest_refusal(600), fastest_refusal(60_000));
    assert!(many < 20 * few, "{few:?} and {many:?}");
}
