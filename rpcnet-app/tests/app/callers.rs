//! Processes that call a cluster without being members.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rpcnet::{Reason, prelude::*};
use rpcnet_app::{App, StartError};
use rpcnet_cluster::{ClusterMembership, ResilientClient, WorkerRegistry};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::support::*;

const FIRST_ADDRESS: [(&str, &str); 1] = [("RPCNET_SEEDS", "10.0.0.1:7001")];
const CALLER_HOST: u8 = 200;

#[rpc_trait]
trait Search {
    /// Returns the number of the worker.
    #[rpc(idempotent)]
    async fn index(&self) -> rpcnet::Result<u8>;
}

struct Indexer(u8);

impl Search for Indexer {
    async fn index(&self) -> rpcnet::Result<u8> {
        sleep(Duration::from_millis(200)).await;
        Ok(self.0)
    }
}

async fn bind_worker(network: &TestNetwork, host: u8, number: u8) -> App {
    let seeds = Vec::from_iter((1..=6).map(|host| format!("{}:7946", TestNetwork::ip(host)))).join(",");
    let app = network.app(host, &[("RPCNET_SEEDS", &seeds)]).bind().await.unwrap();
    app.service(SearchServer::new(Indexer(number)))
}

async fn start_worker(network: &TestNetwork, host: u8, number: u8) -> RunningApp {
    RunningApp::start(bind_worker(network, host, number).await).await
}

/// Starts the workers 1 to 3, and four tasks that call them through the address of the first one.
async fn start_calls(network: &TestNetwork) -> (Vec<RunningApp>, Calls) {
    let mut workers = Vec::new();
    for host in 1..=3 {
        workers.push(start_worker(network, host, host).await);
    }

    let client = network.app(CALLER_HOST, &FIRST_ADDRESS).connect().await.unwrap();
    let mut calls = Calls { client, results: Arc::default(), tasks: JoinSet::new() };
    for _ in 0..4 {
        let (search, results) = (SearchClient::new(calls.client.clone()), Arc::clone(&calls.results));
        calls.tasks.spawn(async move {
            loop {
                let result = search.index().await.map_err(|error| error.to_string());
                results.lock().push(result);
                sleep(Duration::from_millis(1)).await;
            }
        });
    }

    sleep(Duration::from_secs(10)).await;
    (workers, calls)
}

/// Like [`start_calls`], with the workers 1 to 5.
async fn start_calls_to_five(network: &TestNetwork) -> (Vec<RunningApp>, Calls) {
    let (mut workers, calls) = start_calls(network).await;
    for host in 4..=5 {
        workers.push(start_worker(network, host, host).await);
    }

    sleep(Duration::from_secs(10)).await;
    (workers, calls)
}

struct Calls {
    client: ResilientClient,
    results: Arc<Mutex<Vec<Result<u8, String>>>>,
    tasks: JoinSet<()>,
}

impl Calls {
    /// Checks that no call has failed, and that exactly these workers get the calls in the end.
    async fn assert_move_to(self, expected: &[u8]) {
        sleep(Duration::from_secs(45)).await;

        let results = self.results.lock().clone();
        assert_eq!(Vec::from_iter(results.iter().filter_map(|result| result.as_ref().err())), [""; 0]);

        let last = BTreeSet::from_iter(results.into_iter().rev().take(300).flatten());
        assert_eq!(Vec::from_iter(last), expected);
        let registry = self.client.registry();
        assert_eq!((registry.worker_count(), registry.staleness()), (expected.len(), None));
    }
}

