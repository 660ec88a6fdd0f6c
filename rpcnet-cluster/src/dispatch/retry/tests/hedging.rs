//! Tests of hedges and backups in the retry schedule.

use super::*;
use crate::test_support::environment::sweep_size;

const SILENT: Parallel = Parallel::Backup { is_silent: true };

impl TestCall {
    /// Starts a hedge if the schedule permits one.
    fn start_hedge(&mut self) -> String {
        self.start_parallel(Parallel::Hedge).map_or("none".to_owned(), |indexes| format!("hedge {indexes:?}"))
    }

    fn start_parallel(&mut self, kind: Parallel) -> Option<Vec<usize>> {
        let indexes = self.schedule.parallel_candidates(self.now, kind, &self.endpoints)?;
        let instance = self.endpoints[indexes[0]].instance;
        self.in_flight.push(instance);
        self.schedule.handle_parallel_started(instance);
        Some(indexes)
    }
}

#[test]
fn a_hedge_goes_to_another_worker_and_counts_as_an_attempt() {
    let mut call = TestCall::with_workers(3, Idempotent);
    assert_eq!(call.start_hedge(), "none", "no attempt is running");
    assert_eq!(call.next_step(), "0ns try [0, 1, 2]");
    call.now += ms(40);
    assert_eq!(call.start_hedge(), "hedge [1, 2]");
    assert_eq!(call.start_hedge(), "none", "a call is hedged only once");
    call.fail(Reason::ConnectionLost, Unknown);
    call.fail(Reason::ConnectionLost, Unknown);
    assert_eq!(call.next_step(), "40ms wait 50ms");
    assert_eq!(call.next_step(), "90ms try [2]", "the third and last attempt");
    assert_eq!(call.start_hedge(), "none");
    call.fail(Reason::ConnectionLost, Unknown);
    assert_eq!(call.next_step(), "90ms give up: AttemptsExhausted");
}

#[test]
fn backups_follow_a_hedge_up_to_the_maximum_number_of_attempts() {
    let mut call = TestCall::with_workers(4, Idempotent);
    call.next_step();
    call.start_hedge();
    assert_eq!(call.start_parallel(SILENT), Some(vec![2, 3]));
    assert_eq!(call.start_parallel(SILENT), None);
}

#[test]
fn the_only_worker_gets_one_backup_if_it_is_silent() {
    let mut call = TestCall::with_workers(1, Idempotent);
    call.next_step();
    assert_eq!(call.start_parallel(Parallel::Backup { is_silent: false }), None);
    assert_eq!(call.start_parallel(SILENT), Some(vec![0]));
    call.fail(Reason::ConnectFailed, No);
    assert_eq!(call.start_parallel(SILENT), None);
}

#[test]
fn only_idempotent_calls_are_hedged() {
    for (idempotency, hedged) in [(AtMostOnce, false), (Keyed, false), (Idempotent, true)] {
        let mut call = TestCall::with_workers(2, idempotency);
        call.next_step();
        assert_eq!(call.start_hedge() != "none", hedged, "{idempotency:?}");
    }
}

#[test]
fn a_hedge_needs_a_healthy_worker() {
    let hedge = |change: fn(&mut [EndpointStatus])| {
        let mut call = TestCall::with_workers(3, Idempotent);
        call.next_step();
        change(&mut call.endpoints);
        call.start_hedge()
    };
    assert_eq!(hedge(|_| ()), "hedge [1, 2]");
    assert_eq!(hedge(|statuses| statuses[1].connection = Standing::Reconnecting), "hedge [2]");
    assert_eq!(hedge(|statuses| statuses[2].service = Standing::Suspect), "hedge [1]");
    assert_eq!(
        hedge(|statuses| statuses[1..].iter_mut().for_each(|status| status.service = Standing::Suspect)),
        "none"
    );
    let two_of_three_ejected = hedge(|statuses| {
        statuses[..2].iter_mut().for_each(|status| status.connection = Standing::Reconnecting);
    });
    assert_eq!(two_of_three_ejected, "none", "the remaining workers are busy enough");
    let mut single_worker_call = TestCall::with_workers(1, Idempotent);
    single_worker_call.next_step();
    assert_eq!(single_worker_call.start_hedge(), "none");
}

