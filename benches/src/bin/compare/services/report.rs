//! The table of the workloads, and their fields in the summary line.

use std::{collections::BTreeMap, fmt};

use super::workload::{Framework, Workload};
use crate::{process_group::Measurement, spread::Spread};

/// The measurements of each workload and framework, in the order of the rounds.
#[derive(Debug)]
pub(crate) struct Report {
    rows: Vec<Workload>,
    measurements: BTreeMap<(Workload, Framework), Vec<Measurement>>,
}

impl Report {
    pub(crate) fn new(rows: &[Workload]) -> Self {
        Self { rows: rows.to_vec(), measurements: BTreeMap::new() }
    }

    pub(crate) fn add(&mut self, workload: Workload, framework: Framework, measured: Measurement) {
        self.measurements.entry((workload, framework)).or_default().push(measured);
    }

    /// Returns the median of each ratio, as fields of the summary line. With few callers, a run varies more from one start of the
    /// processes to the next, so the worst ratio has a field too.
    pub(crate) fn summary(&self) -> Vec<String> {
        let mut fields = Vec::new();
        for &workload in &self.rows {
            let name = workload.to_string().replace('-', "_");
            for &peer in Framework::PEERS {
                let Some(ratio) = self.ratio(workload, peer) else { continue };

                fields.push(format!("{name}_vs_{peer}={:.2}", ratio.median));
                if workload.has_few_callers() {
                    fields.push(format!("{name}_worst_vs_{peer}={:.2}", ratio.min));
                }
            }
        }
        fields
    }

    fn rounds(&self, workload: Workload, framework: Framework) -> impl Iterator<Item = &Measurement> {
        self.measurements.get(&(workload, framework)).into_iter().flatten()
    }

    /// Returns RpcNet's calls per second relative to those of `peer` in the same round. For a fixed rate, returns the p99 of `peer`
    /// relative to that of RpcNet.
    fn ratio(&self, workload: Workload, peer: Framework) -> Option<Spread> {
        let of_peer = self.measurements.get(&(workload.for_peer(peer)?, peer))?;
        let rounds = self.rounds(workload, Framework::RpcNet).zip(of_peer);
        Some(Spread::of(rounds.map(|(own, other)| match workload.pattern.is_paced() {
            true => other.latencies[1] / own.latencies[1],
            false => own.calls_per_second / other.calls_per_second,
        })))
    }
}

impl fmt::Display for Report {
    /// Writes a Markdown table.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "| workload | callers | RpcNet: calls/s | CPU µs per call | p99 ms |")?;
        Framework::PEERS.iter().try_for_each(|peer| write!(f, " × {peer} |"))?;
        writeln!(f, "\n|---|{}", "---:|".repeat(4 + Framework::PEERS.len()))?;

        for &workload in &self.rows {
            let rounds = || self.rounds(workload, Framework::RpcNet);
            let rate = Spread::of(rounds().map(|measured| measured.calls_per_second));
            let cpu = Spread::of(rounds().map(|measured| measured.cpu_per_call));
            write!(f, "| {workload} | {} | {rate:.0} | {:.1} |", workload.callers, cpu.median)?;
            write!(f, " {:.1} |", Spread::of(rounds().map(|measured| measured.latencies[1] / 1e3)))?;

            for &peer in Framework::PEERS {
                match self.ratio(workload, peer) {
                    Some(ratio) => write!(f, " {ratio:.2} |")?,
                    None => write!(f, " |")?,
                }
            }
            writeln!(f)?;
        }

        if self.rows.iter().any(|workload| workload.pattern.is_paced()) {
            writeln!(
                f,
                "\nbeside-*: rounds are four times as long, a ratio is the p99 of the peer relative to that of RpcNet, and the CPU time \
                 includes the disturbing calls"
            )?;
        }
        Ok(())
    }
}
