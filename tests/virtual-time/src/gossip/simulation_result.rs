//! The result of a run, with a report for people and a summary line for programs.

use std::time::Duration;

use super::event_counts::EventCounts;
use super::invariants::Violation;
use super::protocol_core::ProtocolCore;
use super::scenarios::SimulationConfig;
use super::simulation::Simulation;
use super::time_series::to_csv;

/// The result of one run.
#[derive(Clone, Debug)]
pub struct SimulationResult {
    /// The name of the scenario.
    pub scenario: String,
    /// The number of nodes.
    pub node_count: usize,
    /// The seed.
    pub seed: u64,
    /// The time from the fault to the first suspicion of a faulty node.
    pub first_suspect: Option<Duration>,
    /// The time from the fault to the first report of a faulty node as failed.
    pub first_failed: Option<Duration>,
    /// The times from the fault until 50, 99 and 100 % of all pairs of observer and faulty node were detected.
    pub detection_quantiles: [Option<Duration>; 3],
    /// Reports of healthy nodes as failed, by healthy nodes.
    pub false_failures: u64,
    /// Reports of healthy nodes as failed, by faulty nodes.
    pub false_failures_by_faulty: u64,
    /// Suspicions of healthy nodes, by healthy nodes.
    pub false_suspicions: u64,
    /// All reports of nodes as failed.
    pub failures: u64,
    /// The number of nodes that other nodes saw as degraded, and how many of these had no fault.
    pub degraded_counts: (usize, usize),
    /// The traffic in the measured part of the scenario, in bytes per second per node, including headers.
    pub sent_bytes_per_node_second: Option<f64>,
    /// The traffic in the second with the most traffic: the mean of all nodes, and that of the busiest node.
    pub send_rate_peaks: (f64, u64),
    /// The time from the split until all expected nodes reported it. `None` if one did not, or none was expected.
    pub partition_detection_time: Option<Duration>,
    /// The time from the end of the split until all expected nodes reported that.
    pub partition_healing_time: Option<Duration>,
    /// Reports of a split while there was none.
    pub false_partitions: u64,
    /// Such reports while there were faults that cannot be distinguished from a split, such as several paused nodes.
    pub excused_partitions: u64,
    /// The number of seconds in which nodes on two sides of a split held the quorum, without the first ten of each split.
    pub two_majorities: u64,
    /// The number of reports of splits or changed sides, and of mass failures.
    pub partition_reports: (u64, u64),
    /// The conditions that the scenario waited for, and the time until each was met. `None` after a timeout.
    pub milestones: Vec<(&'static str, Option<Duration>)>,
    /// The hash of all events. Equal runs have equal hashes.
    pub trace_hash: u64,
    /// The counters of events and faults.
    pub counts: EventCounts,
    /// The first violations of invariants.
    pub violations: Vec<Violation>,
    /// The number of all violations.
    pub violations_total: u64,
    /// Whether a violation fails the run.
    pub invariants_required: bool,
    /// The maximum length of the event queue.
    pub queued_events_peak: usize,
    /// The virtual duration of the run.
    pub virtual_time: Duration,
    /// The measurements per second, as CSV.
    pub csv: String,
    /// The event log, if it was enabled.
    pub event_log: Vec<String>,
}

impl SimulationResult {
    pub(crate) fn from_simulation<C: ProtocolCore>(
        config: &SimulationConfig,
        simulation: &Simulation<C>,
    ) -> Self {
        let measurements = &simulation.measurements;
        let startup = measurements.milestones.first().and_then(|(_, duration)| *duration).unwrap_or_default();
        // Only the bootstrap scenario measures the traffic of the startup.
        let after_start = |second: &&super::time_series::SecondSample| {
            config.scenario == "bootstrap"
                || Duration::from_secs(second.second) > startup + Duration::from_secs(5)
        };
        let seconds: Vec<_> = simulation.time_series.iter().filter(after_start).collect();
        Self {
            scenario: config.scenario.clone(),
            node_count: simulation.script.node_count,
            seed: config.seed,
            first_suspect: measurements.first_suspect,
            first_failed: measurements.first_failed,
            detection_quantiles: [0.5, 0.99, 1.0].map(|share| measurements.detection_quantile(share)),
            false_failures: measurements.false_failures,
            false_failures_by_faulty: measurements.false_failures_by_faulty,
            false_suspicions: measurements.false_suspicions,
            failures: measurements.failures,
            degraded_counts: (measurements.degraded_nodes.len(), measurements.degraded_without_fault.len()),
            sent_bytes_per_node_second: measurements.sent_bytes_per_node_second,
            send_rate_peaks: (
                seconds.iter().map(|second| second.sent_bytes_per_node).fold(0.0, f64::max),
                seconds.iter().map(|second| second.sent_bytes_peak).max().unwrap_or(0),
            ),
            partition_detection_time: simulation.partitions.slowest_detection(),
            partition_healing_time: simulation.partitions.slowest_healing(),
            false_partitions: simulation.partitions.false_partitions,
            excused_partitions: simulation.partitions.excused_partitions,
            two_majorities: simulation.partitions.two_majorities,
            partition_reports: (simulation.partitions.reports, simulation.partitions.mass_failures),
            milestones: measurements.milestones.clone(),
            trace_hash: simulation.trace_hash.value(),
            counts: simulation.counts.clone(),
            violations: simulation.invariants.violations.clone(),
            violations_total: simulation.invariants.violations_total,
            invariants_required: C::INVARIANTS_REQUIRED,
            queued_events_peak: simulation.queued_events_peak,
            virtual_time: simulation.now,
            csv: to_csv(&simulation.time_series),
            event_log: simulation.event_log.lines().to_vec(),
        }
    }

