//! The faults, one after the other. Each scenario leaves the cluster with complete views.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::BoxResult;
use crate::comparison::{
    Comparison, ExpectedValue, MeasuredValue, convergence_time, full_detection_time, simulated_range,
};
use crate::namespace_cluster::{NODE_COUNT, NamespaceCluster};
use crate::namespace_network::node_addr;
use crate::node_event::NodeEventKind;
use crate::quorum_scenarios::{Resume, late_clock, paused_leader, rejecting_firewall};

/// The time after which an expected event counts as missing.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The time in which all views must contain the new address of a restarted node.
const REJOIN_TIME_MAX: Duration = Duration::from_secs(10);
/// The time before each fault in which the nodes measure the usual response times of their peers.
const SETTLE_DURATION: Duration = Duration::from_secs(5);
/// The time in which a side of a split network must lose the quorum.
pub(crate) const WRITE_REJECTION_TIME_MAX: Duration = Duration::from_secs(10);
/// The duration of the split after each half has reported the other as failed. Both halves must report the split in this time.
const SPLIT_DURATION: Duration = Duration::from_secs(10);
/// The time in which all nodes must accept writes again after the end of a split.
const HEALING_TIME_MAX: Duration = Duration::from_secs(8);
/// The time in which one direction of a link is blocked.
const ONE_WAY_DURATION: Duration = Duration::from_secs(30);

pub(crate) async fn run_all(cluster: &mut NamespaceCluster, seeds: u64) -> BoxResult<Vec<Comparison>> {
    let mut comparisons = Vec::new();
    let mut add = |comparison: Comparison| {
        println!("{}", comparison.to_line());
        comparisons.push(comparison);
    };
    add(bootstrap(cluster, seeds).await?);
    add(crash(cluster, seeds).await?);
    add(silent_host(cluster, seeds).await?);
    stall(cluster, seeds).await?.into_iter().for_each(&mut add);
    add(rejoin_at_new_address(cluster).await?);
    add(one_way(cluster).await?);
    half_split(cluster, seeds).await?.into_iter().for_each(&mut add);
    rejecting_firewall(cluster).await?.into_iter().for_each(&mut add);
    for resume in [Resume::Connected, Resume::Disconnected] {
        paused_leader(cluster, resume).await?.into_iter().for_each(&mut add);
    }
    add(late_clock(cluster).await?);
    Ok(comparisons)
}

async fn bootstrap(cluster: &mut NamespaceCluster, seeds: u64) -> BoxResult<Comparison> {
    let started_at = Instant::now();
    for node in 1..=NODE_COUNT {
        cluster.start_node(node, node_addr(node))?;
    }
    let converged_at = cluster.wait_until(WAIT_TIMEOUT, NamespaceCluster::is_converged).await;
    let simulated = |result: &rpcnet_simulators::gossip::SimulationResult| result.milestone("all_see_all");
    let expected = ExpectedValue::SimulatedRange(simulated_range("bootstrap", seeds, simulated)?);
    Ok(compare_duration("bootstrap", "all see all", duration_since(started_at, converged_at), expected))
}

/// Kills a process with SIGKILL. Its host refuses connections.
async fn crash(cluster: &mut NamespaceCluster, seeds: u64) -> BoxResult<Comparison> {
    let expected =
        ExpectedValue::SimulatedRange(simulated_range("process-exit", seeds, full_detection_time)?);
    let (victim, started_at) = (5, wait_until_settled(cluster).await?);
    cluster.kill_node(victim).await?;
    let id = cluster.node_id(victim).to_owned();
    let removed_at =
        cluster.wait_until(WAIT_TIMEOUT, |cluster| is_removed_everywhere(cluster, &id, victim)).await;
    cluster.start_node(victim, node_addr(victim))?;
    Ok(compare_duration("crash", "failed in all views", duration_since(started_at, removed_at), expected))
}

