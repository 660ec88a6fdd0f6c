//! Keyed calls to a worker that has lost contact with its cluster, and has no report of a client yet.

use std::net::SocketAddr;

use rpcnet::{
    Channel, Codec, Request, Server,
    prelude::*,
    workspace::{FailureKind, Handover, HandoverNote, HandoverStep},
};
use rpcnet_cluster::{LoadBalancing, testkit::TestNode};
use tokio::time::sleep;

use super::{ComputeCluster, ms};

const RUN: HandoverStep = HandoverStep::Run { has_searched: false };
const RUN_AFTER_SEARCH: HandoverStep = HandoverStep::Run { has_searched: true };
const QUERY: HandoverStep = HandoverStep::Query { target: 1, is_note_optional: false };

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

/// Starts a server at the first worker, and connects to it from a host outside of the cluster.
async fn connect(fixture: &ComputeCluster) -> Channel {
    let (worker, network) = (&fixture.workers[0], fixture.cluster.network());
    let addr = SocketAddr::new(worker.ip(), 81);
    let server = Server::builder().transport(network.host(worker.ip())).service(PaymentsServer::new(Bank));
    let server = server.bind(addr).await.unwrap();
    worker.membership().announce_services(&server).await;
    tokio::spawn(server.serve());

    let host = network.host(std::net::IpAddr::from([10, 9, 9, 9]));
    Channel::builder(addr).transport(host).connect().await.unwrap()
}

/// Sends a step of the first turn of a request id. Returns the reply if it is a note.
async fn send(channel: &Channel, id: u128, step: HandoverStep) -> Option<HandoverNote> {
    let mut request =
        Request::untyped("Payments/pay", [Codec::JSON_PREFIX, b"[5]"].concat(), CallOptions::new());
    request.request_id = Some(Uuid::from_u128(id));

    let failure = channel.invoke_attempt(request, Handover { turn: 1, step }.into()).await.err()?;
    let FailureKind::Note(note) = failure.kind else { panic!("{failure:?}") };
    Some(note)
}

/// Sends a step at the end of the pause of a node. Returns whether the client must ask other workers first.
async fn needs_search(channel: &Channel, paused: &TestNode, step: HandoverStep) -> bool {
    paused.pause();
    sleep(ms(4_000)).await;
    let resume = async {
        sleep(ms(100)).await;
        paused.resume();
    };

    let (note, ()) = tokio::join!(send(channel, 1, step), resume);
    note.inspect(|note| assert!(note.was_missed)).is_some()
}

#[tokio::test(start_paused = true)]
async fn a_call_that_has_waited_in_the_connection_of_a_paused_worker_needs_a_search() {
    let fixture = ComputeCluster::new(2, LoadBalancing::Random).await;
    assert!(needs_search(&connect(&fixture).await, &fixture.workers[0], RUN).await);
}

#[tokio::test(start_paused = true)]
async fn a_search_from_before_a_pause_does_not_count() {
    for has_queried in [false, true] {
        let fixture = ComputeCluster::new(2, LoadBalancing::Random).await;
        let channel = connect(&fixture).await;
        if has_queried {
            send(&channel, 1, QUERY).await;
        }
        assert!(needs_search(&channel, &fixture.workers[0], RUN_AFTER_SEARCH).await);

        send(&channel, 1, QUERY).await;
        assert!(send(&channel, 1, RUN_AFTER_SEARCH).await.is_none(), "it runs after a new query");

        sleep(ms(15_000)).await;
        assert!(send(&channel, 2, RUN_AFTER_SEARCH).await.is_none(), "later calls need no query");
    }
}

#[tokio::test(start_paused = true)]
async fn leaving_or_the_pause_of_another_node_causes_no_search() {
    for (workers, leaves) in [(1, false), (2, false), (2, true)] {
        let fixture = ComputeCluster::new(workers, LoadBalancing::Random).await;
        let channel = connect(&fixture).await;
        if leaves {
            fixture.workers[0].membership().clone().leave().await;
        }
        assert!(!needs_search(&channel, &fixture.gateway, RUN).await, "{workers} workers, {leaves}");
    }
}