    /// Returns whether an invariant was violated and the protocol must satisfy them.
    pub fn violates_invariants(&self) -> bool {
        self.invariants_required && self.violations_total > 0
    }

    /// Returns the time until a condition was met for which the scenario waited.
    pub fn milestone(&self, name: &str) -> Option<Duration> {
        self.milestones.iter().rev().find(|(known, _)| *known == name).and_then(|(_, duration)| *duration)
    }

    /// Returns the report for people.
    pub fn report_lines(&self) -> Vec<String> {
        let [p50, p99, max] = self.detection_quantiles.map(format_millis);
        let mut lines = vec![
            format!("virtual time: {:.1} s; {}", self.virtual_time.as_secs_f64(), self.counts.summary_line()),
            format!("detection_ms: p50={p50} p99={p99} max={max}"),
            format!(
                "bytes/s: peak_mean={:.0} peak_node={}; false_by_faulty={} false_suspicions={} queued_events_peak={}",
                self.send_rate_peaks.0,
                self.send_rate_peaks.1,
                self.false_failures_by_faulty,
                self.false_suspicions,
                self.queued_events_peak
            ),
        ];
        let milestone =
            |(name, duration): &(&str, Option<Duration>)| format!("{name}_ms={}", format_millis(*duration));
        lines.push(self.milestones.iter().map(milestone).collect::<Vec<_>>().join(" "));
        let (reports, mass_failures) = self.partition_reports;
        lines.push(format!(
            "partitions: reports={reports} mass_failures={mass_failures} false={} excused={} two_majorities={}",
            self.false_partitions, self.excused_partitions, self.two_majorities
        ));
        let (degraded, without_fault) = self.degraded_counts;
        lines.push(format!(
            "views: failed={}; degraded={degraded} without_fault={without_fault}",
            self.failures
        ));
        lines.extend(self.violations.iter().map(|violation| {
            format!(
                "invariant violated at {:?}: {}: {}",
                violation.at, violation.invariant, violation.description
            )
        }));
        if self.violations_total > 0 {
            lines.push(format!("invariant violations: {}", self.violations_total));
        }
        lines
    }

    /// Returns the summary line for programs. Fields that do not apply are `-`.
    pub fn summary(&self) -> String {
        let mut fields = vec![
            format!("scenario={} nodes={} seed={}", self.scenario, self.node_count, self.seed),
            format!("first_suspect_ms={}", format_millis(self.first_suspect)),
            format!("first_failed_ms={}", format_millis(self.first_failed)),
            format!("know99_ms={}", format_millis(self.detection_quantiles[1])),
            format!("false_failed={}", self.false_failures),
            format!(
                "sent_bytes_per_node_s={}",
                self.sent_bytes_per_node_second.map_or("-".into(), |sent| format!("{sent:.0}"))
            ),
        ];
        let split_scenarios =
            ["half-split", "split-30", "minority-split", "split-one", "three-way", "bridge", "flap-split"];
        if split_scenarios.contains(&self.scenario.as_str()) {
            let whole = format_millis(self.milestone("whole"));
            let (detected, healed) =
                (format_millis(self.partition_detection_time), format_millis(self.partition_healing_time));
            let (false_partitions, two_majorities) = (self.false_partitions, self.two_majorities);
            fields.push(format!(
                "detected_ms={detected} whole_ms={whole} healed_ms={healed} false_partitions={false_partitions} two_majorities={two_majorities}"
            ));
        }
        if self.scenario == "bootstrap" {
            fields.push(format!("all_see_all_ms={}", format_millis(self.milestone("all_see_all"))));
        }
        format!("summary: {} trace={:016x}", fields.join(" "), self.trace_hash)
    }
}

pub(crate) fn format_millis(duration: Option<Duration>) -> String {
    duration.map_or("-".into(), |duration| duration.as_millis().to_string())
}
