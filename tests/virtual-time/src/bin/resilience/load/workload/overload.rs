//! A lasting overload of each kind of bottleneck, compared with an ideal central queue.

use std::env;

use fastrand::Rng;

use super::{
    bottleneck::{BATCH, Bottleneck, PLACES, POOL, batch_speed},
    system::{Call, Limit, STREAM, System},
    trace::Trace,
};

pub(super) const BOTTLENECKS: [Bottleneck; 8] = [
    Bottleneck::Pool(POOL),
    Bottleneck::Database,
    Bottleneck::Line,
    Bottleneck::Cores,
    Bottleneck::Batcher,
    Bottleneck::StreamBatcher,
    Bottleneck::GroupCommit,
    Bottleneck::RateLimit,
];

/// The share of the calls of each method, and its work relative to the mean.
const METHODS: [(f64, f64); 4] = [(0.55, 0.2), (0.3, 0.75), (0.12, 3.0), (0.03, 10.0)];

/// All times are seconds.
struct Setup {
    workers: usize,
    /// The calls that all workers serve at once, and their speed then.
    places: usize,
    speed: f64,
    work: f64,
    timeout: f64,
    duration: f64,
}

/// Returns the useful work in percent of the ideal. The ideal also serves its backlog after the end, so about 90 is full marks.
pub(super) fn measure(bottleneck: Bottleneck, load: f64, seed: u64) -> f64 {
    let setup = match bottleneck {
        Bottleneck::Batcher | Bottleneck::StreamBatcher => {
            let speed = batch_speed(BATCH as f64);
            Setup { workers: 2, places: 2 * BATCH, speed, work: 4.0, timeout: 120.0, duration: 900.0 }
        }
        _ => Setup { workers: 4, places: PLACES, speed: 1.0, work: 0.2, timeout: 10.0, duration: 90.0 },
    };
    let start = setup.duration / 3.0;
    let calls = setup.draw_calls(&mut Rng::with_seed(seed), bottleneck, start, load);

    let limit = setup.limit(bottleneck);
    let system =
        System { workers: setup.workers, bottleneck, limit, timeout: setup.timeout, ..super::ONE_POOL };
    let results = super::run(system, seed, &calls);

    let useful = results.iter().filter(|call| call.at > start && call.latency.is_some());
    100.0 * useful.map(|call| call.work).sum::<f64>()
        / setup.ideal_work(calls.iter().filter(|call| call.at > start))
}

impl Setup {
    fn limit(&self, bottleneck: Bottleneck) -> Limit {
        match env::var("RPCNET_LOAD_LIMIT").as_deref() {
            Err(_) => Limit::Automatic,
            Ok("off") => Limit::Off,
            Ok("slots") if matches!(bottleneck, Bottleneck::GroupCommit | Bottleneck::RateLimit) => {
                Limit::Slots(PLACES)
            }
            Ok("slots") => Limit::Slots(self.places / self.workers),
            Ok(other) => panic!("RPCNET_LOAD_LIMIT is {other:?}: set it to `off` or `slots`"),
        }
    }

    /// Returns half of the capacity until `start`, and then `load` times the capacity.
    fn draw_calls(&self, rng: &mut Rng, bottleneck: Bottleneck, start: f64, load: f64) -> Vec<Call> {
        let trace = if bottleneck == Bottleneck::Cores { Trace::bursty(rng) } else { Trace::smooth(rng) };
        let capacity = self.places as f64 * self.speed / self.work;
        let first = rng.usize(..trace.len());

        let mut calls = trace.calls(first, 0.0..start, capacity / 2.0, self.work);
        calls.extend(trace.calls(
            first + calls.len(),
            start..start + self.duration,
            load * capacity,
            self.work,
        ));

        for call in &mut calls {
            call.caller = rng.usize(..2);
            match bottleneck {
                Bottleneck::Database | Bottleneck::Line => {
                    call.method = super::draw_index(rng, &METHODS.map(|(share, _)| share));
                    call.work *= METHODS[call.method].1;
                }
                Bottleneck::StreamBatcher => call.method = STREAM,
                Bottleneck::GroupCommit => call.work = self.work,
                _ => {}
            }
        }
        calls
    }

    /// Returns the work of one queue that serves calls in their order, and skips those that would miss their deadline.
    fn ideal_work<'a>(&self, calls: impl Iterator<Item = &'a Call>) -> f64 {
        let mut places = vec![0.0_f64; self.places];
        let mut work = 0.0;

        for call in calls {
            let free_at =
                places.iter_mut().min_by(|one, other| one.total_cmp(other)).expect("there are places");
            let ends_at = free_at.max(call.at) + call.work / self.speed;

            if ends_at <= call.at + self.timeout {
                *free_at = ends_at;
                work += call.work;
            }
        }
        work
    }
}
