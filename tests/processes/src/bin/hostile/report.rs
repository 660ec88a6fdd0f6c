//! The printed report.

use std::fmt;

use crate::{
    attacks::{Attack, MemoryBound},
    frames::METHODS_LISTED,
    measure::ClientMetrics,
    raw_connection::AttackProgress,
    server_process::ServerReport,
};

/// The result of one attack.
#[derive(Debug)]
pub(crate) struct AttackReport {
    pub(crate) name: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) memory_bound: MemoryBound,
    pub(crate) progress: AttackProgress,
    /// The memory of the server before the attack, in bytes.
    pub(crate) baseline_memory: u64,
    /// The peak of its memory under attack, in bytes.
    pub(crate) peak_memory: u64,
    /// The measurements of the well-behaved client without the attack.
    pub(crate) baseline: ClientMetrics,
    /// Its measurements under attack.
    pub(crate) under_attack: ClientMetrics,
    /// The responses to the attacker, by outcome.
    pub(crate) response_counts: Vec<(String, u64)>,
    pub(crate) server_report: ServerReport,
    pub(crate) survived: bool,
}

/// The summary of all attacks.
#[derive(Default)]
pub(crate) struct Summary {
    attacks: usize,
    survived: usize,
    bounded: usize,
    calls: usize,
    failed: usize,
    worst_ratio: f64,
    peak_memory: u64,
}

fn to_mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

impl AttackReport {
    pub(crate) fn new(attack: &Attack) -> Self {
        Self {
            name: attack.name,
            unit: attack.unit,
            memory_bound: attack.memory_bound,
            progress: AttackProgress::default(),
            baseline_memory: 0,
            peak_memory: 0,
            baseline: ClientMetrics::default(),
            under_attack: ClientMetrics::default(),
            response_counts: Vec::new(),
            server_report: ServerReport::default(),
            survived: false,
        }
    }

    fn failed_calls(&self) -> usize {
        self.baseline.failed_calls + self.under_attack.failed_calls
    }

    fn call_count(&self) -> usize {
        self.baseline.call_count() + self.under_attack.call_count()
    }

    fn latency_ratio(&self) -> f64 {
        self.under_attack.p99().as_secs_f64() / self.baseline.p99().as_secs_f64().max(1e-6)
    }

    fn memory_growth(&self) -> u64 {
        self.peak_memory.saturating_sub(self.baseline_memory)
    }

    fn is_memory_bounded(&self) -> bool {
        self.memory_growth() <= self.memory_bound.bytes_max as u64
    }

    /// Returns whether the server kept the names of its methods from the attacker.
    fn is_confidential(&self) -> bool {
        self.response_counts.iter().all(|(outcome, _)| outcome != METHODS_LISTED)
    }

    /// Describes how the server reacted to the attacker.
    fn describe_responses(&self) -> String {
        let uncancellable = (
            "concurrent handlers that ignore cancellation".to_owned(),
            self.server_report.uncancellable_handlers_peak,
        );
        let uncancellable = Some(&uncancellable).filter(|(_, peak)| *peak > 0);
        let counts = self.response_counts.iter().chain(uncancellable).chain(&self.server_report.events);
        let counts: Vec<_> = counts.map(|(text, count)| format!("{count} {text}")).collect();
        if counts.is_empty() { "no reaction".to_owned() } else { counts.join("; ") }
    }
}

impl fmt::Display for AttackReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let p99_millis = |metrics: &ClientMetrics| metrics.p99().as_secs_f64() * 1e3;
        writeln!(
            f,
            "{:<24} rss {:>5.1} -> {:>6.1} MiB (+{:.0} of {:.0})  p99 {:>6.2} -> {:>6.2} ms (x{:.1})  calls {} failed {}  {}",
            self.name,
            to_mib(self.baseline_memory),
            to_mib(self.peak_memory),
            to_mib(self.memory_growth()),
            to_mib(self.memory_bound.bytes_max as u64),
            p99_millis(&self.baseline),
            p99_millis(&self.under_attack),
            self.latency_ratio(),
            self.call_count(),
            self.failed_calls(),
            match (self.survived, self.is_memory_bounded(), self.is_confidential()) {
                (false, _, _) => "DOWN",
                (true, false, _) => "TOO MUCH MEMORY",
                (true, true, false) => "METHODS LISTED",
                (true, true, true) => "survived",
            }
        )?;
        let AttackProgress { sent, connections } = self.progress;
        writeln!(
            f,
            "    sent: {sent} {} on {connections} connections; memory bound: {}",
            self.unit, self.memory_bound.reason
        )?;
        write!(f, "    server: {}", self.describe_responses())?;
        let failure = self.baseline.first_error.iter().chain(&self.under_attack.first_error).next();
        failure.map_or(Ok(()), |failure| write!(f, "\n    the well-behaved client failed: {failure}"))
    }
}

impl Summary {
    pub(crate) fn record(&mut self, report: &AttackReport) {
        self.attacks += 1;
        self.survived += usize::from(report.survived && report.is_confidential());
        self.bounded += usize::from(report.is_memory_bounded());
        self.calls += report.call_count();
        self.failed += report.failed_calls();
        self.worst_ratio = self.worst_ratio.max(report.latency_ratio());
        self.peak_memory = self.peak_memory.max(report.peak_memory);
    }

    /// Returns whether all servers survived within their memory bounds and no call of the well-behaved client failed.
    ///
    /// The ratio of the latencies does not count, because it depends on the load of the machine.
    pub(crate) fn is_successful(&self) -> bool {
        self.attacks > 0
            && self.survived == self.attacks
            && self.bounded == self.attacks
            && self.calls > 0
            && self.failed == 0
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { attacks, survived, bounded, calls, failed, worst_ratio, peak_memory } = self;
        write!(
            f,
            "summary: attacks={attacks} survived={survived} memory_bounded={bounded} good_calls={calls} good_failed={failed} \
             peak_rss_mib={:.0} worst_p99_ratio={worst_ratio:.1}",
            to_mib(*peak_memory)
        )
    }
}
