//! A period in which a queue loses calls, and the part of it in which the queue rejects calls early.
//!
//! ```text
//!              the losses last                 from time to time
//! Losing ──────────────────────────► Shedding ───────────────────► Paused
//!   ▲       the calls multiply         │  ▲      the queue grows      │
//!   └──────────────────────────────────┘  └───────────────────────────┘
//! ```
//!
//! A batch job replaces each rejected call at once, so early rejections would use up its input. They therefore end if they multiply
//! the calls. Each such trial costs the job some calls, so the next one needs losses for up to twice as long. A job that is too small to
//! multiply the calls shows in a pause: its queue does not grow.
//!
//! A job that paces its calls shows neither sign, and its early rejections would keep the overload alive. An overload therefore also ends
//! when the capacity has recovered, when one flow has taken over the starts of the other flows, and after a fixed time.

use std::time::{Duration, Instant};

use super::half_of;

#[derive(Debug)]
pub(super) struct Overload {
    /// The timeout of the first lost call.
    timeout: Duration,
    cause: Cause,
    /// The start of the first phase, and after it that of the early rejections.
    started_at: Instant,
    /// When it is over, unless a further call is lost.
    ends_at: Instant,
    rejections: Rate,
    starts: Rate,
    /// The number of timeouts for which the first phase lasts.
    backoff: u32,
    phase: Phase,
}

/// The calls of a flow that have started since its first loss.
#[derive(Debug)]
pub(super) struct Starts {
    since: Instant,
    count: u32,
    /// The lowest mean of the starts per timeout. The current mean would follow a rise, and hide it.
    lowest_mean: f64,
    rate: Rate,
}

/// Compares the frequency of an event with its earlier one.
#[derive(Debug)]
struct Rate {
    /// The events per timeout. During the first phase, their sum.
    expected: f64,
    /// The events beyond their permitted rate, as in a leaky bucket, and the time of the last one.
    excess: f64,
    last_at: Instant,
}

/// Why the calls of a queue wait.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Slots,
    /// The length of a line has started an automatic limit, or the calls have reached the limit of the server.
    #[default]
    Growth,
    /// Timeouts have started an automatic limit. A batch job that meets a slow database has this cause.
    Timeouts,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Losing,
    Shedding { until: Instant },
    Paused { len_max: usize },
}

/// The losses count for calls with up to this multiple of their timeout. A call with more time can still be served.
const TIMEOUT_RATIO_MAX: u32 = 2;

/// An overload ends after this share of the timeout without a loss. Random arrivals leave shorter gaps.
const CALM_SHARE: f64 = 0.1;

/// The call times that this calm has at least, because long calls are lost only now and then.
const CALM_CALL_TIMES: u32 = 32;

/// The call times between two pauses at least. Each pause makes some calls slow.
const SHEDDING_CALL_TIMES: u32 = 32;

/// With fewer call times per timeout, a trial costs a batch job at slots as many calls as it loses in several timeouts.
const CHEAP_TRIAL_CALL_TIMES: u32 = 32;

/// The timeouts before the first trial if timeouts have started the limit, as they do for a batch job at a slow database.
const BACKOFF_AFTER_TIMEOUTS: u32 = 4;

/// The timeouts for which an overload outlasts a failed trial. The calls of the job are new then, so its next loss takes one.
const TIMEOUTS_AFTER_TRIAL: u32 = 2;

/// The longest short wait under an automatic limit, as a share of the timeout. A longer one would hide a batch job.
const SHORT_WAIT_SHARE: f64 = 0.1;

/// The shortest one. Delays up to this time are normal on a busy machine.
const SHORT_WAIT_MIN: Duration = Duration::from_millis(10);

/// The short waits, and thus the early rejections, that one lost call can have with its retries.
const SHORT_WAITS_MAX: u32 = 4;

/// The early rejections per started call that the short wait causes by chance, even without an overload.
const CHANCE_REJECTIONS: f64 = 0.25;

/// A call is new until it has waited for this share of the timeout. Older ones are a backlog, which is rejected faster than it was made.
const NEW_CALL_SHARE: f64 = 0.1;

/// The lowest factor by which early rejections must multiply the losses to show a batch job. The load itself varies by less.
const MULTIPLICATION_MIN: f64 = 2.0;

/// A pause ends when the queue exceeds this multiple of its length, plus [`PAUSE_CALLS`]. That of a batch job stays shorter.
const PAUSE_GROWTH: usize = 2;

/// The calls by which a short queue varies by chance.
const PAUSE_CALLS: usize = 8;

