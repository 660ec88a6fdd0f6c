//! Tests of the retry schedule, which compare its decisions as text.

use std::collections::BTreeMap;

use proptest::prelude::*;
use rpcnet::{Reason, Status};

use super::*;
use crate::base::Standing;
use crate::{
    dispatch::verdict::{Cost, Verdict},
    registry::testing::instance,
};

mod hedging;
mod retry_budget;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const POLICY: RetryPolicy =
    RetryPolicy { attempts_max: 3, wait_for_ready: ms(2_000), backoff: Backoff::DEFAULT };

/// A call with a deadline of 10 s. All random numbers are 0.5. Each step returns the elapsed time and the decision of the
/// schedule.
struct TestCall {
    start: Instant,
    now: Instant,
    schedule: RetrySchedule,
    budget: Budget,
    endpoints: Vec<EndpointStatus>,
    /// The workers of the running attempts, in the order of their start.
    in_flight: Vec<Instance>,
}

impl TestCall {
    fn with_workers(workers: u128, idempotency: Idempotency) -> Self {
        let start = Instant::now();
        let status = |number| EndpointStatus {
            instance: instance(number, 1),
            service: Standing::Healthy,
            connection: Standing::Healthy,
        };
        Self {
            start,
            now: start,
            schedule: RetrySchedule::new(start, start + ms(10_000), idempotency, POLICY),
            budget: Budget::new(start, 0.2, 3),
            endpoints: (0..workers).map(status).collect(),
            in_flight: Vec::new(),
        }
    }

    fn next_step(&mut self) -> String {
        if self.schedule.idempotency == Keyed {
            self.endpoints.iter_mut().for_each(|status| *status = status.for_keyed_call());
        }

        let elapsed = self.now - self.start;
        let decision = match self.schedule.next_decision(self.now, &self.endpoints) {
            RetryDecision::Attempt { indexes } => {
                self.in_flight.push(self.endpoints[indexes[0]].instance);
                self.schedule.handle_started(self.endpoints[indexes[0]].instance);
                format!("try {indexes:?}")
            }
            RetryDecision::Wait { until } => {
                let wait = format!("wait {:?}", until - self.now);
                self.now = until;
                wait
            }
            RetryDecision::GiveUp(reason) => format!("give up: {reason:?}"),
        };
        format!("{elapsed:?} {decision}")
    }

    fn fail(&mut self, reason: Reason, executed: Executed) {
        self.fail_with(&Status::new(reason, executed, ""));
    }

    fn fail_with(&mut self, status: &Status) {
        let instance = self.in_flight.remove(0);
        self.schedule.handle_failure(self.now, instance, status.into(), &mut self.budget, 0.5);
    }

    /// Runs the call to its end. Each attempt fails after a millisecond with the next failure of the list; the last failure
    /// repeats.
    fn run_script(mut self, failures: &[(Reason, Executed)]) -> Vec<String> {
        let (mut steps, mut attempts) = (Vec::new(), 0);
        while steps.last().is_none_or(|step: &String| !step.contains("give up")) {
            let step = self.next_step();
            if step.contains(" try ") {
                let (reason, executed) = failures[attempts.min(failures.len() - 1)];
                attempts += 1;
                self.now += ms(1);
                self.fail(reason, executed);
            }
            steps.push(step);
        }
        steps
    }
}

use crate::test_support::environment::sweep_size;
use Executed::{No, Unknown, Yes};
use Idempotency::{AtMostOnce, Idempotent, Keyed};

const UNREACHABLE: (Reason, Executed) = (Reason::ConnectFailed, No);
const OVERLOADED: (Reason, Executed) = (Reason::Overloaded, No);
const CONNECTION_LOST: (Reason, Executed) = (Reason::ConnectionLost, Unknown);
const PANICKED: (Reason, Executed) = (Reason::Panicked, Yes);

