//! The work that continues during a shutdown.

use std::{future::pending, net::SocketAddr, sync::Arc, time::Duration};

use axum::{Router, routing::get};
use rpcnet::{prelude::*, schema::Schema};
use rpcnet_app::App;
use rpcnet_cluster::ResilientClient;
use tokio::{
    net::TcpListener,
    sync::{Notify, mpsc, oneshot},
    time::Instant,
};

use crate::support::*;

#[rpc_trait]
trait Checkout {
    /// Calls `Inventory` when the drain has started. Returns the count, and whether a repeat gets the same reservation.
    async fn check_out(&self) -> rpcnet::Result<(u32, bool)>;
}

struct Till {
    client: ResilientClient,
    started: Arc<Notify>,
}

impl Checkout for Till {
    async fn check_out(&self) -> rpcnet::Result<(u32, bool)> {
        let (inventory, id) = (InventoryClient::new(self.client.clone()), Uuid::new_v4());
        let reservation = inventory.reserve(id).await?;

        self.started.notify_one();
        Context::current().unwrap().draining().await;
        let in_task = inventory.clone();
        tokio::spawn(async move { in_task.reserve(Uuid::new_v4()).await }).await??;
        Ok((inventory.count().await?, inventory.reserve(id).await? == reservation))
    }
}

/// Adds `Checkout`. The notification follows the start of a call.
fn with_checkout(app: App) -> (App, Arc<Notify>) {
    let started = Arc::new(Notify::new());
    let till = Till { client: patient(&app.client()), started: Arc::clone(&started) };

    (app.service(CheckoutServer::new(till)).service(InventoryServer::new(Stock(1))), started)
}

#[tokio::test]
async fn a_handler_of_the_last_worker_calls_its_other_service_during_the_drain() {
    let secrets = Secrets::new();
    let worker = app(&[("RPCNET_SECURITY", &secrets.file("workers"))]).bind().await.unwrap();
    let checkout = CheckoutClient::new(patient(&worker.client()));

    let (worker, started) = with_checkout(worker.allow("*", ["spiffe://test/workers/*"]));
    let worker = RunningApp::start(worker).await;
    let call = tokio::spawn(async move { checkout.check_out().await });
    started.notified().await;

    assert_eq!(worker.stop().await.calls_aborted, 0);
    assert_eq!(call.await.unwrap().unwrap(), (1, true));
}

#[tokio::test(start_paused = true)]
async fn a_draining_worker_prefers_other_workers_to_its_own_server() {
    let network = TestNetwork::new();
    let [first, second] = [1, 2].map(|number| network.app(number, &[]));
    let (first, second) = (first.bind().await.unwrap(), second.bind().await.unwrap());
    let inventory = InventoryClient::new(first.client());

    let first = RunningApp::start(first.service(InventoryServer::new(Stock(1)))).await;
    let _second = RunningApp::start(second.service(InventoryServer::new(Stock(2)))).await;
    tokio::time::sleep(Duration::from_secs(10)).await;

    tokio::spawn(first.stop());
    tokio::time::sleep(Duration::from_secs(1)).await;
    for _ in 0..10 {
        assert_eq!(inventory.count().await.unwrap(), 2);
    }
}

#[rpc_trait]
trait Encoder {
    #[rpc(timeout = "1h")]
    async fn encode(&self) -> rpcnet::Result<()>;
}

/// Notifies the test of each call, and then takes this time.
struct SlowEncoder(Arc<Notify>, Duration);