#[tokio::test(start_paused = true)]
async fn a_thousand_callers_leave_no_trace_in_the_members_or_the_quorum() {
    let network = TestNetwork::new();
    let (mut workers, mut nodes, mut loads) = (Vec::new(), Vec::new(), Vec::new());
    for host in 1..=3 {
        let app = bind_worker(&network, host, host).await;
        nodes.push(app.node().clone());
        loads.push(app.server().unwrap().load());
        workers.push(RunningApp::start(app).await);
    }
    sleep(Duration::from_secs(30)).await;
    let quorums = Vec::from_iter(nodes.iter().map(|node| *node.quorum().borrow()));

    // Each group is a large majority, lives long enough to count as members would, and crashes.
    for group in 0..4 {
        let hosts = Vec::from_iter((1..=250).map(|host| IpAddr::from([10, 1, group, host])));
        let calls = hosts.iter().map(|ip| {
            let host = network.0.host(*ip);
            let settings = app(&FIRST_ADDRESS).with_node(|node| node.memory_host(host));
            async move {
                let search = SearchClient::new(settings.connect().await.unwrap());
                search.index().await.unwrap();
                search
            }
        });

        let _callers = JoinSet::from_iter(calls).join_all().await;
        sleep(Duration::from_secs(10)).await;
        hosts.into_iter().for_each(|ip| network.0.kill(ip));
    }
    sleep(Duration::from_secs(30)).await;

    for ((node, before), load) in nodes.iter().zip(quorums).zip(loads) {
        assert_eq!(node.members().await.len(), 3);
        assert_eq!((*node.quorum().borrow(), before.held, before.total), (before, true, 3));
        assert_eq!(load.connections(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn no_call_fails_in_a_rolling_restart_at_the_same_addresses() {
    let network = TestNetwork::new();
    let (old, calls) = start_calls(&network).await;

    let mut new = Vec::new();
    for (host, worker) in (1..).zip(old) {
        assert_eq!(worker.stop().await.calls_aborted, 0);
        network.0.kill(TestNetwork::ip(host));
        new.push(start_worker(&network, host, host + 10).await);
    }
    calls.assert_move_to(&[11, 12, 13]).await;
}

#[tokio::test(start_paused = true)]
async fn no_call_fails_in_a_rolling_restart_after_which_no_old_address_responds() {
    let network = TestNetwork::new();
    let (old, calls) = start_calls(&network).await;

    let mut new = Vec::new();
    for (host, worker) in (1..).zip(old) {
        new.push(start_worker(&network, host + 3, host + 3).await);
        assert_eq!(worker.stop().await.calls_aborted, 0);
        network.0.disconnect(TestNetwork::ip(host), TestNetwork::ip(CALLER_HOST));
    }
    calls.assert_move_to(&[4, 5, 6]).await;
}

#[tokio::test(start_paused = true)]
async fn no_call_fails_when_the_first_address_dies() {
    for is_silent in [false, true] {
        let network = TestNetwork::new();
        let (_workers, calls) = start_calls(&network).await;

        if is_silent {
            network.0.partition(&[TestNetwork::ip(1)], &[2, 3, 4, CALLER_HOST].map(TestNetwork::ip));
        } else {
            network.0.kill(TestNetwork::ip(1));
        }

        let _new = start_worker(&network, 4, 4).await;
        calls.assert_move_to(&[2, 3, 4]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_finds_the_workers_that_its_first_address_has_lost_before_it_died() {
    let network = TestNetwork::new();
    let (_workers, calls) = start_calls_to_five(&network).await;

    // Two nodes, because the caller leaves a single isolated one before its list shrinks.
    let first_side = [1, 4].map(TestNetwork::ip);
    network.0.partition(&first_side, &[2, 3, 5].map(TestNetwork::ip));
    wait_until(async || calls.client.registry().worker_count() == 2).await;

    first_side.into_iter().for_each(|ip| network.0.kill(ip));
    calls.assert_move_to(&[2, 3, 5]).await;
}

#[tokio::test(start_paused = true)]
async fn a_caller_finds_a_worker_that_was_still_starting_when_its_first_address_died() {
    let network = TestNetwork::new();
    let _first = start_worker(&network, 1, 1).await;
    let starting = bind_worker(&network, 2, 2).await;
    sleep(Duration::from_secs(10)).await;

    let client = network.app(CALLER_HOST, &FIRST_ADDRESS).connect().await.unwrap();
    network.0.kill(TestNetwork::ip(1));
    sleep(Duration::from_secs(20)).await;

    let _second = RunningApp::start(starting).await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(SearchClient::new(client).index().await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_layer_that_lets_only_reads_pass_does_not_open_the_feed() {
    let only_reads = rpcnet::layer::AuthorizeLayer::new(|call| {
        if call.descriptor().is_some_and(|method| method.idempotency == rpcnet::Idempotency::Read) {
            return Ok(());
        }
        Err(rpcnet::Status::new(Reason::Unauthenticated, rpcnet::Executed::No, "a token is required"))
    });

    let network = TestNetwork::new();
    let settings = network.app(1, &[]).with_server(|server| server.layer(only_reads));
    let app = settings.bind().await.unwrap().service(SearchServer::new(Indexer(1)));
    let _worker = RunningApp::start(app).await;

    let error = network.app(CALLER_HOST, &FIRST_ADDRESS).connect().await.unwrap_err();
    assert!(error.to_string().contains("a token is required"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_layer_that_guards_the_members_by_name_guards_the_feed() {
    let guard = rpcnet::layer::AuthorizeLayer::new(|call| match call.method() {
        "rpcnet/members" => {
            Err(rpcnet::Status::new(Reason::PermissionDenied, Executed::No, "operators only"))
        }
        _ => Ok(()),
    });

    let network = TestNetwork::new();
    let app = network.app(1, &[]).with_server(|server| server.layer(guard)).bind().await.unwrap();
    let _worker = RunningApp::start(app.service(SearchServer::new(Indexer(1)))).await;

    assert_contains(
        network.app(CALLER_HOST, &FIRST_ADDRESS).connect().await.unwrap_err(),
        &["operators only"],
    );
}

#[tokio::test(start_paused = true)]
async fn a_caller_refuses_a_cluster_of_another_name() {
    let network = TestNetwork::new();
    let app = network.app(1, &[("RPCNET_CLUSTER", "staging")]).bind().await.unwrap();
    let _worker = RunningApp::start(app.service(SearchServer::new(Indexer(1)))).await;
    let connect = |name| network.app(CALLER_HOST, &[FIRST_ADDRESS[0], ("RPCNET_CLUSTER", name)]).connect();

    let started_at = Instant::now();
    assert_contains(connect("prod").await.unwrap_err(), &["`staging`", "`prod`", "RPCNET_CLUSTER"]);
    assert_contains(connect("").await.unwrap_err(), &["`staging`", "`rpcnet`"]);
    assert!(started_at.elapsed() < Duration::from_secs(1));

    assert_eq!(SearchClient::new(connect("staging").await.unwrap()).index().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_caller_leaves_a_worker_that_is_cut_off_from_the_others() {
    let network = TestNetwork::new();
    let (_workers, calls) = start_calls(&network).await;

    network.0.partition(&[TestNetwork::ip(1)], &[2, 3].map(TestNetwork::ip));
    sleep(Duration::from_secs(30)).await;
    calls.assert_move_to(&[2, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn a_caller_finds_the_larger_side_of_a_partition_by_the_workers_that_have_failed() {
    let network = TestNetwork::new();
    let (_workers, calls) = start_calls_to_five(&network).await;

    network.0.partition(&[1, 4].map(TestNetwork::ip), &[2, 3, 5].map(TestNetwork::ip));
    sleep(Duration::from_secs(30)).await;
    calls.assert_move_to(&[2, 3, 5]).await;
}

/// Starts so many workers that an isolated one suspects none of the others, and a caller that follows the first one.
async fn start_large_cluster(network: &TestNetwork) -> (Vec<RunningApp>, ResilientClient) {
    let mut workers = Vec::new();
    for host in 1..=16 {
        workers.push(start_worker(network, host, host).await);
    }

    sleep(Duration::from_secs(30)).await;
    (workers, network.app(CALLER_HOST, &FIRST_ADDRESS).connect().await.unwrap())
}

/// Checks for a minute that the callers have a current list with exactly these hosts.
async fn assert_keep_listing(callers: &[ResilientClient], hosts: impl IntoIterator<Item = u8>) {
    let expected = BTreeSet::from_iter(hosts.into_iter().map(TestNetwork::ip));
    for _ in 0..60 {
        for registry in callers.iter().map(ResilientClient::registry) {
            let listed = BTreeSet::from_iter(registry.workers().iter().map(|worker| worker.addr.ip()));
            assert_eq!((&listed, registry.staleness()), (&expected, None));
        }
        sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn callers_leave_an_isolated_worker_and_do_not_return_to_its_longer_list() {
    let network = TestNetwork::new();
    let (mut workers, caller) = start_large_cluster(&network).await;

    network.0.partition(&[TestNetwork::ip(1)], &Vec::from_iter((2..=19).map(TestNetwork::ip)));
    sleep(Duration::from_secs(30)).await;
    let late_caller = network.app(CALLER_HOST, &FIRST_ADDRESS).connect().await.unwrap();
    sleep(Duration::from_secs(30)).await;

    for host in 17..=19 {
        workers.push(start_worker(&network, host, host).await);
    }
    for worker in workers.drain(7..16) {
        worker.stop().await;
    }
    sleep(Duration::from_secs(60)).await;
    assert_keep_listing(&[caller, late_caller], (2..=7).chain(17..=19)).await;
}

#[tokio::test(start_paused = true)]
async fn callers_stay_with_an_isolated_worker_if_all_others_are_silent() {
    let network = TestNetwork::new();
    let (_workers, caller) = start_large_cluster(&network).await;

    (2..=16).for_each(|host| network.0.cut_off(TestNetwork::ip(host)));
    sleep(Duration::from_secs(30)).await;
    let late_caller = network.app(CALLER_HOST, &FIRST_ADDRESS).connect().await.unwrap();

    assert_keep_listing(&[caller, late_caller], 1..=16).await;
}

#[tokio::test(start_paused = true)]
async fn callers_keep_the_whole_list_while_gossip_is_blocked_between_most_workers() {
    let network = TestNetwork::new();
    let (_workers, _) = start_large_cluster(&network).await;

    // Each caller asks random workers, so one of twelve meets the pair. The wait ends the searches that follow their start.
    let mut early_callers = Vec::new();
    for _ in 0..12 {
        early_callers.push(network.app(CALLER_HOST, &FIRST_ADDRESS).connect().await.unwrap());
    }
    sleep(Duration::from_secs(70)).await;

    // Only the workers 15 and 16 still reach each other, and 17 finds no cluster.
    for host in 1..=16 {
        let first_other = if host == 15 { 17 } else { host + 1 };
        network
            .0
            .partition(&[TestNetwork::ip(host)], &Vec::from_iter((first_other..=17).map(TestNetwork::ip)));
    }
    let _alone = start_worker(&network, 17, 17).await;
    assert_keep_listing(&early_callers, 1..=16).await;

    // Each one starts at a random seed.
    let mut callers = Vec::new();
    for _ in 0..12 {
        let seeds = [("RPCNET_SEEDS", "10.0.0.1:7001,10.0.0.16:7001,10.0.0.17:7001")];
        callers.push(network.app(CALLER_HOST, &seeds).connect().await.unwrap());
    }
    sleep(Duration::from_secs(30)).await;
    assert_keep_listing(&callers, 1..=16).await;
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_starts_during_a_partition_finds_the_larger_side_by_its_seeds() {
    let network = TestNetwork::new();
    let (_workers, _) = start_calls(&network).await;
    network.0.partition(&[TestNetwork::ip(1)], &[2, 3].map(TestNetwork::ip));
    sleep(Duration::from_secs(30)).await;

    // Each one starts at a random seed.
    let mut callers = Vec::new();
    for _ in 0..16 {
        let seeds = [("RPCNET_SEEDS", "10.0.0.1:7001,10.0.0.2:7001")];
        callers.push(network.app(CALLER_HOST, &seeds).connect().await.unwrap());
    }
    sleep(Duration::from_secs(30)).await;
    assert_eq!(Vec::from_iter(callers.iter().map(|caller| caller.registry().worker_count())), [2; 16]);
}

#[tokio::test(start_paused = true)]
async fn a_caller_stays_with_the_last_worker_if_the_others_have_crashed() {
    let network = TestNetwork::new();
    let (_workers, calls) = start_calls(&network).await;

    network.0.kill(TestNetwork::ip(2));
    network.0.kill(TestNetwork::ip(3));
    calls.assert_move_to(&[1]).await;
}

/// Starts a worker from the separate builders, which add no feed.
async fn start_worker_without_feed(network: &TestNetwork, host: u8) -> ClusterMembership {
    let (ip, memory) = (TestNetwork::ip(host), network.0.host(TestNetwork::ip(host)));
    let server = Server::builder().transport(memory.clone()).service(InventoryServer::new(Stock(7)));
    let mut server = server.bind(format!("{ip}:7001")).await.unwrap();

    let node = ClusterMembership::builder().memory_host(memory).bind_addr(format!("{ip}:7946"));
    let node = node.seeds(["10.0.0.1:7946"]).advertise(server.local_addr()).join().await.unwrap();
    node.serve_status(&mut server).unwrap();
    node.announce_services(&server).await;

    tokio::spawn(server.serve());
    node
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_the_feed_is_no_seed_but_gets_calls() {
    let network = TestNetwork::new();
    let _without_feed = start_worker_without_feed(&network, 1).await;

    let started_at = Instant::now();
    let error = network.app(CALLER_HOST, &FIRST_ADDRESS).connect().await.unwrap_err();
    assert_contains(error, &["10.0.0.1:7001", "serves no list of workers", "no `App`", "RPCNET_SEEDS"]);
    assert!(started_at.elapsed() < Duration::from_secs(1));

    let _with_feed = start_worker(&network, 2, 2).await;
    let seeds = [("RPCNET_SEEDS", "10.0.0.1:7001,10.0.0.2:7001")];
    let client = network.app(CALLER_HOST, &seeds).connect().await.unwrap();
    assert_eq!(InventoryClient::new(client).count().await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn the_error_names_the_cause_of_a_wrong_seed() {
    let network = TestNetwork::new();
    let _worker = start_worker(&network, 1, 1).await;
    network.0.disconnect(TestNetwork::ip(9), TestNetwork::ip(CALLER_HOST));

    for (seeds, parts) in [
        ("", ["invalid RPCNET_RPC_SEEDS", "RPC address"]),
        ("shop:0", ["invalid RPCNET_SEEDS", "address 1: port 0"]),
        ("10.0.0.1:7946", ["10.0.0.1:7946", "gossip port"]),
        ("10.0.0.1:80,10.0.0.1:80", ["10.0.0.1:80", "RPC address of a running worker"]),
        ("10.0.0.9:7001,10.0.0.1:80", ["10.0.0.9:7001", "10.0.0.1:80"]),
    ] {
        let started_at = Instant::now();
        let error = network.app(CALLER_HOST, &[("RPCNET_SEEDS", seeds)]).connect().await.unwrap_err();
        assert_contains(error, &parts);
        assert!(started_at.elapsed() < Duration::from_secs(11), "{seeds}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_waits_for_a_worker_that_starts_at_the_same_time() {
    let network = TestNetwork::new();
    let start = async {
        sleep(Duration::from_secs(1)).await;
        let app = network.app(1, &[]).bind().await.unwrap();
        RunningApp::start(app.service(SearchServer::new(Indexer(1)))).await
    };

    let (client, _worker) = tokio::join!(network.app(CALLER_HOST, &FIRST_ADDRESS).connect(), start);
    assert_eq!(SearchClient::new(client.unwrap()).index().await.unwrap(), 1);
}

#[tokio::test]
async fn the_feed_is_restricted_like_the_members_unless_it_has_its_own_rule() {
    const OPS: &str = "spiffe://test/ops/*";
    let secrets = Secrets::new();
    let [worker_file, caller_file] = [secrets.file("workers"), secrets.file_without_key("clients")];

    let cases: [(&[(&str, &str)], bool); 7] = [
        (&[], true),
        (&[("*", CLIENTS[0])], true),
        (&[("*", OPS)], false),
        (&[("*", CLIENTS[0]), ("rpcnet/*", OPS)], false),
        (&[("rpcnet/members", OPS)], false),
        (&[("rpcnet/*", OPS), ("rpcnet/feed", CLIENTS[0])], true),
        (&[("rpcnet/members", CLIENTS[0]), ("rpcnet/feed", OPS)], false),
    ];
    for (rules, is_allowed) in cases {
        let worker = app(&[("RPCNET_SECURITY", &worker_file)]).bind().await.unwrap();
        let worker =
            rules.iter().fold(worker, |worker, (methods, callers)| worker.allow(methods, [*callers]));
        let worker = worker.service(InventoryServer::new(Stock(5))).allow("Inventory/*", CLIENTS);
        let worker = RunningApp::start(worker).await;

        match app(&[("RPCNET_SECURITY", &caller_file), ("RPCNET_SEEDS", &worker.rpc)]).connect().await {
            Ok(client) if is_allowed => {
                assert_eq!(InventoryClient::new(patient(&client)).count().await.unwrap(), 5);
            }
            Err(StartError::Connect(status)) if !is_allowed => {
                assert_eq!(status.reason(), Reason::PermissionDenied);
                assert_contains(status, &["spiffe://test/clients/1 may not call rpcnet/feed"]);
            }
            result => panic!("{rules:?}: {result:?}"),
        }
    }
}

#[tokio::test]
async fn a_file_without_a_gossip_key_cannot_join() {
    let secrets = Secrets::new();
    let vars = [("RPCNET_SECURITY", &*secrets.file_without_key("workers"))];

    for result in [app(&vars).join().await, app(&vars).bind().await] {
        assert_contains(result.unwrap_err(), &["no section `[gossip]`", "use `connect`"]);
    }

    let security = rpcnet_cluster::Security::from_file(vars[0].1).unwrap();
    let node = ClusterMembership::builder().keyring(security.keyring()).transport(security.tls());
    assert_contains(node.join().await.unwrap_err(), &["no section `[gossip]`"]);
}

#[tokio::test]
async fn the_feed_is_no_service_of_the_program() {
    let worker = app(&[]).bind().await.unwrap().service(InventoryServer::new(Stock(1)));
    let server = worker.server().unwrap().handle();
    let worker = RunningApp::start(worker).await;

    let registry = WorkerRegistry::remote([&worker.rpc]).connect().await.unwrap();
    assert_eq!(registry.workers()[0].tags["rpcnet.services"], "Inventory");
    assert_eq!(Vec::from_iter(server.schema().services.into_keys()), ["Inventory"]);

    for path in ["/api/RegistryFeed/follow", "/api/rpcnet/feed"] {
        assert_contains(http(&worker.http, &format!("POST {path}")).await, &["unknown method"]);
    }
}

#[tokio::test]
async fn a_program_that_serves_the_feed_itself_keeps_its_rules() {
    let secrets = Secrets::new();
    let worker = app(&[("RPCNET_SECURITY", &secrets.file("workers"))]).bind().await.unwrap();
    let feed = WorkerRegistry::feed_service(worker.node());
    let worker = worker.service(feed).allow("RegistryFeed/follow", CLIENTS).allow("rpcnet/members", []);
    let worker = RunningApp::start(worker).await;

    for (group, is_allowed) in [("clients", true), ("guests", false)] {
        let vars = [("RPCNET_SECURITY", &*secrets.file(group)), ("RPCNET_SEEDS", &worker.rpc)];
        assert_eq!(app(&vars).connect().await.is_ok(), is_allowed);
    }
}
