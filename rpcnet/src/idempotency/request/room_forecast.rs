//! Finds out from the recent calls that the records will not fit into their limits. Pure: the time is an argument.

use std::time::{Duration, Instant};

use crate::idempotency::values::{KeyedCallStats, Room, Usage};

/// The rate is measured over one or two of these periods.
const RATE_PERIOD: Duration = Duration::from_secs(10);

/// The fill from which a rate that is too high is a shortage. Below it, that rate can be a burst that fits.
const FORECAST_FILL_MIN: f64 = 0.75;

/// The factor by which an advised limit exceeds the measured need.
const HEADROOM: f64 = 1.25;

/// The minimum time between two reports of one limit.
const REPORT_INTERVAL: Duration = Duration::from_secs(300);

/// A limit that is too low.
#[derive(Debug, PartialEq)]
pub(super) struct Shortage {
    pub(super) setting: &'static str,
    pub(super) limit: usize,
    pub(super) needed: u64,
    pub(super) per_second: u64,
}

#[derive(Debug, Default)]
pub(super) struct RoomForecast {
    entries: LimitForecast,
    bytes: LimitForecast,
}

#[derive(Debug, Default)]
struct LimitForecast {
    /// An older and a newer value of `Usage::added`.
    samples: Option<[(Instant, u64); 2]>,
    reported_at: Option<Instant>,
}

impl RoomForecast {
    /// Returns the shortages of records and of bytes that are due to be reported.
    pub(super) fn handle_stats(&mut self, now: Instant, stats: &KeyedCallStats) -> [Option<Shortage>; 2] {
        let Some(room) = stats.room.filter(|_| !stats.has_expired_records()) else { return [None, None] };
        let Room { limits, entries, bytes } = room;
        [
            self.entries.handle_usage(
                now,
                ("entries_max", limits.entries_max),
                limits.window,
                entries,
                room.entries_fill(),
            ),
            self.bytes.handle_usage(
                now,
                ("bytes_max", limits.bytes_max),
                limits.window,
                bytes,
                room.bytes_fill(),
            ),
        ]
    }
}

impl LimitForecast {
    fn handle_usage(
        &mut self,
        now: Instant,
        (setting, limit): (&'static str, usize),
        window: Duration,
        usage: Usage,
        fill: f64,
    ) -> Option<Shortage> {
        let (since, added_before) = self.add_sample(now, usage.added);
        if fill < FORECAST_FILL_MIN || self.reported_at.is_some_and(|at| now < at + REPORT_INTERVAL) {
            return None;
        }

        let seconds = now.saturating_duration_since(since).as_secs_f64().max(1.0);
        let rate = usage.added.saturating_sub(added_before) as f64 / seconds;
        let growth = (rate * window.as_secs_f64() / usage.total.max(1) as f64).max(1.0);
        if fill < Room::ALMOST_FULL && fill * growth <= 1.0 {
            return None;
        }

        self.reported_at = Some(now);
        let needed = (limit as f64 * fill * growth * HEADROOM).round() as u64;
        Some(Shortage { setting, limit, needed, per_second: rate.round() as u64 })
    }

    /// Returns the start of the measurement. A pause without samples does not count.
    fn add_sample(&mut self, now: Instant, added: u64) -> (Instant, u64) {
        let samples = match self.samples {
            Some(samples @ [_, (at, _)]) if now < at + RATE_PERIOD => samples,
            Some([_, newer @ (at, _)]) if now < at + 2 * RATE_PERIOD => [newer, (now, added)],
            _ => [(now, added); 2],
        };
        self.samples.insert(samples)[0]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::idempotency::values::CacheLimits;

    /// Returns the first shortage with its second, for one caller with these calls per second.
    fn first_shortage(response_bytes: u64, rate: impl Fn(u64) -> u64) -> Option<(u64, &'static str, u64)> {
        let (mut forecast, start) = (RoomForecast::default(), Instant::now());

        (0..900_u64).find_map(|second| {
            let total: u64 = (second.saturating_sub(300)..second).map(&rate).sum();
            let added: u64 = (0..second).map(&rate).sum();
            let usage =
                |size| Usage { total: total * size, of_largest_caller: total * size, added: added * size };
            let room =
                Room { limits: CacheLimits::default(), entries: usage(1), bytes: usage(response_bytes) };

            let stats = KeyedCallStats::with_room(room, Duration::MAX, None);
            let [entries, bytes] = forecast.handle_stats(start + Duration::from_secs(second), &stats);
            entries.or(bytes).map(|shortage| (second, shortage.setting, shortage.needed))
        })
    }

    #[test]
    fn a_rate_or_a_burst_that_fits_is_no_shortage() {
        assert_eq!(first_shortage(2048, |_| 100), None);
        assert_eq!(first_shortage(10, |_| 2_400), None);
        assert_eq!(first_shortage(10, |second| if second < 50 { 10_000 } else { 10 }), None);
    }

    #[test]
    fn a_rate_that_does_not_fit_is_reported_early_with_its_need() {
        assert_eq!(first_shortage(10, |_| 4_000), Some((150, "entries_max", 1_875_000)));
        assert_eq!(first_shortage(2000, |_| 200), Some((126, "bytes_max", 150_000_000)));
    }

    #[test]
    fn the_need_follows_a_rise_of_the_rate() {
        let rate = |second| if second < 400 { 1_000 } else { 4_000 };
        assert_eq!(first_shortage(10, rate), Some((500, "entries_max", 1_875_000)));
    }
}
