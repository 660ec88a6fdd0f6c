//! The membership simulator: determinism, faults and invariants.

use rpcnet_simulators::gossip::{ProtocolCore, Rpcnet, SCENARIOS, SimulationConfig, SimulationResult, run};

pub(crate) fn simulate<C: ProtocolCore>(scenario: &str, nodes: usize, seed: u64) -> SimulationResult {
    run::<C>(&SimulationConfig {
        scenario: scenario.into(),
        node_count: Some(nodes),
        seed,
        ..Default::default()
    })
    .unwrap()
}

#[test]
fn two_runs_of_a_seed_have_the_same_trace() {
    for scenario in ["chaos", "crash", "half-split"] {
        let (first, second) = (simulate::<Rpcnet>(scenario, 7, 3), simulate::<Rpcnet>(scenario, 7, 3));
        assert_eq!(first.trace_hash, second.trace_hash, "{scenario}");
        assert_eq!((first.counts, first.csv), (second.counts, second.csv), "{scenario}");
        assert_ne!(
            first.trace_hash,
            simulate::<Rpcnet>(scenario, 7, 4).trace_hash,
            "{scenario}: another seed has another trace"
        );
    }
}

/// `.ci/run` runs the long scenarios, in an optimized build.
#[test]
fn no_scenario_violates_an_invariant() {
    let long = ["quiet", "loss5-24h", "loss10", "loss25", "slow-members", "starved-members"];
    for (scenario, _) in SCENARIOS.iter().filter(|(name, _)| !long.contains(name)) {
        let outcome = simulate::<Rpcnet>(scenario, 4, 1);
        assert_eq!(outcome.violations, [], "{scenario}");
        assert!(outcome.counts.events > 100, "{scenario}: {:?}", outcome.counts);
    }
}

#[test]
fn the_faults_of_chaos_happen() {
    let all: Vec<_> = (0..6).map(|seed| simulate::<Rpcnet>("chaos", 5, seed)).collect();
    assert!(all.iter().all(|outcome| outcome.violations.is_empty()), "{:?}", all[0].violations);
    let faults = [
        ("lost", all.iter().map(|outcome| outcome.counts.datagrams_lost).sum::<u64>()),
        ("duplicated", all.iter().map(|outcome| outcome.counts.datagrams_duplicated).sum()),
        ("delayed", all.iter().map(|outcome| outcome.counts.datagrams_delayed).sum()),
        ("failed streams", all.iter().map(|outcome| outcome.counts.streams_failed).sum()),
        ("crashes", all.iter().map(|outcome| outcome.counts.crashes).sum()),
        ("exits", all.iter().map(|outcome| outcome.counts.exits).sum()),
        ("restarts", all.iter().map(|outcome| outcome.counts.restarts).sum()),
        ("leaves", all.iter().map(|outcome| outcome.counts.leaves).sum()),
        ("stalls", all.iter().map(|outcome| outcome.counts.stalls).sum()),
        ("network faults", all.iter().map(|outcome| outcome.counts.network_faults).sum()),
        ("suspensions", all.iter().map(|outcome| outcome.counts.suspensions).sum()),
        ("rejected packets", all.iter().map(|outcome| outcome.counts.packets_rejected).sum()),
    ];
    for (fault, times) in faults {
        assert!(times >= 3, "{fault} happened {times} times");
    }
}

#[test]
fn all_nodes_detect_a_crash_and_the_summary_contains_the_time() {
    let outcome = simulate::<Rpcnet>("crash", 10, 7);
    let [_, _, all] = outcome.detection_quantiles;
    assert!(all.is_some_and(|elapsed| elapsed.as_secs() < 7), "{all:?}");
    let summary = outcome.summary();
    assert!(summary.starts_with("summary: scenario=crash nodes=10 seed=7 first_suspect_ms=2"), "{summary}");
    assert!(summary.contains(" false_failed=0 ") && summary.contains(" trace="), "{summary}");
}

/// In an earlier version, a minority of 2 nodes needed 18 s: it waited for confirmations from nodes that it did not
/// probe.
#[test]
fn a_minority_of_a_tenth_detects_a_partition_as_fast_as_the_majority() {
    let outcome = simulate::<Rpcnet>("minority-split", 20, 1);
    let [_, most, _] = outcome.detection_quantiles;
    assert!(most.is_some_and(|elapsed| elapsed.as_millis() < 7_000), "{most:?}");
    assert_eq!((outcome.false_failures, outcome.violations), (0, vec![]));
}

/// The node answers every probe between its slow phases, so it stays a member but should receive no calls.
#[test]
fn an_intermittently_slow_node_is_degraded_but_never_failed() {
    for (nodes, seed) in [(3, 1), (5, 2), (12, 3)] {
        let outcome = simulate::<Rpcnet>("slow-by-turns", nodes, seed);
        assert_eq!((outcome.degraded_counts, outcome.failures), ((1, 0), 0), "{nodes} nodes");
        assert_eq!(outcome.violations, []);
    }
}

/// Without a resolution, each node reports a failure about once per second.
#[test]
fn two_processes_with_the_same_id_do_not_cause_failures_without_end() {
    for seed in 0..6 {
        let outcome = simulate::<Rpcnet>("duplicate-id", 4 + seed as usize % 3, seed);
        assert_eq!(outcome.violations, [], "seed {seed}");
    }
}

#[test]
fn an_unknown_scenario_is_rejected() {
    let config =
        SimulationConfig { scenario: "unknown".into(), node_count: Some(5), seed: 1, ..Default::default() };
    assert!(run::<Rpcnet>(&config).is_err());
}
