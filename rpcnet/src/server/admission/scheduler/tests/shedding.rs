//! When a queue starts and stops to shed calls.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use super::{
    super::{
        Call, Ending, Gate, Refusal, Run, Scheduler, Ticket,
        overload::{Cause, Overload, Starts},
    },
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

    /// Returns a server that rejects calls early, after a lasting load of twice its capacity.
    fn shedding() -> Self {
        let mut server = Self::new();
        for _ in 0..900 {
            (0..2).for_each(|_| server.call(0));
            server.step();
        }

        assert_eq!(server.refusals.values().last(), Some(&Refusal::Shed));
        server
    }

    /// Keeps `width` calls in the queue, and returns the number of rejected ones.
    fn run_job(&mut self, width: usize, steps: usize) -> usize {
        let before = self.refusals.len();
        for _ in 0..steps {
            (self.callers.len()..width).for_each(|_| self.call(0));
            self.step();
        }
        self.refusals.len() - before
    }

    /// Adds a call that can wait for 200 steps.
    fn call(&mut self, caller: u64) {
        self.call_with(caller, Priority::Normal, None);
    }

    fn call_with(&mut self, caller: u64, priority: Priority, wait_max: Option<Duration>) -> Ticket {
        self.enqueue(Call { priority, wait_max, ..self.new_call(caller) })
    }

    /// Adds a call of a low priority that has reached its deadline after a long wait.
    fn lose_patient_call(&mut self) -> Ticket {
        let waited = Duration::from_secs(600);
        self.enqueue(Call { priority: Priority::Low, deadline: Some(self.now), waited, ..self.new_call(1) })
    }

    fn new_call(&self, caller: u64) -> Call {
        Call {
            priority: Priority::Normal,
            is_continuation: false,
            caller,
            deadline: Some(self.now + 200 * Self::STEP),
            wait_max: None,
            waited: Duration::ZERO,
        }
    }

    fn enqueue(&mut self, call: Call) -> Ticket {
        let ticket = self.scheduler.enqueue(self.now, 0, call);
        self.callers.insert(ticket, call.caller);
        ticket
    }

    /// Returns the callers of the calls that have left the queue, and whether each call has started.
    fn step(&mut self) -> Vec<(u64, bool)> {
        if let Some(run) = self.running.take() {
            self.scheduler.handle_ended(self.now + Self::STEP, run);
            self.scheduler.handle_released(self.now + Self::STEP, run, Ending::Returned);
        }
        self.wait()
    }

    /// Like `step`, but the running call goes on.
    fn wait(&mut self) -> Vec<(u64, bool)> {
        self.now += Self::STEP;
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
fn a_burst_causes_no_early_rejections() {
    let mut server = Server::new();
    (0..400).for_each(|_| server.call(0));

    server.run_job(50, 1_000);
    assert!(server.refusals.values().all(|refusal| *refusal == Refusal::Expired));
    assert!(server.refusals.keys().all(|ticket| *ticket < 400));
}

#[test]
fn the_losses_that_follow_the_end_of_a_surge_start_no_early_rejections() {
    let mut server = Server::new();
    for step in 0..1_000 {
        // Four times the capacity for a little more than one timeout, and then nearly all of it.
        let calls = if step < 280 { 4 } else { usize::from(step % 10 < 8) };
        (0..calls).for_each(|_| server.call(0));
        server.step();
    }

    assert!(server.refusals.len() > 500);
    assert!(server.refusals.values().all(|refusal| *refusal == Refusal::Expired));
}

#[test]
fn the_loss_of_a_patient_call_without_a_turn_does_not_end_the_early_rejections() {
    let mut server = Server::shedding();
    (0..2).for_each(|_| server.call(0));
    let ticket = server.lose_patient_call();

    for _ in 0..1_000 {
        (0..2).for_each(|_| server.call(0));
        server.step();
    }

    assert_eq!(server.refusals[&ticket], Refusal::Expired);
    assert!(server.refusals.range(ticket + 1..).all(|(_, refusal)| *refusal == Refusal::Shed));
}

#[test]
fn the_losses_of_patient_calls_without_a_turn_cause_no_early_rejections_of_a_batch_job() {
    let mut server = Server::new();
    (0..400).for_each(|_| server.call(0));
    server.run_job(50, 210);

    for _ in 0..100 {
        server.lose_patient_call();
        server.run_job(50, 10);
    }
    assert!(server.refusals.values().all(|refusal| *refusal == Refusal::Expired));
}

#[test]
fn a_patient_caller_gets_early_rejections_too_if_it_takes_turns_with_an_impatient_one() {
    let mut server = Server::shedding();
    let mut tickets = Vec::new();

    for _ in 0..4_000 {
        let deadline = Some(server.now + 800 * Server::STEP);
        tickets.push(server.enqueue(Call { deadline, ..server.new_call(1) }));

        server.call(0);
        server.step();
    }
    assert!(tickets[3_500..].iter().any(|ticket| server.refusals.get(ticket) == Some(&Refusal::Shed)));
}

#[test]
fn a_wide_batch_job_ends_the_early_rejections_at_once() {
    let mut server = Server::shedding();
    server.run_job(50, 10);
    assert_eq!(server.run_job(50, 1_000), 0);
}

#[test]
fn a_batch_job_that_exceeds_its_timeout_meets_early_rejections_ever_less_often() {
    let mut server = Server::new();
    // A job that starts at once would lose its calls in separate waves.
    (1..300).for_each(|width| _ = server.run_job(width, 3));
    let losses = server.run_job(300, 20_000);

    let early = server.refusals.values().filter(|refusal| **refusal == Refusal::Shed).count();
    assert!(early > 0 && early < losses / 5, "{early} of {losses}");
}

#[test]
fn early_rejections_start_later_after_timeouts_and_at_slots_with_few_call_times_per_timeout() {
    let timeouts_until_shedding = |(steps, cause)| {
        let mut now = Instant::now();
        let mut overload = Overload::new(now, steps * Server::STEP, Server::STEP, cause);

        (1..20).find(|_| {
            now += steps * Server::STEP;
            overload.handle_lost(now, Server::STEP, false);
            overload.is_shedding()
        })
    };

    let cases = [(100, Cause::Slots), (10, Cause::Slots), (10, Cause::Growth), (100, Cause::Timeouts)];
    assert_eq!(cases.map(timeouts_until_shedding), [1, 8, 1, 4].map(Some));
}

#[test]
fn a_batch_job_with_a_short_timeout_ends_the_early_rejections_that_triple_its_losses() {
    let timeout = 10 * Server::STEP;
    let ends = |rejections_per_step| {
        let mut now = Instant::now();
        let mut overload = Overload::new(now, timeout, Server::STEP, Cause::Slots);
        while !overload.is_shedding() {
            overload.handle_lost(now, Server::STEP, false);
            now += Server::STEP;
        }

        (0..30).any(|_| {
            now += Server::STEP;
            (0..rejections_per_step)
                .for_each(|_| overload.handle_rejected_early(now, Server::STEP, Server::STEP));
            !overload.is_shedding()
        })
    };
    assert_eq!([2, 3].map(ends), [false, true]);
}

#[test]
fn a_narrow_batch_job_stops_losing_calls_within_one_timeout() {
    let mut server = Server::shedding();
    assert!(server.run_job(3, 200) > 0);
    assert_eq!(server.run_job(3, 1_000), 0);
}

#[test]
fn a_paced_batch_job_stops_losing_calls_when_the_capacity_has_recovered() {
    let mut server = Server::new();
    for step in 0..900 {
        server.call(0);
        if step % 2 == 0 {
            server.step()
        } else {
            server.wait()
        };
    }

    let mut run_job = |steps_per_call, steps| {
        let before = server.refusals.len();
        for step in 0..steps {
            // The job starts at most three calls in two steps.
            (server.callers.len()..150).take(1 + step % 2).for_each(|_| server.call(0));
            if step % steps_per_call == 0 {
                server.step()
            } else {
                server.wait()
            };
        }
        (server.refusals.len() - before, server.refusals.values().last().copied())
    };

    assert_eq!(run_job(2, 100).1, Some(Refusal::Shed));
    run_job(1, 100);
    assert_eq!(run_job(1, 2_000).0, 0);
}

/// Runs a paced job of caller 0 that fits its timeout alone, at first beside an overload of `other`. Returns its losses per timeout after that.
fn losses_of_paced_job_after_overload_of(other: u64) -> Vec<usize> {
    let (mut server, mut job) = (Server::new(), Vec::new());

    let mut run_timeout = |other_calls| {
        let before = server.refusals.len();
        for step in 0..200 {
            job.retain(|ticket| server.callers.contains_key(ticket));
            for _ in (job.len()..150).take(1 + usize::from(step % 4 == 0)) {
                job.push(server.call_with(0, Priority::Normal, None));
            }

            (0..other_calls).for_each(|_| server.call(other));
            server.step();
        }
        server.refusals.len() - before
    };

    assert!((0..8).map(|_| run_timeout(2)).last() > Some(0));
    (0..40).map(|_| run_timeout(0)).collect()
}

#[test]
fn a_paced_batch_job_stops_losing_calls_when_the_overload_of_another_caller_has_ended() {
    let losses = losses_of_paced_job_after_overload_of(1);
    assert_eq!(losses[1..].iter().sum::<usize>(), 0, "{losses:?}");
}

#[test]
fn the_early_rejections_of_a_paced_batch_job_end_even_without_a_sign_of_it() {
    let losses = losses_of_paced_job_after_overload_of(0);
    assert!(losses[2] > 0 && losses[32..].iter().sum::<usize>() == 0, "{losses:?}");
}

#[test]
fn a_lasting_overload_is_rejected_early_for_most_of_the_time() {
    let mut server = Server::shedding();
    server.refusals.clear();

    for _ in 0..20_000 {
        (0..2).for_each(|_| server.call(0));
        server.step();
    }

    let early = server.refusals.values().filter(|refusal| **refusal == Refusal::Shed).count();
    assert!(early > 15_000 && early < server.refusals.len(), "{early} of {}", server.refusals.len());
}

#[test]
fn a_flow_ends_an_overload_only_if_it_gets_most_of_the_starts() {
    let ends_with = |tenths| {
        let mut now = Instant::now();
        let mut overload = Overload::new(now, 200 * Server::STEP, Server::STEP, Cause::Slots);
        let mut flow = Starts::new(now);

        (0..3_000).any(|step| {
            now += Server::STEP;
            overload.handle_lost(now, Server::STEP, false);

            let is_own = step % 10 < if step < 1_000 { 1 } else { tenths };
            overload.handle_started(now, Server::STEP, is_own.then_some(&mut flow))
        })
    };
    assert_eq!([1, 5, 10].map(ends_with), [false, false, true]);
}

#[test]
fn a_flow_that_takes_over_the_starts_soon_after_its_first_loss_ends_the_overload() {
    let mut now = Instant::now();
    let mut overload = Overload::new(now, 40 * Server::STEP, Server::STEP, Cause::Growth);
    let mut flow = Starts::new(now);

    let has_ended = (0..200).any(|step| {
        now += Server::STEP;
        overload.handle_lost(now, Server::STEP, false);

        let is_own = step % 2 == 0 || step > 50;
        overload.handle_started(now, Server::STEP, is_own.then_some(&mut flow))
    });
    assert!(has_ended);
}

#[test]
fn calls_that_start_together_are_no_recovery() {
    let (timeout, call_time) = (Duration::from_secs(10), Duration::from_secs(2));
    let mut now = Instant::now();
    let mut overload = Overload::new(now, timeout, call_time, Cause::Slots);
    let mut flow = Starts::new(now);

    for _ in 0..100 {
        now += call_time;
        assert!((0..64).all(|_| !overload.handle_started(now, call_time, Some(&mut flow))));
        overload.handle_lost(now, call_time, false);
    }
    assert!(overload.is_shedding());
}

#[test]
fn the_default_queue_of_slots_takes_no_further_calls_that_will_expire() {
    let mut server = Server::new();
    server.run_job(1, 20);

    (0..2_000).for_each(|_| server.call(0));
    assert_eq!(server.scheduler.queued, DEFAULTS.queued_max);
}

#[test]
fn a_lasting_overload_keeps_the_queue_short_for_all_of_its_callers() {
    let (mut server, mut rng) = (Server::new(), fastrand::Rng::with_seed(1));

    for step in 0..6_000 {
        (0..1 + usize::from(step % 3 == 0)).for_each(|_| server.call(rng.u64(..10)));
        server.step();
        assert!(
            step < 1_400 || server.callers.len() < 30,
            "{} calls wait at step {step}",
            server.callers.len()
        );
    }
}

#[test]
fn a_caller_that_has_become_quiet_can_wait_again_beside_a_flood() {
    let (mut server, mut quiet_results) = (Server::new(), Vec::new());

    for step in 0..1_400 {
        let quiet_calls = if step < 800 { 2 } else { 4 * usize::from(step % 100 == 99) };
        (0..quiet_calls).for_each(|_| server.call(1));
        (0..2).for_each(|_| server.call(0));

        let decisions = server.step().into_iter().filter(|(caller, _)| *caller == 1 && step >= 950);
        quiet_results.extend(decisions.map(|(_, has_started)| has_started));
    }
    assert!(quiet_results.len() >= 16 && !quiet_results.contains(&false), "{quiet_results:?}");
}

#[test]
fn a_call_can_move_to_another_server_while_the_shedding_pauses() {
    let mut server = Server::shedding();
    while server.run_job(4, 2) > 0 {}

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

    for step in 0..590 {
        server.call_with(0, Priority::High, None);
        if step % 10 == 0 {
            tickets.push(server.call_with(1, Priority::Low, None));
        }
        server.step();
    }

    // The first call is lost after 200 steps, and the losses have lasted after 400.
    let refusals: Vec<_> = tickets[40..].iter().map(|ticket| server.refusals.get(ticket)).collect();
    assert_eq!(refusals, [Some(&Refusal::Shed); 19]);
}

#[test]
fn the_expected_wait_includes_the_line_from_before_the_limit() {
    let mut scheduler = Scheduler::new(DEFAULTS);
    scheduler.add_method(Gate::Automatic);
    let mut line = std::collections::VecDeque::new();
    let mut now = Instant::now();

    for arrivals in [[1; 200], [4; 200]].concat() {
        let deadline = Some(now + 400 * Server::STEP);
        line.extend((0..arrivals).filter_map(|_| scheduler.try_start(now, 0, deadline, Duration::ZERO)));

        now += Server::STEP;
        let run = line.pop_front().unwrap();
        scheduler.handle_ended(now, run);
        scheduler.handle_released(now, run, Ending::Returned);
    }

    assert!(!scheduler.has_place(0));

    let ratio = scheduler.expected_wait(0, 0).div_duration_f64(Server::STEP * line.len() as u32);
    assert!((0.5..2.0).contains(&ratio), "{ratio} of the wait behind {} calls", line.len());
}

#[test]
fn short_calls_are_still_shed_with_the_excess_of_other_workers_but_not_for_a_batch_job() {
    let timeout = 1_000 * Server::STEP;
    let ends = |rejections_per_step| {
        let mut now = Instant::now();
        let mut overload = Overload::new(now, timeout, Server::STEP, Cause::Slots);
        for _ in 0..1_000 {
            now += Server::STEP;
            overload.handle_lost(now, Server::STEP, false);
        }

        (0..1_000).any(|_| {
            now += Server::STEP;
            (0..rejections_per_step)
                .for_each(|_| overload.handle_rejected_early(now, Server::STEP, Server::STEP));
            !overload.is_shedding()
        })
    };
    assert_eq!([9, 25].map(ends), [false, true]);
}
