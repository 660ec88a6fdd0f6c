//! Gateways that forward the calls of clients outside the cluster to workers.

use std::sync::{Arc, OnceLock};

use rpcnet::prelude::*;
use rpcnet_cluster::{LoadBalancing, ResilientClient, testkit::TestNode};

use super::{
    Compute, ComputeClient, ComputeCluster, ComputeHandler, ComputeServer, HandlerBehavior, ms, worker_node,
};

/// Forwards each call to the workers.
struct ProxyHandler(Arc<OnceLock<ComputeClient<ResilientClient>>>);

impl ProxyHandler {
    fn workers(&self) -> &ComputeClient<ResilientClient> {
        self.0.get().expect("the gateway has started")
    }
}

impl Compute for ProxyHandler {
    async fn square(&self, n: i64) -> rpcnet::Result<i64> {
        Ok(self.workers().square(n).await?)
    }

    async fn look(&self) -> rpcnet::Result<()> {
        Ok(self.workers().look().await?)
    }

    async fn charge(&self, request_id: Uuid) -> rpcnet::Result<()> {
        Ok(self.workers().charge(request_id).await?)
    }

    async fn launch(&self) -> rpcnet::Result<()> {
        Ok(self.workers().launch().await?)
    }
}

/// Starts a node that serves clients and forwards their calls to workers.
async fn start_gateway(fixture: &ComputeCluster, label: &str) -> TestNode {
    // The service must exist before the node starts, but its client needs the registry of the started node.
    let late = Arc::new(OnceLock::new());
    let service = ComputeServer::new(ProxyHandler(Arc::clone(&late)));
    let node = fixture.cluster.node(label).tag("role", "gateway").serve(|server| server.service(service));
    let node = node.balancing(LoadBalancing::LeastConnections).start().await;
    let workers = ResilientClient::new(node.registry()).select("role=worker").unwrap();
    late.set(ComputeClient::new(workers)).ok().unwrap();
    node
}

#[tokio::test(start_paused = true)]
async fn serves_clients_through_any_gateway() {
    let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
    let gateways = [start_gateway(&fixture, "d1").await, start_gateway(&fixture, "d2").await];
    fixture.cluster.converged().await;
    // This host is not a member, and it cannot reach any worker.
    let host = fixture.cluster.network().host([10, 9, 9, 9]);
    fixture.workers.iter().for_each(|worker| fixture.cluster.network().disconnect(host.ip(), worker.ip()));
    let clients = gateways.each_ref().map(|gateway| {
        let channel =
            Channel::builder(format!("{}:7000", gateway.ip())).transport(host.clone()).connect_lazy();
        ComputeClient::new(channel)
    });
    for n in 0..30 {
        for client in &clients {
            assert_eq!(client.square(n).await.unwrap(), n * n);
        }
    }
    assert!(
        fixture.handlers.iter().all(|handler| handler.started_calls() >= 15),
        "a worker received too few calls"
    );

    // Clients do not notice when a worker dies or joins.
    fixture.workers[0].kill();
    for client in &clients {
        assert_eq!(client.square(7).await.unwrap(), 49);
        client.launch().await.unwrap();
    }
    let fresh = ComputeHandler::new(HandlerBehavior::Responds(ms(10)));
    let node = worker_node(&fixture.cluster, "fresh", &fresh).start().await;
    fixture.cluster.network().disconnect(host.ip(), node.ip());
    fixture.cluster.converged().await;
    tokio::time::sleep(ms(11_000)).await;
    for client in &clients {
        let before = fresh.started_calls();
        for n in 0..30 {
            assert_eq!(client.square(n).await.unwrap(), n * n);
        }
        assert!(fresh.started_calls() > before, "a gateway did not use the new worker");
    }
    // The remaining gateway can serve all clients.
    gateways[0].kill();
    assert_eq!(clients[1].square(9).await.unwrap(), 81);
    assert!(clients[0].square(9).await.is_err(), "the client of the dead gateway succeeded");
}