/// Disconnects a host.
async fn silent_host(cluster: &mut NamespaceCluster, seeds: u64) -> BoxResult<Comparison> {
    let expected = ExpectedValue::SimulatedRange(simulated_range("crash", seeds, full_detection_time)?);
    let (victim, started_at) = (8, wait_until_settled(cluster).await?);
    cluster.network.set_host_link(victim, false)?;
    let id = cluster.node_id(victim).to_owned();
    let removed_at =
        cluster.wait_until(WAIT_TIMEOUT, |cluster| is_removed_everywhere(cluster, &id, victim)).await;
    cluster.network.set_host_link(victim, true)?;
    Ok(compare_duration(
        "silent-host",
        "failed in all views",
        duration_since(started_at, removed_at),
        expected,
    ))
}

/// Pauses a process until it is suspected. It must refute the suspicion after it resumes.
async fn stall(cluster: &mut NamespaceCluster, seeds: u64) -> BoxResult<[Comparison; 3]> {
    // To the other nodes, a paused process looks like a crashed host.
    let range = simulated_range("crash", seeds, |result| result.first_suspect)?;
    let (victim, started_at) = (3, wait_until_settled(cluster).await?);
    cluster.send_signal(victim, Signal::STOP)?;
    let has_suspicion = |cluster: &NamespaceCluster| {
        cluster.events.iter().any(|event| event.kind == NodeEventKind::Suspected)
    };
    let suspected_at = cluster.wait_until(WAIT_TIMEOUT, has_suspicion).await;
    cluster.send_signal(victim, Signal::CONT)?;
    let resumed_at = Instant::now();
    let converged_at = cluster.wait_until(WAIT_TIMEOUT, NamespaceCluster::is_converged).await;
    cluster.collect_events_for(Duration::from_secs(10)).await;
    let failed = cluster.events.iter().filter(|event| event.kind == NodeEventKind::Failed).count();
    Ok([
        compare_duration(
            "stall",
            "first suspected",
            duration_since(started_at, suspected_at),
            ExpectedValue::SimulatedRange(range),
        ),
        compare_duration(
            "stall",
            "refuted everywhere",
            duration_since(resumed_at, converged_at),
            ExpectedValue::Unspecified,
        ),
        expect_none("stall", "failed", failed),
    ])
}

/// Kills a process and restarts it as the same node at another address of its host.
async fn rejoin_at_new_address(cluster: &mut NamespaceCluster) -> BoxResult<Comparison> {
    let (victim, new_addr) = (6, Ipv4Addr::new(10, 77, 1, 6));
    cluster.network.add_address(victim, new_addr)?;
    let started_at = wait_until_settled(cluster).await?;
    cluster.kill_node(victim).await?;
    cluster.start_node(victim, new_addr)?;
    let converged_at = cluster.wait_until(WAIT_TIMEOUT, NamespaceCluster::is_converged).await;
    Ok(compare_duration(
        "rejoin",
        "at its new address in all views",
        duration_since(started_at, converged_at),
        ExpectedValue::DurationMax(REJOIN_TIME_MAX),
    ))
}

/// Blocks the packets from one node to another. All other links still work, so no node may be reported as failed.
async fn one_way(cluster: &mut NamespaceCluster) -> BoxResult<Comparison> {
    wait_until_settled(cluster).await?;
    cluster.network.block_one_way(2, 9)?;
    cluster.collect_events_for(ONE_WAY_DURATION).await;
    let failed = cluster.events.iter().filter(|event| event.kind == NodeEventKind::Failed).count();
    cluster.network.unblock_one_way(2, 9)?;
    Ok(expect_none("one-way", "failed", failed))
}

