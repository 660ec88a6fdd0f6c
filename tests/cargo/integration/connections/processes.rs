//! Addresses that lead to several server processes, and processes with several addresses.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use rpcnet::{
    Channel, Executed, Reason, Server, ServerBuilder, prelude::*, transport::memory::MemoryNetwork,
};
use rpcnet_cluster::{LoadBalancing, ResilientClient, WorkerRegistry};

use super::gateway::Gateway;
use crate::{
    keyed::shared_store::SharedStore,
    test_server::{BenchClient, BenchHandler, BenchServer, wait_for_delivery},
};

const ID: Uuid = Uuid::from_u128(7);

/// Two servers behind one address.
struct TwoServers {
    network: MemoryNetwork,
    handlers: [BenchHandler; 2],
    gateway: Gateway,
}

impl TwoServers {
    async fn start(settings: impl Fn(ServerBuilder) -> ServerBuilder) -> Self {
        let network = MemoryNetwork::new(1);
        let handlers = [BenchHandler::default(), BenchHandler::default()];
        let mut addrs = Vec::new();
        for (host, handler) in (1..).zip(&handlers) {
            let addr = SocketAddr::from(([10, 0, 0, host], 80));
            let server = settings(Server::builder().service(BenchServer::new(handler.clone())));
            let server = server.transport(network.host(addr.ip())).bind(addr).await.unwrap();
            tokio::spawn(server.serve());
            addrs.push(addr);
        }
        // The second server has started much earlier than the first call, so the age of the call does not reveal the fault.
        tokio::time::sleep(Duration::from_secs(1000)).await;
        let gateway = Gateway::new(network.host([10, 0, 0, 9]), addrs);
        Self { network, handlers, gateway }
    }

    fn started_calls(&self) -> [usize; 2] {
        self.handlers.each_ref().map(BenchHandler::started_calls)
    }

    /// Makes a keyed call that loses its connection while it runs. Returns the channel.
    async fn interrupted_charge(&self) -> Channel {
        let channel =
            Channel::builder("10.0.0.8:80").transport(self.gateway.clone()).connect().await.unwrap();
        let call = tokio::spawn({
            let bench = BenchClient::new(channel.clone());
            async move { bench.charge(ID, "alice".into(), 500).await }
        });
        wait_for_delivery().await;
        channel.disconnect();
        assert_eq!(call.await.unwrap().unwrap_err().reason(), Some(Reason::ConnectionLost));
        channel
    }
}

#[tokio::test(start_paused = true)]
async fn a_keyed_retry_that_reaches_another_process_is_rejected() {
    let servers = TwoServers::start(|server| server).await;
    let channel = servers.interrupted_charge().await;
    let error = BenchClient::new(channel).charge(ID, "alice".into(), 500).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::DedupWindowExceeded), Executed::Unknown));
    assert_eq!(servers.started_calls(), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_keyed_retry_that_reaches_the_same_process_returns_its_response() {
    let servers = TwoServers::start(|server| server).await;
    let channel = servers.interrupted_charge().await;
    BenchClient::new(channel.clone()).echo("hello".into()).await.unwrap();
    channel.disconnect();
    assert_eq!(BenchClient::new(channel).charge(ID, "alice".into(), 500).await.unwrap(), 500);
    assert_eq!(servers.started_calls(), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_keyed_retry_can_reach_another_process_that_shares_the_records() {
    let store = Arc::new(SharedStore::default());
    let servers = TwoServers::start(|server| server.store(Arc::clone(&store))).await;
    let channel = servers.interrupted_charge().await;
    assert_eq!(BenchClient::new(channel).charge(ID, "alice".into(), 500).await.unwrap(), 500);
    assert_eq!(servers.started_calls(), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_client_does_not_retry_a_keyed_call_on_another_process_with_the_same_address() {
    let servers = TwoServers::start(|server| server).await;
    let registry = WorkerRegistry::static_list(["10.0.0.8:80"]).transport(servers.gateway.clone()).build();
    let call = tokio::spawn({
        let bench = BenchClient::new(ResilientClient::new(registry));
        async move { bench.charge(ID, "alice".into(), 500).await }
    });
    wait_for_delivery().await;
    assert_eq!(servers.started_calls(), [1, 0]);
    servers.network.kill([10, 0, 0, 1].into());
    let error = call.await.unwrap().unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::DedupWindowExceeded), Executed::Unknown));
    assert_eq!(servers.started_calls(), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn two_addresses_of_one_process_are_one_worker() {
    let network = MemoryNetwork::new(1);
    let server = Server::builder().service(BenchServer::new(BenchHandler::default()));
    let server = server.transport(network.host([10, 0, 0, 1])).bind("10.0.0.1:80").await.unwrap();
    tokio::spawn(server.serve());
    let gateway = Gateway::new(network.host([10, 0, 0, 9]), [SocketAddr::from(([10, 0, 0, 1], 80))]);
    let registry = WorkerRegistry::static_list(["10.0.0.7:80", "10.0.0.8:80"]).transport(gateway);
    let registry = registry.balancing(LoadBalancing::RoundRobin).build();
    let bench = BenchClient::new(ResilientClient::new(registry.clone()));
    assert_eq!(registry.worker_count(), 2, "the processes are not known yet");
    for _ in 0..4 {
        bench.echo("hello".into()).await.unwrap();
    }
    assert_eq!(registry.worker_count(), 1);
    // The address may have failed. The other one can still work.
    registry.report_failure(&registry.workers()[0]);
    wait_for_delivery().await;
    assert_eq!(registry.worker_count(), 2);
}
