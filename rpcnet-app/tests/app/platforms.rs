//! Workers on container platforms: early kills, reused addresses, port-forwards and load balancers.

use std::{collections::BTreeSet, time::Duration};

use rpcnet::{prelude::*, transport::Transport};
use rpcnet_cluster::{ClusterMembership, ResilientClient};
use tokio::time::sleep;

use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);
const CALLER: u8 = 100;
const PROXY: u8 = 101;

#[rpc_trait]
trait Reports {
    #[rpc(timeout = "10m")]
    async fn create(&self) -> rpcnet::Result<()> {
        std::future::pending().await
    }
}

impl Reports for () {}

struct Pod {
    host: u8,
    node: ClusterMembership,
    app: Option<RunningApp>,
}

impl Pod {
    async fn start(network: &TestNetwork, host: u8, seeds: &[u8]) -> Self {
        let seeds = String::from_iter(seeds.iter().map(|seed| format!("10.0.0.{seed}:7946,")));
        let settings = network.app(host, &[("RPCNET_SEEDS", &seeds), ("RPCNET_DRAIN_SECONDS", "120")]);

        let app = settings.bind().await.unwrap();
        let app = app.service(InventoryServer::new(Stock(host.into()))).service(ReportsServer::new(()));
        Self { host, node: app.node().clone(), app: Some(RunningApp::start(app).await) }
    }

    /// Starts the shutdown during a call that does not end.
    async fn terminate(&mut self, network: &TestNetwork) {
        let app = self.app.take().unwrap();
        let host = network.0.host(TestNetwork::ip(self.host));
        let reports = ReportsClient::new(Channel::builder(&app.rpc).transport(host).connect_lazy());

        tokio::spawn(async move { reports.create().await });
        sleep(SECOND / 10).await;
        tokio::spawn(app.stop());
    }

    fn holds_quorum(&self) -> bool {
        self.node.holds_quorum()
    }
}

/// Starts pods that all have all of them as seeds, as with a headless service.
async fn start_cluster(network: &TestNetwork, hosts: &[u8]) -> Vec<Pod> {
    let mut pods = Vec::new();
    for &host in hosts {
        pods.push(Pod::start(network, host, hosts).await);
    }
    sleep(15 * SECOND).await;
    pods
}

#[track_caller]
fn assert_is_cluster(pods: &[Pod], case: &str) {
    let ids = BTreeSet::from_iter(pods.iter().map(|pod| pod.node.local_node_id()));
    for pod in pods {
        let visible = BTreeSet::from_iter(pod.node.visible_nodes().iter().map(|node| node.id));
        assert_eq!(visible, ids, "host {}, {case}", pod.host);
    }
}

#[tokio::test(start_paused = true)]
async fn workers_that_are_killed_during_their_drain_have_left() {
    for (survivors, is_silent) in [(2, false), (2, true), (1, false), (1, true)] {
        let case = format!("{survivors} survivors, silent: {is_silent}");
        let network = TestNetwork::new();
        let mut pods = start_cluster(&network, &[1, 2, 3, 4, 5, 6]).await;

        for pod in &mut pods[survivors..] {
            pod.terminate(&network).await;
        }
        sleep(10 * SECOND).await;
        assert!(pods.iter().all(Pod::holds_quorum), "{case}");

        for pod in pods.split_off(survivors) {
            network.0.kill(TestNetwork::ip(pod.host));
            if is_silent {
                network.0.cut_off(TestNetwork::ip(pod.host));
            }
        }
        for host in 7..=10 {
            sleep(5 * SECOND).await;
            pods.push(Pod::start(&network, host, &[1]).await);
        }

        sleep(30 * SECOND).await;
        assert_is_cluster(&pods, &case);
        assert!(pods.iter().all(Pod::holds_quorum), "{case}");
    }
}

/// Lets the hosts 3 to 6 drain, and applies `fault` to the other two. Replacements join `delay` later, and `overlap` before the draining
/// workers end. Returns the two hosts and the replacements.
async fn replace_after_fault(
    network: &TestNetwork,
    fault: impl FnOnce(),
    (delay, overlap, is_killed): (u32, u32, bool),
) -> Vec<Pod> {
    let mut pods = start_cluster(network, &[1, 2, 3, 4, 5, 6]).await;
    let mut draining = pods.split_off(2);
    for pod in &mut draining {
        pod.terminate(network).await;
    }
    sleep(SECOND).await;

    fault();
    sleep(delay * SECOND).await;
    for host in 7..=9 {
        pods.push(Pod::start(network, host, &[1, 2, 3, 4, 5, 6, 7, 8, 9]).await);
    }

    sleep(overlap * SECOND).await;
    for pod in draining {
        if !is_killed {
            pod.node.leave().await;
        }
        network.0.kill(TestNetwork::ip(pod.host));
    }
    pods
}

fn cut_off_first_two(network: &TestNetwork) {
    network.0.partition(&[1, 2].map(TestNetwork::ip), &Vec::from_iter((3..=12).map(TestNetwork::ip)));
}

