//! Draws a short run in which many faults of handlers, layers and links coincide. Its workers have unlimited capacity.
//!
//! The first two workers run from the start to the end, so that each call has a worker to go to.

use std::{ops::Range, time::Duration};

use fastrand::Rng;

use super::{
    ALL_WORKERS, Authentication, COLD_POOL, Call, Cause, Fault, HOT_POOL, Lifetime, Method, Outage, Plan,
    Records, millis, millis_before,
};

/// Longer than any handler, so that a drain cancels none.
const DRAIN_TIME: Duration = Duration::from_secs(120);
/// The period in which the faults and most calls start, in milliseconds.
const BUSY: Range<u64> = 0..15_000;

impl Plan {
    pub(super) fn draw_races(seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed);
        let mut plan = Self { latency: millis(rng, 1..6), drain_time: Some(DRAIN_TIME), ..Self::default() };

        // Gossip makes minutes expensive, so few runs have them. The window of a record is 5 min.
        let is_long = rng.u8(..10) == 0;
        let horizon = if is_long { 240_000 } else { BUSY.end };
        if rng.u8(..16) == 0 {
            plan.idle_time = millis(rng, 290_000..320_000);
        }

        plan.workers = vec![Lifetime::default(); rng.usize(2..=4)];
        plan.processes = vec![None; 2];
        plan.processes.extend((0..rng.u8(..3)).map(|_| Some(millis(rng, 0..horizon))));

        plan.draw_faults(rng, horizon);
        plan.draw_joins_and_drains(rng, horizon);
        plan.draw_payments(rng, horizon);
        for method in [Method::Compact, Method::Render, Method::Report, Method::Put, Method::PutNoCancel] {
            if rng.bool() {
                plan.draw_jobs(rng, method, if is_long && method == Method::Render { 10 } else { 1 });
            }
        }
        if rng.bool() {
            plan.draw_outage(rng);
        }
        if rng.u8(..4) == 0 {
            plan.draw_jobs(rng, Method::Export, 1);
        }
        if rng.u8(..4) == 0 {
            plan.draw_new_token(rng);
        }
        if plan.calls.iter().all(|call| call.method != Method::Compact) {
            plan.draw_hedged_locks(rng);
        }
        if rng.bool() {
            plan.draw_replacement(rng);
        }
        if !is_long && rng.u8(..12) == 0 {
            plan.add_interrupted_write();
        }

        plan.authentication =
            [Authentication::None, Authentication::BeforeShedding, Authentication::AfterShedding]
                [rng.usize(..3)];
        if plan.idle_time.is_zero() || is_long || plan.period(Cause::Offline).is_some() {
            plan.draw_rejections(rng);
        } else if seed.is_multiple_of(4) {
            plan.add_long_pause();
        } else {
            plan.draw_missed_workers(rng);
        }
        if !is_long && plan.period(Cause::Offline).is_none() {
            match plan.workers[..] {
                [_, _] => plan.draw_outdated_ejection(rng),
                [_, _, Lifetime { drains_at: None, .. }] if plan.idle_time.is_zero() => {
                    if seed.is_multiple_of(3) { plan.add_race_of_two_views() } else { plan.add_departure() }
                }
                _ => {}
            }
        }

        let is_plain = |fault: &Fault| {
            matches!(
                fault.cause,
                Cause::Fails(_)
                    | Cause::Stalls(_)
                    | Cause::NotReady(_)
                    | Cause::SlowProvider
                    | Cause::Outage(_)
            )
        };
        if !is_long && plan.faults.iter().all(is_plain) && rng.u8(..4) == 1 {
            plan.draw_short_pause(rng);
        }

