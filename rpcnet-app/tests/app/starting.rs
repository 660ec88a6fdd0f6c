//! Workers between `bind` and their readiness.

use std::time::Duration;

use axum::{body::Body, http::Request};
use rpcnet::{CallOptions, Channel};
use rpcnet_app::{App, AppBuilder, testkit::*};
use rpcnet_cluster::ResilientClient;
use tokio::time::{Instant, sleep};
use tower::Service;

use crate::support::*;

/// Much longer than the few round trips of a keyed call, and much shorter than a wait for a connection.
const QUICK: Duration = Duration::from_millis(50);
const LOAD_TIME: Duration = Duration::from_secs(30);

async fn worker(settings: AppBuilder, load_time: Duration) -> rpcnet::Result<App> {
    let app = settings.with_http(|http| Ok(http.allow_anonymous())).bind().await?;
    sleep(load_time).await;
    Ok(app.service(InventoryServer::new(Stock(1))))
}

/// Returns two workers that are ready, and one that is loading.
async fn start_workers(seed: u64) -> (TestCluster, [TestApp; 3]) {
    discard_other_logs();
    let cluster = TestCluster::new(seed);
    let spawn = |(label, time)| cluster.app(label).spawn(|settings| worker(settings, time)).unwrap();
    let workers = [("a", Duration::ZERO), ("b", Duration::ZERO), ("loading", LOAD_TIME)].map(spawn);

    workers[1].ready().await.unwrap();
    cluster.converged().await;
    (cluster, workers)
}

async fn list_client(cluster: &TestCluster, label: &str, workers: &[TestApp]) -> ResilientClient {
    let list = Vec::from_iter(workers.iter().map(|worker| worker.rpc_addr().to_string())).join(",");
    cluster.app(label).var("RPCNET_WORKERS", list).connect().await.unwrap().client()
}

async fn assert_calls_are_quick(call: impl AsyncFn()) {
    for _ in 0..40 {
        let started_at = Instant::now();
        call().await;
        assert!(started_at.elapsed() < QUICK, "{:?}", started_at.elapsed());
        sleep(2 * QUICK).await;
    }
}

