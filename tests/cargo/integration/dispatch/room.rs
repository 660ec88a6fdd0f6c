//! Calls that find a full worker.

use std::{collections::BTreeSet, sync::Arc};

use rpcnet::prelude::*;
use rpcnet_cluster::{LoadBalancing, ResilientClient, WorkerRegistry, testkit::TestStore};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{ComputeClient, ComputeCluster, ComputeHandler, HandlerBehavior, ms, worker_node};

fn one_slot(server: rpcnet::ServerBuilder) -> rpcnet::ServerBuilder {
    server.slots("jobs", 1, ["*"])
}

/// Starts workers with one slot, whose jobs take one second.
async fn job_cluster(workers: usize) -> ComputeCluster {
    let fixture = ComputeCluster::with_settings(workers, LoadBalancing::Random, |node| node, one_slot).await;
    fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Responds(ms(1_000))));
    fixture
}

/// Starts jobs, each from a client that has no measurements of the others.
fn start_jobs(fixture: &ComputeCluster, count: u128, is_keyed: bool) -> JoinSet<()> {
    let start = |id: u128| {
        let registry = WorkerRegistry::new(fixture.gateway.membership(), LoadBalancing::Random);
        let client =
            ResilientClient::new(registry).attempts_max(1).with(CallOptions::new().timeout(ms(60_000)));
        let compute = ComputeClient::new(client);
        async move {
            if is_keyed { compute.charge(Uuid::from_u128(id)).await } else { compute.launch().await }
                .unwrap();
        }
    };
    (1..=count).map(start).collect()
}

