//! Checks that protocol code and policies do no I/O. They receive time, bytes and randomness as arguments.

use rpcnet_tests::repository::{assert_no_violations, files_with_extensions};

/// The files and folders that must not use clocks, sockets, tasks or unseeded randomness. ARCHITECTURE.md explains the rule.
const PURE_PATHS: &[&str] = &[
    "rpcnet/src/idempotency/backends/table/",
    "rpcnet/src/client/resume/schedule.rs",
    "rpcnet/src/idempotency/handover/notes.rs",
    "rpcnet/src/idempotency/request/room_forecast.rs",
    "rpcnet/src/server/durable/earlier/journal.rs",
    "rpcnet/src/server/durable/pace.rs",
    "rpcnet/src/server/durable/permissions.rs",
    "rpcnet/src/server/durable/schedule.rs",
    "rpcnet/src/server/durable/steps/failure.rs",
    "rpcnet/src/server/durable/steps/progress.rs",
    "rpcnet/src/server/durable/steps/cancelled.rs",
    "rpcnet/src/server/admission/scheduler/",
    "rpcnet/src/server/listen/connection_table.rs",
    "rpcnet/src/transport/connect_schedule.rs",
    "rpcnet/src/wire/",
    "rpcnet/src/codec/",
    "rpcnet-cluster/src/membership/",
    "rpcnet-cluster/src/agent/seal/",
    "rpcnet-cluster/src/partition/",
    "rpcnet-cluster/src/balance/",
    "rpcnet-cluster/src/health/",
    "rpcnet-cluster/src/endpoint/reachability.rs",
    "rpcnet-cluster/src/dispatch/refusals.rs",
    "rpcnet-cluster/src/registry/remote/delta_applier.rs",
    "rpcnet-cluster/src/registry/failed_workers.rs",
    "rpcnet-cluster/src/registry/state.rs",
    "rpcnet-cluster/src/base/selector",
    "rpcnet-cluster/src/base/backoff.rs",
    "rpcnet-cluster/src/base/sliding_window.rs",
    "rpcnet-cluster/src/base/slow_start.rs",
    "rpcnet-cluster/src/circuit_breaker/state_machine.rs",
    "rpcnet-cluster/src/circuit_breaker/success_rate.rs",
    "rpcnet-cluster/src/dispatch/plan/",
    "rpcnet-cluster/src/dispatch/attempts.rs",
    "rpcnet-cluster/src/dispatch/call.rs",
    "rpcnet-cluster/src/dispatch/pressure/",
    "rpcnet-cluster/src/dispatch/turn.rs",
    "rpcnet-cluster/src/dispatch/methods.rs",
    "rpcnet-cluster/src/endpoint/rank.rs",
    "rpcnet-cluster/src/dispatch/hedge.rs",
    "rpcnet-cluster/src/dispatch/latency_histogram.rs",
    "rpcnet-cluster/src/dispatch/verdict.rs",
    "rpcnet-cluster/src/dispatch/retry",
];

/// Source text that indicates I/O or other non-deterministic behaviour.
const IMPURE_PATTERNS: &[&str] = &[
    "async ",
    ".await",
    "tokio",
    "std::net::Tcp",
    "std::net::Udp",
    "TcpStream",
    "UdpSocket",
    "Instant::now",
    ".elapsed()",
    "SystemTime",
    "Rng::new",
    "Uuid::new_v4",
    "fastrand::u",
    "HashMap",
    "HashSet",
    "std::thread",
];

#[test]
fn listed_paths_exist() {
    let files = files_with_extensions(&["rs"]);
    let missing = PURE_PATHS.iter().filter(|path| !files.iter().any(|file| file.path.starts_with(**path)));
    assert_no_violations("paths in `PURE_PATHS` that do not exist", missing.map(ToString::to_string));
}

#[test]
fn protocol_code_does_no_io() {
    let pure_files = files_with_extensions(&["rs"])
        .into_iter()
        .filter(|file| PURE_PATHS.iter().any(|path| file.path.starts_with(path)));
    let found = pure_files.filter(|file| !file.is_test()).flat_map(|file| {
        let code = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().to_owned();
        let find_pattern = |line: &str| {
            let code = line.split("//").next().unwrap_or_default();
            IMPURE_PATTERNS.iter().find(|pattern| code.contains(**pattern)).copied()
        };
        let lines = code.lines().enumerate();
        lines
            .filter_map(|(n, line)| Some(format!("{}:{}: {}", file.path, n + 1, find_pattern(line)?)))
            .collect::<Vec<_>>()
    });
    assert_no_violations("I/O or non-deterministic code in files that must be free of it", found);
}
