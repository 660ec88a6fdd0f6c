//! Remote registries that are used in another runtime than the one that has created them. Time is real.

use std::time::Duration;

use rpcnet::{Address, Server};
use rpcnet_cluster::{ClusterEvent, ClusterMembership, ResilientClient, WorkerRegistry};
use tokio::{runtime::Runtime, task::JoinHandle};

use crate::{
    connections::runtimes::{running_runtime, stopped_runtime},
    test_server::{BenchClient, BenchHandler, BenchServer},
};

struct Worker {
    node: ClusterMembership,
    server: JoinHandle<()>,
    address: Address,
}

async fn start_worker(seed: Option<&Worker>) -> Worker {
    let server = Server::builder().service(BenchServer::new(BenchHandler::default()));
    let mut server = server.bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr();

    let seeds = seed.map(|seed| seed.node.local_addr().to_string());
    let node = ClusterMembership::builder().advertise(address.clone()).seeds(seeds).join().await.unwrap();
    server.service(WorkerRegistry::feed_service(&node)).unwrap();
    Worker { node, server: tokio::spawn(server.serve()), address }
}

/// Creates a registry in `first`, passes this runtime to `stop`, and replaces the worker.
fn assert_follows_a_deployment<T>(first: Runtime, stop: impl FnOnce(Runtime) -> T) {
    let main = running_runtime();
    let old = main.block_on(start_worker(None));
    let registry = first.block_on(WorkerRegistry::remote([&old.address]).connect()).unwrap();
    let _first = stop(first);

    main.block_on(async {
        let mut events = registry.subscribe();
        let new = start_worker(Some(&old)).await;
        let has_joined =
            |event| matches!(event, ClusterEvent::NodeJoined(node) if node.id == new.node.local_node_id());

        let joined = async { while !has_joined(events.recv().await.unwrap()) {} };
        tokio::time::timeout(Duration::from_secs(30), joined).await.unwrap();
        old.server.abort();
        old.server.await.unwrap_err();

        BenchClient::new(ResilientClient::new(registry)).remaining().await.unwrap();
    });
}

#[test]
fn a_remote_registry_follows_a_deployment_after_its_runtime_has_ended() {
    assert_follows_a_deployment(running_runtime(), drop);
}

#[test]
fn a_remote_registry_follows_a_deployment_while_its_runtime_is_idle() {
    assert_follows_a_deployment(stopped_runtime(), |idle| idle);
}

#[test]
fn a_remote_registry_gets_its_first_list_although_its_runtime_has_never_run() {
    let (first, main) = (stopped_runtime(), running_runtime());
    let worker = main.block_on(start_worker(None));
    let registry = first.block_on(async { WorkerRegistry::remote([&worker.address]).build() });
    drop(first);

    main.block_on(BenchClient::new(ResilientClient::new(registry)).remaining()).unwrap();
}
