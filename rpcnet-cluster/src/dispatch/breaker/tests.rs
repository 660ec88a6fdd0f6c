//! Tests of the circuit breaker: first failed connections, then failed calls.

use proptest::prelude::*;

use super::*;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Returns how long the breaker is open after each of `failures` consecutive failed connections.
fn open_durations(random: f64, failures: usize) -> Vec<Duration> {
    let (mut breaker, mut now, mut durations) = (BreakerCore::default(), Instant::now(), Vec::new());
    for _ in 0..failures {
        breaker.handle_connect_failed(now, random);
        let open_duration =
            (0..).map(ms).find(|after| breaker.admits(now + *after)).expect("the open time ends");
        now += open_duration;
        durations.push(open_duration);
    }
    durations
}

#[test]
fn each_failed_connection_doubles_the_open_time() {
    assert_eq!(open_durations(0.5, 9), [100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000].map(ms));
    assert_eq!(open_durations(0.0, 2), [50, 100].map(ms));
}

#[test]
fn simultaneous_failed_connections_count_once() {
    let start = Instant::now();
    let mut breaker = BreakerCore::default();
    (0..50).for_each(|_| breaker.handle_connect_failed(start, 1.0));
    assert!(breaker.is_open(start + ms(149)) && breaker.admits(start + ms(150)));
}

#[test]
fn a_worker_is_unreachable_only_if_connecting_failed() {
    let start = Instant::now();
    let mut breaker = BreakerCore::default();
    breaker.handle_connection_lost(start, 0.5);
    breaker.handle_picked(start, start + ms(1_000), start + ms(1_000));
    assert!(
        !breaker.admits(start) && !breaker.is_unreachable(start),
        "the connection is lost and a call reconnects"
    );
    breaker.handle_connect_failed(start, 0.5);
    assert!(breaker.is_unreachable(start + ms(99)) && !breaker.is_unreachable(start + ms(100)));
    breaker.handle_picked(start + ms(100), start + ms(1_000), start + ms(1_000));
    assert!(breaker.is_unreachable(start + ms(100)), "the probe has no result yet");
    breaker.handle_connected();
    assert!(!breaker.is_unreachable(start + ms(100)));
}

#[test]
fn one_call_probes_an_unreachable_worker() {
    let start = Instant::now();
    let mut breaker = BreakerCore::default();
    breaker.handle_connect_failed(start, 0.5);
    assert!(!breaker.admits(start + ms(99)));
    let probe_time = start + ms(100);
    assert!(breaker.admits(probe_time));
    breaker.handle_picked(probe_time, probe_time + ms(1_000), probe_time + ms(1_000));
    assert!(!breaker.admits(probe_time), "the probe is running");
    assert!(breaker.admits(probe_time + ms(1_000)), "the probe has timed out");
}

#[test]
fn a_connection_closes_the_breaker_and_resets_the_open_time() {
    let start = Instant::now();
    let mut breaker = BreakerCore::default();
    (0..5).for_each(|period| breaker.handle_connect_failed(start + ms(10_000) * period, 0.5));
    breaker.handle_connected();
    assert!(breaker.admits(start));
    breaker.handle_connect_failed(start, 0.5);
    assert!(breaker.admits(start + ms(100)));
}

#[test]
fn after_a_lost_connection_one_call_reconnects_and_others_are_rejected() {
    let start = Instant::now();
    let mut breaker = BreakerCore::default();
    breaker.handle_connection_lost(start, 0.5);
    assert!(breaker.admits(start));
    breaker.handle_picked(start, start + ms(1_000), start + ms(1_000));
    breaker.handle_connection_lost(start, 0.5);
    assert!(!breaker.admits(start), "other calls of the lost connection do not end the probe");
    breaker.handle_connect_failed(start, 0.5);
    assert!(!breaker.admits(start + ms(99)) && breaker.admits(start + ms(100)));
}

