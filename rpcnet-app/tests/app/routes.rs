//! Methods with `#[rpc(route)]`. The part `carts` of the scenario `no-harm` adds deployments and faults.

use std::{collections::BTreeSet, time::Duration};

use rpcnet::{
    Reason,
    prelude::*,
    schema::{Schema, Severity, check},
};
use rpcnet_app::{App, AppBuilder, testkit::*};
use rpcnet_cluster::{Balancer, Hedge, LoadBalancing, ResilientClient, WorkerRegistry};
use tokio::{task::JoinSet, time::sleep};

use crate::{keys, support::*};

const SECOND: Duration = Duration::from_secs(1);
/// Its stream does not end.
const OPEN_ROOM: u64 = 1_000;

/// Each method returns the address of its worker.
#[rpc_trait]
trait Rooms {
    /// Takes this many milliseconds, and also returns the caller.
    #[rpc(read, route = "room")]
    async fn host(&self, ctx: Context, millis: u64, #[rpc(alias = "id")] room: u64)
    -> rpcnet::Result<String>;

    #[rpc(keyed, route = "room")]
    async fn enter(&self, room: u64) -> rpcnet::Result<String>;

    #[rpc(read, route = "room", resume = "after")]
    async fn follow(&self, room: u64, after: Option<String>) -> rpcnet::Result<Streaming<String>>;

    #[rpc(route = "room")]
    async fn refuse(&self, ctx: Context, room: u64) -> Result<(), String>;
}

struct Host(String);

impl Rooms for Host {
    async fn host(&self, ctx: Context, millis: u64, _: u64) -> rpcnet::Result<String> {
        sleep(Duration::from_millis(millis)).await;
        Ok(format!("{}{}", self.0, ctx.identity().map_or("", rpcnet::Identity::as_str)))
    }

    async fn enter(&self, _: u64) -> rpcnet::Result<String> {
        Ok(self.0.clone())
    }

    async fn follow(&self, room: u64, _: Option<String>) -> rpcnet::Result<Streaming<String>> {
        let (sender, items) = Streaming::channel(1);
        sender.send(self.0.clone()).await?;
        if room == OPEN_ROOM {
            tokio::spawn(async move {
                let _open = sender;
                std::future::pending::<()>().await;
            });
        }
        Ok(items)
    }

    async fn refuse(&self, ctx: Context, _: u64) -> Result<(), String> {
        Err(ctx.not_executed(self.0.clone()))
    }
}

#[rpc_trait(name = "Rooms")]
trait OldRooms {
    #[rpc(read)]
    async fn host(&self, ctx: Context, millis: u64, room: u64) -> rpcnet::Result<String> {
        Ok(format!("{millis} {room} {:?}", ctx.identity()))
    }

