//! Calls on behalf of the tenants of a gateway.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use rpcnet::{AnyChannel, Identity, Reason, Status, layer::AuthorizeLayer, prelude::*, schema::Schema};
use rpcnet_app::AppBuilder;

use crate::support::*;

const GATEWAY: &str = "spiffe://test/gateways/1";
const TOKENS: [(&str, &str); 3] = [("tenants/acme", "a"), ("tenants/globex", "g"), ("trial", "t")];
const OWNER: &str = "POST /api/Videos/owner";

#[rpc_trait]
trait Videos {
    /// Returns the identity of the caller.
    #[rpc(read)]
    async fn owner(&self, ctx: Context) -> rpcnet::Result<String> {
        Ok(ctx.identity().map_or("anonymous", Identity::as_str).to_owned())
    }
}

impl Videos for () {}

#[rpc_trait]
trait Catalog {
    /// Returns the identities of a nested call without and with `on_behalf_of`.
    async fn owners(&self, ctx: Context) -> rpcnet::Result<[String; 2]>;
}

struct Index(VideosClient<AnyChannel>);

impl Catalog for Index {
    async fn owners(&self, ctx: Context) -> rpcnet::Result<[String; 2]> {
        let options = CallOptions::new().on_behalf_of(ctx.identity().unwrap());
        Ok([self.0.owner().await?, self.0.with(options).owner().await?])
    }
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

fn on_behalf_of(name: &str) -> CallOptions {
    CallOptions::new().on_behalf_of(&Identity::new(name))
}

fn body(response: &str) -> &str {
    assert!(response.starts_with("200"), "{response}");
    response.split_once("\r\n\r\n").unwrap().1
}

/// A worker with TLS whose own port accepts the tokens of the tenants too.
struct TestCluster {
    secrets: Secrets,
    worker: RunningApp,
}

impl TestCluster {
    async fn start(trusted: &'static [&str]) -> Self {
        let secrets = Secrets::new();
        let worker = app(&[("RPCNET_SECURITY", &secrets.file("workers"))])
            .with_server(|server| server.allow_on_behalf(trusted.iter().copied()))
            .with_http(|http| http.bearer_tokens(TOKENS));
        let worker = worker.bind().await.unwrap();

        let index = Index(VideosClient::new(AnyChannel::new(patient(&worker.client()))));
        let worker = worker
            .service(VideosServer::new(()))
            .service(CatalogServer::new(index))
            .service(InventoryServer::new(Stock(1)))
            .allow("*", ["tenants/*", "spiffe://test/workers/*", "spiffe://test/clients/*"]);
        Self { secrets, worker: RunningApp::start(worker).await }
    }

    fn node(&self, group: &str) -> AppBuilder {
        app(&[("RPCNET_SECURITY", &self.secrets.file(group)), ("RPCNET_SEEDS", &self.worker.seed)])
    }

    /// Returns the address of its HTTP port.
    async fn start_gateway(&self) -> String {
        let gateway = self.node("gateways").with_http(|http| {
            let http = http.forwarded_services(Schema::of::<VideosClient>());
            let http = http.forwarded_services(Schema::of::<CatalogClient>());
            let http = http.forwarded_services(Schema::of::<InventoryClient>());
            http.forward_identities()
                .allow_anonymous()
                .bearer_tokens(TOKENS)?
                .allow_monitoring(["tenants/acme"])
        });

        let gateway = gateway.join().await.unwrap();
        gateway.http().set_client(&patient(&gateway.client()));
        let address = gateway.http().local_addr().to_string();
        run_member(gateway).await;
        address
    }