impl Encoder for SlowEncoder {
    async fn encode(&self) -> rpcnet::Result<()> {
        self.0.notify_one();
        tokio::time::sleep(self.1).await;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn background_calls_do_not_keep_the_last_worker_draining() {
    let worker = TestNetwork::new().app(1, &[]).bind().await.unwrap();
    let encoder = EncoderClient::new(worker.client());
    let service = EncoderServer::new(SlowEncoder(Arc::default(), Duration::from_millis(200)));
    let worker = RunningApp::start(worker.service(service)).await;

    for _ in 0..2 {
        let encoder = encoder.clone();
        tokio::spawn(async move { while encoder.encode().await.is_ok() {} });
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let started_at = Instant::now();
    assert_eq!((worker.stop().await.calls_aborted, started_at.elapsed().as_secs()), (0, 2));
}

/// The call lasts longer than the notice and the time for the last responses of the port.
#[tokio::test]
async fn a_gateway_gives_notice_and_finishes_its_forwarded_calls() {
    let started = Arc::new(Notify::new());
    let service = EncoderServer::new(SlowEncoder(Arc::clone(&started), Duration::from_millis(4_300)));
    let worker = RunningApp::start(app(&[]).bind().await.unwrap().service(service)).await;

    let gateway = app(&[("RPCNET_SEEDS", &worker.seed)]);
    let gateway = gateway.with_http(|http| Ok(http.forwarded_services(Schema::of::<EncoderClient>())));
    let gateway = gateway.join().await.unwrap();
    gateway.http().set_client(&patient(&gateway.client()));

    let address = gateway.http().local_addr().to_string();
    let (response, result, ()) = tokio::join!(
        http(&address, "POST /api/Encoder/encode"),
        gateway.run_until(started.notified()),
        wait_until(async || http(&address, "GET /readyz").await.contains("draining")),
    );
    assert!(response.starts_with("200") && result.is_ok(), "{response}");
}

#[tokio::test]
async fn the_panic_of_a_task_is_an_error_event() {
    let warnings = Warnings::capture();
    let caller = app(&[]).join().await.unwrap().task(async { panic!("the outbox is gone") });

    caller.run_until(wait_until(async || !warnings.text().is_empty())).await.unwrap();
    assert_contains(warnings.text(), &["ERROR", "the outbox is gone", "shutdown.rs"]);
}

#[tokio::test]
async fn a_router_finishes_its_requests_with_the_own_service_and_a_job() {
    let worker = app(&[]).bind().await.unwrap();
    let (inventory, server) = (InventoryClient::new(worker.client()), worker.server().unwrap().handle());
    let (started, (log, mut entries)) = (Arc::new(Notify::new()), mpsc::unbounded_channel());

    let notify = Arc::clone(&started);
    let count = move || async move {
        notify.notify_one();
        while server.is_serving() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;

        log.send(inventory.count().await.unwrap()).unwrap();
        "counted"
    };
    let router = Router::new().route("/count", get(count)).nest_service("/rpc", worker.http().service());
    let listener = TcpListener::bind(ANY_PORT).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();

    let (flush, flushed) = oneshot::channel();
    let worker = worker.service(InventoryServer::new(Stock(7))).job(|stop| async move {
        stop.await;
        tokio::time::sleep(Duration::from_millis(50)).await;
        Ok(flush.send(entries.try_recv()?).map_err(|_| "the test has ended")?)
    });
    let service = router.into_make_service_with_connect_info::<SocketAddr>();
    let worker =
        RunningApp::start(worker.serve(|stop| axum::serve(listener, service).with_graceful_shutdown(stop)))
            .await;

    // The events of the page end only with the shutdown.
    let stop = async {
        started.notified().await;
        worker.stop().await
    };
    let (page, response, report) =
        tokio::join!(http(&address, "GET /rpc/events"), http(&address, "GET /count"), stop);

    assert_contains(page, &["200", "data:"]);
    assert_contains(response, &["200", "counted"]);
    assert_eq!((report.calls_aborted, flushed.await), (0, Ok(7)));
}

#[tokio::test(start_paused = true)]
async fn an_app_without_services_is_not_ready_before_its_server_stops() {
    let gateway = TestNetwork::new().app(1, &[]).join().await.unwrap();
    let (node, started_at) = (gateway.node().clone(), Instant::now());

    let gateway = gateway.serve(move |stop| async move {
        stop.await;
        assert!(node.visible_nodes()[0].tag("rpcnet.draining").is_some());
        assert_eq!(started_at.elapsed().as_secs(), 2);
        Ok(())
    });
    gateway.run_until(async {}).await.unwrap();
    assert_eq!(started_at.elapsed().as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_job_or_server_that_fails_stops_the_app_with_its_error() {
    type Add = fn(App) -> App;
    let cases: [(Add, _); _] = [
        (|app| app.job(|_| async { Err("disk full".into()) }), "has failed: disk full"),
        (|app| app.job(|_| async { panic!("no outbox") }), "has panicked: no outbox"),
        (|app| app.serve(|_| async { Err(std::io::Error::other("no port")) }), "has failed: no port"),
    ];

    for (add, cause) in cases {
        let worker = TestNetwork::new().app(1, &[]).bind().await.unwrap();
        let run = add(worker.service(InventoryServer::new(Stock(1)))).run_until(pending());

        let error = tokio::time::timeout(Duration::from_secs(60), run).await.unwrap().unwrap_err();
        assert_contains(error, &["shutdown.rs", cause]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_ignores_the_stop_is_an_error_within_the_documented_time() {
    let worker = TestNetwork::new().app(1, &[]).bind().await.unwrap().service(InventoryServer::new(Stock(1)));
    let started_at = Instant::now();

    let error = worker.job(|_| pending()).job(|_| async { Ok(()) }).run_until(async {}).await.unwrap_err();
    assert_contains(&error, &["did not end in time"]);
    assert_eq!((error.to_string().matches("the job").count(), started_at.elapsed().as_secs()), (1, 27));
}