#[test]
fn a_running_hedge_replaces_the_retry() {
    let mut call = TestCall::with_workers(3, Idempotent);
    call.next_step();
    call.start_hedge();
    while call.budget.withdraw(call.now) {}
    call.fail(Reason::ConnectionLost, Unknown);
    // The call waits for the other attempt even if the budget is empty.
    assert_eq!(call.schedule.give_up_reason, None);
    call.fail(Reason::Overloaded, No);
    assert_eq!(call.next_step(), "0ns give up: BudgetExhausted");
}

#[test]
fn a_hedge_that_was_not_sent_does_not_count_as_an_attempt() {
    let mut call = TestCall::with_workers(3, Idempotent);
    call.next_step();
    call.start_hedge();
    call.fail(Reason::ConnectionLost, Unknown);
    call.fail(Reason::ConnectFailed, No);
    assert_eq!(call.next_step(), "0ns try [2]");
}

/// A random step of a call.
fn any_step() -> impl Strategy<Value = (u64, bool, prop::sample::Index, (u64, Reason, Executed), [bool; 5])> {
    (0..2_000_u64, any::<bool>(), any::<prop::sample::Index>(), any_failure(), any::<[bool; 5]>())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sweep_size(64, 256)))]

    #[test]
    fn hedges_are_only_sent_safely_and_within_all_limits(
        idempotency in prop::sample::select(vec![AtMostOnce, Idempotent, Keyed]),
        workers in 1..5_u128,
        attempts_max in 1..6_u32,
        steps in prop::collection::vec(any_step(), 200),
    ) {
        let mut call = TestCall::with_workers(workers, idempotency);
        let deadline = call.start + ms(10_000);
        let policy = RetryPolicy { attempts_max, ..POLICY };
        call.schedule = RetrySchedule::new(call.start, deadline, idempotency, policy);
        let (mut attempts, mut sent_attempts, mut possible_executions) = (BTreeMap::<Instance, u32>::new(), 0, 0);
        let mut running: Vec<Instance> = Vec::new();
        let mut ended = false;
        for (millis, is_hedged, pick, (_, reason, executed), ejected) in steps {
            if running.is_empty() {
                call.endpoints.iter_mut().zip(ejected).for_each(|(status, ejected)| status.connection = if ejected { Standing::Reconnecting } else { Standing::Healthy });
                match call.schedule.next_decision(call.now, &call.endpoints) {
                    RetryDecision::Wait { until } => call.now = until,
                    RetryDecision::GiveUp(_) => {
                        ended = true;
                        break;
                    }
                    RetryDecision::Attempt { indexes } => {
                        let picked = call.endpoints[*pick.get(&indexes)].instance;
                        call.schedule.handle_started(picked);
                        *attempts.entry(picked).or_default() += 1;
                        running.push(picked);
                    }
                }
                prop_assert!(idempotency != AtMostOnce || possible_executions == 0 || running.is_empty(), "the call may have run twice");
                continue;
            }
            call.now = deadline.min(call.now + ms(millis));
            if is_hedged && let Some(indexes) = call.schedule.parallel_candidates(call.now, Parallel::Hedge, &call.endpoints) {
                let picked = call.endpoints[*pick.get(&indexes)].instance;
                prop_assert!(idempotency == Idempotent);
                prop_assert!(!attempts.contains_key(&picked), "a hedge goes to an untried worker");
                call.schedule.handle_parallel_started(picked);
                attempts.insert(picked, 1);
                running.push(picked);
                prop_assert!(running.len() <= 2 && sent_attempts + 2 <= attempts_max);
                continue;
            }
            let instance = running.remove(pick.index(running.len()));
            let status = Status::new(reason, executed, "");
            sent_attempts += u32::from(Verdict::of(&status).was_sent());
            possible_executions += u32::from(executed != No);
            prop_assert!(sent_attempts <= attempts_max);
            call.schedule.handle_failure(call.now, instance, (&status).into(), &mut call.budget, 0.5);
        }
        prop_assert!(ended, "the call never ends");
        prop_assert!(call.now <= deadline);
    }
}
