//! The summary line, and the reasons for which a run counts as failed.

use std::{fmt, time::Duration};

use crate::{measure::Counts, overload::OverloadCounts};

/// The results of the run.
#[derive(Debug, Clone)]
pub(crate) struct Summary {
    pub(crate) counts: Counts,
    pub(crate) killed_worker: String,
    /// The gateway's calls to the worker that were in flight at the kill.
    pub(crate) in_flight_at_kill: u32,
    /// The maximum latency of the calls in flight at the kill, or started within a second after it.
    pub(crate) rerouted: Option<Duration>,
    /// The time from the kill to the event `NodeSuspected`.
    pub(crate) suspected: Option<Duration>,
    /// The time from the kill to the event `NodeFailed`.
    pub(crate) failed_event: Option<Duration>,
    /// The time from the restart to the first response of the worker.
    pub(crate) rejoined: Option<Duration>,
    pub(crate) broken_worker: String,
    /// The time from the repair of the broken worker until the end of its ejection.
    pub(crate) recovered: Option<Duration>,
    pub(crate) overload: OverloadCounts,
    /// The error messages of workers that exited unexpectedly.
    pub(crate) unexpected_exits: Vec<String>,
}

impl Summary {
    /// Returns the reasons for which the run counts as failed. Empty if it succeeded.
    pub(crate) fn failures(&self) -> Vec<String> {
        let Counts { failed, wrong, .. } = self.counts;
        let killed = &self.killed_worker;
        let failures = [
            (self.counts.ok == 0, "no call succeeded".to_owned()),
            (failed > 0, format!("{failed} calls failed")),
            (wrong > 0, format!("{wrong} responses were incorrect")),
            (self.in_flight_at_kill == 0, format!("{killed} had no call in flight when it was killed")),
            (self.failed_event.is_none(), format!("the gateway did not detect the failure of {killed}")),
            (self.rejoined.is_none(), format!("{killed} did not serve calls after its restart")),
            (
                self.recovered.is_none(),
                format!("{} was not ejected, or did not return after its repair", self.broken_worker),
            ),
            (self.overload.rejected == 0, "no call was rejected during the overload".to_owned()),
            (self.overload.urgent_failed > 0, "urgent calls failed during the overload".to_owned()),
        ];
        let failures = failures.into_iter().filter_map(|(applies, failure)| applies.then_some(failure));
        failures.chain(self.unexpected_exits.iter().cloned()).collect()
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { ok, failed, wrong, .. } = self.counts;
        write!(f, "summary: calls={} ok={ok} failed={failed} wrong={wrong}", self.counts.calls())?;
        write!(f, " killed={} in_flight_at_kill={}", self.killed_worker, self.in_flight_at_kill)?;
        write!(f, " rerouted_ms={} suspected_ms={}", Millis(self.rerouted), Millis(self.suspected))?;
        write!(f, " failed_event_ms={} rejoined_ms={}", Millis(self.failed_event), Millis(self.rejoined))?;
        write!(f, " broken={} broken_errors={}", self.broken_worker, self.counts.broken_errors)?;
        write!(f, " recovered_ms={}", Millis(self.recovered))
    }
}

/// Formats milliseconds, rounded up, or `none`.
struct Millis(Option<Duration>);

impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(duration) => write!(f, "{}", duration.as_micros().div_ceil(1000)),
            None => f.write_str("none"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_summary() -> Summary {
        Summary {
            counts: Counts { ok: 9000, broken_errors: 5, ..Counts::default() },
            killed_worker: "worker-2".into(),
            in_flight_at_kill: 3,
            rerouted: Some(Duration::from_micros(14_001)),
            suspected: Some(Duration::from_millis(900)),
            failed_event: Some(Duration::from_millis(5000)),
            rejoined: Some(Duration::from_millis(800)),
            broken_worker: "worker-3".into(),
            recovered: Some(Duration::from_millis(1500)),
            overload: OverloadCounts { served: 600, rejected: 1200, ..OverloadCounts::default() },
            unexpected_exits: Vec::new(),
        }
    }

    #[test]
    fn the_summary_line_contains_all_results() {
        assert_eq!(
            sample_summary().to_string(),
            "summary: calls=9000 ok=9000 failed=0 wrong=0 killed=worker-2 in_flight_at_kill=3 rerouted_ms=15 \
             suspected_ms=900 failed_event_ms=5000 rejoined_ms=800 broken=worker-3 broken_errors=5 recovered_ms=1500"
        );
        assert_eq!(sample_summary().failures(), [""; 0]);
    }

    #[test]
    fn missing_events_are_failures() {
        let mut summary = sample_summary();
        summary.counts = Counts { ok: 1, failed: 2, wrong: 3, ..Counts::default() };
        summary.unexpected_exits.push("worker-3 exited unexpectedly".into());
        (summary.in_flight_at_kill, summary.failed_event, summary.rejoined) = (0, None, None);
        summary.recovered = None;
        summary.overload = OverloadCounts { urgent_failed: 1, ..OverloadCounts::default() };
        assert!(summary.to_string().contains("calls=6 ok=1 failed=2 wrong=3"));
        assert!(summary.to_string().contains("failed_event_ms=none rejoined_ms=none"));
        assert_eq!(summary.failures().len(), 9);
    }
}
