//! Tests of lists that the program provides.

use futures_util::stream;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use super::*;

fn listed(host: u8) -> ListedWorker {
    ListedWorker::new(addr(host))
}

/// Starts the workers 1 to 3, and a client whose lists the test sends.
async fn start_client() -> (mpsc::UnboundedSender<Vec<ListedWorker>>, ResilientClient) {
    let network = MemoryNetwork::new(7);
    for host in 1..=3 {
        start_worker(&network, host).await;
    }

    let (sender, mut lists) = mpsc::unbounded_channel();
    let lists = stream::poll_fn(move |cx| lists.poll_recv(cx));
    let registry =
        WorkerRegistry::from_lists(lists, network.host([10, 0, 0, 250]), LoadBalancing::RoundRobin);
    (sender, ResilientClient::new(registry))
}

#[tokio::test(start_paused = true)]
async fn each_list_replaces_the_workers_and_their_state() {
    let (lists, client) = start_client().await;
    let invalid = ListedWorker::new(SocketAddr::from(([0, 0, 0, 0], 80)));

    let steps: [(_, &[u8]); 5] = [
        (vec![listed(1), listed(2), listed(2), invalid], &[1, 2]),
        (vec![listed(1).draining(true), listed(2), listed(3).ready(false)], &[2]),
        (vec![listed(1).draining(true), listed(3).ready(false)], &[3]),
        (vec![listed(1), listed(3)], &[1, 3]),
        (vec![listed(2)], &[2]),
    ];
    for (list, expected) in steps {
        lists.send(list).unwrap();
        sleep(Duration::from_millis(1)).await;
        assert_eq!(responding_hosts(&client, 200).await, expected);
    }

    lists.send(Vec::new()).unwrap();
    sleep(Duration::from_millis(1)).await;
    assert_eq!(client.registry().worker_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_the_first_list_which_outlives_the_stream() {
    let (lists, client) = start_client().await;
    let client = client.select("gpu=yes").unwrap();
    assert!(timeout(Duration::from_secs(60), client.registry().wait_until_fresh()).await.is_err());

    let send = async move {
        sleep(Duration::from_millis(500)).await;
        lists.send(vec![listed(1), listed(2).tag("gpu", "yes")]).unwrap();
    };
    assert_eq!(tokio::join!(responding_hosts(&client, 1), send).0, [2]);

    sleep(Duration::from_secs(600)).await;
    assert_eq!(responding_hosts(&client, 10).await, [2]);
}

#[tokio::test]
async fn a_stream_that_is_empty_or_always_ready_blocks_nothing() {
    for (list_count, worker_count) in [(0, 0), (usize::MAX, 1)] {
        let lists = stream::iter(std::iter::repeat_n(vec![listed(1)], list_count));
        let registry = WorkerRegistry::from_lists(lists, Tcp::loopback(), LoadBalancing::default());

        registry.wait_until_fresh().await;
        assert_eq!(registry.worker_count(), worker_count);
    }
}