#[test]
fn an_unsent_call_goes_to_every_other_worker_immediately() {
    assert_eq!(
        TestCall::with_workers(4, AtMostOnce).run_script(&[UNREACHABLE, UNREACHABLE, UNREACHABLE, PANICKED]),
        [
            "0ns try [0, 1, 2, 3]",
            "1ms try [1, 2, 3]",
            "2ms try [2, 3]",
            "3ms try [3]",
            "4ms give up: MayHaveRun",
        ]
    );
}

#[test]
fn the_wait_for_capacity_does_not_count_as_time_without_reachable_workers() {
    let mut call = TestCall::with_workers(1, AtMostOnce);
    for (reason, duration) in
        [(Reason::ConnectFailed, 1), (Reason::TooManyCalls, 3_000), (Reason::ConnectFailed, 1)]
    {
        while call.next_step().contains("wait") {}
        call.now += ms(duration);
        call.fail(reason, No);
    }
    let step = call.next_step();
    assert!(step.contains("wait"), "{step}");
}

#[test]
fn a_call_does_not_give_up_while_a_reachable_worker_is_at_capacity() {
    let mut call = TestCall::with_workers(3, AtMostOnce);
    // The call waits for the first worker, which stops after 3 s.
    for (reason, duration) in [
        (Reason::TooManyCalls, 1),
        (Reason::TooManyCalls, 1),
        (Reason::Draining, 1),
        (Reason::ConnectFailed, 3_000),
    ] {
        while call.next_step().contains("wait") {}
        call.now += ms(duration);
        call.fail(reason, No);
    }
    let step = call.next_step();
    assert!(step.contains("wait"), "{step}");
}

#[test]
fn a_call_that_may_have_run_is_retried_only_if_it_is_idempotent() {
    for failure in
        [CONNECTION_LOST, PANICKED, (Reason::DeadlineExceeded, Unknown), (Reason::Unspecified, Yes)]
    {
        assert_eq!(
            TestCall::with_workers(3, AtMostOnce).run_script(&[failure]),
            ["0ns try [0, 1, 2]", "1ms give up: MayHaveRun"],
            "{failure:?}"
        );
    }
    assert_eq!(
        TestCall::with_workers(3, Idempotent).run_script(&[CONNECTION_LOST, PANICKED, CONNECTION_LOST]),
        [
            "0ns try [0, 1, 2]",
            "1ms try [1, 2]",
            "2ms wait 50ms",
            "52ms try [2]",
            "53ms give up: AttemptsExhausted",
        ],
        "the first retry has no delay, and the second has one"
    );
}

#[test]
fn a_call_that_workers_cannot_decode_is_sent_once_to_each() {
    assert_eq!(
        TestCall::with_workers(2, AtMostOnce).run_script(&[(Reason::UndecodableArguments, No); 2]),
        ["0ns try [0, 1]", "1ms try [1]", "2ms give up: NotRetryable"]
    );
}

#[test]
fn a_refused_call_goes_to_untried_workers_without_a_delay_or_the_budget() {
    for reason in [Reason::PermissionDenied, Reason::Unauthenticated, Reason::MessageTooLarge] {
        let mut call = TestCall::with_workers(4, AtMostOnce);
        while call.budget.withdraw(call.now) {}
        assert_eq!(
            call.run_script(&[(reason, No)]),
            ["0ns try [0, 1, 2, 3]", "1ms try [1, 2, 3]", "2ms try [2, 3]", "3ms give up: NotRetryable"],
            "{reason:?}"
        );
    }
}

#[test]
fn a_refused_call_returns_to_a_worker_that_was_overloaded() {
    let script = [(Reason::Overloaded, No), (Reason::PermissionDenied, No), (Reason::Overloaded, No)];
    assert_eq!(
        TestCall::with_workers(2, AtMostOnce).run_script(&script),
        ["0ns try [0, 1]", "1ms try [1]", "2ms wait 24ms", "26ms try [0]", "27ms give up: AttemptsExhausted"]
    );

    let script = [(Reason::PermissionDenied, No), (Reason::Overloaded, No), (Reason::Overloaded, No)];
    let steps = TestCall::with_workers(2, AtMostOnce).run_script(&script);
    assert!(steps[3].ends_with("try [1]"), "{steps:?}");
}

