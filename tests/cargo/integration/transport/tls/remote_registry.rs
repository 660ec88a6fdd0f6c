//! Remote registries over mutual TLS. Their clients are not cluster members.

use std::time::Duration;

use rpcnet::transport::memory::MemoryNetwork;
use rpcnet_cluster::{ClusterMembership, ResilientClient, WorkerRegistry};

use super::*;
use crate::test_server::deployed_server;

const NODE_IDENTITY: &str = "spiffe://prod/node";
const WEB_IDENTITY: &str = "spiffe://prod/web";

/// Returns settings with a certificate for `identity` that accept only nodes as servers.
fn tls_builder(fixture: &TlsTestNetwork, host: u8, identity: &str) -> TlsBuilder {
    fixture.tls_builder(host, &[identity]).server_identity(NODE_IDENTITY.parse().unwrap())
}

/// A cluster member that is also a worker.
struct ClusterMember {
    serving: JoinHandle<()>,
    addr: SocketAddr,
    _node: ClusterMembership,
}

/// Starts a node that allows `WEB_IDENTITY` to follow its registry and to call its service.
async fn start_member(fixture: &TlsTestNetwork, host: u8) -> ClusterMember {
    let tls = tls_builder(fixture, host, NODE_IDENTITY).build().unwrap();
    let server = deployed_server()
        .transport(tls.clone())
        .service(DoorServer::new(DoorHandler))
        .allow("Door/*", [WEB_IDENTITY]);
    let mut server = server.bind(format!("10.0.0.{host}:7001")).await.unwrap();
    let addr = server.local_addr();
    let node = ClusterMembership::builder()
        .memory_host(fixture.network.host([10, 0, 0, host]))
        .transport(tls)
        .bind_addr(format!("10.0.0.{host}:7946"))
        .seeds(["10.0.0.1:7946"])
        .label(host.to_string())
        .advertise(&addr);
    let node = node.join().await.unwrap();
    server.service(WorkerRegistry::feed_service(&node)).unwrap();
    server.allow("RegistryFeed/follow", [WEB_IDENTITY]).unwrap();
    ClusterMember { serving: tokio::spawn(server.serve()), addr: addr.socket_addr().unwrap(), _node: node }
}

impl ClusterMember {
    fn kill(&self, network: &MemoryNetwork) {
        network.kill(self.addr.ip());
        self.serving.abort();
    }
}

fn worker_labels(registry: &WorkerRegistry) -> Vec<String> {
    let mut labels: Vec<_> = registry.workers().iter().map(|worker| worker.label.to_string()).collect();
    labels.sort();
    labels
}

async fn wait_for_workers(registry: &WorkerRegistry, wanted: &[&str]) {
    let agreed = tokio::time::timeout(Duration::from_secs(60), async {
        while worker_labels(registry) != wanted {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    assert!(agreed.await.is_ok(), "workers {:?}, expected {wanted:?}", worker_labels(registry));
}

#[tokio::test(start_paused = true)]
async fn switches_to_another_node_when_the_followed_node_dies() {
    let fixture = TlsTestNetwork::new();
    let members =
        [start_member(&fixture, 1).await, start_member(&fixture, 2).await, start_member(&fixture, 3).await];
    let web = tls_builder(&fixture, 9, WEB_IDENTITY).build().unwrap();
    let registry = WorkerRegistry::remote([members[0].addr, members[1].addr]).transport(web).build();
    registry.wait_until_fresh().await;
    wait_for_workers(&registry, &["1", "2", "3"]).await;
    let client = DoorClient::new(ResilientClient::new(registry.clone()));
    assert_eq!(client.knock().await.unwrap(), WEB_IDENTITY, "wrong client identity");

    // The client may follow either node. Each of them fails once, and the client switches to the other.
    members[0].kill(&fixture.network);
    wait_for_workers(&registry, &["2", "3"]).await;
    let back = start_member(&fixture, 1).await;
    wait_for_workers(&registry, &["1", "2", "3"]).await;
    members[1].kill(&fixture.network);
    wait_for_workers(&registry, &["1", "3"]).await;
    tokio::time::timeout(Duration::from_secs(30), registry.wait_until_fresh())
        .await
        .expect("the registry did not switch to the other node");
    for _ in 0..4 {
        assert_eq!(client.knock().await.unwrap(), WEB_IDENTITY);
    }
    drop(back);
}

#[tokio::test(start_paused = true)]
async fn hides_the_registry_from_clients_without_permission() {
    let fixture = TlsTestNetwork::new();
    let node = start_member(&fixture, 1).await;
    let stranger = fixture
        .tls_builder_with(9, None)
        .roots(fixture.authority.roots())
        .server_identity(NODE_IDENTITY.parse().unwrap());
    let guest = tls_builder(&fixture, 8, "spiffe://prod/guest");
    for (who, tls) in [("client without a certificate", stranger), ("client without permission", guest)] {
        let registry = WorkerRegistry::remote([node.addr]).transport(tls.build().unwrap()).build();
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert!(
            registry.staleness().is_some() && registry.worker_count() == 0,
            "{who} received the registry"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn ignores_a_registry_feed_from_an_unexpected_identity() {
    let fixture = TlsTestNetwork::new();
    let impostor = fixture
        .tls_builder(1, &["spiffe://prod/printer"])
        .server_identity(NODE_IDENTITY.parse().unwrap())
        .build()
        .unwrap();
    let network = fixture.network.clone();
    let node =
        ClusterMembership::builder().memory_host(network.host([10, 0, 0, 1])).bind_addr("10.0.0.1:7946");
    let mut server = Server::builder().transport(impostor).bind("10.0.0.1:7001").await.unwrap();
    let node = node.advertise(server.local_addr()).join().await.unwrap();
    server.service(WorkerRegistry::feed_service(&node)).unwrap();
    let addr = server.local_addr();
    tokio::spawn(server.serve());
    let web = tls_builder(&fixture, 9, WEB_IDENTITY).build().unwrap();
    let registry = WorkerRegistry::remote([addr]).transport(web).build();
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(registry.staleness().is_some() && registry.worker_count() == 0);
}
