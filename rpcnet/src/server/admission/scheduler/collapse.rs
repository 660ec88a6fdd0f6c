//! Recognizes an overload that the curve has missed, by its end: calls wait in line until all of them time out.
//!
//! Long polls can also end with their deadline. The few of them that return do so out of order.

use super::{
    curve::{EndedCall, Point},
    times::Times,
};

#[derive(Debug, Default)]
pub(super) struct Collapse {
    /// The lowest usual time that the method has had.
    pub(super) best: Option<Times>,
    /// The last call that has returned, if it and several before it ended in the order of their start.
    pub(super) last_in_order: Option<Point>,
    calls_in_order: u32,
    last_seconds: f64,
    timeouts: u32,
}

impl Collapse {
    /// The number of consecutive calls that show an order, and of consecutive timeouts that show a collapse.
    const CALLS_MIN: u32 = 4;

    /// Returns true if the method has collapsed.
    #[inline]
    pub(super) fn handle_ended(&mut self, call: EndedCall, usual: Option<Times>) -> bool {
        if let Some(usual) = usual.filter(|usual| self.best.is_none_or(|best| usual.mean < best.mean)) {
            self.best = Some(usual);
        }

        if !call.has_timed_out {
            let point = Point { concurrency: call.concurrency as f64, seconds: call.seconds };
            let last_seconds = std::mem::replace(&mut self.last_seconds, call.seconds);
            let is_next = call.ended_meanwhile.abs_diff(call.concurrency) <= 2 + call.concurrency / 6
                && call.seconds > 0.7 * last_seconds;
            self.calls_in_order = if is_next { self.calls_in_order.saturating_add(1) } else { 0 };
            self.last_in_order =
                (self.calls_in_order >= Self::CALLS_MIN && call.concurrency > 4).then_some(point);
            self.timeouts = 0;
            return false;
        }

        self.timeouts = self.timeouts.saturating_add(1);
        self.timeouts as usize >= (Self::CALLS_MIN as usize).max(call.concurrency / 8)
            && self.best.is_some_and(|best| 2.5 * best.mean < call.seconds)
            && self
                .last_in_order
                .is_some_and(|last| (0.5 * call.seconds..=1.1 * call.seconds).contains(&last.seconds))
    }
}
