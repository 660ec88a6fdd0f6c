//! Clients that report a worker as failed.

use std::time::Duration;

use rpcnet_cluster::{ClusterEvent, LoadBalancing};
use tokio::time::Instant;

use super::{ComputeCluster, ms};

/// Returns the time until a paused worker is marked as failed. `report` runs directly after the pause.
async fn failure_detection_time(report: impl Fn(&ComputeCluster)) -> Duration {
    let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
    let silent = fixture.workers[1].membership().local_node_id();
    let mut events = fixture.gateway.registry().subscribe();
    fixture.workers[1].pause();
    let start = Instant::now();
    report(&fixture);
    loop {
        match events.recv().await.unwrap() {
            ClusterEvent::NodeFailed(node) => {
                assert_eq!(node.id, silent, "another node was marked as failed");
                return start.elapsed();
            }
            _ => continue,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn verifies_a_reported_failure_before_it_fails_a_member() {
    let with_report = failure_detection_time(|fixture| {
        let registry = fixture.gateway.registry();
        let silent = registry.workers().into_iter().find(|worker| &*worker.label == "b").unwrap();
        registry.report_failure(&silent);
    })
    .await;
    let without_report = failure_detection_time(|_| ()).await;
    assert!(
        with_report < without_report && with_report > ms(4_000),
        "with a report: {with_report:?}, without: {without_report:?}"
    );

    let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
    let registry = fixture.gateway.registry();
    for _ in 0..100 {
        registry.workers().iter().for_each(|worker| registry.report_failure(worker));
        tokio::time::sleep(ms(100)).await;
    }
    let is_failure = |event: &ClusterEvent| matches!(event, ClusterEvent::NodeFailed(_));
    assert!(fixture.gateway.recorded_events().iter().all(|recorded| !is_failure(&recorded.event)));
    assert_eq!(registry.worker_count(), 3);
}
