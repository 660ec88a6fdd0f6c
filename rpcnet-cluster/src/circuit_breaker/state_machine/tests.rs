//! Tests of the circuit breaker.

use proptest::prelude::*;

use super::*;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Records a call that starts at `now` and ends immediately.
fn run_call(breaker: &mut BreakerCore, now: Instant, outcome: BreakerOutcome) {
    let epoch = breaker.handle_picked(now, now);
    breaker.handle_ended(now, epoch, outcome, 0.5);
}

use crate::test_support::environment::sweep_size;
use BreakerOutcome::{Failure, Ignored, Success};

#[test]
fn opens_after_five_consecutive_failures() {
    let (now, mut breaker) = (Instant::now(), BreakerCore::default());
    for _ in 0..3 {
        (0..4).for_each(|_| run_call(&mut breaker, now, Failure));
        run_call(&mut breaker, now, Success);
    }
    (0..4).for_each(|_| run_call(&mut breaker, now, Failure));
    assert!(breaker.admits(now));
    (0..9).for_each(|_| run_call(&mut breaker, now, Ignored));
    assert!(breaker.admits(now), "ignored results do not count");
    run_call(&mut breaker, now, Failure);
    assert!(!breaker.admits(now + ms(999)));
    assert!(breaker.admits(now + ms(1_000)));
}

#[test]
fn opens_if_fewer_than_80_percent_of_20_calls_succeed() {
    let start = Instant::now();
    let opens_if_one_in_n_fails = |n: usize, calls: usize, interval: Duration| {
        let mut breaker = BreakerCore::default();
        let run_nth = |number: usize| {
            let now = start + interval * number as u32;
            run_call(&mut breaker, now, if number % n == n - 1 { Failure } else { Success });
            !breaker.admits(now)
        };
        (0..calls).any(run_nth)
    };
    assert!(!opens_if_one_in_n_fails(5, 1_000, ms(10)), "80 % is sufficient");
    assert!(opens_if_one_in_n_fails(4, 20, ms(10)));
    assert!(!opens_if_one_in_n_fails(4, 19, ms(10)), "19 calls are too few");
    assert!(!opens_if_one_in_n_fails(4, 1_000, ms(2_000)), "15 calls in 30 s are too few");
}

#[test]
fn one_probe_decides_and_the_open_time_doubles_up_to_a_minute() {
    let (mut now, mut breaker, mut durations) = (Instant::now(), BreakerCore::default(), Vec::new());
    (0..5).for_each(|_| run_call(&mut breaker, now, Failure));
    for _ in 0..8 {
        let until = breaker.open_until().expect("it is open");
        durations.push((until - now).as_secs());
        now = until;
        let epoch = breaker.handle_picked(now, now + ms(700));
        assert!(!breaker.admits(now) && !breaker.admits(now + ms(699)) && breaker.admits(now + ms(700)));
        now += ms(1);
        breaker.handle_ended(now, epoch, Failure, 0.5);
    }
    assert_eq!(durations, [1, 2, 4, 8, 16, 32, 60, 60]);
    now = breaker.open_until().expect("it is open");
    run_call(&mut breaker, now, Success);
    assert!(breaker.open_until().is_none());
}

#[test]
fn the_open_time_resets_after_thirty_seconds_in_the_closed_state() {
    for (closed_for, open_duration) in [(ms(29_000), ms(2_000)), (ms(30_000), ms(1_000))] {
        let (mut now, mut breaker) = (Instant::now(), BreakerCore::default());
        (0..5).for_each(|_| run_call(&mut breaker, now, Failure));
        now += ms(1_000);
        run_call(&mut breaker, now, Success);
        now += closed_for;
        (0..5).for_each(|_| run_call(&mut breaker, now, Failure));
        assert_eq!(breaker.open_until(), Some(now + open_duration));
    }
}

#[test]
fn results_of_calls_from_an_earlier_epoch_are_ignored() {
    let (now, mut breaker) = (Instant::now(), BreakerCore::default());
    let old_epochs: Vec<_> = (0..20).map(|_| breaker.handle_picked(now, now)).collect();
    (0..5).for_each(|_| run_call(&mut breaker, now, Failure));
    let later = now + ms(1_000);
    let probe = breaker.handle_picked(later, later + ms(500));
    breaker.handle_ended(later, old_epochs[0], Success, 0.5);
    assert!(breaker.circuit_state() == CircuitState::HalfOpen && !breaker.admits(later));
    breaker.handle_ended(later, probe, Success, 0.5);
    assert!(breaker.admits(later));
    old_epochs.iter().for_each(|epoch| breaker.handle_ended(later, *epoch, Failure, 0.5));
    assert!(breaker.admits(later));
}

#[test]
fn a_cancelled_probe_permits_another() {
    let (now, mut breaker) = (Instant::now(), BreakerCore::default());
    (0..5).for_each(|_| run_call(&mut breaker, now, Failure));
    let later = now + ms(1_000);
    run_call(&mut breaker, later, Ignored);
    assert!(breaker.admits(later) && breaker.circuit_state() != CircuitState::HalfOpen);
}

/// A random event, and the milliseconds before it.
fn any_event() -> impl Strategy<Value = (u64, u8, prop::sample::Index)> {
    (prop_oneof![0..50_u64, 0..5_000_u64], 0..8_u8, any::<prop::sample::Index>())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sweep_size(64, 256)))]

    #[test]
    fn any_sequence_of_events_permits_one_probe_at_a_time_and_never_rejects_calls_for_ever(
        events in prop::collection::vec(any_event(), 1..400),
        random in 0.0..1.0_f64,
    ) {
        let (mut now, mut breaker) = (Instant::now(), BreakerCore::default());
        let mut epochs = Vec::new();
        for (millis, event, pick) in events {
            now += ms(millis);
            match event {
                0..=2 if breaker.admits(now) => {
                    let was_closed = breaker.open_until().is_none();
                    epochs.push(breaker.handle_picked(now, now + ms(2_000)));
                    prop_assert!(was_closed || !breaker.admits(now), "the probe is the only one");
                }
                _ if !epochs.is_empty() => {
                    let epoch = epochs.swap_remove(pick.index(epochs.len()));
                    let outcome = [Success, Failure, Failure, Ignored][usize::from(event % 4)];
                    let (before, current) = (breaker.open_until(), epoch == BreakerEpoch(breaker.epoch));
                    breaker.handle_ended(now, epoch, outcome, random);
                    prop_assert!(current || before == breaker.open_until(), "a call from an earlier epoch changes nothing");
                }
                _ => {}
            }
            let longest = BreakerLimits::DEFAULT.open_duration_max.mul_f64(1.5);
            prop_assert!(breaker.open_until().is_none_or(|until| until <= now + longest));
            prop_assert!(breaker.admits(now + longest), "the breaker is never open for ever");
        }
    }
}
