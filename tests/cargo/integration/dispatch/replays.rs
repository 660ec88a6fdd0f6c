//! The health of workers that return recorded responses.

use rpcnet::prelude::*;
use rpcnet_cluster::{LoadBalancing, ResilientClient, WorkerRegistry};
use tokio::time::sleep;

use super::{ComputeClient, ComputeCluster, HandlerBehavior, ms};

/// Runs 150 requests from another client process, and returns the ids of those that the first worker has recorded.
async fn record_requests(fixture: &ComputeCluster, behavior: HandlerBehavior) -> Vec<Uuid> {
    fixture.handlers.iter().for_each(|handler| handler.set_behavior(behavior));
    let registry = WorkerRegistry::new(fixture.gateway.membership(), LoadBalancing::Random);
    let compute = ComputeClient::new(ResilientClient::new(registry));

    let mut ids = Vec::new();
    for id in (1..=150).map(Uuid::from_u128) {
        let before = fixture.handlers[0].started_calls();
        let _ = compute.charge(id).await;
        ids.extend((fixture.handlers[0].started_calls() > before).then_some(id));
    }

    fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Responds(ms(10))));
    assert!(ids.len() >= 30, "{} ids", ids.len());
    ids
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_has_recovered_is_not_ejected_for_its_recorded_errors() {
    let fixture = ComputeCluster::new(3, LoadBalancing::Random).await;
    let failed_ids = record_requests(&fixture, HandlerBehavior::ReturnsError).await;
    let compute = ComputeClient::new(fixture.client());

    for (failed_id, new_id) in failed_ids.into_iter().zip(1_000..) {
        compute.charge(failed_id).await.unwrap_err();
        compute.charge(Uuid::from_u128(new_id)).await.unwrap();

        let dashboard = rpcnet_cluster::health_dashboard(&fixture.gateway.registry());
        assert!(dashboard.workers().iter().all(|worker| worker.ejected_methods.is_empty()));
    }
}

#[tokio::test(start_paused = true)]
async fn recorded_successes_do_not_hide_a_worker_that_fails_each_new_request() {
    let fixture = ComputeCluster::new(3, LoadBalancing::Random).await;
    let paid_ids = record_requests(&fixture, HandlerBehavior::Responds(ms(10))).await;
    fixture.handlers[0].set_behavior(HandlerBehavior::ReturnsError);
    let compute = ComputeClient::new(fixture.client());

    let mut failures = 0;
    for new_id in (1_000..1_090).map(Uuid::from_u128) {
        for paid_id in &paid_ids[..3] {
            compute.charge(*paid_id).await.unwrap();
        }
        failures += usize::from(compute.charge(new_id).await.is_err());
        sleep(ms(1)).await;
    }
    assert!(failures <= 10, "{failures} of 90 new requests failed");
}
