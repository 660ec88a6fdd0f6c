//! When a queue starts and stops to shed calls.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use super::{
    super::{Call, Ending, Gate, Run, Scheduler, Ticket, trend::Trend},
    model::DEFAULTS,
};
use crate::base::Priority;

/// A method with one slot, whose calls take one step.
struct Server {
    scheduler: Scheduler,
    now: Instant,
    running: Option<Run>,
    callers: BTreeMap<Ticket, u64>,
}

impl Server {
    const STEP: Duration = Duration::from_millis(10);

    fn new() -> Self {
        let mut scheduler = Scheduler::new(DEFAULTS);
        let slots = scheduler.add_slots(1);
        scheduler.add_method(Gate::Slots(slots));
        Self { scheduler, now: Instant::now(), running: None, callers: BTreeMap::new() }
    }

    /// Adds a call that can wait for 200 steps.
    fn call(&mut self, caller: u64) {
        let deadline = Some(self.now + 200 * Self::STEP);
        let call =
            Call { priority: Priority::Normal, caller, deadline, wait_max: None, waited: Duration::ZERO };
        self.callers.insert(self.scheduler.enqueue(self.now, 0, call), caller);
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
fn a_long_queue_grows_until_it_has_shrunk_clearly_or_has_turned_over_once() {
    let grown = || {
        let mut trend = Trend::default();
        (0..1_024).for_each(|starts| trend.handle_started(4 * starts));
        trend
    };
    let growing_starts = |len| {
        let mut trend = grown();
        std::iter::from_fn(|| trend.is_growing().then(|| trend.handle_started(len))).count()
    };

    assert_eq!([4_092, 3_500, 3_000].map(growing_starts), [4_092, 4_092, 1]);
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
