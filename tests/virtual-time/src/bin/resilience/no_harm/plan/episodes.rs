//! Faults and calls with a fixed order, for the races that random times would hardly ever produce.

use std::time::Duration;

use fastrand::Rng;
use rpcnet_cluster::ClusterMembership;

use super::{Call, Cause, DISTANCE, Fault, Lifetime, Method, Outage, Plan, millis};

impl Plan {
    /// Adds a worker that replaces a draining one. Payments start before it joins, and are repeated when the old server stops.
    pub(super) fn draw_replacement(&mut self, rng: &mut Rng) {
        let Some(start) = self.workers.iter().find_map(|worker| worker.drains_at) else { return };
        let stops_at = start + ClusterMembership::DRAIN_NOTICE;
        self.workers
            .push(Lifetime { joins_at: Some(start + millis(rng, 900..1_200)), ..Lifetime::default() });

        for _ in 0..30 {
            let call = Call::new(Method::Pay, self.calls.len(), start + millis(rng, 400..800));
            self.calls.push(call);
            self.calls.push(Call {
                process: 1,
                at: stops_at + millis(rng, 0..40) - millis(rng, 0..25),
                ..call
            });
        }
    }

    /// Adds a long write that cannot be cancelled and loses its connection, after all other calls have ended.
    pub(super) fn add_interrupted_write(&mut self) {
        let start = Duration::from_secs(45);
        let limits = rpcnet::Limits::default();
        let lost_at = start + limits.keepalive_interval + limits.keepalive_timeout;
        let during = start + Duration::from_secs(1)..lost_at + Duration::from_millis(400);
        self.faults.push(Fault { cause: Cause::Offline, during });

        let mut call = Call::new(Method::PutNoCancel, self.calls.len(), start);
        (call.timeout, call.task.first) = (Duration::from_secs(60), Duration::from_secs(30));
        self.calls.push(call);
    }

    /// Adds payments of a new process that pass workers by, and their repeats from a process that has noticed nothing. The first
    /// workers are no longer new by then, so that a call asks no other worker by itself.
    pub(super) fn draw_missed_workers(&mut self, rng: &mut Rng) {
        let start = Duration::from_secs(90);
        let end = start + Duration::from_secs(6);
        let staying = self.workers.iter().take_while(|worker| worker.drains_at.is_none()).count();

        let cause =
            [Cause::CutOff(rng.usize(1..staying.min(4))), Cause::Denies(0), Cause::Sheds(0)][rng.usize(..3)];
        self.faults.push(Fault { cause, during: start..end });
        let process = self.processes.len();
        self.processes.push(Some(start));

        // The keyed calls after an outage of the store need room for their records.
        let is_full = cause == Cause::Sheds(0) && self.period(Cause::Outage(Outage::Store)).is_none();
        let limited = if rng.bool() { 0..1 } else { 0..self.workers.len() };
        self.entries_max = is_full.then_some((limited, 120));

        let repeated_at = end + Duration::from_secs(12);
        for number in 0..if is_full { 400 } else { 30 } {
            let call =
                Call::new(Method::Pay, self.calls.len(), start + Duration::from_millis(1_500 + 5 * number));
            self.calls.push(Call { process, ..call });
            if !(30..370).contains(&number) {
                self.calls.push(Call { process: 1, at: repeated_at, ..call });
            }
        }
        // The process ends with its last call.
        self.calls.push(Call { process, ..Call::new(Method::Pay, self.calls.len(), repeated_at) });
    }

    /// Adds payments, and their repeats during a pause that is too short for gossip to report a failure.
    pub(super) fn draw_short_pause(&mut self, rng: &mut Rng) {
        let start = Duration::from_secs(32);
        let length = millis(rng, 1_500..2_600);
        self.faults.push(Fault { cause: Cause::Paused(0), during: start..start + length });

        for number in 0..30 {
            let call = Call::new(Method::Pay, self.calls.len(), start - Duration::from_secs(1));
            self.calls.extend([call, Call { process: 1, at: start + length / 30 * number, ..call }]);
        }
    }