#[test]
fn a_free_retry_returns_to_the_overloaded_worker_only_within_the_budget() {
    let last_step = |has_budget: bool| {
        let mut call = TestCall::with_workers(2, AtMostOnce);
        while !has_budget && call.budget.withdraw(call.now) {}

        for (reason, is_retry_free) in [(Reason::Overloaded, true), (Reason::PermissionDenied, false)] {
            call.next_step();
            let failure = AttemptFailure { is_retry_free, ..(&Status::new(reason, No, "")).into() };
            call.schedule.handle_failure(call.now, call.in_flight.remove(0), failure, &mut call.budget, 0.5);
        }
        call.next_step()
    };

    assert_eq!([true, false].map(last_step), ["0ns wait 25ms", "0ns give up: NotRetryable"]);
}

#[test]
fn a_refused_keyed_retry_does_not_leave_its_process() {
    assert_eq!(
        TestCall::with_workers(2, Keyed).run_script(&[CONNECTION_LOST, (Reason::PermissionDenied, No)]),
        ["0ns try [0, 1]", "1ms wait 25ms", "26ms try [0]", "27ms give up: NotRetryable"]
    );
}

#[test]
fn a_keyed_call_that_a_worker_cannot_decode_is_not_retried() {
    assert_eq!(
        TestCall::with_workers(2, Keyed).run_script(&[(Reason::UndecodableArguments, No)]),
        ["0ns try [0, 1]", "1ms give up: NotRetryable"]
    );
}

#[test]
fn a_call_ran_if_any_of_its_attempts_ran() {
    for (earlier, attempt, combined) in
        [(No, No, No), (No, Unknown, Unknown), (Unknown, No, Unknown), (Unknown, Yes, Yes), (Yes, No, Yes)]
    {
        assert_eq!(combine_executed(earlier, attempt), combined);
    }
}

#[test]
fn an_invalid_call_is_not_retried() {
    for reason in [Reason::RequestIdReused, Reason::Unencodable, crate::reason::NO_WORKERS] {
        assert_eq!(
            TestCall::with_workers(3, Idempotent).run_script(&[(reason, No)]),
            ["0ns try [0, 1, 2]", "1ms give up: NotRetryable"],
            "{reason:?}"
        );
    }
}

#[test]
fn a_keyed_call_that_may_have_run_is_retried_on_the_same_process() {
    assert_eq!(
        TestCall::with_workers(3, Keyed).run_script(&[
            UNREACHABLE,
            OVERLOADED,
            CONNECTION_LOST,
            UNREACHABLE,
            OVERLOADED
        ]),
        [
            "0ns try [0, 1, 2]",
            "1ms try [1, 2]",
            "2ms try [2]",
            "3ms wait 50ms",
            "53ms try [2]",
            "54ms wait 50ms",
            "104ms try [2]",
            "105ms give up: AttemptsExhausted",
        ]
    );
}

#[test]
fn a_keyed_call_whose_handler_panicked_is_not_retried() {
    assert_eq!(
        TestCall::with_workers(3, Keyed).run_script(&[PANICKED]),
        ["0ns try [0, 1, 2]", "1ms give up: NotRetryable"]
    );
}

#[test]
fn a_keyed_call_goes_to_another_worker_if_its_process_has_left() {
    let mut call = TestCall::with_workers(3, Keyed);
    call.endpoints[0].service = Standing::Suspect;
    assert_eq!(call.next_step(), "0ns try [0, 1, 2]");
    call.fail(CONNECTION_LOST.0, CONNECTION_LOST.1);
    assert_eq!(call.next_step(), "0ns wait 25ms");
    call.endpoints.remove(0);
    assert_eq!(call.next_step(), "25ms try [0, 1]");
    call.fail(Reason::DedupWindowExceeded, Unknown);
    assert_eq!(call.next_step(), "25ms give up: NotRetryable");
    assert_eq!(call.schedule.executed(), Unknown);
}