#[tokio::test(start_paused = true)]
async fn replacements_of_cut_off_draining_workers_merge_with_the_staying_ones() {
    for case in [(15, 5, false), (15, 5, true), (0, 0, false), (0, 10, true)] {
        let network = TestNetwork::new();
        let pods = replace_after_fault(&network, || cut_off_first_two(&network), case).await;
        sleep(40 * SECOND).await;
        assert!(pods[..2].iter().all(Pod::holds_quorum), "{case:?}");

        network.0.heal();
        sleep(60 * SECOND).await;
        assert_is_cluster(&pods, &format!("{case:?}"));
        assert!(pods.iter().all(Pod::holds_quorum), "{case:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn replacements_continue_if_the_staying_workers_have_crashed() {
    let network = TestNetwork::new();
    let crash = || [1, 2].map(TestNetwork::ip).into_iter().for_each(|ip| network.0.kill(ip));
    let pods = replace_after_fault(&network, crash, (15, 5, false)).await;

    sleep(20 * SECOND).await;
    assert!(pods[2..].iter().all(Pod::holds_quorum));
}

#[tokio::test(start_paused = true)]
async fn a_pod_of_another_cluster_at_a_former_seed_address_merges_nothing() {
    for (is_killed, delay) in [(true, 0), (true, 1), (true, 10), (false, 1), (false, 10)] {
        let case = format!("killed: {is_killed}, reused after {delay} s");
        let network = TestNetwork::new();
        let mut prod = start_cluster(&network, &[1, 2, 3]).await;
        let mut staging = start_cluster(&network, &[11, 12]).await;

        let ended = prod.pop().unwrap();
        if !is_killed {
            ended.node.leave().await;
        }
        network.0.kill(TestNetwork::ip(3));
        sleep(delay * SECOND).await;
        staging.push(Pod::start(&network, 3, &[3, 11, 12]).await);

        // The replacement gets an outdated list from a DNS cache, and reaches the stranger first.
        network.0.partition(&[TestNetwork::ip(4)], &[1, 2].map(TestNetwork::ip));
        prod.push(Pod::start(&network, 4, &[1, 2, 3]).await);
        sleep(SECOND).await;
        network.0.heal();
        sleep(30 * SECOND).await;
        assert_is_cluster(&prod, &case);
        assert_is_cluster(&staging, &case);
    }
}

#[tokio::test(start_paused = true)]
async fn restarted_seeds_join_their_cluster_with_the_workers_that_found_them_first() {
    for own_seeds in [&[][..], &[1, 2], &[1, 2, 99]] {
        let network = TestNetwork::new();
        let _seeds = start_cluster(&network, &[1, 2]).await;
        let mut pods = vec![Pod::start(&network, 3, &[1]).await, Pod::start(&network, 4, &[1]).await];
        sleep(15 * SECOND).await;

        [1, 2].map(TestNetwork::ip).into_iter().for_each(|ip| network.0.kill(ip));
        sleep(30 * SECOND).await;
        pods.push(Pod::start(&network, 1, own_seeds).await);
        for host in [2, 5] {
            pods.push(Pod::start(&network, host, &[1, 2]).await);
        }

        sleep(20 * SECOND).await;
        assert_is_cluster(&pods, &format!("{own_seeds:?}"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_with_lasting_seeds_in_two_groups_joins_them() {
    let network = TestNetwork::new();
    let mut pods = start_cluster(&network, &[1, 2]).await;
    pods.extend(start_cluster(&network, &[3, 4]).await);
    pods.push(Pod::start(&network, 5, &[1, 3]).await);

    sleep(80 * SECOND).await;
    assert_is_cluster(&pods, "");
}

#[tokio::test(start_paused = true)]
async fn a_new_group_with_one_seed_of_a_running_cluster_joins_before_it_holds_the_quorum() {
    let network = TestNetwork::new();
    let mut pods = start_cluster(&network, &[1, 2, 3]).await;
    for host in [4, 5] {
        pods.push(Pod::start(&network, host, &[1, 4, 5]).await);
    }

    sleep(3 * SECOND).await;
    assert!(!pods[3..].iter().any(Pod::holds_quorum));
    assert_is_cluster(&pods, "");
}

/// Forwards the connections of the host `PROXY` to the first worker, and returns a caller that has the proxy in `variable`.
async fn connect_through_proxy(network: &TestNetwork, variable: &str) -> ResilientClient {
    let host = network.0.host(TestNetwork::ip(PROXY));
    let mut listener = host.listen(&"0.0.0.0:80".into()).await.unwrap();
    tokio::spawn(async move {
        while let Ok(mut accepted) = std::future::poll_fn(|cx| listener.poll_accept(cx)).await {
            let mut worker = host.connect(&"10.0.0.1:7001".into()).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut accepted.stream, &mut worker).await },
            );
        }
    });

    let address = format!("{}:80", TestNetwork::ip(PROXY));
    network.app(CALLER, &[("RPCNET_SEEDS", ""), (variable, &address)]).connect().await.unwrap()
}

/// Returns the hosts that respond to calls, of which none may fail.
async fn called_hosts(client: &ResilientClient) -> Vec<u32> {
    let mut hosts = BTreeSet::new();
    for _ in 0..50 {
        let id = InventoryClient::new(client.clone()).reserve(Uuid::new_v4()).await.unwrap();
        hosts.insert(id.as_u64_pair().0.try_into().unwrap());
    }
    Vec::from_iter(hosts)
}

#[tokio::test(start_paused = true)]
async fn a_caller_uses_a_port_forward_while_it_reaches_no_worker_directly() {
    let (network, warnings) = (TestNetwork::new(), Warnings::capture());
    let _pods = start_cluster(&network, &[1, 2, 3]).await;
    network.0.partition(&[TestNetwork::ip(CALLER)], &[1, 2, 3].map(TestNetwork::ip));

    let client = connect_through_proxy(&network, "RPCNET_SEEDS").await;
    assert_eq!(called_hosts(&client).await, [1]);
    assert_contains(warnings.text(), &["reaches only one worker", "port-forward"]);

    sleep(100 * SECOND).await;
    network.0.heal();
    sleep(40 * SECOND).await;
    assert_eq!(called_hosts(&client).await, [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_reaches_other_workers_uses_a_balancer_only_for_the_list() {
    let network = TestNetwork::new();
    let _pods = start_cluster(&network, &[1, 2, 3]).await;
    network.0.disconnect(TestNetwork::ip(CALLER), TestNetwork::ip(1));

    let client = connect_through_proxy(&network, "RPCNET_SEEDS").await;
    assert_eq!(called_hosts(&client).await, [2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_caller_on_another_host_never_calls_an_announced_loopback_address() {
    let network = TestNetwork::new();
    let loopback = network.0.host([127, 0, 0, 1]);
    let other = Server::builder().transport(loopback.clone()).service(InventoryServer::new(Stock(9)));
    tokio::spawn(other.bind("127.0.0.1:7001").await.unwrap().serve());

    let server = Server::builder().transport(network.0.host(TestNetwork::ip(1)));
    let mut server = server.service(InventoryServer::new(Stock(1))).bind("0.0.0.0:7001").await.unwrap();
    let node =
        ClusterMembership::builder().memory_host(loopback).advertise("0.0.0.0:7001").join().await.unwrap();
    node.serve_status(&mut server).unwrap();
    server.service(rpcnet_cluster::WorkerRegistry::feed_service(&node)).unwrap();
    tokio::spawn(server.serve());

    let client = network.app(CALLER, &[("RPCNET_SEEDS", "10.0.0.1:7001")]).connect().await.unwrap();
    assert_eq!(called_hosts(&client).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn a_list_with_a_balancer_causes_a_warning() {
    let (network, warnings) = (TestNetwork::new(), Warnings::capture());
    let _pods = start_cluster(&network, &[1, 2]).await;

    let complete = [("RPCNET_SEEDS", ""), ("RPCNET_WORKERS", "10.0.0.1:7001,10.0.0.2:7001")];
    let _client = network.app(CALLER, &complete).connect().await.unwrap();
    sleep(SECOND).await;
    assert!(!warnings.text().contains("the list lacks"));

    let _client = connect_through_proxy(&network, "RPCNET_WORKERS").await;
    sleep(SECOND).await;
    assert_contains(warnings.text(), &["peers that the list lacks", "load balancer"]);
}

#[tokio::test(start_paused = true)]
async fn a_balancer_causes_a_warning_when_its_workers_appear_later() {
    let (network, warnings) = (TestNetwork::new(), Warnings::capture());
    let _first = Pod::start(&network, 1, &[1]).await;
    let _client = connect_through_proxy(&network, "RPCNET_WORKERS").await;
    sleep(SECOND).await;

    let _second = Pod::start(&network, 2, &[1]).await;
    sleep(200 * SECOND).await;
    assert_eq!(warnings.text().matches("peers that the list lacks").count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_caller_behind_a_port_forward_sees_the_workers_of_other_services() {
    let network = TestNetwork::new();
    let _pods = start_cluster(&network, &[1]).await;
    let desk = network.app(2, &[]).bind().await.unwrap();
    let inventory = InventoryClient::new(desk.channel());
    let _desk = RunningApp::start(desk.service(OrdersServer::new(Desk(inventory)))).await;
    sleep(5 * SECOND).await;

    let inside = Channel::builder("10.0.0.2:7001").transport(network.0.host(TestNetwork::ip(3)));
    let inside = OrdersClient::new(inside.connect_lazy());
    tokio::spawn(async move {
        while inside.available().await.is_ok() {
            sleep(SECOND / 20).await;
        }
    });

    network.0.partition(&[TestNetwork::ip(CALLER)], &[1, 2].map(TestNetwork::ip));
    let client = connect_through_proxy(&network, "RPCNET_SEEDS").await;
    assert_eq!(called_hosts(&client).await, [1]);

    let error = OrdersClient::new(client.clone()).available().await.unwrap_err();
    assert_contains(
        format!("{error}\n{}", client.why("Orders").await),
        &["10.0.0.2:7001", "Inventory/count"],
    );
}