    #[rpc(keyed)]
    async fn enter(&self, room: u64) -> rpcnet::Result<String> {
        Ok(room.to_string())
    }
}

impl OldRooms for () {}

fn rooms(app: App) -> App {
    let host = Host(app.server().unwrap().local_addr().to_string());
    app.service(RoomsServer::new(host))
}

async fn worker(settings: AppBuilder) -> rpcnet::Result<App> {
    Ok(rooms(settings.bind().await?).service(InventoryServer::new(Stock(1))).slots(
        "rooms",
        2,
        ["Rooms/host"],
    ))
}

async fn start_workers(count: usize) -> (TestCluster, Vec<TestApp>) {
    discard_other_logs();
    let (cluster, mut workers) = (TestCluster::new(1), Vec::new());
    for number in 0..count {
        let app = cluster.app(&format!("rooms-{number}")).var("RPCNET_TAGS", format!("zone={}", number % 2));
        workers.push(app.start(worker).await.unwrap());
    }
    sleep(2 * SECOND).await;
    (cluster, workers)
}

fn list_client(cluster: &TestCluster, workers: &[TestApp]) -> ResilientClient {
    let list = WorkerRegistry::static_list(workers.iter().map(|worker| worker.rpc_addr().to_string()));
    ResilientClient::new(list.transport(cluster.network().host(TestNetwork::ip(200))).build())
}

/// Makes all calls at once.
async fn hosts(
    client: &ResilientClient,
    rooms: impl IntoIterator<Item = u64>,
    millis: u64,
) -> BTreeSet<(u64, String)> {
    let call = |room| {
        let client = RoomsClient::new(client.clone());
        async move { (room, client.host(millis, room).await.unwrap()) }
    };
    JoinSet::from_iter(rooms.into_iter().map(call)).join_all().await.into_iter().collect()
}

#[tokio::test(start_paused = true)]
async fn the_worker_of_a_key_is_fixed() {
    let (network, mut apps) = (TestNetwork::new(), Vec::new());
    for host in 1..=3 {
        apps.push(RunningApp::start(rooms(network.app(host, &[]).bind().await.unwrap())).await);
    }
    let web = network.app(4, &[]).join().await.unwrap();
    sleep(2 * SECOND).await;

    let expected = [3, 3, 2, 3, 3, 3, 1, 3, 1, 3, 3, 1, 3, 3, 2, 3, 2, 1, 2, 3, 3, 1, 3, 2];
    assert_eq!(
        hosts(&web.client(), 0..24, 0).await,
        (0..).zip(expected.map(|host| format!("10.0.0.{host}:7001"))).collect()
    );
}

#[test]
fn all_spellings_of_a_key_have_one_fixed_hash() {
    let method = &Schema::of::<RoomsClient>().services["Rooms"].methods["host"];
    let key = |json: &str| CallOptions::new().routed(method, json.as_bytes()).ok()?.get_route_key();

    for json in [
        "[1,70]",
        r#" {"millis": {"room": 1}, "room": "70"}"#,
        r#"{"id": 7e1}"#,
        "[1, 70.0 ]",
        r#"[1,"\u00370"]"#,
    ] {
        assert_eq!(key(json), Some(11_063_348_287_579_042_810), "{json}");
    }
    for id in ["67e55044-10b1-426f-9247-bb680e5fe0c8", "67E5504410B1426F9247BB680E5FE0C8"] {
        assert_eq!(key(&format!("[1,{id:?}]")), Some(8_508_168_213_884_959_722));
    }
    for number in [u128::MAX.to_string(), i128::MIN.to_string()] {
        assert_eq!(key(&format!("[1,{number}]")).unwrap(), key(&format!("[1,{number:?}]")).unwrap());
    }
    for json in
        ["", "7", "{}", "[1]", "[1,", "[1,null]", "[1,true]", "[1,0.5]", "[1,[0]]", "[1,1e999999999999]"]
    {
        assert_eq!(key(json), None, "{json}");
    }
}

#[tokio::test(start_paused = true)]
async fn all_clients_and_methods_agree_on_the_worker_of_a_key() {
    let (cluster, workers) = start_workers(6).await;
    let with = |balancer: Balancer| ResilientClient::new(WorkerRegistry::new(workers[0].node(), balancer));
    let expected = hosts(&workers[1].client(), 0..60, 0).await;
    assert_eq!(BTreeSet::from_iter(expected.iter().map(|(_, host)| host)).len(), 6);

    for client in [
        cluster.app("web").connect().await.unwrap().client(),
        list_client(&cluster, &workers),
        with(Balancer::default().subset_size(2)),
        with(LoadBalancing::RoundRobin.into()),
        with(LoadBalancing::Consistent.into()).affinity("other"),
    ] {
        assert_eq!(hosts(&client, 0..60, 0).await, expected);

        let rooms = RoomsClient::new(client);
        for (room, host) in &expected {
            assert_eq!(rooms.enter(*room).await.unwrap(), *host);
            assert_eq!(rooms.follow(*room, None).await.unwrap().next().await.unwrap().unwrap(), *host);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn queues_hedges_and_errors_do_not_move_a_key() {
    let (_cluster, workers) = start_workers(3).await;
    let client = workers[0].client().hedge(Hedge::After(SECOND / 100));
    let expected = hosts(&client, [7], 0).await;
    assert_eq!(hosts(&client, [7; 64], 200).await, expected);

    for _ in 0..50 {
        let Err(CallError::App(host)) = RoomsClient::new(client.clone()).refuse(7).await else { panic!() };
        assert!(expected.contains(&(7, host)));
    }
}

#[tokio::test(start_paused = true)]
async fn keys_leave_a_worker_only_while_it_is_not_ready_or_down() {
    let (cluster, workers) = start_workers(3).await;
    let (member, list) = (workers[0].client(), list_client(&cluster, &workers));
    let before = hosts(&member, 0..60, 0).await;

    workers[2].node().set_not_ready("no database");
    sleep(2 * SECOND).await;
    let without = hosts(&member, 0..60, 0).await;
    assert!(
        before.iter().all(|entry| without.contains(entry) != (entry.1 == workers[2].rpc_addr().to_string()))
    );

    workers[2].kill();
    assert_eq!(hosts(&list, 0..60, 0).await, without);

    cluster.app("rooms-2").start(worker).await.unwrap();
    sleep(2 * SECOND).await;
    assert_eq!(hosts(&list, 0..60, 0).await, before);
    assert_eq!(hosts(&member, 0..60, 0).await, before);
}

#[tokio::test(start_paused = true)]
async fn a_read_leaves_a_silent_worker_before_its_deadline() {
    let (cluster, workers) = start_workers(3).await;
    let clients = [workers[0].client(), list_client(&cluster, &workers)];
    let read = async || tokio::join!(hosts(&clients[0], 0..12, 0), hosts(&clients[1], 0..12, 0));
    let (before, _) = read().await;

    workers[2].cut_off();
    let (of_member, of_list) = read().await;
    assert_ne!(of_member, before);
    assert_eq!(of_member, of_list);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_overloads_its_worker_stays_there_and_spares_the_other_workers() {
    let (_cluster, workers) = start_workers(3).await;
    let client = workers[0].client().with(CallOptions::new().timeout(SECOND));
    let before = hosts(&client, 0..12, 0).await;
    let hot = &before.first().unwrap().1;
    let (other_room, _) = before.iter().find(|(_, host)| host != hot).unwrap();

    let mut calls = JoinSet::new();
    for _ in 0..600 {
        let rooms = RoomsClient::new(client.clone());
        calls.spawn(async move { rooms.host(200, 0).await.ok() });
        assert!(hosts(&client, [*other_room], 10).await.is_subset(&before));
    }
    assert_eq!(BTreeSet::from_iter(calls.join_all().await), [None, Some(hot.clone())].into());
}

#[tokio::test(start_paused = true)]
async fn a_stream_restarts_only_when_its_listed_worker_stops_or_returns() {
    let (cluster, workers) = start_workers(2).await;
    let mut starts = RoomsClient::new(list_client(&cluster, &workers)).follow(OPEN_ROOM, None).await.unwrap();
    let mut next = async || Some(tokio::time::timeout(30 * SECOND, starts.next()).await.ok()??.unwrap());

    let first = next().await.unwrap();
    let owner = workers.iter().position(|worker| worker.rpc_addr().to_string() == first).unwrap();
    workers[owner].kill();
    assert_ne!(next().await.unwrap(), first);
    assert_eq!(next().await, None);

    cluster.app(&format!("rooms-{owner}")).start(worker).await.unwrap();
    assert_eq!(next().await, Some(first));
}

#[tokio::test(start_paused = true)]
async fn a_new_client_waits_for_a_paused_worker_but_not_for_a_lost_one() {
    let (cluster, workers) = start_workers(3).await;
    let read = async || hosts(&list_client(&cluster, &workers), 0..12, 0).await;
    let before = read().await;

    workers[2].pause();
    let resume = async {
        sleep(SECOND * 3 / 2).await;
        workers[2].resume();
    };
    assert_eq!(tokio::join!(read(), resume).0, before);

    workers[2].cut_off();
    assert_ne!(read().await, before);
}

#[tokio::test(start_paused = true)]
async fn a_keyed_call_of_a_cluster_client_without_the_route_is_rejected() {
    let (_cluster, workers) = start_workers(2).await;
    let error = OldRoomsClient::new(workers[0].client()).enter(1).await.unwrap_err();
    assert_contains(error, &["`route`", "forwarded_services"]);
}

#[tokio::test]
async fn a_port_without_gossip_warns_once_that_it_cannot_route() {
    let other = RunningApp::start(rooms(app(&[]).bind().await.unwrap())).await;
    let warnings = Warnings::capture();
    let worker = RunningApp::start(rooms(app(&[("RPCNET_WORKERS", &other.rpc)]).bind().await.unwrap())).await;

    for _ in 0..2 {
        assert_contains(http(&worker.http, "POST /api/Rooms/host\n[0,7]").await, &["200 OK"]);
    }
    assert_eq!(warnings.text().matches("ignores `route`").count(), 1);
}

#[tokio::test]
async fn each_http_port_passes_a_call_to_the_worker_of_its_key() {
    let (mut cluster, mut ports) = (keys::TestCluster::default(), Vec::new());
    for _ in 0..3 {
        ports.push(cluster.start("", &[], rooms).await);
    }
    let gateway = rpcnet_http::HttpServer::builder().forwarded_services(Schema::of::<RoomsClient>());
    let gateway = gateway.bind(ANY_PORT).await.unwrap();
    gateway.set_client(&cluster.clients[0]);
    ports.push(gateway.local_addr().to_string());

    for (room, host) in hosts(&cluster.clients[0], 0..8, 0).await {
        for port in &ports {
            let key = format!("Idempotency-Key: {}\r\n", Uuid::new_v4());
            assert_contains(
                http(port, &format!("POST /api/Rooms/host\n[0,{room}]")).await,
                &["200 OK", &host],
            );
            assert_contains(
                http(port, &format!("POST /api/Rooms/follow\n[{room}]")).await,
                &["200 OK", &host],
            );
            assert_contains(
                http_with(port, &format!("POST /api/Rooms/enter\n[{room}]"), &key).await,
                &["200 OK", &host],
            );
        }
    }
    assert_contains(http(&ports[0], "POST /api/Rooms/host").await, &["400", "`room`: it is missing"]);
}

#[tokio::test]
async fn workers_with_a_certificate_each_need_trust_to_pass_a_call_on() {
    let secrets = Secrets::new();

    for (trusted, expected) in [(&["spiffe://test/workers/*"][..], 0), (&[], 2)] {
        let cluster = keys::TestCluster::default().start_zones(&secrets, "workers/*", trusted, rooms).await;

        for (request, header, result) in [
            ("POST /api/Rooms/host\n[0,7]", "", "spiffe://test/clients/1"),
            ("POST /api/Rooms/enter\n[7]", "Idempotency-Key: a\r\n", "127.0.0.1"),
        ] {
            let mut rejections = 0;
            for port in 0..3 {
                let response = cluster.post(&secrets, port, request, header).await;
                let is_rejected = !response.starts_with("200");
                assert_contains(response, &[if is_rejected { "trust_gateways" } else { result }]);
                rejections += usize::from(is_rejected);
            }
            assert_eq!(rejections, expected, "{request}");
        }
    }
}

#[tokio::test]
async fn a_worker_without_the_attribute_gets_no_http_call_with_the_identity_of_another_worker() {
    let (secrets, mut cluster) = (Secrets::new(), keys::TestCluster::default());
    let security = secrets.file("workers");
    cluster.start(&security, &[], rooms).await;
    cluster.start(&security, &[], |app| app.service(OldRoomsServer::new(()))).await;

    for room in 0..24 {
        let response = cluster.post(&secrets, 0, &format!("POST /api/Rooms/host\n[0,{room}]"), "").await;
        assert_contains(response, &["200 OK", "127.0.0.1", "spiffe://test/clients/1"]);
    }
}

#[test]
fn a_changed_route_is_breaking_only_for_a_keyed_method() {
    let (old, new) = (Schema::of::<OldRoomsClient>(), Schema::of::<RoomsClient>());
    let findings = |old, new| {
        let changes =
            check(old, new).changes.into_iter().filter(|change| change.description.contains("`route`"));
        Vec::from_iter(changes.map(|change| (change.location, change.severity)))
    };

    let expected = [("Rooms/enter".into(), Severity::Breaking), ("Rooms/host".into(), Severity::Warning)];
    assert_eq!(findings(&old, &new), expected);
    assert_eq!(findings(&new, &old), expected);
    assert_eq!(findings(&new, &new), []);
    assert!(!old.to_json().contains("route"));
}

#[tokio::test]
async fn a_key_of_another_type_fails_before_it_is_sent() {
    trait Key {
        const SERVICE: &'static str = "Cache";
    }

    impl Key for Uuid {}
    impl Key for Duration {}

    #[rpc_trait(name = K::SERVICE)]
    trait Cache<K: Key> {
        #[rpc(route = "key")]
        async fn get(&self, key: K) -> rpcnet::Result<()>;
    }

    impl<K: Key + Send> Cache<K> for () {
        async fn get(&self, _: K) -> rpcnet::Result<()> {
            Ok(())
        }
    }

    CacheClient::in_process(()).get(Uuid::nil()).await.unwrap();
    let error = CacheClient::in_process(()).get(SECOND).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::Unencodable));
    assert_contains(error, &["Cache/get", "`key`", "a string, an integer"]);
}

#[tokio::test(start_paused = true)]
async fn an_ignored_affinity_warns_once() {
    let (_cluster, workers) = start_workers(2).await;

    for (strategy, after_reads) in [(LoadBalancing::PeakEwma, 1), (LoadBalancing::Consistent, 0)] {
        let warnings = Warnings::capture();
        let count = || warnings.text().matches("`affinity` is ignored").count();
        let client = ResilientClient::new(WorkerRegistry::new(workers[0].node(), strategy));

        OldRoomsClient::new(client.affinity("ann")).host(0, 1).await.unwrap();
        assert_eq!(count(), after_reads);
        InventoryClient::new(client.affinity("bob")).reserve(Uuid::new_v4()).await.unwrap();
        assert_eq!(count(), 1);
    }
}

#[tokio::test]
async fn a_worker_warns_at_its_start_about_a_key_that_cannot_be_routed() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Seat {
        row: u32,
    }

    #[derive(serde::Serialize, serde::Deserialize)]
    struct ShowId(Uuid);

    #[rpc_trait]
    trait Tickets {
        #[rpc(route = "seat")]
        async fn book(&self, seat: Seat) -> rpcnet::Result<()>;

        #[rpc(route = "show")]
        async fn cancel(&self, show: ShowId) -> rpcnet::Result<()>;
    }

    struct Office;

    impl Tickets for Office {
        async fn book(&self, _: Seat) -> rpcnet::Result<()> {
            Ok(())
        }

        async fn cancel(&self, _: ShowId) -> rpcnet::Result<()> {
            Ok(())
        }
    }

    let warnings = Warnings::capture();
    let _worker = app(&[]).bind().await.unwrap().service(TicketsServer::new(Office));

    let lines = warnings.lines_with("`route`");
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert_contains(&lines[0], &["method=Tickets/book", "argument=seat"]);
}