#[test]
fn a_keyed_call_waits_for_its_unreachable_process_up_to_the_ready_timeout() {
    let mut call = TestCall::with_workers(2, Keyed);
    call.schedule = RetrySchedule::new(call.start, call.start + ms(10_000), Keyed, POLICY);
    call.schedule.pin(instance(1, 1));
    let mut attempts = Vec::new();
    while call.now < call.start + ms(2_000) {
        let step = call.next_step();
        if step.contains(" try ") {
            attempts.push(step);
            call.fail(Reason::ConnectFailed, No);
        }
    }
    assert!(attempts.len() > 3 && attempts.iter().all(|step| step.contains("try [1]")), "{attempts:#?}");
    assert!(call.next_step().contains("try [0]"), "the other one");
}

#[test]
fn a_keyed_call_does_not_wait_for_a_draining_process() {
    let mut call = TestCall::with_workers(2, Keyed);
    call.schedule = RetrySchedule::new(call.start, call.start + ms(10_000), Keyed, POLICY);
    call.schedule.pin(instance(1, 1));
    assert_eq!(call.next_step(), "0ns try [1]");
    call.fail(Reason::Draining, No);
    assert_eq!(call.next_step(), "0ns try [0]");
}

#[test]
fn unreachable_workers_are_retried_with_backoff_up_to_the_ready_timeout() {
    assert_eq!(
        TestCall::with_workers(2, AtMostOnce).run_script(&[UNREACHABLE]),
        [
            "0ns try [0, 1]",
            "1ms try [1]",
            "2ms wait 25ms",
            "27ms try [0, 1]",
            "28ms wait 50ms",
            "78ms try [1]",
            "79ms wait 50ms",
            "129ms try [0, 1]",
            "130ms wait 100ms",
            "230ms try [1]",
            "231ms wait 100ms",
            "331ms try [0, 1]",
            "332ms wait 200ms",
            "532ms try [1]",
            "533ms wait 200ms",
            "733ms try [0, 1]",
            "734ms wait 400ms",
            "1.134s try [1]",
            "1.135s wait 400ms",
            "1.535s try [0, 1]",
            "1.536s wait 800ms",
            "2.336s give up: NoWorkers",
        ]
    );
}

#[test]
fn a_call_waits_for_the_first_worker() {
    let mut call = TestCall::with_workers(0, AtMostOnce);
    assert_eq!(call.next_step(), "0ns wait 2s");
    assert_eq!(call.next_step(), "2s give up: NoWorkers");

    let mut call = TestCall::with_workers(0, AtMostOnce);
    assert_eq!(call.next_step(), "0ns wait 2s");
    call.now = call.start + ms(300);
    call.endpoints = TestCall::with_workers(1, AtMostOnce).endpoints;
    assert_eq!(call.next_step(), "300ms try [0]");
}

#[test]
fn a_worker_that_joins_late_gets_the_full_ready_timeout() {
    let mut call = TestCall::with_workers(0, AtMostOnce);
    assert_eq!(call.next_step(), "0ns wait 2s");
    call.now = call.start + ms(1_990);
    call.endpoints = TestCall::with_workers(1, AtMostOnce).endpoints;
    assert_eq!(call.next_step(), "1.99s try [0]");
    call.fail(Reason::ConnectFailed, No);
    assert_eq!(call.next_step(), "1.99s wait 25ms");
    assert_eq!(call.next_step(), "2.015s try [0]");
}

#[test]
fn an_infinite_ready_timeout_is_valid() {
    let mut call = TestCall::with_workers(0, AtMostOnce);
    let policy = RetryPolicy { wait_for_ready: Duration::MAX, ..POLICY };
    call.schedule = RetrySchedule::new(call.start, call.start + ms(10_000), AtMostOnce, policy);
    assert_eq!(call.next_step(), "0ns wait 10s");
    assert_eq!(call.next_step(), "10s give up: NoWorkers");
}