#[tokio::test(start_paused = true)]
async fn delays_no_call_of_a_member_a_caller_or_a_list() {
    let (cluster, workers) = start_workers(1).await;
    let caller = cluster.app("caller").connect().await.unwrap();

    for client in [workers[0].client(), caller.client(), list_client(&cluster, "list", &workers).await] {
        let inventory = InventoryClient::new(client);
        assert_calls_are_quick(async || {
            inventory.count().await.unwrap();
            inventory.reserve(cluster.request_id()).await.unwrap();
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn delays_no_keyed_call_under_api() {
    let (cluster, workers) = start_workers(1).await;

    assert_calls_are_quick(async || {
        let request = Request::post("/api/Inventory/reserve")
            .header("content-type", "application/json")
            .header("idempotency-key", cluster.request_id().to_string());
        let mut service = workers[0].http().service();
        assert_eq!(service.call(request.body(Body::from("{}")).unwrap()).await.unwrap().status(), 200);
    })
    .await;
}

/// Clients then leave it out of their handovers.
#[tokio::test(start_paused = true)]
async fn announces_that_it_has_no_service_yet() {
    let (_cluster, [ready, _, loading]) = start_workers(1).await;
    let member = ready.node().visible_node(loading.node().local_node_id()).unwrap();
    assert_eq!(member.services(), Some(Vec::new()));
}

#[test]
fn a_request_id_runs_once_if_one_client_still_takes_its_worker_for_starting() {
    for_each_seed(0..4, |seed| async move {
        let (cluster, workers) = start_workers(seed).await;
        let outdated = InventoryClient::new(list_client(&cluster, "outdated", &workers).await);
        let keep_calling = async {
            loop {
                outdated.reserve(cluster.request_id()).await.unwrap();
                sleep(10 * QUICK).await;
            }
        };
        tokio::select! {
            biased;
            ready = workers[2].ready() => ready.unwrap(),
            () = keep_calling => {}
        }

        let current = InventoryClient::new(list_client(&cluster, "current", &workers).await);
        let member = InventoryClient::new(workers[0].client());
        // Lists and members have different names for a worker.
        let (current, other) = if seed % 2 == 0 { (current, member) } else { (member, current) };
        for _ in 0..40 {
            let id = cluster.request_id();
            let first = current.reserve(id).await.unwrap();
            assert_eq!(outdated.reserve(id).await.unwrap(), first);
            assert_eq!(other.reserve(id).await.unwrap(), first);
        }
    });
}

/// Calls a worker that is the only one of its list, and serves after `load_time`. Returns the time until the call has ended.
async fn call_only_worker(seed: u64, load_time: Duration, timeout: Duration) -> Result<Duration, Duration> {
    discard_other_logs();
    let cluster = TestCluster::new(seed);
    let loading = cluster.app("loading").spawn(|settings| worker(settings, load_time)).unwrap();

    let client = list_client(&cluster, "list", &[loading]).await;
    let inventory = InventoryClient::new(client.with(CallOptions::new().timeout(timeout)));

    let started_at = Instant::now();
    let has_succeeded = if seed.is_multiple_of(2) {
        inventory.count().await.is_ok()
    } else {
        inventory.reserve(cluster.request_id()).await.is_ok()
    };
    if has_succeeded { Ok(started_at.elapsed()) } else { Err(started_at.elapsed()) }
}

#[test]
fn a_call_waits_for_the_only_worker_as_long_as_for_a_silent_one() {
    let ms = Duration::from_millis;

    for_each_seed(0..10, |seed| async move {
        for (load_time, timeout) in [(ms(900), ms(2_000)), (ms(2_500), ms(10_000))] {
            let result = call_only_worker(seed, load_time, timeout).await;
            assert!(result.is_ok(), "loads for {load_time:?}: {result:?}");
        }

        let waited = call_only_worker(seed, LOAD_TIME, LOAD_TIME).await.unwrap_err();
        assert!((ms(3_000)..ms(5_000)).contains(&waited), "{waited:?}");
    });
}

#[tokio::test(start_paused = true)]
async fn a_plain_channel_waits_until_the_worker_serves() {
    let (cluster, [.., loading]) = start_workers(1).await;
    sleep(LOAD_TIME - Duration::from_secs(2)).await;

    let channel = Channel::builder(loading.rpc_addr()).transport(cluster.network().host([10, 1, 0, 1]));
    let started_at = Instant::now();
    assert_eq!(InventoryClient::new(channel.connect().await.unwrap()).count().await.unwrap(), 1);
    assert!(started_at.elapsed() > QUICK);
}

#[tokio::test]
async fn the_error_names_the_start_over_tls_and_the_port_closes_with_the_app() {
    let secrets = Secrets::new();
    let starting = app(&[("RPCNET_SECURITY", &secrets.file("workers"))]).bind().await.unwrap();
    let address = starting.server().unwrap().local_addr();

    let channel = Channel::builder(address).transport(secrets.security("clients").tls());
    let channel = channel.connect_timeout(LOAD_TIME).skip_starting_server().connect_lazy();
    assert_contains(channel.ready().await.unwrap_err(), &["the worker is starting"]);

    drop(starting);
    wait_until(async || channel.ready().await.is_err_and(|error| error.is_refused())).await;
}

#[tokio::test(start_paused = true)]
async fn a_repeat_waits_for_a_worker_that_restarts_with_its_records() {
    discard_other_logs();
    let folder = tempfile::tempdir().unwrap();
    let cluster = TestCluster::new(1);
    let spawn = |label: &str, load_time| {
        let app = cluster.app(label).var("RPCNET_NODE_ID", label);
        let app = app.var("RPCNET_STORE", format!("redb:{}", folder.path().join(label).display()));
        app.spawn(|settings| worker(settings, load_time)).unwrap()
    };
    let workers = ["a", "b"].map(|label| spawn(label, Duration::ZERO));
    for worker in &workers {
        worker.ready().await.unwrap();
    }

    let first = InventoryClient::new(list_client(&cluster, "first", &workers).await);
    let mut results = Vec::new();
    for id in (0..10).map(|_| cluster.request_id()) {
        results.push((id, first.reserve(id).await.unwrap()));
    }

    // A killed process closes its file at once, but the handles of this test do not.
    workers[0].kill();
    std::fs::copy(folder.path().join("a"), folder.path().join("copy")).unwrap();
    std::fs::rename(folder.path().join("copy"), folder.path().join("a")).unwrap();
    spawn("a", Duration::from_secs(2));
    sleep(QUICK).await;

    let second = InventoryClient::new(list_client(&cluster, "second", &workers).await);
    for (id, result) in results {
        assert_eq!(second.reserve(id).await.unwrap(), result);
    }
}