/// A flow is compared with at least this share of all starts. Smaller flows vary too much, because their callers send more or fewer calls.
const FLOW_SHARE_MIN: f64 = 0.5;

/// Events exceed their rate if they are ahead of it by this share of the timeout, plus [`RATE_SLACK_EVENTS`]. Arrivals even out in that time.
const RATE_SLACK_SHARE: f64 = 0.1;

/// The events by which a low rate varies by chance.
const RATE_SLACK_EVENTS: f64 = 8.0;

/// The most timeouts between two trials. A real overload can follow a batch job without a gap, and its calls are slow until the next trial.
const BACKOFF_MAX: u32 = 8;

/// The rise of the started calls that ends an overload. A smaller one occurs when other workers or methods take less of a shared pool.
const RECOVERY_RATIO: f64 = 1.5;

/// The most timeouts with early rejections in a row. A lower value costs useful work: until the early rejections start again, calls
/// start late, and some of them time out.
const SHEDDING_MAX: u32 = 32;

impl Overload {
    pub(super) fn new(now: Instant, timeout: Duration, call_time: Duration, cause: Cause) -> Self {
        let backoff = match cause {
            Cause::Slots if call_time * CHEAP_TRIAL_CALL_TIMES > timeout => BACKOFF_MAX,
            Cause::Timeouts => BACKOFF_AFTER_TIMEOUTS,
            Cause::Slots | Cause::Growth => 1,
        };

        Self {
            timeout,
            cause,
            started_at: now,
            ends_at: now,
            rejections: Rate::new(now),
            starts: Rate::new(now),
            backoff,
            phase: Phase::Losing,
        }
    }

    /// Returns whether the losses show anything about calls with this timeout.
    pub(super) fn applies_to(&self, timeout: Duration) -> bool {
        timeout / TIMEOUT_RATIO_MAX <= self.timeout
    }

    fn is_lasting(&self) -> bool {
        self.phase != Phase::Losing
    }

    /// Returns whether a call is rejected early. The calls from before the shedding keep their time, because it can end at once.
    pub(super) fn sheds(&self, waits_since: Instant, timeout: Duration) -> bool {
        self.is_shedding() && self.applies_to(timeout) && waits_since >= self.started_at
    }

    /// Returns the wait after which a call is rejected early.
    ///
    /// Slots would be idle with less than a call time. Under an automatic limit, the line in the handlers prevents that.
    pub(super) fn short_wait(&self, call_time: Duration) -> Duration {
        let wait = if self.cause == Cause::Slots {
            call_time
        } else {
            call_time.min(self.timeout.mul_f64(SHORT_WAIT_SHARE))
        };
        wait.max(SHORT_WAIT_MIN)
    }

    pub(super) fn is_over(&self, now: Instant) -> bool {
        let has_shed_long = self.is_lasting() && now > self.started_at + SHEDDING_MAX * self.timeout;
        now > self.ends_at || has_shed_long
    }

    /// Records the start of a waiting call. Returns whether the overload is over. `flow` is `None` unless its flow has lost a call.
    pub(super) fn handle_started(
        &mut self,
        now: Instant,
        call_time: Duration,
        mut flow: Option<&mut Starts>,
    ) -> bool {
        flow.iter_mut().for_each(|flow| flow.count = flow.count.saturating_add(1));

        if !self.is_lasting() {
            self.rejections.expected += CHANCE_REJECTIONS;
            self.starts.expected += 1.0;
            return false;
        }

        let expected_min = self.starts.expected * FLOW_SHARE_MIN;
        let flow_rate = flow.and_then(|flow| flow.rate(now, self.timeout, expected_min));

        // The calls of one call time can start together, as those of a batcher do.
        let together = self.starts.expected * call_time.div_duration_f64(self.timeout);
        let has_risen = |rate: &mut Rate| rate.add(now, self.timeout, RECOVERY_RATIO) > together;

        has_risen(&mut self.starts) || flow_rate.is_some_and(has_risen)
    }

    /// Records a call that has waited for as long as it could, or has found no place in the queue.
    ///
    /// `flow_fits` is true if the other calls of its flow can start in time. The losses of a surge go on for a timeout after its end.
    pub(super) fn handle_lost(&mut self, now: Instant, call_time: Duration, flow_fits: bool) {
        if !self.is_lasting() {
            self.rejections.expected += f64::from(SHORT_WAITS_MAX);
        }

        let timeouts = now.saturating_duration_since(self.started_at).div_duration_f64(self.timeout);
        match self.phase {
            Phase::Losing if timeouts >= f64::from(self.backoff) && !flow_fits => {
                self.rejections.expected /= timeouts;
                self.starts.expected /= timeouts;
                self.started_at = now;
                self.shed(now, call_time);
            }
            Phase::Paused { .. } => self.shed(now, call_time),
            _ => {}
        }
        self.extend(now, call_time);
    }

