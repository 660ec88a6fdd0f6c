//! Tests of a member and a client with a list, which have different names for a worker that has departed.

use tokio::sync::mpsc;

use super::*;
use crate::ListedWorker;

const ID: Uuid = Uuid::from_u128(1);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Departure {
    Stopped,
    /// Another node has its address, which stays in the list.
    Replaced,
    StillServing,
    Silent,
}

#[derive(Debug)]
struct Member(u8);

impl rpcnet::private::ServerNode for Member {
    fn id(&self) -> Uuid {
        *node(self.0, 1).id.as_uuid()
    }

    fn time_since_absence(&self) -> Option<Duration> {
        None
    }
}

async fn start_member(cluster: &Cluster, host: u8, number: u8) -> ServerHandle {
    let server = cluster.bind(host, 80).await;
    server.set_node(Member(number));
    spawn(server)
}

/// Worker 1 refuses a payment, and worker 2 too unless it `pays`. Then worker 2 departs, and the other client repeats the payment.
async fn repeat_after(departure: Departure, pays: bool, list_repeats: bool) -> Result<u8, Option<Reason>> {
    let cluster = Cluster::with_old_workers(0..0).await;
    start_member(&cluster, 1, 1).await;
    let departing = start_member(&cluster, 2, 2).await;

    let (lists, mut received) = mpsc::unbounded_channel();
    let list = |hosts: Range<u8>| {
        hosts.map(|host| ListedWorker::new(SocketAddr::new(worker_ip(host), 80))).collect()
    };
    lists.send(list(1..3)).unwrap();
    let received = futures_util::stream::poll_fn(move |cx| received.poll_recv(cx));
    let registry =
        WorkerRegistry::from_lists(received, cluster.network.host(worker_ip(202)), LoadBalancing::default());

    let listed = PaymentsClient::new(ResilientClient::new(registry));
    let member = cluster.process(1, 1..3).await;
    let (first, second) =
        if list_repeats { (&member.payments, &listed) } else { (&listed, &member.payments) };
    second.pay(Uuid::from_u128(2), 10).await.unwrap();

    *cluster.bank.refusing.lock() = if pays { [1].into() } else { [1, 2].into() };
    assert_eq!(first.pay(ID, 10).await.is_ok(), pays);
    cluster.bank.refusing.lock().clear();

    match departure {
        Departure::Stopped | Departure::Replaced => _ = departing.drain_worker(ms(1_000)).await,
        Departure::Silent => cluster.network.pause(worker_ip(2)),
        Departure::StillServing => {}
    }
    member.apply(ClusterEvent::NodeLeft(node(2, 1))).await;
    if departure == Departure::Replaced {
        start_member(&cluster, 2, 3).await;
        member.apply(ClusterEvent::NodeJoined(Node { id: node(3, 1).id, ..node(2, 1) })).await;
    } else {
        lists.send(list(1..2)).unwrap();
    }
    let_tasks_run().await;

    second.pay(ID, 10).await.map_err(|error| error.reason())
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_id_runs_after_the_process_that_its_note_names_has_stopped() {
    for departure in [Departure::Stopped, Departure::Replaced] {
        for list_repeats in [false, true] {
            let result = repeat_after(departure, false, list_repeats).await;
            assert!(result.is_ok(), "{departure:?}, {list_repeats}: {result:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_id_does_not_run_again_while_its_departed_worker_can_be_alive() {
    for departure in [Departure::StillServing, Departure::Silent] {
        for list_repeats in [false, true] {
            let result = repeat_after(departure, true, list_repeats).await;
            assert_eq!(result, Err(Some(Reason::DedupWindowExceeded)), "{departure:?}, {list_repeats}");
        }
    }
}
