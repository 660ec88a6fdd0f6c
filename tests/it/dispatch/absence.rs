//! Keyed calls to a worker that has lost contact with its cluster, and has no report of a client yet.

use std::net::SocketAddr;

use rpcnet::{
    Channel, Codec, Request, Server,
    prelude::*,
    private::{FailureKind, Handover, HandoverStep},
};
use rpcnet_cluster::{LoadBalancing, testkit::TestNode};
use tokio::time::sleep;

use super::{ComputeCluster, ms};

#[rpc_trait]
trait Payments {
    async fn pay(&self, request_id: Uuid, cents: u64) -> rpcnet::Result<u64>;
}

struct Bank;

impl Payments for Bank {
    async fn pay(&self, _: Uuid, cents: u64) -> rpcnet::Result<u64> {
        Ok(cents)
    }
}

/// Calls the first worker while a node is paused. Returns whether the client must ask other workers first.
async fn needs_search(fixture: &ComputeCluster, paused: &TestNode, leaves: bool) -> bool {
    let (worker, network) = (&fixture.workers[0], fixture.cluster.network());
    let addr = SocketAddr::new(worker.ip(), 81);
    let server = Server::builder().transport(network.host(worker.ip())).service(PaymentsServer::new(Bank));
    let server = server.bind(addr).await.unwrap();
    worker.membership().announce_services(&server).await;
    tokio::spawn(server.serve());

    let host = network.host(std::net::IpAddr::from([10, 9, 9, 9]));
    let channel = Channel::builder(addr).transport(host).connect().await.unwrap();
    let mut request =
        Request::untyped("Payments/pay", [Codec::JSON_PREFIX, b"[5]"].concat(), CallOptions::new());
    request.request_id = Some(Uuid::from_u128(1));
    let run = Handover { turn: 1, step: HandoverStep::Run { has_searched: false } };

    if leaves {
        worker.membership().clone().leave().await;
    }
    paused.pause();
    sleep(ms(4_000)).await;
    let resume = async {
        sleep(ms(100)).await;
        paused.resume();
    };

    let Err(failure) = tokio::join!(channel.invoke_attempt(request, run.into()), resume).0 else {
        return false;
    };
    assert!(matches!(&failure.kind, FailureKind::Note(note) if note.was_missed), "{failure:?}");
    true
}

#[tokio::test(start_paused = true)]
async fn a_call_that_has_waited_in_the_connection_of_a_paused_worker_needs_a_search() {
    let fixture = ComputeCluster::new(2, LoadBalancing::Random).await;
    assert!(needs_search(&fixture, &fixture.workers[0], false).await);
}

#[tokio::test(start_paused = true)]
async fn leaving_or_the_pause_of_another_node_causes_no_search() {
    for (workers, leaves) in [(1, false), (2, false), (2, true)] {
        let fixture = ComputeCluster::new(workers, LoadBalancing::Random).await;
        assert!(!needs_search(&fixture, &fixture.gateway, leaves).await, "{workers} workers, {leaves}");
    }
}