    async fn request(&self, address: impl ToString, request: &str, headers: &str) -> String {
        self.secrets.https(&address.to_string(), None, request, headers).await
    }
}

#[tokio::test]
async fn handlers_and_rules_see_the_tenant_at_each_port_whatever_its_headers() {
    let log = Warnings::capture();
    let cluster = TestCluster::start(&[GATEWAY]).await;
    let gateway = cluster.start_gateway().await;

    for address in [gateway, cluster.worker.http.clone()] {
        let headers =
            bearer("a") + "Tenant: tenants/globex\r\nProxy-Rpcnet-Caller: worker tenants/globex\r\n";
        assert_eq!(body(&cluster.request(&address, OWNER, &headers).await), "\"tenants/acme\"");
        assert_contains(cluster.request(&address, OWNER, &bearer("t")).await, &["403", "PermissionDenied"]);
        assert_contains(cluster.request(&address, OWNER, "").await, &["401"]);
    }
    assert_contains(log.lines_with("an HTTP call failed").concat(), &["trial may not call"]);
}

#[tokio::test]
async fn an_idempotency_key_belongs_to_its_tenant_at_each_port() {
    let cluster = TestCluster::start(&[GATEWAY]).await;
    let gateway = cluster.start_gateway().await;
    let reserve = async |address: &str, token| {
        let headers = bearer(token) + "Idempotency-Key: upload-1\r\n";
        body(&cluster.request(address, "POST /api/Inventory/reserve", &headers).await).to_owned()
    };

    let first = reserve(&gateway, "a").await;
    assert_eq!(reserve(&gateway, "a").await, first);
    assert_eq!(reserve(&cluster.worker.http, "a").await, first);
    assert_ne!(reserve(&gateway, "g").await, first);
}

#[tokio::test]
async fn a_request_id_belongs_to_the_named_caller() {
    let cluster = TestCluster::start(&[GATEWAY]).await;
    let inventory = InventoryClient::new(patient(&cluster.node("gateways").join().await.unwrap().client()));
    let id = Uuid::new_v4();
    let reserve = async |name| inventory.with(on_behalf_of(name)).reserve(id).await.unwrap();

    let first = reserve("tenants/acme").await;
    assert_ne!(reserve("tenants/globex").await, first);
    assert_eq!(reserve("tenants/acme").await, first);
}

#[tokio::test]
async fn a_request_id_does_not_pass_a_worker_that_accepts_no_named_caller() {
    let cluster = TestCluster::start(&[GATEWAY]).await;
    let other = cluster.node("workers").bind().await.unwrap().service(InventoryServer::new(Stock(2)));
    let _other = RunningApp::start(other).await;

    let client = patient(&cluster.node("gateways").join().await.unwrap().client());
    let serving = || client.registry().workers().iter().filter(|worker| !worker.is_draining()).count();
    wait_until(async || serving() == 2).await;

    // Both workers are new, so each of them can have the record.
    let inventory = InventoryClient::new(client.with(on_behalf_of("tenants/acme")));
    for _ in 0..24 {
        let error = inventory.reserve(Uuid::new_v4()).await.unwrap_err();
        assert_eq!(error.executed(), Executed::No);
        assert_contains(error, &["allow_on_behalf"]);
    }
}

#[tokio::test]
async fn a_nested_call_keeps_the_tenant_only_if_both_ends_allow_it() {
    for (trusted, expected) in [
        (&[GATEWAY, "spiffe://test/workers/*"][..], r#"["spiffe://test/workers/1","tenants/acme"]"#),
        (&[GATEWAY], "spiffe://test/workers/1 may not call on behalf of others"),
    ] {
        let cluster = TestCluster::start(trusted).await;
        let gateway = cluster.start_gateway().await;

        let response = cluster.request(gateway, "POST /api/Catalog/owners", &bearer("a")).await;
        assert_contains(response, &[expected]);
    }
}

#[tokio::test]
async fn a_client_that_is_not_listed_cannot_name_a_tenant() {
    let cluster = TestCluster::start(&[GATEWAY]).await;
    let videos = VideosClient::new(patient(&cluster.node("clients").join().await.unwrap().client()));
    assert_eq!(videos.owner().await.unwrap(), "spiffe://test/clients/1");

    let error = videos.with(on_behalf_of("tenants/acme")).owner().await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::PermissionDenied), Executed::No));
    assert_contains(error, &["allow_on_behalf"]);
}

#[tokio::test(start_paused = true)]
async fn a_call_does_not_run_as_the_client_if_the_server_cannot_verify_the_name() {
    let network = TestNetwork::new();
    let trusting = network.app(1, &[]).with_server(|server| server.allow_on_behalf(["*"]));
    let too_long = "a".repeat(2049);

    for (settings, name, problem) in [
        (trusting, "acme", "requires a client certificate"),
        (network.app(2, &[]), "acme", "accepts no calls on behalf of others"),
        (network.app(3, &[]), "ac\nme", "no control characters"),
        (network.app(4, &[]), &too_long, "1 to 2048 bytes"),
    ] {
        let worker = RunningApp::start(settings.bind().await.unwrap().service(VideosServer::new(()))).await;
        let channel =
            Channel::builder(&worker.rpc).transport(network.0.host(TestNetwork::ip(9))).connect_lazy();

        let error = VideosClient::new(channel).with(on_behalf_of(name)).owner().await.unwrap_err();
        assert_eq!(error.executed(), Executed::No);
        assert_contains(error, &[problem]);
    }
}

