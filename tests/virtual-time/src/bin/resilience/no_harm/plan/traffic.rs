//! Draws the calls and streams in the life of a system.

use std::time::Duration;

use fastrand::Rng;

use super::{Call, Method, Padding, Plan, System, millis, millis_before, one_in, pick};

/// The limits of one flow, which keep a run quick.
const STEADY_CALLS_MAX: usize = 400;
const SURGE_CALLS_MAX: usize = 2_500;
const BYTES_MAX: usize = 20_000_000;

/// The calls of one client process to one method.
#[derive(Clone, Copy)]
struct Flow {
    process: usize,
    method: Method,
    /// The mean.
    query_time: Duration,
    timeout: Duration,
    bytes: usize,
    /// The calls per second that the database connections of the fewest workers can serve.
    capacity: f64,
}

impl Flow {
    /// Returns the number of calls that use this share of the capacity for this time. It is at least 1.
    fn calls(&self, share: f64, time: Duration) -> usize {
        (share * self.capacity * time.as_secs_f64()).ceil() as usize
    }
}

impl Plan {
    pub(super) fn draw_traffic(&mut self, rng: &mut Rng, system: &mut System, length: Duration) {
        let query_time = Duration::from_millis(pick(rng, &[20, 50, 100, 100, 500, 2_000, 8_000]));
        let connections = system.pool * system.workers_min.last().expect("a system has a tier");
        let mut timeouts = Vec::from([1, 2, 10, 10, 30, 120].map(Duration::from_secs));
        timeouts.retain(|timeout| *timeout >= 10 * query_time);
        let usual_timeout = pick(rng, &timeouts);

        let draw_flow = |rng: &mut Rng, process| Flow {
            process,
            method: pick(rng, &[Method::Render, Method::Put, Method::Notify, Method::Pay, Method::Pay]),
            query_time,
            timeout: if one_in(rng, 4) { pick(rng, &timeouts) } else { usual_timeout },
            bytes: pick(rng, &[100, 100, 100, 100, 1_000, 1_000, 20_000, 1_000_000]),
            capacity: connections as f64 / query_time.as_secs_f64(),
        };

        // Together, these flows use at most 60 % of the capacity.
        for process in 0..self.processes.len() {
            let flow = draw_flow(rng, process);
            if one_in(rng, 3) {
                self.draw_bursts(rng, flow, length);
            } else {
                self.draw_steady(rng, flow, length);
            }
        }

        let surge = Flow { bytes: 100, ..draw_flow(rng, 0) };
        let start = length.mul_f64(rng.f64() / 2.0);
        match rng.u8(..8) {
            0 | 1 => self.draw_batch_job(rng, surge, start),
            2 => self.draw_overload(rng, surge, start),
            _ => {}
        }

        if rng.bool() {
            self.draw_streams(rng, length);
        }
        if self.batch_widths.is_empty() && rng.bool() {
            system.rate_max = Some(self.peak_rate());
        }
        self.draw_idle_service(rng, length);
    }

    fn draw_steady(&mut self, rng: &mut Rng, flow: Flow, length: Duration) {
        for _ in 0..flow.calls(0.2, length).min(STEADY_CALLS_MAX).min(BYTES_MAX / flow.bytes) {
            let at = length.mul_f64(rng.f64());
            self.draw_call(rng, flow, at, None);
        }
    }

    fn draw_bursts(&mut self, rng: &mut Rng, flow: Flow, length: Duration) {
        let count = flow.calls(0.2, length).min(STEADY_CALLS_MAX).min(BYTES_MAX / flow.bytes);
        let size = flow.calls(0.2, flow.timeout).min(rng.usize(5..100));

        let mut at = Duration::ZERO;
        for number in 0..count {
            if number % size == 0 {
                at = length.mul_f64(rng.f64());
            }
            self.draw_call(rng, flow, at, None);
        }
    }

    /// Adds a job that starts a call when another one has ended. Alone, its calls need at most half of their timeout.
    fn draw_batch_job(&mut self, rng: &mut Rng, flow: Flow, start: Duration) {
        let width = pick(rng, &[10, 100, 400]).min(flow.calls(0.5, flow.timeout));
        let batch = Some(self.batch_widths.len());
        self.batch_widths.push(width);

        let time = millis(rng, 20_000..60_000);
        for _ in 0..flow.calls(1.0, time).min(SURGE_CALLS_MAX) {
            self.draw_call(rng, flow, start, batch);
        }
    }

    fn draw_overload(&mut self, rng: &mut Rng, flow: Flow, start: Duration) {
        let share = pick(rng, &[1.2, 2.0, 4.0]);
        let count = flow.calls(share, millis(rng, 5_000..40_000)).min(SURGE_CALLS_MAX);
        let time = Duration::from_secs_f64(count as f64 / (share * flow.capacity));

        for _ in 0..count {
            let at = start + time.mul_f64(rng.f64());
            self.draw_call(rng, flow, at, None);
        }
    }

    /// Adds a call. A queue delivers some payments to another process again.
    fn draw_call(&mut self, rng: &mut Rng, flow: Flow, at: Duration, batch: Option<usize>) {
        let Flow { process, timeout, .. } = flow;
        let mut call = Call { process, timeout, batch, ..Call::new(flow.method, self.calls.len(), at) };
        call.task.query_time = Some(flow.query_time.mul_f64(0.5 + rng.f64()));
        call.task.padding = Padding(flow.bytes);
        self.calls.push(call);

        if flow.method == Method::Pay && batch.is_none() && one_in(rng, 5) {
            let process = (process + 1) % self.processes.len();
            self.calls.push(Call { process, at: at + millis_before(rng, 15_000), ..call });
        }
    }

    /// Adds downloads of up to 15 s, and subscriptions until the end.
    fn draw_streams(&mut self, rng: &mut Rng, length: Duration) {
        for _ in 0..rng.u8(1..16) {
            let at = length.mul_f64(rng.f64());
            let mut call = Call::new(pick(rng, &[Method::Download, Method::Subscribe]), self.calls.len(), at);
            let time = if call.method == Method::Download { millis(rng, 1_000..15_000) } else { length - at };

            call.process = rng.usize(..self.processes.len());
            call.timeout = Duration::from_secs(120).max(2 * time);
            call.task.items = rng.usize(5..40);
            call.task.first = time / call.task.items as u32;
            self.calls.push(call);
        }
    }

    /// Adds calls that need neither another tier nor the database.
    fn draw_idle_service(&mut self, rng: &mut Rng, length: Duration) {
        for _ in 0..30 {
            let call = Call::new(Method::Price, self.calls.len(), length.mul_f64(rng.f64()));
            self.calls.push(Call { process: rng.usize(..self.processes.len()), ..call });
        }
    }

    /// Returns the most calls that start within a second. With this limit, a single worker admits the whole traffic.
    fn peak_rate(&self) -> usize {
        let mut starts = Vec::from_iter(self.calls.iter().map(|call| call.at));
        starts.sort_unstable();

        // A call that has to connect first arrives later than others.
        let window = Duration::from_millis(1_100);
        let counts =
            (0..starts.len()).map(|first| starts[first..].partition_point(|at| *at < starts[first] + window));
        counts.max().unwrap_or(0)
    }
}
