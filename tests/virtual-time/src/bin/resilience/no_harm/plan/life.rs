//! Draws a system with default settings, and the deployments and faults of a few minutes of its life.

use std::time::Duration;

use fastrand::Rng;

use super::{Cause, Discovery, Fault, Lifetime, NEVER, Plan, Records, System, millis, one_in, pick};

/// The time after its loading within which a worker passes its readiness check, and a platform notices this.
const PROBE_TIME: Duration = Duration::from_secs(1);
/// The time for which Kubernetes waits for the end of a drain.
const STOP_TIME: Duration = Duration::from_secs(30);
/// No further step of a change starts after this time, because gossip makes minutes expensive.
const CHANGES_END: Duration = Duration::from_secs(70);

impl Plan {
    pub(super) fn draw_life(seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed);
        let mut plan = Self {
            latency: millis(rng, 1..4),
            records: pick(rng, &[Records::Memory, Records::Memory, Records::SharedStore]),
            processes: vec![None; rng.usize(2..=3)],
            ..Self::default()
        };
        // Keyed calls ask further workers for as long as records can be older than their owner.
        if one_in(rng, 16) {
            plan.idle_time = Duration::from_secs(480);
        }

        let tiers = pick(rng, &[1, 1, 1, 2, 2, 3]);
        let discoveries = [Discovery::Member, Discovery::Caller, Discovery::List];
        let mut system = System {
            workers_min: (0..tiers).map(|_| rng.usize(2..=4)).collect(),
            pool: pick(rng, &[2, 4, 4, 16]),
            has_slots: one_in(rng, 3),
            rate_max: None,
            has_identities: rng.bool(),
            discoveries: plan.processes.iter().map(|_| pick(rng, &discoveries)).collect(),
        };
        for (tier, count) in system.workers_min.iter().enumerate() {
            plan.workers.extend(vec![Lifetime { tier, ..Lifetime::default() }; *count]);
        }

        let length =
            plan.draw_changes(rng, &mut system).max(Duration::from_secs(20)) + Duration::from_secs(10);
        for _ in 0..pick(rng, &[0, 0, 0, 1, 1, 2]) {
            plan.draw_accident(rng, tiers, length);
        }
        plan.draw_traffic(rng, &mut system, length);
        Self { system: Some(system), ..plan }
    }

    /// Adds planned changes, one after the other. Returns their end.
    fn draw_changes(&mut self, rng: &mut Rng, system: &mut System) -> Duration {
        let mut at = millis(rng, 2_000..10_000);

        for _ in 0..pick(rng, &[0, 1, 1, 1, 2]) {
            let tier = rng.usize(..system.workers_min.len());
            let old = self.staying_workers(tier);
            let load_max = pick(rng, &[1, 3_000, 15_000, 15_000, 60_000]);
            let new = Lifetime {
                tier,
                load_time: millis(rng, 0..load_max),
                loads_before_run: rng.bool(),
                ..Lifetime::default()
            };

            let mut ready_min = old.len();
            match rng.u8(..8) {
                0 => at = self.add_failed_deployment(new, at, millis(rng, 10_000..40_000)),
                1 => {
                    self.workers.extend(vec![Lifetime { joins_at: Some(at), ..new }; rng.usize(1..=3)]);
                    at += new.load_time + PROBE_TIME;
                }
                2 if old.len() > 2 => {
                    self.workers[pick(rng, &old)].drains_at = Some(at);
                    ready_min -= 1;
                }
                3 | 4 => {
                    at = self.add_rolling_restart(&old, new, at);
                    ready_min -= 1;
                }
                _ => at = self.add_rolling_replacement(&old, new, at),
            }
            system.workers_min[tier] = system.workers_min[tier].min(ready_min);

            at += millis(rng, 0..5_000);
            if at > CHANGES_END {
                break;
            }
        }
        at
    }

    fn staying_workers(&self, tier: usize) -> Vec<usize> {
        let stays =
            |worker: &Lifetime| worker.tier == tier && worker.drains_at.or(worker.killed_at).is_none();
        (0..self.workers.len()).filter(|worker| stays(&self.workers[*worker])).collect()
    }

    /// Adds a worker that never gets ready, and is stopped after `patience`.
    fn add_failed_deployment(&mut self, new: Lifetime, at: Duration, patience: Duration) -> Duration {
        self.workers.push(Lifetime {
            joins_at: Some(at),
            drains_at: Some(at + patience),
            load_time: NEVER,
            ..new
        });
        at + patience
    }

    /// Starts each new worker on a new host, and drains an old one when it is ready.
    fn add_rolling_replacement(&mut self, old: &[usize], new: Lifetime, mut at: Duration) -> Duration {
        for worker in old {
            self.workers.push(Lifetime { joins_at: Some(at), ..new });
            at += new.load_time + PROBE_TIME;
            self.workers[*worker].drains_at = Some(at);

            if at > CHANGES_END {
                break;
            }
        }
        at
    }

    /// Drains each old worker, and starts a new one at its address when it has ended.
    fn add_rolling_restart(&mut self, old: &[usize], new: Lifetime, mut at: Duration) -> Duration {
        for worker in old {
            self.workers[*worker].drains_at = Some(at);
            let host = self.workers[*worker].host.or(Some(*worker));
            self.workers.push(Lifetime { joins_at: Some(at), host, ..new });
            at += STOP_TIME + new.load_time + PROBE_TIME;

            if at > CHANGES_END {
                break;
            }
        }
        at
    }

    /// Adds a kill, a pause or a fault of the database.
    fn draw_accident(&mut self, rng: &mut Rng, tiers: usize, length: Duration) {
        let worker = rng.usize(..self.workers.len());
        let lifetime = self.workers[worker];
        let earliest = lifetime.joins_at.unwrap_or_default();
        let span = lifetime.drains_at.unwrap_or(length).saturating_sub(earliest);
        let start = earliest + millis(rng, 0..span.as_millis() as u64 + 1);

        let cause = match rng.u8(..5) {
            0 => Cause::Paused(worker),
            1 => Cause::SlowDatabase(pick(rng, &[2, 5, 20])),
            2 => Cause::BrokenDatabase((lifetime.tier + 1 == tiers && rng.bool()).then_some(worker)),
            _ if lifetime.killed_at.is_some() => return,
            _ => return self.draw_kill(rng, worker, start),
        };
        if self.period(cause).is_none() {
            self.faults.push(Fault { cause, during: start..start + millis(rng, 500..15_000) });
        }
    }

    /// Kills a worker during its drain. If it has none, kills it at `at`, and restarts it.
    fn draw_kill(&mut self, rng: &mut Rng, worker: usize, at: Duration) {
        let old = self.workers[worker];
        if let Some(drains_at) = old.drains_at {
            self.workers[worker].killed_at = Some(drains_at + millis(rng, 0..3_000));
            return;
        }

        self.workers[worker].killed_at = Some(at);
        self.workers.push(Lifetime {
            joins_at: Some(at + millis(rng, 100..10_000)),
            host: old.host.or(Some(worker)),
            ..old
        });
    }
}
