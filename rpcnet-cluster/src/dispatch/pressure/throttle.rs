//! Client-side throttling: stops sending calls that workers would probably reject.

use std::time::{Duration, Instant};

use rpcnet::Priority;

use crate::base::SlidingWindow;

/// Counts the attempts of the last 10 s, and how many of them were not rejected as overloaded.
///
/// Workers also spend time on calls that they reject. If they reject most attempts of a method, the client fails some of its
/// calls itself. The probability is `(requests − 2·accepts) / (requests + 1)`, between 0 and 80 %: nothing is throttled
/// while workers accept half of the attempts, and one call in five is always sent to find out whether the overload is over.
///
/// Only flows that workers have just rejected are throttled. A flood then affects neither higher priorities nor other origins, and the
/// throttle ends with the overload.
///
/// Source: "Site Reliability Engineering", chapter 21, "Client-Side Throttling",
/// <https://sre.google/sre-book/handling-overload/>. It uses a window of two minutes; 10 s let the client recover sooner.
#[derive(Debug)]
pub(crate) struct Throttle {
    seconds: SlidingWindow<RequestCounts, { Throttle::SECONDS }, 1>,
    /// The flows that were rejected last, and when. The newest is the first.
    rejected: Vec<(Flow, Instant)>,
}

/// The priority and the origin of a call.
pub(crate) type Flow = (Priority, u32);

#[derive(Debug, Clone, Copy, Default)]
struct RequestCounts {
    requests: u32,
    accepts: u32,
}

impl Throttle {
    const SECONDS: usize = 10;
    /// The client sends up to twice as many attempts as workers accept, so that workers still see the demand.
    const MULTIPLIER: f64 = 2.0;
    const REJECT_PROBABILITY_MAX: f64 = 0.8;
    /// Methods with fewer attempts per second are not throttled, because they cause little load.
    const REQUESTS_PER_SECOND_MIN: f64 = 5.0;

    const REJECTED_FLOWS_MAX: usize = 64;
    /// The time after its last rejection for which a flow is throttled.
    const FLOW_DURATION: Duration = Duration::from_secs(1);

    pub(crate) fn new(now: Instant) -> Self {
        Self { seconds: SlidingWindow::new(now), rejected: Vec::new() }
    }

    /// Returns the probability with which a call is rejected now.
    pub(crate) fn reject_probability(&mut self, now: Instant) -> f64 {
        let seconds = self.seconds.slots(now);
        let sum = |count: fn(&RequestCounts) -> u32| {
            seconds.iter().map(|second| u64::from(count(second))).sum::<u64>() as f64
        };
        let requests = sum(|second| second.requests);
        let accepts = sum(|second| second.accepts);

        if requests < Self::REQUESTS_PER_SECOND_MIN * Self::SECONDS as f64 {
            return 0.0;
        }
        ((requests - Self::MULTIPLIER * accepts) / (requests + 1.0)).clamp(0.0, Self::REJECT_PROBABILITY_MAX)
    }

    /// Returns whether a new call can be sent. `random` is in `0.0..1.0`.
    pub(crate) fn admits(&mut self, now: Instant, random: f64, flow: impl FnOnce() -> Flow) -> bool {
        self.rejected.is_empty() || random >= self.reject_probability(now) || !self.was_rejected(now, flow())
    }

    /// Records a call that has failed without an attempt.
    pub(crate) fn handle_throttled(&mut self, now: Instant) {
        self.handle_ended(now, true);
    }

    /// Returns whether workers have just rejected any flow. A hedge would then only add load.
    pub(crate) fn has_rejections(&self, now: Instant) -> bool {
        self.rejected.first().is_some_and(|(flow, _)| self.was_rejected(now, *flow))
    }

    fn was_rejected(&self, now: Instant, flow: Flow) -> bool {
        self.rejected.iter().any(|(other, at)| *other == flow && now < *at + Self::FLOW_DURATION)
    }

    /// Records the flow of an attempt that a worker has rejected as overloaded.
    pub(crate) fn handle_rejected(&mut self, now: Instant, flow: Flow) {
        self.rejected.retain(|(other, _)| *other != flow);
        self.rejected.truncate(Self::REJECTED_FLOWS_MAX - 1);
        self.rejected.insert(0, (flow, now));
    }

    /// Records an attempt that reached a worker. `rejected` is true if the worker was overloaded.
    pub(crate) fn handle_ended(&mut self, now: Instant, rejected: bool) {
        let second = self.seconds.current(now);
        second.requests = second.requests.saturating_add(1);
        second.accepts = second.accepts.saturating_add(u32::from(!rejected));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    /// Creates a throttle that has recorded `requests` attempts, of which `accepts` were accepted.
    fn throttle_after(now: Instant, requests: u32, accepts: u32) -> Throttle {
        let mut throttle = Throttle::new(now);
        (0..requests).for_each(|number| throttle.handle_ended(now, number >= accepts));
        throttle
    }

    #[test]
    fn calls_are_throttled_when_workers_reject_more_than_half_and_one_in_five_is_always_sent() {
        let now = Instant::now();
        for (requests, accepts, expected) in
            [(100, 100, 0.0), (100, 50, 0.0), (99, 40, 0.19), (99, 0, 0.8), (49, 0, 0.0)]
        {
            let probability = throttle_after(now, requests, accepts).reject_probability(now);
            assert!((probability - expected).abs() < 1e-9, "{accepts} of {requests}: {probability}");
        }
    }

    #[test]
    fn only_a_flow_that_was_rejected_within_the_last_second_is_throttled() {
        let (now, flood) = (Instant::now(), (Priority::Normal, 7));
        let mut throttle = throttle_after(now, 1_000, 0);
        throttle.handle_rejected(now, flood);

        assert!(!throttle.admits(now, 0.5, || flood));
        assert!(throttle.admits(now, 0.5, || (Priority::High, 7)), "a higher priority");
        assert!(throttle.admits(now, 0.5, || (Priority::Normal, 8)), "another origin");
        assert!(throttle.admits(now + Duration::from_secs(1), 0.5, || flood));
    }

    #[test]
    fn attempts_expire_after_ten_seconds() {
        let now = Instant::now();
        let mut throttle = throttle_after(now, 1_000, 0);
        let just_before = now + Duration::from_millis(9_999);
        assert!(throttle.reject_probability(just_before) > 0.7);
        assert_eq!(throttle.reject_probability(now + Duration::from_secs(10)), 0.0);
    }

    proptest! {
        #[test]
        fn one_in_five_is_sent_and_all_are_sent_while_half_are_accepted(
            attempts in prop::collection::vec((0..30_u64, any::<bool>(), 0.0..1.0_f64), 1..500),
        ) {
            let (mut now, mut throttle) = (Instant::now(), Throttle::new(Instant::now()));
            for (millis, rejected, random) in attempts {
                now += Duration::from_millis(millis);
                let probability = throttle.reject_probability(now);
                prop_assert!((0.0..=0.8).contains(&probability));
                prop_assert!(random < 0.8 || throttle.admits(now, random, Flow::default));
                if throttle.admits(now, random, Flow::default) {
                    throttle.handle_ended(now, rejected);
                    throttle.handle_rejected(now, Flow::default());
                } else {
                    throttle.handle_throttled(now);
                }
            }
            let mut healthy = Throttle::new(now);
            healthy.handle_rejected(now, Flow::default());
            for number in 0..200 {
                healthy.handle_ended(now, number % 2 == 1);
                prop_assert!(healthy.admits(now, 0.02, Flow::default), "half of the attempts were accepted");
            }
        }
    }
}