/// Splits the cluster into halves. Neither has the quorum, so both must reject writes but serve reads.
async fn half_split(cluster: &mut NamespaceCluster, seeds: u64) -> BoxResult<[Comparison; 6]> {
    let (detection_range, convergence_range) = (
        simulated_range("half-split", seeds, full_detection_time)?,
        simulated_range("half-split", seeds, convergence_time)?,
    );
    wait_until_settled(cluster).await?;
    cluster
        .wait_until(WAIT_TIMEOUT, |cluster| {
            cluster.all_ledgers_are(1..=NODE_COUNT, NodeEventKind::LedgerWritable)
        })
        .await
        .ok_or("some nodes reject writes before the split")?;
    let started_at = cluster.reset_events();
    cluster.network.set_bridge_link(false)?;
    let rejected_at = cluster
        .wait_until(WAIT_TIMEOUT, |cluster| {
            cluster.all_ledgers_are(1..=NODE_COUNT, NodeEventKind::LedgerReadOnly)
        })
        .await;
    let sees_half =
        |cluster: &NamespaceCluster| (1..=NODE_COUNT).all(|node| cluster.view(node).len() == NODE_COUNT / 2);
    let detected_at = cluster.wait_until(WAIT_TIMEOUT, sees_half).await;
    cluster.collect_events_for(SPLIT_DURATION).await;
    let writable = cluster
        .ledger_statuses(1..=NODE_COUNT)
        .filter(|(status, _)| *status == NodeEventKind::LedgerWritable)
        .count();
    let unreadable =
        cluster.events.iter().filter(|event| event.kind == NodeEventKind::LedgerUnreadable).count();
    let reports =
        cluster.events.iter().filter(|event| event.kind == NodeEventKind::PartitionDetected).count();
    cluster.network.set_bridge_link(true)?;
    let healed_at = Instant::now();
    let converged_at = cluster.wait_until(WAIT_TIMEOUT, NamespaceCluster::is_converged).await;
    let writable_at = cluster
        .wait_until(WAIT_TIMEOUT, |cluster| {
            cluster.all_ledgers_are(1..=NODE_COUNT, NodeEventKind::LedgerWritable)
        })
        .await;
    let violations = |metric, count| expect_none("half-split", metric, count);
    Ok([
        compare_duration(
            "half-split",
            "both halves refuse writes",
            duration_since(started_at, rejected_at),
            ExpectedValue::DurationMax(WRITE_REJECTION_TIME_MAX),
        ),
        violations("nodes that write, or report no partition", writable + reports.abs_diff(NODE_COUNT)),
        violations("reads refused", unreadable),
        compare_duration(
            "half-split",
            "all write after the healing",
            duration_since(healed_at, writable_at),
            ExpectedValue::DurationMax(HEALING_TIME_MAX),
        ),
        compare_duration(
            "half-split",
            "the other half failed everywhere",
            duration_since(started_at, detected_at),
            ExpectedValue::SimulatedRange(detection_range),
        ),
        compare_duration(
            "half-split",
            "views whole after the healing",
            duration_since(healed_at, converged_at),
            ExpectedValue::SimulatedRange(convergence_range),
        ),
    ])
}

/// Waits until all views are complete and stay so for [`SETTLE_DURATION`]. Returns the start time of the next fault.
pub(crate) async fn wait_until_settled(cluster: &mut NamespaceCluster) -> BoxResult<Instant> {
    let converged_at = cluster.wait_until(WAIT_TIMEOUT, NamespaceCluster::is_converged).await;
    converged_at.ok_or("the views of the cluster do not converge")?;
    cluster.collect_events_for(SETTLE_DURATION).await;
    if !cluster.is_converged() {
        return Err("the views of the cluster do not stay complete".into());
    }
    Ok(cluster.reset_events())
}

fn is_removed_everywhere(cluster: &NamespaceCluster, id: &str, victim: usize) -> bool {
    (1..=NODE_COUNT).filter(|&node| node != victim).all(|node| !cluster.view(node).contains(id))
}

pub(crate) fn duration_since(started_at: Instant, at: Option<Instant>) -> Option<Duration> {
    at.map(|at| at.saturating_duration_since(started_at))
}

pub(crate) fn compare_duration(
    scenario: &'static str,
    metric: &'static str,
    elapsed: Option<Duration>,
    expected: ExpectedValue,
) -> Comparison {
    Comparison { scenario, metric, measured: MeasuredValue::Elapsed(elapsed), expected }
}

/// Compares a number of forbidden events with zero.
pub(crate) fn expect_none(scenario: &'static str, metric: &'static str, count: usize) -> Comparison {
    Comparison {
        scenario,
        metric,
        measured: MeasuredValue::Violations(count),
        expected: ExpectedValue::Unspecified,
    }
}
