//! The calls that a queue has lost, and how they shorten the waits of other calls.

use std::time::{Duration, Instant};

use super::{
    super::{
        Call, Gate, half_of,
        overload::{Cause, Overload},
    },
    flows::Flows,
    waiter::Waiter,
};

#[derive(Debug, Default)]
pub(super) struct Losses {
    pub(super) cause: Cause,
    overload: Option<Overload>,
    /// Whether calls were rejected early at the last review.
    was_shedding: bool,
    /// The share of lost calls among the last waiting ones, without early rejections. The average is about as long as the queue.
    share: f64,
}

/// The shortest margin, in mean deviations of the duration. It covers most calls that are slower than the mean.
const MARGIN_DEVIATIONS: u32 = 2;

/// The fewest calls in the share of losses, so that one loss in a short queue does not cause the whole margin.
const SHARE_CALLS_MIN: usize = 8;

impl Losses {
    pub(super) fn new(gate: Gate) -> Self {
        Self { cause: gate.slots().map_or(Cause::Growth, |_| Cause::Slots), ..Self::default() }
    }

    /// Returns the wait after which a call is rejected early, or `None` if it keeps its time.
    pub(super) fn short_wait(&self, flows: &Flows, waiter: &Waiter, call_time: Duration) -> Option<Duration> {
        let (overload, timeout) = self.overload.as_ref().zip(waiter.timeout())?;

        let is_shed = overload.sheds(waiter.waits_since(), timeout) && flows.has_lost(&waiter.call);
        is_shed.then(|| overload.short_wait(call_time))
    }

    /// A flow that is behind starts each call at the last moment. With only the mean time left, half of them would time out.
    ///
    /// The margin shortens the possible wait, so a batch job can lose calls because of it alone. Unless the durations vary much, it
    /// shortens the wait by half of the share of lost calls. Losses that have no other cause then halve in each timeout.
    pub(super) fn margin(&self, waiter: &Waiter, call_time: Duration, deviation: Duration) -> Duration {
        let wait_max = waiter.timeout().unwrap_or_default().saturating_sub(call_time);
        let margin_max = half_of(wait_max).min(call_time);

        half_of(wait_max).mul_f64(self.share).max(MARGIN_DEVIATIONS * deviation).min(margin_max)
    }

    /// Adds a call that has started or was lost to the share of losses. `len` is the number of waiting calls.
    pub(super) fn update_share(&mut self, is_lost: bool, len: usize) {
        self.share += (f64::from(is_lost) - self.share) / len.max(SHARE_CALLS_MIN) as f64;
    }

    pub(super) fn handle_turn(&mut self, now: Instant, flows: &mut Flows, call: &Call, call_time: Duration) {
        let starts = flows.take_turn(call);

        if self.overload.as_mut().is_some_and(|overload| overload.handle_started(now, call_time, starts)) {
            self.end_overload(flows);
        }
    }

    /// Records a lost call. Returns whether it counts towards the overload. `next_timeout` is the timeout of the next flow.
    pub(super) fn handle_lost(
        &mut self,
        now: Instant,
        waiter: &Waiter,
        call_time: Duration,
        next_timeout: Option<Duration>,
        flow_fits: bool,
    ) -> bool {
        let Some(timeout) = waiter.timeout() else { return false };

        // The losses of an impatient caller do not count for a patient one, once that has waited longer.
        if let Some(overload) =
            self.overload.as_ref().filter(|overload| !overload.applies_to(waiter.waited(now)))
        {
            // The patient call can have expired behind a higher priority. The overload of the calls that get turns then continues.
            if next_timeout.is_some_and(|next| overload.applies_to(next)) {
                return false;
            }
            self.overload = None;
        }

        let overload =
            self.overload.get_or_insert_with(|| Overload::new(now, timeout, call_time, self.cause));
        overload.handle_lost(now, call_time, flow_fits);
        true
    }

    pub(super) fn handle_rejected_early(&mut self, now: Instant, waiter: &Waiter, call_time: Duration) {
        if let Some(overload) = &mut self.overload {
            overload.handle_rejected_early(now, waiter.waited(now), call_time);
        }
    }

    /// Ends the overload or changes its phase, if that is due. Returns whether early rejections have started since the last review.
    pub(super) fn review(
        &mut self,
        now: Instant,
        flows: &mut Flows,
        len: usize,
        call_time: Duration,
    ) -> bool {
        if self.overload.as_ref().is_some_and(|overload| overload.is_over(now)) {
            self.end_overload(flows);
        }

        let Some(overload) = &mut self.overload else { return false };
        overload.review(now, len, call_time);

        let was_shedding = std::mem::replace(&mut self.was_shedding, overload.is_shedding());
        overload.is_shedding() && !was_shedding
    }

    fn end_overload(&mut self, flows: &mut Flows) {
        self.overload = None;
        flows.forget_losses();
    }
}