    /// Adds payments while gossip reports a worker as failed, and their repeats from a process that starts after its return.
    pub(super) fn add_long_pause(&mut self) {
        let at = Duration::from_secs;
        self.faults.push(Fault { cause: Cause::Paused(0), during: at(70)..at(95) });
        let process = self.processes.len();
        self.processes.push(Some(at(115)));

        for _ in 0..30 {
            let call = Call::new(Method::Pay, self.calls.len(), at(92));
            self.calls.extend([call, Call { process, at: at(118), ..call }]);
        }
        // The process that reports the absence ends with its last call.
        self.calls.push(Call::new(Method::Pay, self.calls.len(), at(118)));
    }

    /// Adds a short fault that ejects one of two workers. The other one then refuses payments, before the ejection would end by itself.
    pub(super) fn draw_outdated_ejection(&mut self, rng: &mut Rng) {
        let at = |millis: u64| Duration::from_millis(45_000 + millis);
        let (cause, refused_at) =
            if rng.bool() { (Cause::Fails(1), 3_000) } else { (Cause::SlowProvider, 7_500) };

        let is_in_the_way = |fault: &Fault| {
            fault.cause == cause || matches!(fault.cause, Cause::Fails(_) | Cause::Refuses(_))
        };
        if self.faults.iter().any(is_in_the_way) {
            return;
        }
        self.faults.push(Fault { cause, during: at(0)..at(1_000) });
        self.faults.push(Fault { cause: Cause::Refuses(0), during: at(refused_at)..at(refused_at + 2_000) });
        self.probed_at = Some(at(refused_at + 1_000));

        // A stall counts only if a worker has responded shortly before it.
        for start in (0..refused_at + 3_000).step_by(50) {
            self.calls.push(Call::new(Method::Pay, self.calls.len(), at(start) - Duration::from_secs(1)));
        }
    }

    /// Adds payments that all three workers refuse, and their repeats after a worker that their notes name has left.
    pub(super) fn add_departure(&mut self) {
        if self.faults.iter().any(|fault| matches!(fault.cause, Cause::Refuses(_))) {
            return;
        }

        let start = Duration::from_secs(45);
        let during = start..start + Duration::from_secs(1);
        self.workers[2].drains_at = Some(during.end);
        self.faults
            .extend((0..3).map(|worker| Fault { cause: Cause::Refuses(worker), during: during.clone() }));

        for _ in 0..5 {
            let call = Call::new(Method::Pay, self.calls.len(), start);
            self.calls.extend([call, Call { process: 1, at: start + Duration::from_secs(10), ..call }]);
        }
    }

    /// Adds payments after a worker has joined, and their repeats from a process whose list of workers no longer changes.
    pub(super) fn add_unknown_worker(&mut self) {
        let at = Duration::from_secs;
        let process = self.processes.len();
        self.processes.push(Some(at(60)));
        self.frozen_view = Some((process, at(62)));
        self.workers.push(Lifetime { joins_at: Some(at(63)), ..Lifetime::default() });

        for _ in 0..30 {
            let call = Call::new(Method::Pay, self.calls.len(), at(66));
            self.calls.extend([call, Call { process, at: at(67), ..call }]);
        }
    }

    /// Adds payments from two processes that have only worker 0 in common, while the other two workers omit optional notes. The
    /// first process is slow, so that the second one makes its whole handover while the first call is on its way.
    pub(super) fn add_race_of_two_views(&mut self) {
        let at = |millis: u64| Duration::from_millis(45_000 + millis);
        self.entries_max = Some((1..3, 400));
        self.faults.push(Fault { cause: Cause::Distant, during: at(5_000)..at(10_000) });

        for number in 0..720 {
            self.calls.push(Call::new(Method::Pay, self.calls.len(), at(5 * number)));
        }
        for number in 0..30 {
            let call = Call::new(Method::Pay, self.calls.len(), at(6_000 + 50 * number));
            let repeat = Call { process: 1, at: call.at + DISTANCE + DISTANCE / 4, ..call };
            self.calls.push(Call { selector: Some("name!=worker-1"), ..call });
            self.calls.push(Call { selector: Some("name!=worker-2"), ..repeat });
        }
    }
}
