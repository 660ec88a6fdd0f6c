//! Load shedding, so that one failure does not overload the other workers.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use rpcnet::{Executed, Reason, prelude::*};
use rpcnet_cluster::{LoadBalancing, ResilientClient, SelectError, Worker, WorkerRegistry};

use super::{ComputeCluster, ComputeHandler, HandlerBehavior, ms, worker_node};

/// Makes `count` calls at once. Returns the errors.
async fn call_concurrently(client: &ResilientClient, count: usize) -> Vec<CallError> {
    let calls: Vec<_> = (0..count)
        .map(|_| {
            let client = client.clone();
            tokio::spawn(async move { client.call("compute", "x").await })
        })
        .collect();
    let mut errors = Vec::new();
    for call in calls {
        errors.extend(call.await.unwrap().err());
    }
    errors
}

#[tokio::test(start_paused = true)]
async fn sheds_calls_only_when_every_eligible_worker_is_at_its_limit() {
    let fixture = ComputeCluster::with_settings(
        2,
        LoadBalancing::LeastConnections,
        |node| node.capacity(10),
        |server| server,
    )
    .await;
    // This worker is idle, but the client's selector does not match it.
    let idle = ComputeHandler::new(HandlerBehavior::Responds(ms(10)));
    let renderer = worker_node(&fixture.cluster, "renderer", &idle).tag("role", "renderer").capacity(10);
    renderer.start().await;
    fixture.cluster.converged().await;
    let client = fixture.client().load_max(0.8);

    assert!(
        call_concurrently(&client, 16).await.is_empty(),
        "two workers with capacity 10 should accept 8 calls each"
    );
    let errors = call_concurrently(&client, 20).await;
    assert_eq!((errors.len(), idle.started_calls()), (4, 0));
    for error in errors {
        assert_eq!((error.reason(), error.executed()), (Some(Reason::Overloaded), Executed::No));
        let text = error.to_string();
        assert!(text.contains("compute: shed") && text.contains("each of the 2 workers"), "{text}");
        assert!(text.contains("`load_max` (0.8 of its capacity)"), "{text}");
    }
    assert!(fixture.handlers.iter().all(|handler| handler.running_calls_peak() == 8));
    assert!(call_concurrently(&client, 16).await.is_empty(), "the capacity was not released");
    assert_eq!(fixture.in_flight_calls(), 0);
}

/// An earlier attempt may have failed at a worker that had capacity.
#[tokio::test(start_paused = true)]
async fn lists_earlier_attempts_when_a_call_is_shed() {
    let fixture = ComputeCluster::with_settings(
        2,
        LoadBalancing::LeastConnections,
        |node| node.capacity(1),
        |server| server,
    )
    .await;
    fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Responds(ms(2_000))));
    let client = fixture.client().load_max(1.0).with(CallOptions::new().idempotent(true));
    let call = || {
        let client = client.clone();
        tokio::spawn(async move { client.call("compute", "x").await })
    };
    let calls = [call(), call()];
    tokio::time::sleep(ms(50)).await;
    assert!(fixture.handlers.iter().all(|handler| handler.running_calls() == 1));
    fixture.workers[0].kill();
    let mut results = Vec::new();
    for call in calls {
        results.push(call.await.unwrap());
    }
    let error = results.into_iter().find_map(Result::err).expect("no call was shed");
    assert_eq!((error.reason(), error.executed()), (Some(Reason::Overloaded), Executed::Unknown));
    let tried: Vec<_> = super::failed_attempts(&error).into_iter().map(|(label, _)| label).collect();
    assert!(!tried.is_empty() && tried.iter().all(|label| label == "a"), "{tried:?}");
    let text = error.to_string();
    assert!(text.contains("each of the 2 workers is ejected or has as many calls in flight"), "{text}");
    assert!(text.contains("; tried before: a: "), "{text}");
}

/// A typical hand-written load check.
async fn select_worker_below(
    registry: &WorkerRegistry,
    max_load: f64,
) -> Result<Option<Worker>, SelectError> {
    let worker = registry.select_worker(Some("role=worker"))?;
    let has_room = worker.utilization().is_none_or(|utilization| utilization < max_load);
    Ok(has_room.then_some(worker))
}