        let ends_early = plan.calls.iter().all(|call| call.at < Duration::from_secs(40));
        if !is_long && ends_early && rng.u8(..8) == 0 {
            plan.add_unknown_worker();
        }
        if plan.entries_max.is_none() {
            plan.records = match rng.u8(..8) {
                0 => Records::OwnStores,
                1 => Records::SharedStore,
                _ => Records::Memory,
            };
        }
        plan
    }

    fn draw_faults(&mut self, rng: &mut Rng, horizon: u64) {
        let mut worker = || rng.usize(..self.workers.len());
        let causes = [
            (Cause::Fails(worker()), 3_000..horizon),
            (Cause::Refuses(worker()), 1_000..horizon),
            (Cause::NotReady(worker()), 1_000..horizon),
            (Cause::Stalls(worker()), 2_000..14_000),
            (Cause::SlowProvider, 2_000..4_000),
        ];
        for (cause, lengths) in causes {
            if rng.u8(..5) < 2 {
                let start = millis(rng, 0..10_000);
                let during = start..start + millis(rng, lengths);
                self.faults.push(Fault { cause, during });
            }
        }
    }

    fn draw_joins_and_drains(&mut self, rng: &mut Rng, horizon: u64) {
        let mut at = millis(rng, 0..horizon);
        for _ in 0..rng.u8(..5).saturating_sub(1) {
            self.workers.push(Lifetime { joins_at: Some(at), ..Lifetime::default() });
            at += millis_before(rng, 8_000);
        }

        for worker in &mut self.workers[2..] {
            let earliest = worker.joins_at.unwrap_or_default();
            worker.drains_at = (rng.u8(..3) == 0).then(|| earliest + millis(rng, 0..horizon));
        }
    }

    /// Each process sends a request id at most once, so no repeat is marked as a retry.
    fn draw_payments(&mut self, rng: &mut Rng, horizon: u64) {
        for _ in 0..120 {
            let mut call = Call::new(Method::Pay, self.calls.len(), millis(rng, BUSY));
            call.task.first = millis(rng, 10..60);

            let first = rng.usize(..2);
            self.calls.push(Call { process: first, ..call });

            for (process, start) in self.processes.iter().enumerate() {
                if process != first && (start.is_none() || rng.u8(..4) == 0) {
                    let repeated_at = call.at + millis_before(rng, horizon * 2 / 3);
                    let earliest = start.map_or(Duration::ZERO, |start| start + millis_before(rng, 3_000));
                    self.calls.push(Call { process, at: repeated_at.max(earliest), ..call });
                }
            }
        }
    }

    /// Adds jobs that all take most of their timeout, or short jobs with such outliers. `scale` multiplies the times.
    fn draw_jobs(&mut self, rng: &mut Rng, method: Method, scale: u32) {
        let long = millis(rng, 5_300..8_500) * scale;
        let are_all_long = method == Method::Report || rng.bool();
        let is_hedged = !matches!(method, Method::Report | Method::Export) && rng.u8(..3) == 0;

        for _ in 0..if are_all_long { 10 } else { 40 } {
            let mut call = Call::new(method, self.calls.len(), millis(rng, BUSY));
            call.timeout *= scale;
            call.is_hedged = is_hedged;

            if are_all_long || call.at > Duration::from_secs(8) && rng.u8(..5) == 0 {
                call.task.first = long + millis(rng, 0..200);
                if are_all_long || rng.bool() {
                    call.task.further = call.task.first;
                }
            }
            self.calls.push(call);
        }
    }

    /// Adds an outage of 3 s, many calls that it rejects, and a few calls beside and after it.
    fn draw_outage(&mut self, rng: &mut Rng) {
        let outage = [Outage::Overload, Outage::PoolOverload, Outage::Store, Outage::Quorum][rng.usize(..4)];
        let start = millis(rng, 0..10_000);
        let end = start + Duration::from_secs(3);
        self.faults.push(Fault { cause: Cause::Outage(outage), during: start..end });

        let selector = match outage {
            Outage::PoolOverload => Some(HOT_POOL),
            _ => rng.bool().then_some(ALL_WORKERS),
        };
        for _ in 0..150 {
            let call = Call::new(outage.method(), self.calls.len(), start + millis(rng, 0..2_900));
            self.calls.push(Call { selector, ..call });
        }

        for number in 0..40 {
            let mut call = Call::new(Method::Price, self.calls.len(), start + millis(rng, 1_000..4_000));
            call.selector = selector.filter(|selector| *selector == ALL_WORKERS);
            match (number % 4, outage) {
                (0, _) => call.task.panics = number % 8 == 0,
                (1, _) => call.method = Method::GetOrder,
                (_, Outage::Overload) => {}
                (_, Outage::PoolOverload) => {
                    (call.method, call.selector) = (outage.method(), Some(COLD_POOL));
                    call.task.panics = number % 8 == 2;
                }
                _ => (call.method, call.at) = (outage.method(), end + millis(rng, 1..2_000)),
            }
            self.calls.push(call);
        }
    }

    /// Adds the payments of a caller whose token all workers reject at first.
    fn draw_new_token(&mut self, rng: &mut Rng) {
        let accepted_at = millis(rng, 1_000..10_000);
        self.faults.push(Fault { cause: Cause::UnknownToken, during: Duration::ZERO..accepted_at });

        for _ in 0..30 {
            let call = Call::new(Method::Pay, self.calls.len(), millis(rng, BUSY));
            self.calls.push(Call { has_token: true, ..call });
        }
    }

    /// Adds short calls whose hedges fail at the lock of their first attempts. In two of them, the first attempt then panics.
    fn draw_hedged_locks(&mut self, rng: &mut Rng) {
        let mut at = millis(rng, 0..5_000);
        for number in 0..24 {
            let mut call = Call::new(Method::Compact, self.calls.len(), at);
            call.is_hedged = true;
            call.task.panics = number % 12 == 6;
            if call.task.panics || rng.u8(..4) > 0 {
                call.task.first = millis(rng, 120..200);
            }

            self.calls.push(call);
            at += millis(rng, 200..300);
        }
    }

    fn draw_rejections(&mut self, rng: &mut Rng) {
        let worker = rng.usize(..self.workers.iter().filter(|worker| worker.joins_at.is_none()).count());
        let start = millis(rng, 0..10_000);
        let end = start + millis(rng, 1_000..8_000);
        // A worker that sheds load from its start has not seen that a later layer sets identities.
        let start = if start.as_millis().is_multiple_of(2) { start } else { Duration::ZERO };

        match rng.u8(..6) {
            0 => self.faults.push(Fault { cause: Cause::Sheds(worker), during: start..end }),
            // A worker that denies access is not reachable for the caller, so it must have no records yet.
            1 => self.faults.push(Fault { cause: Cause::Denies(worker), during: Duration::ZERO..end }),
            _ => {}
        }
    }
}
