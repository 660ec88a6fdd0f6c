//! Measurements per second, for plots.

use std::fmt::Write as _;

/// The measurements of one second.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SecondSample {
    /// The time at the end of the second, since the start of the run.
    pub(crate) second: u64,
    pub(crate) running_nodes: usize,
    pub(crate) sent_bytes_per_node: f64,
    /// The bytes that the busiest node sent.
    pub(crate) sent_bytes_peak: u64,
    /// Suspicions since the start of the run. The next two fields are totals too.
    pub(crate) suspicions: u64,
    pub(crate) failures: u64,
    pub(crate) false_failures: u64,
    /// Pairs of a running node and a node that it sees.
    pub(crate) visible_pairs: u64,
}

/// Formats the samples as CSV with a header line.
pub(crate) fn to_csv(samples: &[SecondSample]) -> String {
    let mut text = String::from(
        "second,running,sent_bytes_per_node,sent_bytes_most,suspected,failed,false_failed,visible_pairs\n",
    );
    for sample in samples {
        let _ = writeln!(
            text,
            "{},{},{:.0},{},{},{},{},{}",
            sample.second,
            sample.running_nodes,
            sample.sent_bytes_per_node,
            sample.sent_bytes_peak,
            sample.suspicions,
            sample.failures,
            sample.false_failures,
            sample.visible_pairs
        );
    }
    text
}