#[tokio::test(start_paused = true)]
async fn lets_a_program_shed_calls_by_registry_load() {
    let fixture = ComputeCluster::with_settings(
        2,
        LoadBalancing::LeastConnections,
        |node| node.capacity(5),
        |server| server,
    )
    .await;
    let registry = fixture.gateway.registry();
    let (mut calls, mut shed) = (Vec::new(), 0);
    for _ in 0..30 {
        match select_worker_below(&registry, 0.8).await.unwrap() {
            Some(worker) => calls.push(tokio::spawn(async move { worker.call("compute", "x").await })),
            None => shed += 1,
        }
        // Lets the call start before the next load check.
        tokio::task::yield_now().await;
    }
    assert_eq!((calls.len(), shed), (8, 22), "two workers with capacity 5 should accept 4 calls each");
    for call in calls {
        call.await.unwrap().unwrap();
    }
    assert!(select_worker_below(&registry, 0.8).await.unwrap().is_some());
    assert_eq!(fixture.in_flight_calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn never_sheds_calls_without_a_capacity() {
    let fixture = ComputeCluster::new(2, LoadBalancing::LeastConnections).await;
    let registry = fixture.gateway.registry();
    assert!(registry.workers().iter().all(|worker| worker.capacity.is_none()));
    for max_load in [0.0, 0.8, f64::NAN, f64::INFINITY] {
        let client = fixture.client().load_max(max_load);
        assert!(call_concurrently(&client, 200).await.is_empty(), "max_load {max_load}");
    }
    assert!(select_worker_below(&registry, 0.8).await.unwrap().is_some());
    let table = rpcnet_cluster::health_dashboard(&registry).to_string();
    assert!(!table.contains("NaN") && !table.contains("inf"), "{table}");
}

/// The results of a load test.
#[derive(Default)]
struct LoadOutcome {
    answered: usize,
    shed: usize,
    /// The number of calls shed while a worker had capacity.
    shed_despite_capacity: usize,
    other_errors: Vec<String>,
}

/// Makes 1500 calls per second. At 10 concurrent calls of about 22 ms, three workers cannot serve this load, but four can.
async fn run_load(fixture: &ComputeCluster, client: &ResilientClient, duration: Duration) -> LoadOutcome {
    let (outcome, registry) = (Arc::<Mutex<LoadOutcome>>::default(), fixture.gateway.registry());
    let mut calls = Vec::new();
    for number in 0..duration.as_millis() * 3 / 2 {
        let (client, outcome, registry) = (client.clone(), Arc::clone(&outcome), registry.clone());
        calls.push(tokio::spawn(async move {
            let result = client.call("compute", "x").await;
            let has_capacity = |worker: &Worker| worker.is_healthy() && worker.in_flight() < 10;
            let had_capacity = registry.workers().iter().any(has_capacity);
            let mut outcome = outcome.lock();
            match result {
                Ok(_) => outcome.answered += 1,
                Err(error) if error.to_string().contains("load_max") => {
                    outcome.shed += 1;
                    outcome.shed_despite_capacity += usize::from(had_capacity);
                }
                Err(error) => outcome.other_errors.push(error.to_string()),
            }
        }));
        if number % 3 != 0 {
            tokio::time::sleep(ms(1)).await;
        }
    }
    for call in calls {
        call.await.unwrap();
    }
    std::mem::take(&mut *outcome.lock())
}

#[tokio::test(start_paused = true)]
async fn keeps_the_other_workers_healthy_when_one_fails_under_load() {
    let limited = |server: rpcnet::ServerBuilder| server.concurrent_calls_max(10).queued_calls_max(0);
    let fixture =
        ComputeCluster::with_settings(4, LoadBalancing::LeastConnections, |node| node.capacity(10), limited)
            .await;
    fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Responds(ms(20))));
    let client = fixture.client().load_max(1.0).with(CallOptions::new().timeout(ms(1_000)).idempotent(true));
    let before = run_load(&fixture, &client, ms(2_000)).await;
    assert_eq!((before.shed, before.other_errors), (0, vec![]), "four workers should serve the load");

    fixture.workers[1].kill();
    let during = run_load(&fixture, &client, ms(5_000)).await;
    assert_eq!(
        (during.shed_despite_capacity, during.other_errors),
        (0, vec![]),
        "calls failed although a worker had capacity"
    );
    assert!(during.shed > 0, "three workers should not be able to serve the load");
    let served = during.answered as f64 / 5.0;
    assert!(served >= 1_250.0, "the remaining workers served only {served} calls per second");
    let registry = fixture.gateway.registry();
    let left = registry.workers().into_iter().filter(|worker| &*worker.label != "b");
    assert!(left.into_iter().all(|worker| worker.is_healthy()), "another worker became unhealthy");
    assert!(
        fixture.handlers.iter().all(|handler| handler.running_calls_peak() <= 10),
        "a worker exceeded its limit"
    );

    let handler = ComputeHandler::new(HandlerBehavior::Responds(ms(20)));
    worker_node(&fixture.cluster, "b", &handler).capacity(10).serve(limited).start().await;
    fixture.cluster.converged().await;
    tokio::time::sleep(ms(10_500)).await;
    let after = run_load(&fixture, &client, ms(2_000)).await;
    assert_eq!((after.shed, after.other_errors), (0, vec![]), "four workers should serve the load again");
    assert_eq!(fixture.in_flight_calls(), 0);
}
