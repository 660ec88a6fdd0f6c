//! A summary of one scenario over several seeds.

use std::time::Duration;

use super::simulation_result::{SimulationResult, format_millis};

/// Summarizes several runs of one scenario in one line. Times are `median/maximum`, or `-` if no run has a value.
pub fn summarize_seeds(results: &[SimulationResult]) -> String {
    let Some(first) = results.first() else { return "summary: no runs".into() };
    let times = |name: &str, value: &dyn Fn(&SimulationResult) -> Option<Duration>| {
        let mut all: Vec<_> = results.iter().filter_map(value).collect();
        all.sort_unstable();
        let (median, max) = (all.get(all.len() / 2).copied(), all.last().copied());
        let missing = results.len() - all.len();
        format!("{name}_ms={}/{} missing={missing}", format_millis(median), format_millis(max))
    };
    let mut sent: Vec<_> = results.iter().filter_map(|result| result.sent_bytes_per_node_second).collect();
    sent.sort_by(f64::total_cmp);
    let sent = sent.get(sent.len() / 2).map_or("-".into(), |sent| format!("{sent:.0}"));
    let trace = results.iter().fold(0_u64, |all, result| all.rotate_left(7) ^ result.trace_hash);
    format!(
        "summary: scenario={} nodes={} seeds={} {} {} {} {} {} {} {} false_failed={} \
         false_partitions={} excused_partitions={} two_majorities={} broken={} \
         sent_bytes_per_node_s={sent} trace={trace:016x}",
        first.scenario,
        node_range(results),
        results.len(),
        times("first_suspect", &|result| result.first_suspect),
        times("first_failed", &|result| result.first_failed),
        times("know99", &|result| result.detection_quantiles[1]),
        times("all_see_all", &|result| result.milestone("all_see_all")),
        times("whole", &|result| result.milestone("whole")),
        times("detected", &|result| result.partition_detection_time),
        times("healed", &|result| result.partition_healing_time),
        results.iter().map(|result| result.false_failures).sum::<u64>(),
        results.iter().map(|result| result.false_partitions).sum::<u64>(),
        results.iter().map(|result| result.excused_partitions).sum::<u64>(),
        results.iter().map(|result| result.two_majorities).sum::<u64>(),
        results.iter().filter(|result| result.violates_invariants()).count(),
    )
}

/// Returns the number of nodes, or its range if the runs differ.
fn node_range(results: &[SimulationResult]) -> String {
    let all = results.iter().map(|result| result.node_count);
    match (all.clone().min(), all.max()) {
        (Some(min), Some(max)) if min != max => format!("{min}..{max}"),
        (min, _) => min.unwrap_or_default().to_string(),
    }
}
