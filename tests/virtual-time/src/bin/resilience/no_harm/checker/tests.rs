//! Small histories with and without each kind of violation. Times are in milliseconds.

use std::ops::Range;

use super::*;
use crate::no_harm::{
    driver::run_plan,
    history::{REFUSAL, Response},
    plan::{ALL_WORKERS, Call, Discovery, Fault, Lifetime, System},
};

/// A run with three workers and two client processes. All its events belong to the current key.
struct Script {
    plan: Plan,
    history: History,
    key: usize,
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn error() -> Response {
    Err("failed".to_owned())
}

impl Script {
    fn new() -> Self {
        let plan =
            Plan { workers: vec![Lifetime::default(); 3], processes: vec![None; 2], ..Plan::default() };
        Self { plan, history: History::default(), key: 0 }
    }

    fn fault(mut self, cause: Cause, during: Range<u64>) -> Self {
        self.plan.faults.push(Fault { cause, during: ms(during.start)..ms(during.end) });
        self
    }

    fn execution(mut self, worker: usize, during: Range<u64>, response: Response) -> Self {
        let (key, started_at, due_at) = (self.key, ms(during.start), ms(during.end));
        self.history.add_execution(Execution { key, worker, started_at, due_at, ended_at: due_at, response });
        self
    }

    fn cancelled_at(mut self, at: u64) -> Self {
        self.history.executions.last_mut().unwrap().ended_at = ms(at);
        self
    }

    fn call(mut self, method: Method, during: Range<u64>, response: Response) -> Self {
        let call = Call::new(method, self.key, ms(during.start));
        self.history.calls.push(EndedCall {
            call,
            ended_at: ms(during.end),
            response,
            symptom: String::new(),
            has_not_run: false,
        });
        self
    }

    fn with(mut self, change: impl FnOnce(&mut Call)) -> Self {
        change(&mut self.history.calls.last_mut().unwrap().call);
        self
    }

    fn repeat(self, count: usize, events: impl Fn(Self) -> Self) -> Self {
        (0..count).fold(self, |script, key| events(Self { key, ..script }))
    }

    fn harms(&self) -> Vec<Harm> {
        self.checker().check().iter().map(|violation| violation.harm).collect()
    }

    fn checker(&self) -> Checker<'_> {
        Checker::new(&self.plan, &self.history)
    }
}

/// A payment that worker 2 has run.
fn paid() -> Script {
    Script::new().execution(2, 1..20, Ok(0)).call(Method::Pay, 0..21, Ok(0))
}

fn paid_again(at: u64) -> Script {
    paid().execution(1, at..at + 20, Ok(1)).call(Method::Pay, at..at + 21, Ok(1))
}

fn draining(mut script: Script) -> Script {
    script.plan.workers[2].drains_at = Some(ms(1_000));
    script
}

#[test]
fn a_second_execution_is_a_violation_until_the_first_worker_has_stopped() {
    assert_eq!(paid_again(500).harms(), [TWICE_AFTER_STALL]);
    assert_eq!(paid_again(500).fault(Cause::Fails(2), 100..900).harms(), [TWICE_AFTER_FAULT]);
    assert_eq!(draining(paid_again(2_900)).harms(), [TWICE_IN_DRAIN]);
    assert_eq!(draining(paid_again(3_100)).harms(), []);

    let busy = Script { key: 1, ..draining(paid_again(3_100)) };
    let busy = busy.execution(2, 900..5_000, Ok(2)).call(Method::Render, 899..5_001, Ok(2));
    assert_eq!(busy.harms(), [TWICE_IN_DRAIN]);

    let mut joined = paid_again(500);
    joined.plan.workers[1].joins_at = Some(ms(100));
    assert_eq!(joined.harms(), [TWICE_AFTER_JOIN]);
}

#[test]
fn a_repeat_gets_the_first_response_even_if_it_is_an_error() {
    assert_eq!(paid().call(Method::Pay, 50..52, Ok(0)).harms(), []);
    assert_eq!(paid().call(Method::Pay, 50..52, Ok(7)).harms(), [OTHER_RESPONSE]);
    assert_eq!(paid().call(Method::Pay, 50..52, error()).harms(), [KEYED_FAILED]);
    assert_eq!(Script::new().execution(0, 1..1, error()).call(Method::Pay, 0..2, error()).harms(), []);
}

