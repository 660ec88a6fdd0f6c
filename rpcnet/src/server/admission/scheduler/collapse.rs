//! Recognizes an overload that the curve has missed, by its end: calls wait in line until all of them time out.
//!
//! Long polls can also end with their deadline. Those of them that return do so at any time, and pass older calls. Calls of a steady
//! duration end in order too, but only those in a line have become both slower and more numerous.

use super::{
    curve::{EndedCall, Point, SLOWDOWN_MAX},
    times::Times,
};

#[derive(Debug, Default)]
pub(super) struct Collapse {
    /// The lowest usual time that the method has had.
    best: Option<Times>,
    /// The last call that has returned.
    last: Point,
    /// The durations and the mean concurrency of the calls that have returned, over several generations of calls.
    returned: Times,
    returned_concurrency: f64,
    /// The number of consecutive calls that have returned after most of the calls before them.
    calls_in_order: u32,
    /// The number of consecutive timeouts.
    timeouts: usize,
    /// The concurrency up to which recent calls have passed most of the calls before them.
    passing_concurrency: f64,
    /// The number of further calls that must return before the removal of a limit counts as right, and their duration at that time.
    calls_after_limit: usize,
    seconds_after_limit: f64,
}

/// The line of calls just before a collapse.
#[derive(Debug, Clone, Copy)]
pub(super) struct Line {
    pub(super) usual: Times,
    /// In calls per second.
    pub(super) throughput: f64,
}

impl Collapse {
    /// The number of consecutive calls that show an order.
    const CALLS_MIN: u32 = 4;
    const TIMEOUTS_MIN: usize = 4;
    /// The number of consecutive timeouts that make up for weaker evidence of a line, if they also include all running calls.
    const TOTAL_TIMEOUTS_MIN: usize = 16;
    /// The number of returned calls up to which a method is new.
    const NEW_CALLS: f64 = 32.0;
    /// The highest usual time that is assumed, as a share of the timeout. The first calls of a method can have waited too.
    const USUAL_MAX: f64 = 0.2;
    /// The factor by which the last call of a line exceeds the mean of the returned ones.
    const GROWTH_MIN: f64 = 1.2;
    /// The number of calls by which a short line varies by chance.
    const CHANCE_CALLS: f64 = 2.0;

    /// Returns whether this call can be a long poll without an event. Those are slow and in order, as if they had waited in line.
    #[inline]
    pub(super) fn may_be_poll(&self, call: EndedCall) -> bool {
        call.has_timed_out && (call.concurrency as f64) < 3.0 * self.passing_concurrency
    }

    /// Records that a test has found a limit useless, and that this many calls can run now. The test can have been wrong.
    pub(super) fn handle_limit_removed(&mut self, calls: usize, usual: Times) {
        (self.calls_after_limit, self.seconds_after_limit) = (4 * calls.max(32), usual.mean);
    }

    /// Returns the line if the method has collapsed.
    #[inline]
    pub(super) fn handle_ended(&mut self, call: EndedCall, usual: Option<Times>) -> Option<Line> {
        if let Some(usual) = usual.filter(|usual| self.best.is_none_or(|best| usual.mean < best.mean)) {
            self.best = Some(usual);
        }
        if call.has_timed_out {
            return self.handle_timed_out(call);
        }

        let is_in_order = call.is_in_order();
        self.calls_in_order = if is_in_order { self.calls_in_order.saturating_add(1) } else { 0 };
        if !is_in_order {
            self.passing_concurrency = (0.98 * self.passing_concurrency).max(call.concurrency as f64);
        }
        self.timeouts = 0;
        self.calls_after_limit = self.calls_after_limit.saturating_sub(1);
        self.last = Point { concurrency: call.concurrency as f64, seconds: call.seconds };

        let share = self.returned.add(call.seconds, 64.0 + 2.0 * self.last.concurrency);
        self.returned_concurrency += (self.last.concurrency - self.returned_concurrency) * share;
        None
    }

    #[cold]
    fn handle_timed_out(&mut self, call: EndedCall) -> Option<Line> {
        self.timeouts = self.timeouts.saturating_add(1);

        let best = self.best.filter(|best| self.has_collapsed(call, *best))?;
        let usual = best.scaled_to(best.mean.min(Self::USUAL_MAX * call.seconds));
        let line = Line { usual, throughput: self.last.throughput() };

        *self = Self { best: Some(best), ..Self::default() };
        Some(line)
    }

    fn has_collapsed(&self, call: EndedCall, best: Times) -> bool {
        let was_in_line = self.calls_in_order >= Self::CALLS_MIN
            && (0.5 * call.seconds..=1.1 * call.seconds).contains(&self.last.seconds);
        if !was_in_line || self.timeouts < Self::TIMEOUTS_MIN.max(call.concurrency / 8) {
            return false;
        }

        // A short timeout shows nothing about the method. But the usual time of a new method, or after a limit, can include a wait.
        let is_total = self.timeouts >= Self::TOTAL_TIMEOUTS_MIN.max(call.concurrency);
        let is_new = self.returned.count < Self::NEW_CALLS;
        let is_timeout_long = SLOWDOWN_MAX * best.mean < call.seconds;
        let has_slowed_after_limit =
            self.calls_after_limit > 0 && self.last.seconds > Self::GROWTH_MIN * self.seconds_after_limit;

        is_total && has_slowed_after_limit || self.has_line_grown() && (is_timeout_long || is_total && is_new)
    }

    /// Returns whether the last call that has returned was at the end of a growing line.
    fn has_line_grown(&self) -> bool {
        let Point { concurrency, seconds } = self.last;

        // The last long polls to return are in order too, but calls have passed each other at their concurrency.
        concurrency > (1.5 * self.passing_concurrency).max(2.0)
            && concurrency + Self::CHANCE_CALLS > Self::GROWTH_MIN * self.returned_concurrency
            && seconds > Self::GROWTH_MIN * self.returned.mean
    }
}
