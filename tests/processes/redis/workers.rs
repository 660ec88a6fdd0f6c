//! Workers of a cluster that stop, or that cannot use the store.

use std::time::Duration;

use rpcnet::{CallOptions, Executed, Reason, prelude::*, store::RedisSettings};
use rpcnet_cluster::{ResilientClient, WorkerRegistry, health_dashboard};
use rpcnet_tests::redis::RedisNode;
use tokio::task::JoinSet;

use crate::payments::{PaymentsClient, TestServer, wait_for};

fn cluster_client(workers: &[&TestServer]) -> (PaymentsClient<ResilientClient>, WorkerRegistry) {
    let registry = WorkerRegistry::static_list(workers.iter().map(|worker| &worker.address)).build();
    (PaymentsClient::new(ResilientClient::new(registry.clone())), registry)
}

fn ejected_count(registry: &WorkerRegistry) -> usize {
    health_dashboard(registry).workers().iter().filter(|worker| !worker.ejected_methods.is_empty()).count()
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn running_calls_of_a_killed_worker_run_again_within_the_default_deadline() {
    let redis = RedisNode::start("");
    let survivor = TestServer::start(&redis.url()).await;

    // The end of its runtime stops the worker like SIGKILL: it sends nothing more to Redis or to its clients.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let start = || runtime.block_on(TestServer::start(&redis.url()));
    let victim = std::thread::scope(|scope| scope.spawn(start).join().unwrap());
    let _gate = victim.ledger.gate.write().await;

    let (client, _) = cluster_client(&[&survivor, &victim]);
    let mut calls = JoinSet::new();
    let interrupted = loop {
        let (id, client) = (Uuid::new_v4(), client.clone());
        calls.spawn(async move { client.reserve(id).await });

        wait_for("the call starts", || survivor.ledger.executions(id) + victim.ledger.executions(id) == 1)
            .await;
        if victim.ledger.executions(id) == 1 {
            break id;
        }
    };
    runtime.shutdown_background();

    calls.join_all().await.into_iter().for_each(|result| result.unwrap());
    assert_eq!(survivor.ledger.executions(interrupted), 1);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn timeout_that_waited_for_a_lease_names_it_and_ejects_no_worker() {
    let redis = RedisNode::start("");
    let mut settings = RedisSettings::default();
    settings.lease = Duration::from_secs(600);

    let holder = TestServer::start_with(&redis.url(), settings).await;
    let _gate = holder.ledger.gate.write().await;
    let (id, holder_client) = (Uuid::new_v4(), holder.client());
    tokio::spawn(async move { holder_client.reserve(id).await });
    wait_for("the call starts", || holder.ledger.executions(id) == 1).await;

    let workers = [&TestServer::start(&redis.url()).await, &TestServer::start(&redis.url()).await];
    let (client, registry) = cluster_client(&workers);
    let client = client.with(CallOptions::new().timeout(Duration::from_secs(2)));

    // On an overloaded machine, the error of the worker can arrive after the deadline.
    let names_lease = async || {
        let error = client.reserve(id).await.unwrap_err();
        assert_eq!(
            (error.reason(), error.executed()),
            (Some(Reason::DeadlineExceeded), Executed::Unknown),
            "{error}"
        );
        error.to_string().contains("waited for the lease").then_some(()).ok_or(error)
    };
    crate::payments::eventually("the error names the lease", names_lease).await;
    assert_eq!(ejected_count(&registry), 0);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn worker_without_its_store_loses_new_calls_and_retries() {
    let redis = RedisNode::start("user app on >secret ~* +@all");
    let healthy = TestServer::start(&redis.url()).await;
    let broken = TestServer::start(&format!("redis://app:secret@{}", redis.address())).await;

    // The default strategy avoids the worker before it has failed often enough for an ejection.
    let registry = WorkerRegistry::static_list([&healthy.address, &broken.address]);
    let registry = registry.balancing(rpcnet_cluster::LoadBalancing::RoundRobin).build();
    let client = PaymentsClient::new(ResilientClient::new(registry.clone()));

    let (id, receipt) = loop {
        let id = Uuid::new_v4();
        let receipt = client.pay(id, 0).await.unwrap();
        if broken.ledger.executions(id) == 1 {
            break (id, receipt);
        }
    };

    redis.run("ACL SETUSER app -evalsha");
    broken.wait_for_health(false).await;
    assert_eq!(client.pay(id, 0).await.unwrap(), receipt, "the retry leaves the worker of the first call");

    for _ in 0..200 {
        client.pay(Uuid::new_v4(), 0).await.unwrap();
    }
    let failed = broken.handle.keyed_gauge().store_health().unwrap().failed_operations;
    assert!(failed < 30, "{failed} calls went to the broken worker");
    assert_eq!(ejected_count(&registry), 1);

    redis.run("ACL SETUSER app +evalsha");
    broken.wait_for_health(true).await;
}