#[test]
fn picking_a_worker_whose_breaker_is_closed_or_open_changes_nothing() {
    let start = Instant::now();
    let mut breaker = BreakerCore::default();
    breaker.handle_picked(start, start + ms(1_000), start + ms(1_000));
    assert!(breaker.admits(start));
    breaker.handle_connect_failed(start, 0.5);
    breaker.handle_picked(start, start + ms(1_000), start + ms(1_000));
    assert!(breaker.admits(start + ms(100)));
}

/// Records a call that starts at `now` and ends immediately.
fn run_call(breaker: &mut BreakerCore, now: Instant, outcome: BreakerOutcome) {
    let epoch = breaker.handle_picked(now, now, now);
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
    assert!(!breaker.admits(now + ms(999)) && breaker.is_failing(now) && !breaker.is_unreachable(now));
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
        let epoch = breaker.handle_picked(now, now, now + ms(700));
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
    let old_epochs: Vec<_> = (0..20).map(|_| breaker.handle_picked(now, now, now)).collect();
    (0..5).for_each(|_| run_call(&mut breaker, now, Failure));
    let later = now + ms(1_000);
    let probe = breaker.handle_picked(later, later, later + ms(500));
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

/// Other calls reach the worker during the probe if there is no other worker, or if they are keyed.
#[test]
fn results_of_other_calls_during_the_probe_are_ignored() {
    let (now, mut breaker) = (Instant::now(), BreakerCore::default());
    (0..5).for_each(|_| run_call(&mut breaker, now, Failure));
    let later = now + ms(1_000);
    let probe_epoch = breaker.handle_picked(later, later, later + ms(500));
    for outcome in [Ignored, Success, Failure] {
        let other_epoch = breaker.handle_picked(later, later, later + ms(500));
        breaker.handle_ended(later, other_epoch, outcome, 0.5);
        assert!(breaker.circuit_state() == CircuitState::HalfOpen && !breaker.admits(later), "{outcome:?}");
    }
    breaker.handle_ended(later, probe_epoch, Success, 0.5);
    assert!(breaker.open_until().is_none());
}

#[test]
fn a_connection_does_not_close_a_breaker_that_failed_calls_opened() {
    let (now, mut breaker) = (Instant::now(), BreakerCore::default());
    (0..5).for_each(|_| run_call(&mut breaker, now, Failure));
    breaker.handle_connected();
    assert!(breaker.is_failing(now));
}

#[test]
fn a_lost_connection_counts_as_one_failure_and_five_of_them_eject_the_worker() {
    let (now, mut breaker) = (Instant::now(), BreakerCore::default());
    for round in 1..=5 {
        let epochs: Vec<_> = (0..50).map(|_| breaker.handle_picked(now, now, now)).collect();
        breaker.handle_connection_lost(now, 0.5);
        epochs.iter().for_each(|epoch| breaker.handle_ended(now, *epoch, Failure, 0.5));
        breaker.handle_connected();
        assert_eq!(breaker.is_failing(now), round == 5);
    }
}

#[test]
fn at_most_a_third_of_the_workers_is_ejected_and_never_the_last() {
    let table: [(&[bool], &[bool], &[usize]); 6] = [
        (&[true], &[false], &[0]),
        (&[true, true], &[false, false], &[1]),
        (&[true, false], &[false, false], &[]),
        (&[true, false], &[false, true], &[0]),
        (&[true, true, true, false], &[false; 4], &[1, 2]),
        (&[true, true, true, false, false, false], &[false; 6], &[2]),
    ];
    for (failing, otherwise_ejected, expected) in table {
        assert_eq!(
            max_ejection_override(failing, otherwise_ejected),
            expected,
            "failing {failing:?}, otherwise ejected {otherwise_ejected:?}"
        );
    }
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
                    epochs.push(breaker.handle_picked(now, now + ms(1_000), now + ms(2_000)));
                    prop_assert!(was_closed || !breaker.admits(now), "the probe is the only one");
                }
                3 => breaker.handle_connection_lost(now, random),
                4 => breaker.handle_connect_failed(now, random),
                5 => breaker.handle_connected(),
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