#[test]
fn a_keyed_call_may_fail_only_if_its_execution_is_too_slow_or_its_record_is_lost() {
    assert_eq!(Script::new().call(Method::Pay, 0..2, error()).harms(), [KEYED_FAILED]);
    assert_eq!(
        Script::new().execution(0, 1..12_000, Ok(0)).call(Method::Pay, 0..10_000, error()).harms(),
        []
    );
    assert_eq!(draining(paid()).call(Method::Pay, 4_000..4_002, error()).harms(), []);
}

#[test]
fn a_refusal_may_end_a_new_keyed_call_only_if_another_worker_is_broken_too() {
    let refused = |script: Script| {
        script.fault(Cause::Refuses(0), 30..900).call(Method::Pay, 50..52, Err(REFUSAL.to_owned()))
    };

    assert_eq!(refused(Script::new()).harms(), [KEYED_FAILED]);
    assert_eq!(refused(Script::new()).fault(Cause::NotReady(1), 30..900).harms(), []);
    assert_eq!(refused(paid()).fault(Cause::NotReady(2), 30..900).harms(), [KEYED_FAILED]);
}

#[test]
fn a_denial_may_end_a_keyed_call_only_if_no_record_is_older_than_the_call() {
    let denied = |started_at| {
        let script = Script::new().fault(Cause::Denies(0), 0..900).fault(Cause::NotReady(1), 0..900);
        script.execution(1, started_at..90, Ok(0)).call(Method::Pay, 50..80, error())
    };
    let with_twin = |mut script: Script| {
        script.history.calls[0].has_not_run = true;
        script.call(Method::Pay, 30..91, Ok(0))
    };

    assert_eq!(with_twin(denied(60)).harms(), []);
    assert_eq!(with_twin(denied(40)).harms(), [KEYED_FAILED]);
    assert_eq!(denied(60).harms(), [KEYED_FAILED], "the execution is its own");
}

#[test]
fn new_request_ids_leave_the_only_broken_worker() {
    let fail =
        |script: Script| script.execution(0, 3_001..3_001, error()).call(Method::Pay, 3_000..3_002, error());
    let broken = |cause, payments| Script::new().fault(cause, 0..9_000).repeat(payments, fail);

    assert_eq!(broken(Cause::Fails(0), 24).harms(), []);
    assert_eq!(broken(Cause::Fails(0), 25).harms(), [KEYED_NOT_MOVED]);
    assert_eq!(broken(Cause::NotReady(0), 1).harms(), [KEYED_NOT_MOVED]);
    assert_eq!(broken(Cause::NotReady(0), 1).fault(Cause::Refuses(1), 0..9_000).harms(), []);
}

#[test]
fn a_call_may_not_fail_if_its_first_attempt_would_succeed_in_time() {
    let harms = |method, due_at| {
        let script = Script::new().execution(0, 1..due_at, Ok(0)).cancelled_at(5_003);
        script.execution(1, 5_001..5_001, error()).call(method, 0..5_002, error()).harms()
    };

    assert_eq!(harms(Method::Compact, 5_500), [LOST_TO_LOCK]);
    assert_eq!(harms(Method::Render, 5_500), [LOST_RESULT]);
    assert_eq!(harms(Method::Render, 11_000), []);
}

#[test]
fn no_execution_of_a_write_outlives_its_call() {
    let harms = |method, backup_end| {
        let script = Script::new().execution(0, 1..6_000, Ok(0));
        script
            .execution(1, 5_001..11_000, Ok(1))
            .cancelled_at(backup_end)
            .call(method, 0..6_003, Ok(0))
            .harms()
    };

    assert_eq!(harms(Method::Put, 6_002), []);
    assert_eq!(harms(Method::Put, 6_004), [WRITE_OUTLIVED]);
    assert_eq!(harms(Method::PutNoCancel, 11_000), [NO_CANCEL_OUTLIVED]);
    assert_eq!(harms(Method::Render, 6_004), []);
}

#[test]
fn a_write_waits_for_its_other_attempt_only_until_the_deadline() {
    let harms = |call_end, backup_end| {
        let script = Script::new().execution(0, 1..9_940, Ok(0));
        let script = script.execution(1, 5_001..11_000, Ok(1)).cancelled_at(backup_end);
        script.call(Method::Put, 0..call_end, Ok(0)).harms()
    };

    assert_eq!(harms(10_000, 10_002), []);
    assert_eq!(harms(9_999, 10_002), [WRITE_OUTLIVED]);
    assert_eq!(harms(10_000, 10_100), [WRITE_OUTLIVED]);
}

