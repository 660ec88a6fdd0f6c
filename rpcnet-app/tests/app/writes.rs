//! A method without a mark runs to its end, whatever its client does.

use std::{sync::Arc, time::Duration};

use axum::{body::Body, http::Request};
use parking_lot::Mutex;
use rpcnet::{
    AnyChannel, CallInvoker, Channel, Reason, ServerBuilder, ServerHandle, layer::RouterService, prelude::*,
    schema::Schema,
};
use rpcnet_app::{AppBuilder, testkit::*};
use tokio::time::{Instant, sleep, timeout};
use tower::{Service, layer::layer_fn, timeout::TimeoutLayer};

use crate::support::{TestNetwork, Warnings, assert_contains, discard_other_logs};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

tokio::task_local! {
    static TENANT: &'static str;
}

/// Each method debits, waits for `seconds`, and credits.
#[rpc_trait]
trait Bank {
    async fn transfer(&self, seconds: u64) -> rpcnet::Result<()>;

    /// Credits with a call to the ledger, which takes `ledger_seconds`.
    async fn remit(&self, seconds: u64, ledger_seconds: u64) -> rpcnet::Result<()>;

    /// Credits the account of the task-local tenant.
    async fn transfer_for_tenant(&self, seconds: u64) -> rpcnet::Result<()>;

    /// Waits for the cancellation instead.
    async fn transfer_until_cancelled(&self, ctx: Context) -> rpcnet::Result<()>;

    #[rpc(timeout = "1h")]
    async fn settle(&self, seconds: u64) -> rpcnet::Result<()>;

    #[rpc(no_cancel)]
    async fn migrate(&self, seconds: u64) -> rpcnet::Result<()>;

    #[rpc(read)]
    async fn simulate(&self, seconds: u64) -> rpcnet::Result<()>;

    #[rpc(idempotent)]
    async fn reset(&self, seconds: u64) -> rpcnet::Result<()>;

    async fn export(&self, seconds: u64) -> rpcnet::Result<Streaming<u64>>;
}

#[rpc_trait]
trait Ledger {
    #[rpc(idempotent)]
    async fn credit(&self, seconds: u64) -> rpcnet::Result<()>;
}

#[derive(Clone, Default)]
struct Books(Arc<Mutex<Vec<&'static str>>>);

impl Books {
    fn add(&self, entry: &'static str) {
        self.0.lock().push(entry);
    }

    async fn debit(&self, seconds: u64) {
        self.add("debit");
        sleep(Duration::from_secs(seconds)).await;
    }

    /// Returns the entries of the next minute and before, and removes them.
    async fn take(&self) -> Vec<&'static str> {
        sleep(MINUTE).await;
        std::mem::take(&mut self.0.lock())
    }
}

impl Ledger for Books {
    async fn credit(&self, seconds: u64) -> rpcnet::Result<()> {
        sleep(Duration::from_secs(seconds)).await;
        self.add("credit");
        Ok(())
    }
}

struct Teller {
    books: Books,
    ledger: LedgerClient<AnyChannel>,
}

impl Teller {
    fn new(books: &Books) -> Self {
        let ledger = rpcnet::InProcessChannel::new(LedgerServer::new(books.clone())).unwrap();
        Self { books: books.clone(), ledger: LedgerClient::new(AnyChannel::new(ledger)) }
    }
}

impl Bank for Teller {
    async fn transfer(&self, seconds: u64) -> rpcnet::Result<()> {
        self.books.debit(seconds).await;
        self.books.add("credit");
        Ok(())
    }

    async fn remit(&self, seconds: u64, ledger_seconds: u64) -> rpcnet::Result<()> {
        self.books.debit(seconds).await;
        Ok(self.ledger.credit(ledger_seconds).await?)
    }

    async fn transfer_for_tenant(&self, seconds: u64) -> rpcnet::Result<()> {
        self.books.debit(seconds).await;
        self.books.add(TENANT.get());
        Ok(())
    }

    async fn transfer_until_cancelled(&self, ctx: Context) -> rpcnet::Result<()> {
        self.books.add("debit");
        ctx.cancelled().await;
        self.books.add("refund");
        Ok(())
    }

    async fn settle(&self, seconds: u64) -> rpcnet::Result<()> {
        self.transfer(seconds).await
    }

    async fn migrate(&self, seconds: u64) -> rpcnet::Result<()> {
        self.transfer(seconds).await
    }

