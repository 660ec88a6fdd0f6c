//! Hedging: sends a slow call to a second worker as well, within a budget.

use std::time::{Duration, Instant};

use super::latency_histogram::LatencyHistogram;

/// When a call is also sent to a second worker: see [`ResilientClient::hedge`](crate::ResilientClient::hedge).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Hedge {
    /// Never sends a call to a second worker.
    Never,
    /// Sends the call to a second worker if the first one has not responded after this time (minimum: 1 ms).
    After(Duration),
    /// If the first worker has not responded within the 95th percentile of the method's recent response times. Methods marked
    /// with `#[rpc(hedge)]` use this by default.
    AtP95,
}

/// Decides when the calls of a method are hedged. Holds the hedging budget and the response times.
///
/// Hedging after the 95th percentile is from Dean and Barroso, "The Tail at Scale", CACM 56 (2013): it reduced the 99.9th
/// percentile of a read from 1800 to 74 ms with 2 % more requests. The budget is a token bucket like that of gRPC's proposal
/// A6. Without it, hedging would double the load whenever all workers become slow, which no hedge can improve.
#[derive(Debug)]
pub(crate) struct HedgeController {
    /// The balance of the budget. One hedge costs [`RESPONSES_PER_HEDGE`](Self::RESPONSES_PER_HEDGE).
    tokens: u32,
    latencies: Option<LatencyHistogram>,
}

impl HedgeController {
    /// The number of responses that pay for one hedge. This allows 5 % more calls, the share that is above a 95th
    /// percentile.
    const RESPONSES_PER_HEDGE: u32 = 20;
    /// The maximum balance in hedges. If all workers become slow at once, hedging stops after this number of useless hedges.
    const HEDGES_SAVED_MAX: u32 = 10;
    /// The minimum delay before a hedge. An earlier hedge would only react to delays within this process.
    const DELAY_MIN: Duration = Duration::from_millis(1);

    pub(crate) fn new() -> Self {
        let tokens = Self::HEDGES_SAVED_MAX * Self::RESPONSES_PER_HEDGE;
        Self { tokens, latencies: None }
    }

    /// Returns how long the first attempt of a call may take before it is hedged, or `None` if the call is not hedged.
    pub(crate) fn delay(&mut self, now: Instant, hedge: Hedge) -> Option<Duration> {
        let delay = match hedge {
            Hedge::After(delay) => delay,
            Hedge::AtP95 => self.latencies.as_mut()?.p95(now)?,
            _ => return None,
        };
        Some(delay.max(Self::DELAY_MIN))
    }

    /// Returns whether the budget allows another hedge.
    pub(crate) fn allows(&self) -> bool {
        self.tokens >= Self::RESPONSES_PER_HEDGE
    }

    /// Withdraws a hedge from the budget.
    pub(crate) fn handle_hedged(&mut self) {
        self.tokens = self.tokens.saturating_sub(Self::RESPONSES_PER_HEDGE);
    }

    /// Records the response time of an attempt of a hedgeable call.
    pub(crate) fn handle_responded(&mut self, now: Instant, hedge: Hedge, elapsed: Duration) {
        self.tokens = (self.tokens + 1).min(Self::HEDGES_SAVED_MAX * Self::RESPONSES_PER_HEDGE);
        self.record_latency(now, hedge, elapsed);
    }

    /// Records a response time, or the elapsed time of a first attempt that was cancelled because the hedge responded first.
    ///
    /// Without the latter, slow calls would be missing in the histogram and the delay would become shorter and shorter.
    pub(crate) fn record_latency(&mut self, now: Instant, hedge: Hedge, elapsed: Duration) {
        if hedge == Hedge::AtP95 {
            self.latencies.get_or_insert_with(|| LatencyHistogram::new(now)).record(now, elapsed);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn a_hedge_waits_for_the_configured_time_and_at_least_a_millisecond() {
        let (now, mut controller) = (Instant::now(), HedgeController::new());
        for (hedge, expected) in [
            (Hedge::Never, None),
            (Hedge::After(ms(30)), Some(ms(30))),
            (Hedge::After(Duration::ZERO), Some(ms(1))),
            (Hedge::AtP95, None),
        ] {
            assert_eq!(controller.delay(now, hedge), expected, "{hedge:?}");
        }
    }

    #[test]
    fn the_delay_is_the_p95_of_the_response_times() {
        let (now, mut controller) = (Instant::now(), HedgeController::new());
        let mut other = HedgeController::new();
        for _ in 0..100 {
            controller.handle_responded(now, Hedge::AtP95, ms(20));
            other.handle_responded(now, Hedge::After(ms(1)), ms(20));
        }
        let delay = controller.delay(now, Hedge::AtP95).expect("100 samples are enough");
        assert!(delay >= ms(20) && delay < ms(22), "{delay:?}");
        assert_eq!(other.delay(now, Hedge::AtP95), None, "response times are recorded only for `AtP95`");
    }

    #[test]
    fn cancelled_attempts_do_not_shorten_the_delay() {
        let (start, mut controller) = (Instant::now(), HedgeController::new());
        (0..1_000).for_each(|_| controller.handle_responded(start, Hedge::AtP95, ms(100)));
        for round in 0..60_u32 {
            let now = start + ms(500) * round;
            let delay = controller.delay(now, Hedge::AtP95).expect("1000 samples are enough");
            assert!(delay >= ms(100), "round {round}: {delay:?}");
            (0..19).for_each(|_| controller.handle_responded(now, Hedge::AtP95, ms(100)));
            // The slow twentieth call loses the race against its hedge, whose own response time is normal.
            controller.record_latency(now, Hedge::AtP95, delay + ms(100));
        }
    }

    proptest! {
        #[test]
        fn hedges_are_limited_to_a_twentieth_of_the_responses_plus_ten(events in prop::collection::vec(any::<bool>(), 1..2_000)) {
            let (now, mut controller) = (Instant::now(), HedgeController::new());
            let (mut responses, mut hedges) = (0_u32, 0_u32);
            for is_response in events {
                if is_response {
                    controller.handle_responded(now, Hedge::After(ms(5)), ms(1));
                    responses += 1;
                } else if controller.allows() {
                    controller.handle_hedged();
                    hedges += 1;
                }
                prop_assert!(hedges <= HedgeController::HEDGES_SAVED_MAX + responses / HedgeController::RESPONSES_PER_HEDGE);
            }
        }
    }
}
