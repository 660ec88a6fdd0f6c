//! Tests of a member and a client with a list, which have different names for a worker that has departed.

use tokio::sync::mpsc;

use super::*;
use crate::ListedWorker;

const ID: Uuid = Uuid::from_u128(1);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Departure {
    Stopped,
    StillServing,
    Silent,
}

#[derive(Debug)]
struct Member(u8);

impl rpcnet::workspace::ServerNode for Member {
    fn id(&self) -> Uuid {
        *node(self.0, 1).id.as_uuid()
    }

    fn time_since_absence(&self) -> Option<Duration> {
        None
    }
}

async fn start_member(cluster: &Cluster, number: u8) -> ServerHandle {
    let server = cluster.bind(number, 80).await;
    server.worker_settings().node = Some(Arc::new(Member(number)));
    spawn(server)
}

/// Worker 1 refuses a payment, and worker 2 makes it. Then worker 2 departs, and the other client repeats the payment.
async fn repeat_after(departure: Departure, list_repeats: bool) -> Result<u8, Option<Reason>> {
    let cluster = Cluster::with_old_workers(0..0).await;
    start_member(&cluster, 1).await;
    let departing = start_member(&cluster, 2).await;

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

    *cluster.bank.refusing.lock() = [1].into();
    assert_eq!(first.pay(ID, 10).await.unwrap(), 2);
    cluster.bank.refusing.lock().clear();

    match departure {
        Departure::Stopped => _ = departing.drain_worker(ms(1_000)).await,
        Departure::Silent => cluster.network.pause(worker_ip(2)),
        Departure::StillServing => {}
    }
    member.apply(ClusterEvent::NodeLeft(node(2, 1))).await;
    lists.send(list(1..2)).unwrap();
    let_tasks_run().await;

    second.pay(ID, 10).await.map_err(|error| error.reason())
}

#[tokio::test(start_paused = true)]
async fn a_payment_of_the_other_client_does_not_run_again() {
    for departure in [Departure::Stopped, Departure::StillServing, Departure::Silent] {
        for list_repeats in [false, true] {
            let result = repeat_after(departure, list_repeats).await;
            assert_eq!(result, Err(Some(Reason::DedupWindowExceeded)), "{departure:?}, {list_repeats}");
        }
    }
}

fn listing_process(cluster: &Cluster, number: u8) -> Process {
    let list = (1..3).map(|host| ListedWorker::new(SocketAddr::new(worker_ip(host), 80))).collect();
    let host = cluster.network.host(worker_ip(200 + number));
    let registry =
        WorkerRegistry::from_lists(futures_util::stream::iter([list]), host, LoadBalancing::default());

    Process { payments: PaymentsClient::new(ResilientClient::new(registry)), membership: TestSource::new().1 }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_has_given_up_on_a_paused_worker_finds_its_new_payments() {
    for seconds in 20..24 {
        fastrand::seed(seconds);
        let cluster = Cluster::with_old_workers(0..0).await;
        start_member(&cluster, 1).await;
        start_member(&cluster, 2).await;
        let repeating = listing_process(&cluster, 1);
        repeating.pay(100..110).await;

        cluster.network.pause(worker_ip(2));
        repeating.try_pay(200..200 + u128::from(seconds)).await;
        cluster.network.resume(worker_ip(2));

        let workers = listing_process(&cluster, 2).pay(1..21).await;
        assert!(workers.contains(&2));
        assert_eq!(repeating.pay(1..21).await, workers);
    }
}

#[tokio::test(start_paused = true)]
async fn a_listed_worker_gets_payments_soon_after_a_late_start() {
    for seconds in 20..24 {
        fastrand::seed(seconds);
        let cluster = Cluster::with_old_workers(0..0).await;
        start_member(&cluster, 1).await;
        let process = listing_process(&cluster, 1);
        process.try_pay(200..200 + u128::from(seconds)).await;

        start_member(&cluster, 2).await;
        process.try_pay(100..102).await;
        assert!(process.pay(1..21).await.contains(&2));
    }
}
