//! Faults that must not lead to a second leader or to writes before a reconciliation.

use std::time::{Duration, UNIX_EPOCH};

use rustix::process::Signal;

use crate::BoxResult;
use crate::comparison::{Comparison, ExpectedValue};
use crate::namespace_cluster::{NODE_COUNT, NamespaceCluster};
use crate::node_event::{NodeEvent, NodeEventKind};
use crate::scenarios::{
    WAIT_TIMEOUT, WRITE_REJECTION_TIME_MAX, compare_duration, duration_since, expect_none, wait_until_settled,
};

/// The time for which a fault continues after the cluster has detected it.
const FAULT_DURATION: Duration = Duration::from_secs(15);
const CLOCK_DELAY: Duration = Duration::from_secs(365 * 24 * 3_600);

/// The network of a paused process at the time when it resumes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resume {
    Connected,
    Disconnected,
}

/// Pauses the leader until it has a successor. It must reconcile before it writes, and the successor must stay.
pub(crate) async fn paused_leader(
    cluster: &mut NamespaceCluster,
    resume: Resume,
) -> BoxResult<[Comparison; 3]> {
    let scenario = if resume == Resume::Connected { "paused-leader" } else { "paused-offline" };
    let leader = wait_for_leader(cluster).await?;
    let started_at = cluster.reset_events();
    cluster.send_signal(leader, Signal::STOP)?;
    let find_successor = |cluster: &NamespaceCluster| {
        cluster.common_leader((1..=NODE_COUNT).filter(|&node| node != leader)).filter(|&node| node != leader)
    };
    let replaced_at = cluster.wait_until(WAIT_TIMEOUT, |cluster| find_successor(cluster).is_some()).await;
    let successor = find_successor(cluster).ok_or("the paused leader has no successor")?;
    cluster.collect_events_for(FAULT_DURATION).await;

    cluster.reset_events();
    cluster.network.set_host_link(leader, resume == Resume::Connected)?;
    cluster.send_signal(leader, Signal::CONT)?;
    cluster.collect_events_for(FAULT_DURATION).await;
    cluster.network.set_host_link(leader, true)?;
    observe_recovery(cluster).await?;
    Ok([
        compare_duration(
            scenario,
            "successor on all nodes",
            duration_since(started_at, replaced_at),
            ExpectedValue::Unspecified,
        ),
        expect_none(scenario, "writes before reconciling", count_early_writes(cluster, leader)),
        expect_none(scenario, "other leaders than the successor", count_other_leaders(cluster, successor)),
    ])
}

/// Separates a third of the nodes with a firewall that rejects their packets, so that each side sees ended processes.
pub(crate) async fn rejecting_firewall(cluster: &mut NamespaceCluster) -> BoxResult<[Comparison; 4]> {
    let (scenario, minority) = ("firewall", NODE_COUNT * 2 / 3 + 1..=NODE_COUNT);
    wait_for_leader(cluster).await?;
    let started_at = cluster.reset_events();
    cluster.network.add_firewall(&minority)?;
    let is_read_only =
        |cluster: &NamespaceCluster| cluster.all_ledgers_are(minority.clone(), NodeEventKind::LedgerReadOnly);
    let rejected_at = cluster.wait_until(WAIT_TIMEOUT, is_read_only).await;
    cluster.collect_events_for(FAULT_DURATION).await;
    if events_of_kind(cluster, NodeEventKind::MassFailure).next().is_none() {
        return Err("no node has reported a mass failure: check that nftables can reject packets".into());
    }
    cluster.network.remove_firewall()?;
    observe_recovery(cluster).await?;

    let rejections = events_of_kind(cluster, NodeEventKind::LedgerReadOnly)
        .filter(|event| !minority.contains(&event.observer));
    let has_reconciled =
        |node| events_of_kind(cluster, NodeEventKind::Reconciled).any(|event| event.observer == node);
    let early_writes = minority.clone().map(|node| count_early_writes(cluster, node)).sum();
    let limit = ExpectedValue::DurationMax(WRITE_REJECTION_TIME_MAX);
    Ok([
        compare_duration(
            scenario,
            "the minority rejects writes",
            duration_since(started_at, rejected_at),
            limit,
        ),
        expect_none(scenario, "writes rejected by the majority", rejections.count()),
        expect_none(scenario, "writes before reconciling", early_writes),
        expect_none(
            scenario,
            "nodes that did not reconcile",
            (1..=NODE_COUNT).filter(|&node| !has_reconciled(node)).count(),
        ),
    ])
}

/// Replaces a node by one whose wall clock is a year late. It must not become the leader.
pub(crate) async fn late_clock(cluster: &mut NamespaceCluster) -> BoxResult<Comparison> {
    let leader = wait_for_leader(cluster).await?;
    let replaced = leader % NODE_COUNT + 1;
    cluster.kill_node(replaced).await?;
    cluster.reset_events();
    cluster.start_node_with_late_clock(replaced, CLOCK_DELAY)?;
    observe_recovery(cluster).await?;
    let clock =
        events_of_kind(cluster, NodeEventKind::Clock).next().ok_or("the new node did not print its clock")?;
    if Duration::from_secs(clock.subject.parse()?) + CLOCK_DELAY > UNIX_EPOCH.elapsed()? {
        return Err("the clock of the new node is not late: check that `faketime` works".into());
    }
    Ok(expect_none("late-clock", "other leaders", count_other_leaders(cluster, leader)))
}

/// Waits until the cluster is stable, and returns its leader.
async fn wait_for_leader(cluster: &mut NamespaceCluster) -> BoxResult<usize> {
    wait_until_settled(cluster).await?;
    wait_until_writable(cluster).await
}

/// Waits until all nodes accept writes and see the same leader, and returns it.
async fn wait_until_writable(cluster: &mut NamespaceCluster) -> BoxResult<usize> {
    let find_leader = |cluster: &NamespaceCluster| {
        let is_writable = cluster.all_ledgers_are(1..=NODE_COUNT, NodeEventKind::LedgerWritable);
        cluster.common_leader(1..=NODE_COUNT).filter(|_| is_writable)
    };
    cluster.wait_until(WAIT_TIMEOUT, |cluster| find_leader(cluster).is_some()).await;
    Ok(find_leader(cluster).ok_or("some nodes reject writes or see another leader")?)
}

/// Collects events until 10 s after the recovery. A node that has come back can be selected as the leader after 5 s.
async fn observe_recovery(cluster: &mut NamespaceCluster) -> BoxResult<()> {
    wait_until_writable(cluster).await?;
    cluster.collect_events_for(Duration::from_secs(10)).await;
    Ok(())
}

fn events_of_kind(cluster: &NamespaceCluster, kind: NodeEventKind) -> impl Iterator<Item = &NodeEvent> {
    cluster.events.iter().filter(move |event| event.kind == kind)
}

/// Counts how often a node started to accept writes before it had reconciled.
fn count_early_writes(cluster: &NamespaceCluster, node: usize) -> usize {
    let kinds = cluster.events.iter().filter(|event| event.observer == node).map(|event| event.kind);
    kinds
        .take_while(|&kind| kind != NodeEventKind::Reconciled)
        .filter(|&kind| kind == NodeEventKind::LedgerWritable)
        .count()
}

fn count_other_leaders(cluster: &NamespaceCluster, leader: usize) -> usize {
    let is_other = |event: &&NodeEvent| !event.subject.is_empty() && event.subject != cluster.node_id(leader);
    events_of_kind(cluster, NodeEventKind::LeaderChanged).filter(is_other).count()
}