    /// Records an early rejection, and ends the trial if those of new calls show a batch job.
    pub(super) fn handle_rejected_early(&mut self, now: Instant, waited: Duration, call_time: Duration) {
        let retries_time = self.short_wait(call_time) * SHORT_WAITS_MAX;
        let is_new = waited < self.timeout.mul_f64(NEW_CALL_SHARE).max(retries_time);

        // The first worker that sheds also gets the excess of the others. A batch job multiplies its losses by the ratio of the long and
        // the short wait, so the square root of that ratio separates the two.
        let per_loss = self.timeout.div_duration_f64(retries_time).sqrt().max(MULTIPLICATION_MIN);

        if is_new && self.rejections.add(now, self.timeout, per_loss / f64::from(SHORT_WAITS_MAX)) > 0.0 {
            let ends_at = now + TIMEOUTS_AFTER_TRIAL * self.timeout;
            let backoff = BACKOFF_MAX.min(2 * self.backoff);
            *self = Self { backoff, ends_at, ..Self::new(now, self.timeout, call_time, self.cause) };
        }
        self.extend(now, call_time);
    }

    /// Starts or ends a pause if that is due. `len` is the number of waiting calls.
    pub(super) fn review(&mut self, now: Instant, len: usize, call_time: Duration) {
        match self.phase {
            Phase::Shedding { until } if now >= until => {
                self.phase = Phase::Paused { len_max: PAUSE_GROWTH * len + PAUSE_CALLS };

                // The queue of a slight overload needs time to grow.
                self.ends_at = self.ends_at.max(now + self.timeout);
            }
            Phase::Paused { len_max } if len > len_max => self.shed(now, call_time),
            _ => {}
        }
    }

    pub(super) fn is_shedding(&self) -> bool {
        matches!(self.phase, Phase::Shedding { .. })
    }

    fn shed(&mut self, now: Instant, call_time: Duration) {
        self.phase = Phase::Shedding { until: now + self.timeout.max(call_time * SHEDDING_CALL_TIMES) };
    }

    fn extend(&mut self, now: Instant, call_time: Duration) {
        let calm = self.timeout.mul_f64(CALM_SHARE).max(call_time * CALM_CALL_TIMES);

        // A batch job that starts its calls at once loses them in waves, about one timeout apart.
        self.ends_at = if self.is_lasting() {
            now + calm
        } else {
            self.ends_at.max(now + calm.min(half_of(self.timeout)))
        };
    }
}

impl Starts {
    pub(super) fn new(now: Instant) -> Self {
        Self { since: now, count: 0, lowest_mean: f64::INFINITY, rate: Rate::new(now) }
    }

    /// Returns the time in which this number of calls would start. Returns `None` before the first start.
    pub(super) fn drain_time(&self, now: Instant, calls: usize) -> Option<Duration> {
        let time_per_call = now.saturating_duration_since(self.since).checked_div(self.count)?;
        time_per_call.checked_mul(calls as u32)
    }

    /// Returns the rate of the starts, with the lowest mean or `expected_min` as its expected value. Returns `None` in the first timeout.
    fn rate(&mut self, now: Instant, timeout: Duration, expected_min: f64) -> Option<&mut Rate> {
        let timeouts = now.saturating_duration_since(self.since).div_duration_f64(timeout);
        if timeouts < 1.0 {
            return None;
        }

        self.lowest_mean = self.lowest_mean.min(f64::from(self.count) / timeouts);
        self.rate.expected = self.lowest_mean.max(expected_min);
        Some(&mut self.rate)
    }
}

impl Rate {
    fn new(now: Instant) -> Self {
        Self { expected: 1.0, excess: 0.0, last_at: now }
    }

    /// Records an event. Returns the number of events beyond this multiple of their rate and beyond chance.
    fn add(&mut self, now: Instant, timeout: Duration, factor: f64) -> f64 {
        let timeouts = now.saturating_duration_since(self.last_at).div_duration_f64(timeout);
        self.excess = (self.excess - timeouts * factor * self.expected).max(0.0) + 1.0;
        self.last_at = now;

        self.excess - RATE_SLACK_SHARE * self.expected - RATE_SLACK_EVENTS
    }
}
