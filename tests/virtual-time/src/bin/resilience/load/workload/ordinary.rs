//! Ordinary traffic that admission control could harm, compared with the same apps without it.

use std::ops::Range;

use fastrand::Rng;

use super::{
    super::goal::{Goal, Measurements},
    ONE_POOL,
    bottleneck::Bottleneck,
    system::{Call, Limit, System},
    trace::{Trace, exponential},
};

/// One worker has a pool of 4, calls take 100 ms, and the timeout is 10 s, unless stated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) enum Ordinary {
    /// 50 % load, and a job of 3000 calls, 100 at a time.
    JobBesideLoad,
    /// Two idle workers get a job of 4000 calls, 400 at a time.
    WideJob,
    /// Two callers have jobs of 260 and 20 calls at a time, just after a burst.
    TwoJobs,
    /// A job of 100 calls at a time meets a stall of 35 s.
    JobInStall,
    /// The same job at slots, while 400 of its calls take ten times as long.
    SlowJobAtSlots,
    /// Two workers with a pool of 2 get a job that needs 88 % of its timeout of 4 s, beside another method. For 4 s, its calls take 1.5
    /// times as long.
    ///
    /// Such jobs can lose more calls than without the limit. Early rejections multiply the calls of a paced job too little to show it,
    /// `Queue::margin` can double losses that have another cause, and quiet callers and other methods pass the job.
    JobAfterSlowdown,
    /// A job of 1500 calls of 8 ms at a time, with a timeout of 4 s, meets a surge of another caller.
    WideJobAfterSurge,
    /// A job of 240 calls at a time starts at most 48 per second. Another caller overloads the worker for 70 s. Losses count from two
    /// timeouts after that.
    PacedJobAfterOverload,
    /// 3000 calls of 50 ms arrive at once at slots, with a timeout of 2 min.
    BurstAtSlots,
    /// Of 100 calls of 50 ms per second, 22 % need one lock, and the others nothing.
    HotLock,
    /// The misses of a cache rise from 5 to 50 %.
    ColdCache,
    /// 500 calls of 5 s arrive at once at a provider with room, with a timeout of 60 s.
    Surge,
    /// A provider with room gets so slow that 15 % of the calls time out.
    VerySlowProvider,
    /// 50 % load meets a stall of 20 s.
    Stall,
    /// A trace with bursts, at 50 % load.
    Bursts,
    /// Methods of 20 ms to 1 s share 8 slots, at 150 % load.
    SharedSlots,
}

impl Ordinary {
    pub(super) const ALL: [Self; 16] = [
        Self::JobBesideLoad,
        Self::WideJob,
        Self::TwoJobs,
        Self::JobInStall,
        Self::SlowJobAtSlots,
        Self::JobAfterSlowdown,
        Self::WideJobAfterSurge,
        Self::PacedJobAfterOverload,
        Self::BurstAtSlots,
        Self::HotLock,
        Self::ColdCache,
        Self::Surge,
        Self::VerySlowProvider,
        Self::Stall,
        Self::Bursts,
        Self::SharedSlots,
    ];

    pub(super) fn measure(self, seed: u64) -> Measurements {
        let calls = self.draw_calls(&mut Rng::with_seed(seed));
        let run = |system| {
            let mut results = super::run(system, seed, &calls);
            // The other calls overload their bottleneck.
            results.retain(|call| !matches!(self, Self::HotLock | Self::ColdCache) || !call.needs_bottleneck);
            results
        };

        let results = run(self.system());
        if self == Self::SharedSlots {
            return vec![(Goal::Succeeded, 100.0 - 100.0 * losses(&results) / results.len() as f64)];
        }

        // Without a limit, the work of the overload would block the pool for minutes.
        if self == Self::PacedJobAfterOverload {
            let later_calls = Vec::from_iter(results.into_iter().filter(|call| call.at > 120.0));
            return vec![(Goal::Failures, losses(&later_calls))];
        }

        let off = run(System { limit: Limit::Off, ..self.system() });
        let further_losses = (Goal::FurtherLosses, (losses(&results) - losses(&off)).max(0.0));
        match self {
            Self::Bursts | Self::SlowJobAtSlots | Self::JobAfterSlowdown | Self::WideJobAfterSurge => {
                vec![(Goal::LossRatio, losses(&results) / losses(&off).max(1.0))]
            }
            Self::HotLock | Self::ColdCache | Self::Surge => {
                vec![further_losses, (Goal::Slowdown, p99(&results) / p99(&off))]
            }
            _ => vec![further_losses],
        }
    }

    fn system(self) -> System {
        let with_job = System { widths: [None, Some(100)], ..ONE_POOL };
        match self {
            Self::JobBesideLoad => with_job,
            Self::WideJob => System { workers: 2, widths: [None, Some(400)], ..ONE_POOL },
            Self::TwoJobs => System { widths: [Some(260), Some(20)], ..ONE_POOL },
            Self::JobInStall => System { stall: (40.0, 75.0), ..with_job },
            Self::SlowJobAtSlots => System { limit: Limit::Slots(4), ..with_job },
            Self::JobAfterSlowdown => System {
                workers: 2,
                bottleneck: Bottleneck::Pool(2),
                timeout: 4.0,
                widths: [None, Some(130)],
                ..ONE_POOL
            },
            Self::WideJobAfterSurge => System { timeout: 4.0, widths: [None, Some(1_500)], ..ONE_POOL },
            Self::PacedJobAfterOverload => System { widths: [None, Some(240)], ..ONE_POOL },
            Self::BurstAtSlots => System { limit: Limit::Slots(4), timeout: 120.0, ..ONE_POOL },
            Self::HotLock => System { bottleneck: Bottleneck::Pool(1), ..ONE_POOL },
            Self::Surge => System { timeout: 60.0, ..ONE_POOL },
            Self::Stall => System { stall: (30.0, 50.0), ..ONE_POOL },
            Self::SharedSlots => {
                System { bottleneck: Bottleneck::Pool(8), limit: Limit::Slots(8), ..ONE_POOL }
            }
            Self::ColdCache | Self::VerySlowProvider | Self::Bursts => ONE_POOL,
        }
    }