#[tokio::test(start_paused = true)]
async fn calls_of_many_clients_find_the_free_workers_without_using_an_attempt() {
    for is_keyed in [false, true] {
        let (fixture, started_at) = (job_cluster(5).await, Instant::now());
        start_jobs(&fixture, 5, is_keyed).join_all().await;

        assert!(started_at.elapsed() < ms(1_200), "keyed: {is_keyed}, {:?}", started_at.elapsed());
        assert!(fixture.handlers.iter().all(|handler| handler.started_calls() == 1));
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_calls_use_workers_that_join() {
    for is_keyed in [false, true] {
        let fixture = job_cluster(1).await;
        let jobs = start_jobs(&fixture, 40, is_keyed);
        sleep(ms(2_000)).await;

        let (joined, mut nodes) = (ComputeHandler::new(HandlerBehavior::Responds(ms(1_000))), Vec::new());
        for label in ["x", "y", "z"] {
            nodes.push(worker_node(&fixture.cluster, label, &joined).serve(one_slot).start().await);
        }
        jobs.join_all().await;

        assert!(joined.started_calls() >= 20, "keyed: {is_keyed}, {}", joined.started_calls());
        assert_eq!(joined.started_calls() + fixture.started_calls(), 40);
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_does_not_pile_up_at_a_worker_that_joins() {
    for is_keyed in [false, true] {
        let (fixture, started_at) = (job_cluster(3).await, Instant::now());
        let jobs = start_jobs(&fixture, 48, is_keyed);
        sleep(ms(2_000)).await;

        let joined = ComputeHandler::new(HandlerBehavior::Responds(ms(1_000)));
        let _node = worker_node(&fixture.cluster, "x", &joined).serve(one_slot).start().await;
        jobs.join_all().await;

        // The first three workers alone need 16 s.
        assert!(started_at.elapsed() < ms(16_000), "keyed: {is_keyed}, {:?}", started_at.elapsed());
        assert_eq!(joined.started_calls() + fixture.started_calls(), 48);
    }
}

#[tokio::test(start_paused = true)]
async fn keyed_calls_leave_the_queue_of_a_slow_worker_without_a_failed_attempt() {
    let fixture = job_cluster(3).await;
    fixture.handlers[0].set_behavior(HandlerBehavior::Responds(ms(8_000)));
    let client = fixture.client().on_call_report(|report| assert_eq!(report.attempts.len(), 1, "{report}"));
    let compute = ComputeClient::new(client.with(CallOptions::new().timeout(ms(30_000))));

    let charge = async |id| compute.charge(Uuid::from_u128(id)).await.unwrap();
    futures_util::future::join_all((1..=24).map(charge)).await;
    assert_eq!(fixture.started_calls(), 24);
}

#[tokio::test(start_paused = true)]
async fn waiting_keyed_calls_return_to_a_worker_that_has_reported_too_long_a_wait() {
    let fixture = job_cluster(2).await;
    let compute = ComputeClient::new(fixture.client().with(CallOptions::new().timeout(ms(40_000))));
    let charge = async |id| compute.charge(Uuid::from_u128(id)).await.unwrap();

    fixture.handlers[1].set_behavior(HandlerBehavior::Responds(ms(15_000)));
    futures_util::future::join_all((101..=102).map(charge)).await;
    fixture.handlers[1].set_behavior(HandlerBehavior::Responds(ms(1_000)));

    let started_at = Instant::now();
    let charge_later = async |id| {
        sleep(ms(10) * id as u32).await;
        charge(id).await;
    };
    futures_util::future::join_all((1..=50).map(charge_later)).await;
    assert!(started_at.elapsed() < ms(32_000), "{:?}", started_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn waiting_keyed_calls_do_not_move_to_a_worker_that_has_few_calls_because_it_sheds_them() {
    let fixture = job_cluster(2).await;
    fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Responds(ms(100))));
    let client = fixture.client().attempts_max(1).with(CallOptions::new().timeout(ms(3_000)));

    let flooded = ComputeHandler::new(HandlerBehavior::Responds(ms(100)));
    let _node = worker_node(&fixture.cluster, "x", &flooded).tag("pool", "hot").serve(one_slot).start().await;
    fixture.cluster.converged().await;

    let flood = ComputeClient::new(client.select("pool=hot").unwrap().with_own_budgets());
    tokio::spawn(async move {
        for id in 1_000.. {
            let flood = flood.clone();
            tokio::spawn(async move { flood.charge(Uuid::from_u128(id)).await });
            sleep(ms(50)).await;
        }
    });
    sleep(ms(40_000)).await;

    let compute = ComputeClient::new(client);
    let charge_later = async |id| {
        sleep(ms(15) * id as u32).await;
        compute.charge(Uuid::from_u128(id)).await.unwrap();
    };
    futures_util::future::join_all((1..=55).map(charge_later)).await;
}

#[tokio::test(start_paused = true)]
async fn a_call_gets_no_backup_while_it_waits_for_room() {
    let fixture = job_cluster(2).await;
    fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Responds(ms(100))));
    let client = fixture.client().on_call_report(|report| assert_eq!(report.attempts.len(), 1, "{report}"));
    let compute = ComputeClient::new(client.with(CallOptions::new().timeout(ms(2_000))));
    for number in 0..40 {
        compute.square(number).await.unwrap();
    }

    let run_lane = async |lane| {
        sleep(ms(5) * lane).await;
        for number in 0..10 {
            compute.square(number).await.unwrap();
        }
    };
    futures_util::future::join_all((0..28).map(run_lane)).await;
    assert_eq!(fixture.started_calls(), 40 + 280);
}

#[tokio::test(start_paused = true)]
async fn a_draining_worker_finishes_the_calls_that_wait_for_its_automatic_limit() {
    #[rpc_trait]
    trait Reports {
        #[rpc(timeout = "30s")]
        async fn query(&self) -> rpcnet::Result<()>;
    }

    struct Database(tokio::sync::Semaphore);

    impl Reports for Database {
        async fn query(&self) -> rpcnet::Result<()> {
            let _connection = self.0.acquire().await;
            sleep(ms(100)).await;
            Ok(())
        }
    }

    let serve = |server: rpcnet::ServerBuilder| {
        server.service(ReportsServer::new(Database(tokio::sync::Semaphore::new(1))))
    };
    let fixture = ComputeCluster::with_settings(1, LoadBalancing::RoundRobin, |node| node, serve).await;
    let reports = ReportsClient::new(fixture.client());
    for _ in 0..40 {
        reports.query().await.unwrap();
    }

    // The line grows fast enough for a limit, but all calls fit their deadline.
    let mut calls = JoinSet::new();
    for _ in 0..290 {
        let reports = reports.clone();
        calls.spawn(async move { reports.query().await.unwrap() });
        sleep(ms(20)).await;
    }
    tokio::join!(fixture.workers[0].drain(ms(40_000)), calls.join_all());
}

#[tokio::test(start_paused = true)]
async fn waiting_keyed_calls_stay_in_equal_queues_and_so_need_no_other_worker() {
    let queries = Arc::new(parking_lot::Mutex::new(0));
    let counter = Arc::clone(&queries);
    let layer = rpcnet::layer::AuthorizeLayer::new(move |request| {
        *counter.lock() += usize::from(request.is_query());
        Ok(())
    });
    let serve = |server| one_slot(server).layer(layer.clone());
    let fixture = ComputeCluster::with_settings(3, LoadBalancing::Random, |node| node, serve).await;
    fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Responds(ms(1_000))));

    let jobs = start_jobs(&fixture, 36, true);
    sleep(ms(500)).await;
    let of_first_search = std::mem::take(&mut *queries.lock());
    jobs.join_all().await;

    let later = *queries.lock();
    assert!(later < of_first_search, "{of_first_search} queries, and {later} during the wait");
}