    async fn simulate(&self, seconds: u64) -> rpcnet::Result<()> {
        self.transfer(seconds).await
    }

    async fn reset(&self, seconds: u64) -> rpcnet::Result<()> {
        self.transfer(seconds).await
    }

    async fn export(&self, seconds: u64) -> rpcnet::Result<Streaming<u64>> {
        self.transfer(seconds).await?;
        Ok(Streaming::iter([1]))
    }
}

/// A layer that sets the task-local tenant.
#[derive(Clone)]
struct WithTenant(RouterService);

impl Service<rpcnet::layer::ServerRequest> for WithTenant {
    type Response = rpcnet::Response;
    type Error = rpcnet::Status;
    type Future = rpcnet::transport::BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, cx: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), Self::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: rpcnet::layer::ServerRequest) -> Self::Future {
        Box::pin(TENANT.scope("acme", self.0.call(request)))
    }
}

type Settings = fn(ServerBuilder) -> ServerBuilder;

const WITH_AND_WITHOUT_LAYERS: [Settings; 4] = [
    |server| server,
    |server| server.layer(layer_fn(WithTenant)),
    |server| server.layer_once(layer_fn(WithTenant)),
    |server| server.layer(layer_fn(WithTenant)).layer_once(layer_fn(WithTenant)),
];

/// A server on a network in memory, with its client.
struct TestBank {
    books: Books,
    client: BankClient,
    network: TestNetwork,
    handle: ServerHandle,
    task: tokio::task::JoinHandle<()>,
}

impl TestBank {
    async fn start(settings: Settings) -> Self {
        discard_other_logs();
        let (books, network) = (Books::default(), TestNetwork::new());
        let [server_host, client_host] = [1, 2].map(|number| network.0.host(TestNetwork::ip(number)));

        let server = Server::builder().transport(server_host).service(BankServer::new(Teller::new(&books)));
        let server = settings(server).bind("10.0.0.1:7001").await.unwrap();
        let (handle, task) = (server.handle(), tokio::spawn(server.serve()));

        let channel = Channel::builder("10.0.0.1:7001").transport(client_host).connect().await.unwrap();
        Self { books, client: BankClient::new(channel), network, handle, task }
    }
}

async fn start_worker(cluster: &TestCluster, books: &Books) -> TestApp {
    let service = BankServer::new(Teller::new(books));
    let wire = async |settings: AppBuilder| {
        let app = settings.with_http(|http| Ok(http.allow_anonymous())).bind().await?;
        rpcnet::Result::<_>::Ok(app.service(service))
    };
    cluster.app("bank").start(wire).await.unwrap()
}

/// Checks both ways in which a caller gives up, and that the caller does not wait for the handler.
async fn assert_completes(bank: &BankClient<impl CallInvoker>, books: &Books) {
    let start = Instant::now();
    let error = bank.transfer(15).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::DeadlineExceeded), Executed::Unknown));
    assert_eq!(start.elapsed().as_secs(), 10);
    assert_eq!(books.take().await, ["debit", "credit"]);

    timeout(SECOND, bank.transfer(2)).await.unwrap_err();
    assert_eq!(books.take().await, ["debit", "credit"]);

    bank.remit(15, 1).await.unwrap_err();
    assert_eq!(books.take().await, ["debit", "credit"]);

    bank.remit(9, 2).await.unwrap_err();
    assert_eq!(books.take().await, ["debit", "credit"]);

    timeout(SECOND, bank.transfer_until_cancelled()).await.unwrap_err();
    assert_eq!(books.take().await, ["debit", "refund"]);
}