    fn draw_calls(self, rng: &mut Rng) -> Vec<Call> {
        let mut calls = match self {
            Self::JobBesideLoad => [steady(rng, 0.0..200.0, 20.0, 0.1), at_once(rng, 3_000, 0.1)].concat(),
            Self::WideJob | Self::JobInStall | Self::SlowJobAtSlots => at_once(rng, 4_000, 0.1),
            Self::TwoJobs => [
                steady(rng, 0.0..20.0, 20.0, 0.1),
                steady(rng, 20.0..50.0, 100.0, 0.1),
                at_once(rng, 1_000, 0.1),
            ]
            .concat(),
            Self::JobAfterSlowdown => {
                [at_once(rng, 4_000, 0.1), steady(rng, CHANGE_AT..140.0, 3.0, 0.1)].concat()
            }
            Self::WideJobAfterSurge => {
                [at_once(rng, 30_000, 0.008), steady(rng, 40.0..50.0, 250.0, 0.008)].concat()
            }
            Self::PacedJobAfterOverload => {
                let job =
                    steady(rng, 0.0..200.0, 48.0, 0.1).into_iter().map(|call| Call { caller: 1, ..call });
                job.chain(steady(rng, CHANGE_AT..100.0, 80.0, 0.1)).collect()
            }
            Self::BurstAtSlots => at_once(rng, 3_000, 0.05),
            Self::HotLock => steady(rng, 0.0..150.0, 100.0, 0.05),
            Self::ColdCache | Self::VerySlowProvider => steady(rng, 0.0..120.0, 100.0, 0.1),
            Self::Surge => [steady(rng, 0.0..CHANGE_AT, 2.0, 5.0), at_once(rng, 500, 5.0)].concat(),
            Self::Stall => steady(rng, 0.0..100.0, 20.0, 0.1),
            Self::Bursts => {
                let trace = Trace::bursty(rng);
                trace.calls(0, 0.0..trace.len() as f64 / 20.0, 20.0, 0.1)
            }
            Self::SharedSlots => steady(rng, 0.0..90.0, 100.0, 1.0),
        };

        calls.iter_mut().enumerate().for_each(|(number, call)| self.adjust(rng, number, call));
        calls
    }

    fn adjust(self, rng: &mut Rng, number: usize, call: &mut Call) {
        let has_changed = call.at >= CHANGE_AT;
        match self {
            Self::SlowJobAtSlots if (1_000..1_400).contains(&number) => call.work *= 10.0,
            Self::JobAfterSlowdown => {
                let slowdown = if (600..700).contains(&number) { 1.5 } else { 1.0 };
                *call = Call { work: slowdown * (0.08 + 0.04 * rng.f64()), method: call.caller, ..*call };
            }
            Self::HotLock => call.needs_bottleneck = rng.f64() < 0.22,
            Self::ColdCache if rng.f64() > if has_changed { 0.5 } else { 0.05 } => {
                *call = Call { work: 0.002, needs_bottleneck: false, ..*call };
            }
            Self::Surge => *call = Call { work: 5.0, needs_bottleneck: false, ..*call },
            Self::VerySlowProvider => {
                call.needs_bottleneck = false;
                call.work *= if has_changed { 59.0 } else { 1.0 };
            }
            Self::SharedSlots => {
                call.method = super::draw_index(rng, &[0.6, 0.24, 0.08, 0.08]);
                call.work *= [0.02, 0.05, 0.2, 1.0][call.method];
            }
            _ => {}
        }
    }
}

/// The second in which a job starts, or the calls change.
const CHANGE_AT: f64 = 30.0;

/// Returns a duration from a gamma distribution of shape 2.
fn draw_work(rng: &mut Rng, mean: f64) -> f64 {
    mean * f64::midpoint(exponential(rng), exponential(rng))
}

/// Returns random arrivals from the first caller.
fn steady(rng: &mut Rng, during: Range<f64>, rate: f64, work: f64) -> Vec<Call> {
    let length = during.end - during.start;
    let call = |_| Call::new(during.start + length * rng.f64(), draw_work(rng, work));
    (0..(rate * length) as usize).map(call).collect()
}

/// Returns the job of the second caller.
fn at_once(rng: &mut Rng, count: usize, work: f64) -> Vec<Call> {
    (0..count).map(|_| Call { caller: 1, ..Call::new(CHANGE_AT, draw_work(rng, work)) }).collect()
}

fn losses(calls: &[Call]) -> f64 {
    calls.iter().filter(|call| call.latency.is_none()).count() as f64
}

fn p99(calls: &[Call]) -> f64 {
    let mut latencies = Vec::from_iter(calls.iter().filter_map(|call| call.latency));
    latencies.sort_by(f64::total_cmp);
    latencies.get(latencies.len() * 99 / 100).copied().unwrap_or(f64::INFINITY)
}