#[tokio::test(start_paused = true)]
async fn request_ids_that_move_between_full_workers_run_once() {
    let fixture = job_cluster(4).await;
    let first = start_jobs(&fixture, 24, true);
    sleep(ms(500)).await;
    let repeats = start_jobs(&fixture, 24, true);

    tokio::join!(first.join_all(), repeats.join_all());
    start_jobs(&fixture, 24, true).join_all().await;
    assert_eq!(fixture.started_calls(), 24);
}

#[tokio::test(start_paused = true)]
async fn simultaneous_repeats_of_one_client_and_of_others_succeed_and_run_once_at_full_workers() {
    for seed in 0..5 {
        let (fixture, mut random) = (job_cluster(4).await, fastrand::Rng::with_seed(seed));
        let new_client = |_| {
            let registry = WorkerRegistry::new(fixture.gateway.membership(), LoadBalancing::Random);
            ComputeClient::new(ResilientClient::new(registry).with(CallOptions::new().timeout(ms(60_000))))
        };
        let clients: Vec<_> = (0..3).map(new_client).collect();

        let mut calls = JoinSet::new();
        for id in (1..=24).flat_map(|id| [id; 4]) {
            let (compute, delay) = (clients[random.usize(..3)].clone(), ms(100 * random.u64(..3)));
            calls.spawn(async move {
                sleep(delay).await;
                compute.charge(Uuid::from_u128(id)).await.unwrap();
            });
        }
        calls.join_all().await;
        assert_eq!(fixture.started_calls(), 24, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_no_failure_of_its_worker() {
    let fixture = job_cluster(2).await;
    let client = fixture.client().with(CallOptions::new().timeout(ms(60_000)));

    let call = |client: ResilientClient| async move { client.call("compute", "").await.unwrap() };
    (0..60).map(|_| call(client.clone())).collect::<JoinSet<_>>().join_all().await;

    let dashboard = rpcnet_cluster::health_dashboard(&fixture.gateway.registry());
    assert!(dashboard.workers().iter().all(|worker| worker.ejected_methods.is_empty()));
    assert!(fixture.handlers.iter().all(|handler| handler.running_calls_peak() == 1));
}

#[tokio::test(start_paused = true)]
async fn waiting_jobs_do_not_move_to_a_worker_that_has_room_because_it_fails() {
    for is_keyed in [false, true] {
        let fixture = job_cluster(3).await;
        fixture
            .handlers
            .iter()
            .for_each(|handler| handler.set_behavior(HandlerBehavior::Responds(ms(4_000))));
        fixture.handlers[0].set_behavior(HandlerBehavior::ReturnsError);
        let compute = ComputeClient::new(fixture.client().with(CallOptions::new().timeout(ms(120_000))));

        let mut jobs = JoinSet::new();
        for id in (1..=24).map(Uuid::from_u128) {
            let compute = compute.clone();
            jobs.spawn(
                async move { if is_keyed { compute.charge(id).await } else { compute.launch().await } },
            );
            sleep(ms(100)).await;
        }

        let failures = jobs.join_all().await.iter().filter(|result| result.is_err()).count();
        assert!(failures <= 8, "{failures} of 24 jobs failed, keyed: {is_keyed}");
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_jobs_return_to_a_worker_after_its_errors() {
    let fixture = job_cluster(2).await;
    fixture.handlers[0].set_behavior(HandlerBehavior::ReturnsError);
    fixture.handlers[1].set_behavior(HandlerBehavior::Responds(ms(4_000)));
    let compute = ComputeClient::new(fixture.client().with(CallOptions::new().timeout(ms(600_000))));

    let mut jobs = JoinSet::new();
    for _ in 0..16 {
        let compute = compute.clone();
        jobs.spawn(async move { compute.launch().await });
        sleep(ms(20)).await;
    }

    let failures = fixture.handlers[0].started_calls();
    fixture.handlers[0].set_behavior(HandlerBehavior::Responds(ms(4_000)));
    jobs.join_all().await;
    let later_jobs = fixture.handlers[0].started_calls() - failures;
    assert!(failures >= 2 && later_jobs >= 2, "{failures} failures, then {later_jobs} jobs");
}

/// Starts three workers with a shared store, and a strategy that always picks the first of its candidates.
async fn cluster_with_a_favourite() -> ComputeCluster {
    #[derive(Debug)]
    struct First;

    impl rpcnet_cluster::Strategy for First {
        fn pick(
            &mut self,
            _: &[rpcnet_cluster::Candidate<'_>],
            _: &mut rpcnet_cluster::PickContext<'_>,
        ) -> usize {
            0
        }
    }

    let store = TestStore::new("shared");
    let balancer = rpcnet_cluster::Balancer::custom(|| First);
    ComputeCluster::with_settings(3, balancer, |node| node, |server| server.store(store.clone())).await
}

#[tokio::test(start_paused = true)]
async fn keyed_calls_with_a_shared_store_leave_a_failing_worker_that_the_strategy_prefers() {
    let fixture = cluster_with_a_favourite().await;
    let compute = ComputeClient::new(fixture.client());
    for id in 1..=30 {
        compute.charge(Uuid::from_u128(id)).await.unwrap();
    }

    let favourite = fixture.handlers.iter().max_by_key(|handler| handler.started_calls()).unwrap();
    favourite.set_behavior(HandlerBehavior::ReturnsError);
    let mut failures = 0;
    for id in 31..=90 {
        failures += usize::from(compute.charge(Uuid::from_u128(id)).await.is_err());
    }
    assert!(failures <= 10, "{failures} of 60 calls failed");
}

#[tokio::test(start_paused = true)]
async fn keyed_calls_with_a_shared_store_are_balanced_like_others() {
    let fixture = cluster_with_a_favourite().await;
    let compute = ComputeClient::new(fixture.client());
    for id in (1..=30).chain(1..=30) {
        compute.charge(Uuid::from_u128(id)).await.unwrap();
    }

    let counts: BTreeSet<_> = fixture.handlers.iter().map(ComputeHandler::started_calls).collect();
    assert!(counts.last() >= Some(&25), "the first calls open the connections: {counts:?}");
    assert_eq!(fixture.started_calls(), 30);
}

#[tokio::test(start_paused = true)]
async fn keyed_calls_run_once_when_a_worker_with_other_records_joins_a_shared_store() {
    let store = TestStore::new("shared");
    let serve = |server: rpcnet::ServerBuilder| server.store(store.clone());
    let fixture = ComputeCluster::with_settings(2, LoadBalancing::PeakEwma, |node| node, serve).await;
    let compute = ComputeClient::new(fixture.client());
    let charge = async |id| compute.charge(Uuid::from_u128(id)).await.unwrap();
    for id in 1..=30 {
        charge(id).await;
    }

    let joined = ComputeHandler::new(HandlerBehavior::Responds(ms(10)));
    let _node = worker_node(&fixture.cluster, "x", &joined).start().await;
    fixture.cluster.converged().await;
    start_jobs(&fixture, 60, true).join_all().await;
    futures_util::future::join_all((1..=60).map(charge)).await;

    assert!(joined.started_calls() > 0);
    assert_eq!(joined.started_calls() + fixture.started_calls(), 60);
}

#[tokio::test(start_paused = true)]
async fn a_write_whose_worker_is_killed_waits_at_a_full_one() {
    #[rpc_trait]
    trait Encoder {
        #[rpc(idempotent, no_cancel)]
        async fn encode(&self) -> rpcnet::Result<()>;
    }

    struct SlowEncoder;

    impl Encoder for SlowEncoder {
        async fn encode(&self) -> rpcnet::Result<()> {
            sleep(ms(1_000)).await;
            Ok(())
        }
    }

    let serve = |server: rpcnet::ServerBuilder| one_slot(server.service(EncoderServer::new(SlowEncoder)));
    let fixture = ComputeCluster::with_settings(3, LoadBalancing::RoundRobin, |node| node, serve).await;
    let encode = |encoder: EncoderClient<ResilientClient>| async move { encoder.encode().await.unwrap() };
    let calls: JoinSet<_> = (0..3).map(|_| encode(EncoderClient::new(fixture.client()))).collect();

    sleep(ms(100)).await;
    fixture.workers[0].kill();
    calls.join_all().await;
}