#[test]
fn a_usually_long_call_gets_a_backup_only_if_its_worker_has_a_fault() {
    let script = || {
        let script = Script::new().execution(0, 1..6_000, Ok(0)).execution(1, 5_001..11_000, Ok(1));
        script.call(Method::Report, 0..6_001, Ok(0))
    };

    assert_eq!(script().harms(), [NEEDLESS_BACKUP]);
    assert_eq!(script().fault(Cause::Stalls(0), 0..500).harms(), []);
}

#[test]
fn an_outage_fails_only_its_own_calls_while_it_lasts() {
    let failed = |outage, method, at| {
        Script::new().fault(Cause::Outage(outage), 0..3_000).call(method, at..at + 2, error())
    };

    assert_eq!(failed(Outage::Overload, Method::UpdateOrder, 3_500).harms(), []);
    assert_eq!(failed(Outage::Overload, Method::Price, 500).harms(), [IDLE_SERVICE_FAILED]);
    assert_eq!(failed(Outage::Overload, Method::GetOrder, 500).harms(), [IDLE_METHOD_FAILED]);
    assert_eq!(failed(Outage::Store, Method::CreateOrder, 500).harms(), []);
    assert_eq!(failed(Outage::Store, Method::CreateOrder, 3_500).harms(), [FAILED_AFTER_STORE]);
    assert_eq!(failed(Outage::Quorum, Method::UpdateOrder, 3_500).harms(), [FAILED_AFTER_QUORUM]);

    let cold =
        failed(Outage::PoolOverload, Method::UpdateOrder, 500).with(|call| call.selector = Some(COLD_POOL));
    assert_eq!(cold.harms(), [IDLE_SELECTION_FAILED]);

    let panicked = failed(Outage::Overload, Method::Price, 500).with(|call| call.task.panics = true);
    assert_eq!(panicked.execution(0, 501..501, error()).harms(), [RETRY_DENIED]);
}

#[test]
fn derived_clients_share_one_budget_and_one_throttle() {
    let harms = |outage, rejections| {
        let mut script = Script::new().fault(Cause::Outage(outage), 0..3_000).repeat(100, |script| {
            script.call(Method::UpdateOrder, 500..510, error()).with(|call| call.selector = Some(ALL_WORKERS))
        });
        script.history.rejections = rejections;
        script.harms()
    };

    assert_eq!(harms(Outage::Quorum, 150), []);
    assert_eq!(harms(Outage::Quorum, 151), [BUDGET_EXCEEDED]);
    assert_eq!(harms(Outage::Overload, 100), []);
    assert_eq!(harms(Outage::Overload, 150), [NOT_THROTTLED]);
}

/// A system with 2000 calls, of which some fail while a worker drains.
fn losing(losses: usize) -> Script {
    let mut script = draining(Script::new()).repeat(2_000, |script| {
        let response = if script.key < losses { error() } else { Ok(0) };
        script.call(Method::Render, 2_000..2_020, response)
    });
    script.plan.system = Some(System::default());
    script
}

#[test]
fn a_planned_change_may_fail_a_call_only_without_room_or_after_a_fault() {
    let harm = |script: Script, losses_without_events| {
        script
            .checker()
            .check_planned_changes(|| losing(losses_without_events).history)
            .map(|found| found.harm)
    };

    assert_eq!(harm(losing(1), 0), Some(CHANGE_NOTICED));
    assert_eq!(harm(losing(1).fault(Cause::Paused(0), 3_000..4_000), 0), Some(CHANGE_NOTICED));
    assert_eq!(harm(losing(1).fault(Cause::Paused(0), 1_500..4_000), 0), None);
    assert_eq!(harm(losing(1), 1), None);
}

#[test]
fn a_planned_change_may_refuse_a_repeat_only_if_its_record_has_ended() {
    let harm = |before, at| harm_of_unknown_outcome(before, at..at + 10, Discovery::Member);

    assert_eq!(harm(paid(), 30_000), None);
    assert_eq!(harm(paid(), 1_500), Some(CHANGE_NOTICED), "the worker still has the record");
    assert_eq!(harm(Script::new(), 30_000), Some(CHANGE_NOTICED), "the request has never run");
}

