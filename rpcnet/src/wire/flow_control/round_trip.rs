//! Measures the round trip of a connection.

use std::time::{Duration, Instant};

/// The shortest round trip that a connection has had.
///
/// Later samples include the time that a pong waits behind items. With their average, a larger window would cause a longer round
/// trip, and that a larger window. If the route becomes slower, the windows of the connection stay smaller than they could be.
#[derive(Debug, Default)]
pub(crate) struct RoundTrip {
    shortest_micros: Option<u32>,
    /// Boxed, because an idle connection has none.
    probe: Option<Box<Probe>>,
}

/// A ping without a reply.
#[derive(Debug)]
struct Probe {
    ping_number: u64,
    sent_at: Instant,
}

impl RoundTrip {
    #[inline]
    pub(crate) fn shortest(&self) -> Option<Duration> {
        self.shortest_micros.map(|micros| Duration::from_micros(micros.into()))
    }

    /// Records that the peer has reacted at `now` to data that was not sent before `sent_at`.
    pub(crate) fn record(&mut self, now: Instant, sent_at: Instant) {
        let sample = now.saturating_duration_since(sent_at);
        let micros = u32::try_from(sample.as_micros()).unwrap_or(u32::MAX);

        self.shortest_micros = Some(self.shortest_micros.map_or(micros, |shortest| shortest.min(micros)));
    }

    /// Returns whether a ping with this number has to be sent, and records it as sent.
    pub(crate) fn start_probe(&mut self, now: Instant, ping_number: u64) -> bool {
        let is_useful = self.probe.is_none() && self.shortest_micros != Some(0);
        if is_useful {
            self.probe = Some(Box::new(Probe { ping_number, sent_at: now }));
        }
        is_useful
    }

    /// Handles a pong, which also replies to all earlier pings.
    pub(crate) fn handle_pong(&mut self, now: Instant, number: u64) {
        if let Some(probe) = self.probe.take_if(|probe| probe.ping_number <= number) {
            self.record(now, probe.sent_at);
        }
    }
}