#[test]
fn a_keyed_call_avoids_only_unreachable_workers() {
    let mut call = TestCall::with_workers(4, Keyed);
    call.endpoints[0].service = Standing::Suspect;
    call.endpoints[1].connection = Standing::Reconnecting;
    call.endpoints[2].connection = Standing::Unreachable;
    assert_eq!(call.next_step(), "0ns try [0, 1, 3]");
    call.fail(Reason::ConnectFailed, No);
    assert_eq!(call.next_step(), "0ns try [1, 3]");
}

#[test]
fn a_worker_that_joins_during_a_delay_is_tried_immediately() {
    let mut call = TestCall::with_workers(1, AtMostOnce);
    assert_eq!(call.next_step(), "0ns try [0]");
    call.fail(Reason::ConnectFailed, No);
    assert_eq!(call.next_step(), "0ns wait 25ms");
    call.now = call.start + ms(3);
    call.endpoints = TestCall::with_workers(2, AtMostOnce).endpoints;
    assert_eq!(call.next_step(), "3ms try [1]");
}

#[test]
fn retry_after_delays_only_retries_on_the_same_worker() {
    let mut call = TestCall::with_workers(2, AtMostOnce);
    let hinted = Status::new(Reason::Overloaded, No, "").with_retry_after(ms(700));
    assert_eq!(call.next_step(), "0ns try [0, 1]");
    call.fail_with(&hinted);
    assert_eq!(call.next_step(), "0ns try [1]");
    call.fail_with(&hinted);
    assert_eq!(call.next_step(), "0ns wait 700ms");
    assert_eq!(call.next_step(), "700ms try [0, 1]");
}

#[test]
fn gives_up_if_the_delay_would_exceed_the_deadline() {
    let mut call = TestCall::with_workers(1, AtMostOnce);
    call.schedule.deadline = call.start + ms(200);
    assert_eq!(call.next_step(), "0ns try [0]");
    call.fail_with(&Status::new(Reason::Overloaded, No, "").with_retry_after(ms(250)));
    assert_eq!(call.next_step(), "0ns give up: DeadlineExceeded");
}

#[test]
fn without_budget_a_call_that_reached_a_worker_is_not_retried() {
    let mut call = TestCall::with_workers(3, Idempotent);
    while call.budget.withdraw(call.now) {}
    assert_eq!(call.next_step(), "0ns try [0, 1, 2]");
    call.fail(Reason::ConnectFailed, No);
    assert_eq!(call.next_step(), "0ns try [1, 2]", "an unsent call needs no budget");
    call.fail(Reason::Overloaded, No);
    assert_eq!(call.next_step(), "0ns give up: BudgetExhausted");
}

#[test]
fn gives_up_after_the_maximum_number_of_attempts_on_overloaded_workers() {
    assert_eq!(
        TestCall::with_workers(5, AtMostOnce).run_script(&[OVERLOADED]),
        [
            "0ns try [0, 1, 2, 3, 4]",
            "1ms try [1, 2, 3, 4]",
            "2ms wait 50ms",
            "52ms try [2, 3, 4]",
            "53ms give up: AttemptsExhausted",
        ]
    );
}

