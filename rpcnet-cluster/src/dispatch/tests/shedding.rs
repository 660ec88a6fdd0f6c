//! Tests of calls that the client rejects because workers are overloaded.

use rpcnet::{Executed, Reason};

use super::test_workers::{TestWorkers, let_tasks_run};
use crate::{LoadBalancing, membership::ClusterEvent::NodeJoined, registry::testing::node};

/// Starts one worker for each capacity.
async fn start_with_capacities(capacities: &[Option<u32>]) -> TestWorkers {
    let workers = TestWorkers::with_workers([], LoadBalancing::LeastConnections).await;
    for (number, capacity) in (1..).zip(capacities) {
        workers.start_worker(number).await;
        workers.membership.send(NodeJoined(crate::Node { capacity: *capacity, ..node(number, 1) }));
    }
    let_tasks_run().await;
    workers
}

/// Makes concurrent calls with a `load_max` of 0.5 and returns how many were rejected.
async fn count_shed_calls(workers: &TestWorkers, calls: usize) -> usize {
    let client = workers.client().load_max(0.5);
    let calls: Vec<_> = (0..calls)
        .map(|_| {
            let client = client.clone();
            tokio::spawn(async move { client.call("work", vec![]).await })
        })
        .collect();
    let mut shed = 0;
    for call in calls {
        if let Err(error) = call.await.expect("no panic") {
            assert_eq!((error.reason(), error.executed()), (Some(Reason::Overloaded), Executed::No));
            assert!(error.to_string().contains("load_max"), "{error}");
            shed += 1;
        }
    }
    shed
}

#[tokio::test(start_paused = true)]
async fn calls_are_rejected_only_when_all_workers_have_reached_the_limit() {
    let workers = start_with_capacities(&[Some(10), Some(20)]).await;
    assert_eq!(count_shed_calls(&workers, 15).await, 0, "the limits are 5 and 10 calls");
    assert_eq!(count_shed_calls(&workers, 40).await, 25);
    assert_eq!(workers.in_flight(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_a_capacity_gets_the_remaining_calls() {
    let workers = start_with_capacities(&[Some(4), None]).await;
    assert_eq!(count_shed_calls(&workers, 500).await, 0);
}

#[tokio::test(start_paused = true)]
async fn the_capacity_of_an_ejected_worker_does_not_count() {
    let workers = start_with_capacities(&[Some(4), Some(400)]).await;
    workers.kill(2);
    let client = workers.client();
    while !workers.worker(2).is_degraded() {
        let _ = client.call("whoami", vec![]).await;
    }
    assert_eq!(count_shed_calls(&workers, 20).await, 18);
}