#[rpc_trait]
trait Encoder {
    async fn encode(&self) -> rpcnet::Result<()> {
        tokio::time::sleep(Duration::from_millis(100)).await;
        Ok(())
    }
}

impl Encoder for () {}

#[tokio::test(start_paused = true)]
async fn the_tenants_of_one_client_take_turns_in_the_queue() {
    let server = Server::builder().service(EncoderServer::new(())).slots("encoders", 1, ["Encoder/encode"]);
    let encoder = EncoderClient::new(server.in_process().unwrap());

    for _ in 0..10 {
        let acme = encoder.with(on_behalf_of("tenants/acme"));
        tokio::spawn(async move { acme.encode().await });
    }
    tokio::time::sleep(Duration::from_millis(50)).await;

    let started_at = tokio::time::Instant::now();
    encoder.with(on_behalf_of("tenants/globex")).encode().await.unwrap();
    assert!((150..=250).contains(&started_at.elapsed().as_millis()), "{:?}", started_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_exceeded_quota_is_not_retried_and_affects_no_other_call() {
    let (network, rejections) = (TestNetwork::new(), Arc::new(AtomicU32::new(0)));
    let mut workers = Vec::new();
    for number in 1..=3 {
        let rejections = Arc::clone(&rejections);
        let quota = AuthorizeLayer::new(move |request| {
            if number != 1 || request.context().metadata().is_empty() {
                return Ok(());
            }
            rejections.fetch_add(1, Relaxed);
            Err(Status::new(Reason::QuotaExceeded, Executed::No, "the plan allows no more"))
        });

        let worker = network.app(number, &[]).with_server(|server| server.layer(quota)).bind().await.unwrap();
        workers.push(RunningApp::start(worker.service(InventoryServer::new(Stock(number.into())))).await);
    }

    let caller =
        network.app(9, &[]).balancing(rpcnet_cluster::LoadBalancing::RoundRobin).join().await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let inventory = InventoryClient::new(caller.client());
    let limited =
        inventory.with(CallOptions::new().metadata(rpcnet::Metadata::new().with("plan", "free").unwrap()));

    let mut errors = Vec::new();
    for _ in 0..300 {
        errors.extend(limited.count().await.err().map(|error| error.reason()));
    }
    assert_eq!((errors, rejections.load(Relaxed)), (vec![Some(Reason::QuotaExceeded); 100], 100));

    let mut sum = 0;
    for _ in 0..30 {
        sum += inventory.count().await.unwrap();
    }
    assert_eq!(sum, 10 * (1 + 2 + 3), "each worker gets its share");
}

#[tokio::test]
async fn an_application_authenticates_its_tenants_without_opening_the_port() {
    let secrets = Secrets::new();
    let worker = app(&[("RPCNET_SECURITY", &secrets.file("workers")), ("RPCNET_MONITORING_TOKEN", "m")]);
    let worker = worker.bind().await.unwrap().service(VideosServer::new(())).allow("*", ["tenants/*"]);

    let service = worker.http().service();
    let as_user = |name: &str| axum::Extension(Identity::new(name));
    let router = axum::Router::new()
        .nest_service("/acme", tower::Layer::layer(&as_user("tenants/acme"), service.clone().authenticated()))
        .nest_service("/trial", tower::Layer::layer(&as_user("trial"), service.clone().authenticated()))
        .nest_service("/plain", tower::Layer::layer(&as_user("tenants/acme"), service.clone()))
        .nest_service("/open", service.authenticated());
    let listener = tokio::net::TcpListener::bind(ANY_PORT).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(axum::serve(listener, router).into_future());
    let worker = RunningApp::start(worker).await;

    let response = http_with(&address, "POST /acme/api/Videos/owner", &bearer("of the application")).await;
    assert_eq!(body(&response), "\"tenants/acme\"");
    for (request, status) in [
        ("GET /acme/metrics", "403"),
        ("POST /trial/api/Videos/owner", "403"),
        ("POST /plain/api/Videos/owner", "401"),
        ("POST /open/api/Videos/owner", "401"),
        ("GET /open/livez", "200"),
    ] {
        assert_eq!(&http(&address, request).await[..3], status, "{request}");
    }
    assert_contains(secrets.https(&worker.http, None, OWNER, "").await, &["401"]);
}