/// A random failure, and the milliseconds after which it occurs.
fn any_failure() -> impl Strategy<Value = (u64, Reason, Executed)> {
    let kinds = prop::sample::select(vec![
        UNREACHABLE,
        OVERLOADED,
        CONNECTION_LOST,
        PANICKED,
        (Reason::Draining, No),
        (Reason::DeadlineExceeded, Unknown),
        (Reason::TooManyCalls, No),
        (Reason::Unspecified, No),
        (Reason::UnknownMethod, No),
        (Reason::UndecodableArguments, No),
        (Reason::MessageTooLarge, No),
    ]);
    (0..3_000_u64, kinds).prop_map(|(millis, (reason, executed))| (millis, reason, executed))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sweep_size(64, 256)))]

    #[test]
    fn every_call_ends_by_its_deadline_and_is_only_retried_safely(
        idempotency in prop::sample::select(vec![AtMostOnce, Idempotent, Keyed]),
        workers in 0..5_u128,
        attempts_max in 1..6_u32,
        timeout in 1..12_000_u64,
        steps in prop::collection::vec((any::<prop::sample::Index>(), any_failure(), 0.0..1.0_f64, any::<[bool; 5]>()), 200),
    ) {
        let mut call = TestCall::with_workers(workers, idempotency);
        let policy = RetryPolicy { attempts_max, ..POLICY };
        let deadline = call.start + ms(timeout);
        call.schedule = RetrySchedule::new(call.start, deadline, idempotency, policy);
        let mut attempts: BTreeMap<Instance, u32> = BTreeMap::new();
        let (mut may_have_run, mut sent_attempts) = (Vec::new(), 0);
        let (mut ended, mut is_unreachable) = (false, false);
        for (pick, (millis, reason, executed), random, ejected) in steps {
            for (status, ejected) in call.endpoints.iter_mut().zip(ejected) {
                status.connection = if ejected { Standing::Unreachable } else { Standing::Healthy };
            }
            match call.schedule.next_decision(call.now, &call.endpoints) {
                RetryDecision::Wait { until } => {
                    prop_assert!(until > call.now && until <= deadline, "a wait ends in the future and by the deadline");
                    call.now = until;
                }
                RetryDecision::GiveUp(_) => {
                    ended = true;
                    break;
                }
                RetryDecision::Attempt { indexes } => {
                    prop_assert!(call.now < deadline);
                    let picked = call.endpoints[*pick.get(&indexes)].instance;
                    // A keyed call goes back to the same process. If that is unreachable, it goes to other workers, which
                    // reject what they cannot know.
                    let is_pinned = idempotency == Keyed && (may_have_run.last() == Some(&picked) || is_unreachable);
                    let ran_unsafely = idempotency != Idempotent && !may_have_run.is_empty() && !is_pinned;
                    prop_assert!(!ran_unsafely, "a call that may have run was retried unsafely");
                    let picked_attempts = attempts.get(&picked).copied().unwrap_or(0);
                    let available = call.endpoints.iter().filter(|status| !status.is_disconnected());
                    let other_attempts = available.map(|status| attempts.get(&status.instance).copied().unwrap_or(0));
                    prop_assert!(is_pinned || other_attempts.min().is_none_or(|fewest| picked_attempts <= fewest), "a worker was tried again before the others");
                    prop_assert!(sent_attempts < attempts_max, "more attempts than `attempts_max`");
                    *attempts.entry(picked).or_default() += 1;
                    call.schedule.handle_started(picked);
                    let elapsed = ms(millis).min(deadline - call.now);
                    call.now += elapsed;
                    let status = Status::new(reason, executed, "");
                    let was_sent = Verdict::of(&status).was_sent();
                    sent_attempts += u32::from(was_sent);
                    is_unreachable = executed == No && (is_unreachable || !was_sent);
                    if executed != No {
                        may_have_run.push(picked);
                    }
                    call.schedule.handle_failure(call.now, picked, (&status).into(), &mut call.budget, random);
                    let any_ran = !may_have_run.is_empty();
                    prop_assert_eq!(call.schedule.executed() != No, any_ran, "`executed` reports a call that may have run");
                }
            }
            prop_assert!(call.now <= deadline);
        }
        prop_assert!(ended, "the call never ends");
    }
}

#[test]
fn the_wait_at_a_full_worker_does_not_count_as_a_time_without_workers() {
    let mut call = TestCall::with_workers(1, Idempotency::Read);
    call.next_step();
    call.fail(Reason::ConnectFailed, Executed::No);
    assert!(call.next_step().contains("wait"));
    assert!(call.next_step().contains("try"));

    call.now += 2 * POLICY.wait_for_ready;
    call.schedule.take_back(call.in_flight.remove(0));
    assert!(call.next_step().contains("try"));
}