/// Returns the harm of a payment of process 1 that ends with an unknown outcome, after the events of the script.
fn harm_of_unknown_outcome(script: Script, during: Range<u64>, discovery: Discovery) -> Option<Harm> {
    let mut script = draining(script).call(Method::Pay, during, error()).with(|call| call.process = 1);
    script.history.calls.last_mut().unwrap().symptom = "DedupWindowExceeded".to_owned();
    script.plan.system =
        Some(System { discoveries: vec![Discovery::Member, discovery], ..System::default() });

    script.checker().check_planned_changes(History::default).map(|found| found.harm)
}

#[test]
fn a_call_may_lose_the_record_of_a_simultaneous_call_to_a_drain_but_not_its_own() {
    let run = || Script::new().execution(2, 2_600..2_620, Ok(0));
    let harm = |script| harm_of_unknown_outcome(script, 2_500..5_000, Discovery::Member);

    assert_eq!(harm(run().call(Method::Pay, 2_590..2_621, Ok(0))), None);
    assert_eq!(harm(run()), Some(CHANGE_NOTICED));
}

#[test]
fn a_repeat_may_fail_if_a_worker_stops_during_the_first_call_and_only_one_client_has_a_list() {
    let harm = |first_at, discovery| {
        let first = Script::new().execution(0, 9_000..9_020, Ok(0)).call(Method::Pay, first_at..9_021, Ok(0));
        harm_of_unknown_outcome(first, 5_000..7_000, discovery)
    };

    assert_eq!(harm(500, Discovery::List), None);
    assert_eq!(harm(500, Discovery::Caller), Some(CHANGE_NOTICED));
    assert_eq!(harm(4_000, Discovery::List), Some(CHANGE_NOTICED), "the worker has stopped before");
}

#[test]
fn counts_the_losses_of_both_runs() {
    let losses = losing(5).checker().count_losses(&losing(3).history);

    assert_eq!((losses.calls, losses.defaults, losses.plain), (2_000, 5, 3));
}

#[test]
fn finds_an_unsafe_retry_a_false_claim_of_no_run_and_a_wrong_item() {
    let failed = || Script::new().execution(0, 1..5, error()).call(Method::Notify, 0..20, error());
    assert_eq!(failed().harms(), []);
    assert_eq!(failed().execution(1, 6..10, error()).harms(), [UNSAFE_RETRY]);

    let mut denied = failed();
    denied.history.calls[0].has_not_run = true;
    assert_eq!(denied.harms(), [FALSELY_NOT_RUN]);

    assert_eq!(
        Script::new().call(Method::Download, 0..9, Err(WRONG_ITEM.to_owned())).harms(),
        [ITEMS_DIFFER]
    );
}

#[test]
fn counts_an_excuse_only_where_it_prevents_a_violation() {
    let uses = |script: Script| {
        let checker = script.checker();
        checker.check();
        checker.into_excuses().into_values().sum::<usize>()
    };

    assert_eq!([uses(draining(paid())), uses(draining(paid_again(3_100)))], [0, 1]);
}

#[test]
fn neither_a_run_nor_an_open_stream_may_deliver_fewer_items_than_without_resume() {
    let harm = |items: &[(usize, usize)], without_resume: [(usize, usize); 2]| {
        let mut script = Script::new().call(Method::Download, 0..9, error()).with(|call| call.task.items = 9);
        script.history.items.extend(items.iter().copied());

        let other = History { items: without_resume.into(), ..History::default() };
        script.checker().check_items(|| other).map(|found| found.harm)
    };

    assert_eq!(harm(&[(0, 3), (1, 9)], [(0, 3), (1, 9)]), None);
    assert_eq!(harm(&[(0, 3), (1, 9)], [(0, 4), (1, 0)]), Some(FEWER_ITEMS));
    assert_eq!(harm(&[(1, 9)], [(0, 4), (1, 5)]), None);
    assert_eq!(harm(&[(1, 9)], [(0, 4), (1, 6)]), Some(FEWER_ITEMS));
}

#[test]
fn a_deployment_cuts_only_the_streams_of_the_run_without_resume() {
    let mut plan = Plan::draw(630);
    plan.calls.retain(|call| call.task.items > 0);
    plan.calls.iter_mut().for_each(|call| call.at = Duration::ZERO);
    plan.faults.clear();
    plan.drain_time = Some(ms(1_000));

    let planned: usize = plan.calls.iter().map(|call| call.task.items).sum();
    let delivered =
        |lacks_resume| run_plan(1, Plan { lacks_resume, ..plan.clone() }).items.values().sum::<usize>();
    assert_eq!(delivered(false), planned);

    let without_resume = delivered(true);
    assert!((1..planned).contains(&without_resume), "{without_resume} of {planned}");
}
