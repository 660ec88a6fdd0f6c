//! When a queue starts and stops to shed calls.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use super::{
    super::{Call, Ending, Gate, Refusal, Run, Scheduler, Ticket, trend::Trend},
    model::DEFAULTS,
};
use crate::base::Priority;

/// A method with one slot, whose calls take one step.
struct Server {
    scheduler: Scheduler,
    now: Instant,
    running: Option<Run>,
    callers: BTreeMap<Ticket, u64>,
    refusals: BTreeMap<Ticket, Refusal>,
}

impl Server {
    const STEP: Duration = Duration::from_millis(10);

    fn new() -> Self {
        let mut scheduler = Scheduler::new(DEFAULTS);
        let slots = scheduler.add_slots(1);
        scheduler.add_method(Gate::Slots(slots));
        Self {
            scheduler,
            now: Instant::now(),
            running: None,
            callers: BTreeMap::new(),
            refusals: BTreeMap::new(),
        }
    }

    /// Adds a call that can wait for 200 steps.
    fn call(&mut self, caller: u64) {
        self.call_with(caller, Priority::Normal, None);
    }

    fn call_with(&mut self, caller: u64, priority: Priority, wait_max: Option<Duration>) -> Ticket {
        let deadline = Some(self.now + 200 * Self::STEP);
        let call = Call { priority, caller, deadline, wait_max, waited: Duration::ZERO };

        let ticket = self.scheduler.enqueue(self.now, 0, call);
        self.callers.insert(ticket, caller);
        ticket
    }

    /// Returns the callers of the calls that have left the queue, and whether each call has started.
    fn step(&mut self) -> Vec<(u64, bool)> {
        self.now += Self::STEP;
        if let Some(run) = self.running.take() {
            self.scheduler.handle_ended(self.now, run, Ending::Finished);
            self.scheduler.handle_released(self.now, run, Ending::Finished);
        }
        self.scheduler.handle_timeout(self.now);

        let mut decisions = Vec::new();
        while let Some((ticket, result)) = self.scheduler.poll_output() {
            self.running = self.running.or(result.ok());
            self.refusals.extend(result.err().map(|refusal| (ticket, refusal)));
            decisions.push((self.callers.remove(&ticket).unwrap(), result.is_ok()));
        }
        decisions
    }
}

#[test]
fn a_fixed_number_of_busy_callers_stops_losing_calls_after_a_burst() {
    let mut server = Server::new();
    let (mut last_loss, busy_callers) = (0, 50);
    (0..400).for_each(|_| server.call(0));

    for step in 0..4_000 {
        if server.step().iter().any(|(_, has_started)| !has_started) {
            last_loss = step;
        }
        (server.callers.len()..busy_callers).for_each(|_| server.call(0));
    }
    assert!((200..1_300).contains(&last_loss), "{last_loss}");
}

#[test]
fn a_lasting_overload_keeps_the_queue_short_for_all_of_its_callers() {
    let (mut server, mut rng) = (Server::new(), fastrand::Rng::with_seed(1));

    for step in 0..6_000 {
        (0..1 + usize::from(step % 3 == 0)).for_each(|_| server.call(rng.u64(..10)));
        server.step();
        assert!(
            step < 1_100 || server.callers.len() < 30,
            "{} calls wait at step {step}",
            server.callers.len()
        );
    }
}

#[test]
fn a_queue_that_has_stopped_growing_stays_newest_first_at_a_full_connection_or_if_no_call_could_wait_for_all_others()
 {
    let is_growing = |timeout: Option<u64>, is_full: bool, count: u16| {
        let (mut trend, started_at) = (Trend::default(), Instant::now());
        trend.handle_queued(None);

        // The queue grows to 4000 calls, which take 4 s.
        for starts in 0..count {
            if is_full {
                trend.handle_connection_full();
            }

            let len = usize::from(4 * starts).min(4_000);
            trend.handle_queued(timeout.map(Duration::from_secs));
            trend.handle_started(started_at + Duration::from_millis(starts.into()), len);
        }
        trend.is_growing()
    };

    assert_eq!([1_800, 2_200].map(|count| is_growing(Some(8), false, count)), [true, false]);
    assert_eq!([4_000, 6_000].map(|count| is_growing(None, true, count)), [true, false]);
    assert_eq!(
        [Some(3), Some(5), None].map(|timeout| is_growing(timeout, false, 4_000)),
        [true, false, false]
    );
}

#[test]
fn a_caller_that_has_become_quiet_can_wait_again_beside_a_flood() {
    let (mut server, mut quiet_results) = (Server::new(), Vec::new());

    for step in 0..900 {
        let quiet_calls = if step < 300 { 2 } else { 4 * usize::from(step % 100 == 99) };
        (0..quiet_calls).for_each(|_| server.call(1));
        (0..2).for_each(|_| server.call(0));

        let decisions = server.step().into_iter().filter(|(caller, _)| *caller == 1 && step >= 450);
        quiet_results.extend(decisions.map(|(_, has_started)| has_started));
    }
    assert!(quiet_results.len() >= 16 && !quiet_results.contains(&false), "{quiet_results:?}");
}

#[test]
fn a_call_can_move_to_another_server_while_the_shedding_pauses() {
    let mut server = Server::new();
    (0..400).for_each(|_| server.call(0));

    // The first loss is at step 200, and the pause begins 9.6 s later.
    for _ in 0..1_250 {
        server.step();
        (server.callers.len()..50).for_each(|_| server.call(0));
    }
    assert!(server.scheduler.methods[0].queue.shed_timeout().is_some());

    let tickets = [0, 2].map(|steps| server.call_with(0, Priority::Normal, Some(steps * Server::STEP)));
    (0..2).for_each(|_| _ = server.step());

    let refusals = tickets.map(|ticket| server.refusals.get(&ticket));
    let has_expected_wait = |refusal| matches!(refusal, Some(&Refusal::Full { expected_wait: Some(_) }));
    assert!(refusals.into_iter().all(has_expected_wait), "{refusals:?}");
}

#[test]
fn a_priority_that_gets_no_turns_keeps_failing_fast() {
    let (mut server, mut tickets) = (Server::new(), Vec::new());
    (0..5).for_each(|_| _ = server.call_with(0, Priority::High, None));

    for step in 0..900 {
        server.call_with(0, Priority::High, None);
        if step % 10 == 0 {
            tickets.push(server.call_with(1, Priority::Low, None));
        }
        server.step();
    }

    let refusals: Vec<_> = tickets[30..].iter().map(|ticket| server.refusals.get(ticket)).collect();
    assert_eq!(refusals, [Some(&Refusal::Shed); 60]);
}