async fn assert_completes_over_http(port: &TestApp, books: &Books) {
    let post = |timeout_ms: &str| {
        let request = Request::post("/api/Bank/transfer").header("content-type", "application/json");
        let request = request.header("rpcnet-timeout-ms", timeout_ms);
        port.http().service().call(request.body(Body::from(r#"{"seconds":5}"#)).unwrap())
    };

    assert_eq!(post("2000").await.unwrap().status(), 504);
    assert_eq!(books.take().await, ["debit", "credit"]);

    // An HTTP server drops the future of a request whose client disconnects.
    timeout(SECOND, post("60000")).await.unwrap_err();
    assert_eq!(books.take().await, ["debit", "credit"]);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_credits_after_its_rpc_client_has_given_up() {
    for settings in WITH_AND_WITHOUT_LAYERS {
        let bank = TestBank::start(settings).await;
        assert_completes(&bank.client, &bank.books).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_credits_after_its_cluster_client_has_given_up() {
    let (cluster, books) = (TestCluster::new(1), Books::default());
    let _worker = start_worker(&cluster, &books).await;
    let web = cluster.app("web").connect().await.unwrap();

    assert_completes(&BankClient::new(web.client()), &books).await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_credits_after_its_in_process_client_has_given_up() {
    let books = Books::default();
    let bank = BankClient::in_process(Teller::new(&books));
    assert_completes(&bank, &books).await;

    timeout(SECOND, async move { bank.transfer(2).await }).await.unwrap_err();
    assert_eq!(books.take().await, ["debit", "credit"], "the client was dropped with its call");
}

#[tokio::test(start_paused = true)]
async fn a_transfer_credits_after_a_component_of_its_process_has_given_up() {
    let (cluster, books) = (TestCluster::new(1), Books::default());
    let service = BankServer::new(Teller::new(&books));

    let wire = async |settings: AppBuilder| {
        let app = settings.bind().await?.component("bank", async |app| Ok(app.service(service))).await?;

        // The port is still closed, so the call has no connection.
        let mut bank = Some(BankClient::new(app.channel()));
        let load = move || {
            let bank = bank.take();
            async move {
                if let Some(bank) = bank {
                    timeout(SECOND, bank.transfer(2)).await.unwrap_err();
                }
                rpcnet::Result::<_>::Ok(())
            }
        };
        app.component("web", async |app| Ok(app.ready_when("bank", load))).await
    };
    let worker = cluster.app("bank").start(wire).await.unwrap();

    assert_eq!(books.take().await, ["debit", "credit"]);
    assert_completes(&BankClient::new(worker.client()), &books).await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_credits_after_its_http_client_has_given_up() {
    let (cluster, books) = (TestCluster::new(1), Books::default());
    assert_completes_over_http(&start_worker(&cluster, &books).await, &books).await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_credits_after_the_client_of_a_gateway_has_given_up() {
    let (cluster, books) = (TestCluster::new(1), Books::default());
    let _worker = start_worker(&cluster, &books).await;

    let wire = |settings: AppBuilder| {
        settings
            .with_http(|http| Ok(http.forwarded_services(Schema::of::<BankClient>()).allow_anonymous()))
            .join()
    };
    let gateway = cluster.app("gateway").start(wire).await.unwrap();
    cluster.converged().await;

    assert_completes_over_http(&gateway, &books).await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_credits_after_its_connection_has_broken() {
    let bank = TestBank::start(|server| server).await;
    let client = bank.client.with(CallOptions::new().timeout(HOUR));

    let cut = async {
        sleep(SECOND).await;
        bank.network.0.disconnect(TestNetwork::ip(1), TestNetwork::ip(2));
    };
    let (result, ()) = tokio::join!(client.transfer(120), cut);
    assert_eq!(result.unwrap_err().reason(), Some(Reason::ConnectionLost));

    sleep(2 * MINUTE).await;
    assert_eq!(bank.books.take().await, ["debit", "credit"]);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_credits_after_a_layer_has_timed_out() {
    let layers: [Settings; 3] = [
        |server| server.layer(TimeoutLayer::new(2 * SECOND)),
        |server| server.layer_once(TimeoutLayer::new(2 * SECOND)),
        |server| server.layer(TimeoutLayer::new(2 * SECOND)).layer_once(TimeoutLayer::new(3 * SECOND)),
    ];

    for settings in layers {
        let (bank, start) = (TestBank::start(settings).await, Instant::now());
        assert_eq!(bank.client.transfer(5).await.unwrap_err().executed(), Executed::Unknown);
        assert_eq!(start.elapsed().as_secs(), 2);
        assert_eq!(bank.books.take().await, ["debit", "credit"]);

        timeout(SECOND, bank.client.transfer(5)).await.unwrap_err();
        assert_eq!(bank.books.take().await, ["debit", "credit"], "the client gave up before the layer");

        bank.client.transfer_until_cancelled().await.unwrap_err();
        assert_eq!(bank.books.take().await, ["debit", "refund"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_keeps_the_task_local_values_of_its_layers() {
    for settings in &WITH_AND_WITHOUT_LAYERS[1..] {
        let bank = TestBank::start(*settings).await;
        bank.client.transfer_for_tenant(15).await.unwrap_err();
        assert_eq!(bank.books.take().await, ["debit", "acme"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_timeout_of_a_write_still_extends_the_default_of_its_nested_calls() {
    let bank = TestBank::start(|server| server).await;
    bank.client.with(CallOptions::new().timeout(MINUTE)).remit(1, 30).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn reads_idempotent_methods_and_streams_are_dropped() {
    for settings in WITH_AND_WITHOUT_LAYERS {
        let bank = TestBank::start(settings).await;
        timeout(SECOND, bank.client.simulate(2)).await.unwrap_err();
        timeout(SECOND, bank.client.reset(2)).await.unwrap_err();
        assert!(timeout(SECOND, bank.client.export(2)).await.is_err());
        assert_eq!(bank.books.take().await, ["debit"; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_keeps_its_slot_and_a_queued_one_expires() {
    let one_slot: [Settings; 2] = [
        |server| server.slots("pool", 1, ["Bank/*"]),
        |server| server.slots("pool", 1, ["Bank/*"]).layer(layer_fn(WithTenant)),
    ];

    for settings in one_slot {
        let bank = TestBank::start(settings).await;
        timeout(SECOND, bank.client.transfer(30)).await.unwrap_err();

        timeout(SECOND, bank.client.transfer(1)).await.unwrap_err();
        bank.client.transfer(1).await.unwrap_err();
        assert_eq!(bank.books.take().await, ["debit", "credit"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_a_transfer_without_a_client() {
    let (cluster, books) = (TestCluster::new(1), Books::default());
    let worker = start_worker(&cluster, &books).await;
    let web = cluster.app("web").connect().await.unwrap();

    timeout(SECOND, BankClient::new(web.client()).transfer(15)).await.unwrap_err();
    assert_eq!(worker.drain().await.unwrap().calls_aborted, 0);
    assert_eq!(*books.0.lock(), ["debit", "credit"]);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_ends_with_the_time_of_a_drain_and_with_its_server() {
    for settings in WITH_AND_WITHOUT_LAYERS {
        let bank = TestBank::start(settings).await;
        timeout(SECOND, bank.client.transfer(30)).await.unwrap_err();
        assert_eq!(bank.handle.drain(5 * SECOND).await.calls_aborted, 1);
        assert_eq!(bank.books.take().await, ["debit"]);

        let bank = TestBank::start(settings).await;
        timeout(SECOND, bank.client.transfer(30)).await.unwrap_err();

        let kill = async {
            sleep(SECOND).await;
            bank.task.abort();
        };
        tokio::join!(bank.client.transfer(30), kill).0.unwrap_err();
        assert_eq!(bank.books.take().await, ["debit"; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_that_never_ends_is_aborted_five_minutes_after_its_client_has_gone() {
    for settings in WITH_AND_WITHOUT_LAYERS {
        let (bank, log) = (TestBank::start(settings).await, Warnings::capture());
        let client = bank.client.with(CallOptions::new().timeout(21 * MINUTE));
        timeout(20 * MINUTE, client.transfer(1_000_000)).await.unwrap_err();

        sleep(5 * MINUTE - SECOND).await;
        assert_eq!(bank.handle.load().running(), 1);

        sleep(2 * SECOND).await;
        assert_eq!(bank.handle.load().running(), 0);
        assert_contains(
            log.lines_with("a write was aborted").concat(),
            &["ERROR", "Bank/transfer", "limit=300s"],
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_timeout_raises_that_limit_and_no_cancel_removes_it() {
    let bank = TestBank::start(|server| server).await;
    timeout(SECOND, bank.client.settle(3000)).await.unwrap_err();
    timeout(SECOND, bank.client.settle(4000)).await.unwrap_err();
    timeout(SECOND, bank.client.migrate(80_000)).await.unwrap_err();
    timeout(SECOND, bank.client.with(CallOptions::new().timeout(HOUR)).transfer(3000)).await.unwrap_err();

    sleep(24 * HOUR).await;
    assert_eq!(bank.books.take().await, [&["debit"; 4][..], &["credit"; 3]].concat());
}

#[tokio::test(start_paused = true)]
async fn the_log_has_the_timeout_of_a_transfer_and_its_late_success() {
    let (bank, log) = (TestBank::start(|server| server).await, Warnings::with_level(tracing::Level::INFO));
    bank.client.transfer(15).await.unwrap_err();
    sleep(MINUTE).await;

    assert_contains(log.lines_with("a call timed out").concat(), &["Bank/transfer"]);
    assert_contains(log.lines_with("succeeded after its client").concat(), &["Bank/transfer", "late=5.0s"]);
}
