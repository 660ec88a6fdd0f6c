//! The error texts that HTTP clients get. Each handler and layer here fails with a secret or with the address of a worker.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

use rpcnet::{
    AnyChannel, AppError, Executed, InProcessChannel, Reason, Status, layer::AuthorizeLayer, prelude::*,
    schema::Schema,
};
use rpcnet_app::{App, AppBuilder};
use rpcnet_http::{HttpExt, HttpServer};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

use crate::support::{
    ANY_PORT, RunningApp, Warnings, app, assert_contains, http, http_with, patient, wait_until,
};

const KEY: &str = "sk_live_s3cr3t";
const CUSTOMER: &str = "Authorization: Bearer customer-token\r\n";

#[derive(Debug, Serialize, Deserialize)]
enum RefundError {
    TooLate { days: u128 },
    Internal(AppError),
}

/// Has the fields of an `AppError`.
#[derive(Debug, Serialize, Deserialize)]
struct Invalid {
    message: String,
    causes: Vec<String>,
}

fn provider_error() -> std::io::Error {
    std::io::Error::other(format!("no response from https://cards.example/?key={KEY}"))
}

#[rpc_trait]
trait Billing {
    #[rpc(read)]
    async fn quote(&self, order: u32) -> rpcnet::Result<u32> {
        Err(format!("order {order}: {}", provider_error()))?
    }

    async fn charge(&self, request_id: Uuid, cents: u32) -> rpcnet::Result<()>;

    /// Passes on the error of a nested call.
    async fn total(&self) -> rpcnet::Result<()>;

    /// Ends its stream with the status of a nested call.
    async fn invoices(&self) -> rpcnet::Result<Streaming<u32>>;

    async fn refund(&self, is_late: bool) -> Result<(), RefundError> {
        Err(if is_late {
            RefundError::TooLate { days: u128::MAX }
        } else {
            RefundError::Internal(provider_error().into())
        })
    }

    async fn validate(&self) -> Result<(), Invalid> {
        Err(Invalid { message: "invalid card".into(), causes: vec!["it has expired".into()] })
    }

    async fn crash(&self) -> rpcnet::Result<()> {
        panic!("{KEY}")
    }
}

struct Till {
    workers: AnyChannel,
    charges: AtomicU32,
}

/// Returns the status of a call with invalid arguments. It has the address of a worker.
async fn nested_status(workers: &AnyChannel) -> Status {
    let arguments = rpcnet::Codec::Json.encode(&[KEY]).unwrap();
    let request = rpcnet::Request::untyped("Billing/quote", arguments, CallOptions::new());
    rpcnet::CallInvoker::invoke(workers, request).await.unwrap_err()
}

impl Billing for Till {
    async fn charge(&self, _: Uuid, _: u32) -> rpcnet::Result<()> {
        Err(format!("charge {}: {}", self.charges.fetch_add(1, Relaxed), provider_error()))?
    }

    async fn total(&self) -> rpcnet::Result<()> {
        Err(nested_status(&self.workers).await)?
    }

    async fn invoices(&self) -> rpcnet::Result<Streaming<u32>> {
        let status = nested_status(&self.workers).await;
        Ok(Streaming::iter([1, 2])
            .try_map(move |item| if item == 1 { Ok(item) } else { Err(status.clone()) }))
    }
}

fn billing(workers: AnyChannel) -> BillingServer<Till> {
    BillingServer::new(Till { workers, charges: AtomicU32::new(0) })
}

fn channel(worker: &RunningApp) -> AnyChannel {
    AnyChannel::new(Channel::builder(&worker.rpc).connect_lazy())
}

fn with_tokens(settings: AppBuilder) -> AppBuilder {
    settings.with_http(|http| {
        let tokens = [("customer", "customer-token"), ("support", "support-token"), ("ops", "ops-token")];
        http.bearer_tokens(tokens)?.allow_monitoring(["support"])
    })
}

async fn bind_worker(settings: AppBuilder) -> App {
    let app = settings.bind().await.unwrap();
    let workers = AnyChannel::new(patient(&app.client()));
    app.service(billing(workers))
}

async fn start_worker(settings: AppBuilder) -> RunningApp {
    RunningApp::start(bind_worker(settings).await).await
}

async fn call(address: &str, method: &str, arguments: &str, headers: &str) -> String {
    http_with(address, &format!("POST /api/Billing/{method}\n{arguments}"), headers).await
}

#[track_caller]
fn assert_private(response: &str) {
    assert!(!response.contains(KEY) && !response.contains("127.0.0.1"), "{response}");
}

/// Checks that a response has no secret and no address, and returns the one line of the log with its trace id.
#[track_caller]
fn logged_line(response: &str, log: &Warnings) -> String {
    assert_private(response);

    let id = &response.split_once(r#""trace_id":""#).expect(response).1[..32];
    assert_contains(response, &[&format!("(trace id {id})")]);

    let mut lines = log.lines_with(id);
    assert_eq!(lines.len(), 1, "{response}\n{}", log.text());
    lines.remove(0)
}

#[tokio::test]
async fn a_customer_gets_a_trace_id_instead_of_the_key_of_a_provider() {
    let log = Warnings::capture();
    let worker = start_worker(with_tokens(app(&[]))).await;

    let response = call(&worker.http, "quote", "[7]", CUSTOMER).await;
    assert_contains(logged_line(&response, &log), &["Billing/quote", "order 7", KEY, "customer"]);
    assert_contains(response, &["500 ", r#""MethodError","executed":"yes","message":"internal error"#]);

    let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
    let headers = format!("{CUSTOMER}traceparent: 00-{trace}-00f067aa0ba902b7-01\r\n");
    assert_contains(
        logged_line(&call(&worker.http, "quote", "[8]", &headers).await, &log),
        &[trace, "order 8"],
    );
}

#[tokio::test]
async fn the_error_of_a_nested_call_shows_no_worker_in_a_response_or_a_stream() {
    let log = Warnings::capture();
    let worker = start_worker(with_tokens(app(&[]))).await;

    let response = call(&worker.http, "total", "[]", CUSTOMER).await;
    assert_contains(logged_line(&response, &log), &[&worker.rpc]);

    let response = call(&worker.http, "invoices", "[]", CUSTOMER).await;
    assert_contains(logged_line(&response, &log), &[&worker.rpc]);
    assert_contains(response, &["data: 1\n", r#""reason":"UndecodableArguments","executed":"yes""#]);
}

#[tokio::test]
async fn the_id_of_a_recorded_error_finds_it_in_the_log() {
    let log = Warnings::capture();
    let worker = start_worker(with_tokens(app(&[]))).await;
    let headers = format!("{CUSTOMER}Idempotency-Key: order-7\r\n");

    for _ in 0..2 {
        let response = call(&worker.http, "charge", "[500]", &headers).await;
        assert_contains(logged_line(&response, &log), &["charge 0", KEY]);
    }

    let reused = call(&worker.http, "charge", "[300]", &headers).await;
    assert_private(&reused);
    assert_contains(reused, &["422 ", "already used with different arguments"]);
}

#[tokio::test]
async fn each_id_of_a_frequent_error_finds_one_of_a_few_lines() {
    let log = Warnings::capture();
    let worker = start_worker(with_tokens(app(&[]))).await;

    let mut lines = BTreeSet::new();
    for order in 0..200 {
        let line = logged_line(&call(&worker.http, "quote", &format!("[{order}]"), CUSTOMER).await, &log);
        assert_contains(&line, &[KEY]);
        lines.insert(line);
    }
    assert!(lines.len() < 20 && log.lines_with("Billing/quote").len() < 30, "{}", log.text());

    assert_contains(logged_line(&call(&worker.http, "crash", "[]", CUSTOMER).await, &log), &["panicked"]);
}

#[tokio::test]
async fn a_typed_error_passes_without_the_text_of_an_app_error_inside() {
    let log = Warnings::capture();
    let worker = start_worker(with_tokens(app(&[]))).await;

    let late = call(&worker.http, "refund", "[true]", CUSTOMER).await;
    assert_contains(late, &["422 ", &format!(r#""error":{{"TooLate":{{"days":{}}}}}"#, u128::MAX)]);
    assert_contains(
        call(&worker.http, "validate", "[]", CUSTOMER).await,
        &["invalid card", "it has expired"],
    );

    let response = call(&worker.http, "refund", "[false]", CUSTOMER).await;
    assert_contains(logged_line(&response, &log), &[KEY]);
    assert_contains(response, &[r#""error":{"Internal":{"message":"internal error"#, r#"","causes":[]}}"#]);
}

#[tokio::test]
async fn a_layer_can_describe_only_the_input_of_the_caller() {
    let log = Warnings::capture();
    let other = start_worker(app(&[])).await;
    let nested = nested_status(&channel(&other)).await;

    let reject = |reason, text: String| Err(Status::new(reason, Executed::No, text));
    let layer = AuthorizeLayer::new(move |call| match call.context().metadata().get("case") {
        Some("nested") => Err(nested.clone()),
        Some("Unauthenticated") => reject(Reason::Unauthenticated, provider_error().to_string()),
        Some("Other200") => reject(Reason::Other(200), provider_error().to_string()),
        _ => reject(Reason::UndecodableArguments, "send the header `tenant`".into()),
    });
    let worker = start_worker(with_tokens(app(&[])).with_server(|server| server.layer(layer))).await;

    for (case, reason) in
        [("nested", "UndecodableArguments"), ("Unauthenticated", "Unauthenticated"), ("Other200", "Other200")]
    {
        let response = call(&worker.http, "quote", "[7]", &format!("{CUSTOMER}Case: {case}\r\n")).await;
        assert_contains(logged_line(&response, &log), &["Billing/quote"]);
        assert_contains(response, &[&format!(r#""reason":"{reason}","executed":"no""#)]);
    }
    assert_contains(
        call(&worker.http, "quote", "[7]", CUSTOMER).await,
        &["400 ", "send the header `tenant`"],
    );
}

#[tokio::test]
async fn a_gateway_shows_the_mistakes_of_its_caller_and_no_worker() {
    let log = Warnings::capture();
    let worker = start_worker(app(&[])).await;
    let settings = with_tokens(app(&[("RPCNET_SEEDS", &worker.seed)]));
    let settings = settings.with_http(|http| Ok(http.forwarded_services(Schema::of::<BillingClient>())));
    let gateway = settings.join().await.unwrap();
    let address = gateway.http().local_addr().to_string();
    tokio::spawn(gateway.run_until(std::future::pending()));
    wait_until(async || call(&address, "validate", "[]", CUSTOMER).await.contains("invalid card")).await;

    let keyed = format!("{CUSTOMER}Idempotency-Key: order-7\r\n");
    for (method, arguments, headers) in
        [("quote", "[7]", CUSTOMER), ("refund", "[false]", CUSTOMER), ("charge", "[1]", &keyed)]
    {
        assert_contains(logged_line(&call(&address, method, arguments, headers).await, &log), &[KEY]);
    }
    for method in ["crash", "invoices"] {
        assert_contains(logged_line(&call(&address, method, "[]", CUSTOMER).await, &log), &[&worker.rpc]);
    }

    for (method, arguments, headers, text) in [
        ("quote", "{}", CUSTOMER, "missing argument `order`"),
        ("quote", r#"{"order":7,"dry_run":true}"#, CUSTOMER, "dry_run"),
        ("charge", "[2]", &keyed, "already used with different arguments"),
    ] {
        let response = call(&address, method, arguments, headers).await;
        assert_private(&response);
        assert_contains(response, &[text]);
    }
}

#[tokio::test]
async fn readyz_shows_the_error_of_a_check_only_to_a_reader() {
    let log = Warnings::capture();
    let (outage, has_outage) = tokio::sync::watch::channel(false);
    let check = move || std::future::ready(if *has_outage.borrow() { Err(provider_error()) } else { Ok(()) });

    let worker = bind_worker(with_tokens(app(&[]))).await.ready_when("cards", check);
    let address = worker.http().local_addr().to_string();
    let _worker = RunningApp::start(worker).await;
    wait_until(async || http(&address, "GET /readyz").await.starts_with("200")).await;
    outage.send_replace(true);

    let support = "Authorization: Bearer support-token\r\n";
    wait_until(async || http_with(&address, "GET /readyz", support).await.contains(KEY)).await;

    for headers in ["", CUSTOMER] {
        let response = http_with(&address, "GET /readyz", headers).await;
        assert_private(&response);
        assert_contains(response, &["503 ", "not ready"]);
    }
    assert_contains(log.text(), &[KEY]);
}

#[tokio::test]
async fn the_clients_of_a_local_proxy_get_no_text_from_a_deployed_process() {
    let log = Warnings::capture();
    let worker = start_worker(app(&[("RPCNET_ALLOW_PLAINTEXT", "true")])).await;
    assert_contains(logged_line(&call(&worker.http, "quote", "[7]", "").await, &log), &[KEY]);

    // Without an app, and with a port that has the default settings.
    let http = HttpServer::bind(ANY_PORT).await.unwrap();
    let limits = rpcnet::CacheLimits::with_window(std::time::Duration::from_secs(300));
    let server = Server::builder().allow_plaintext().cache_limits(limits).service(billing(channel(&worker)));
    let server = server.http(&http).bind(ANY_PORT).await.unwrap();
    let handle = server.handle();
    tokio::spawn(server.serve());
    wait_until(async || handle.is_serving()).await;

    let response = call(&http.local_addr().to_string(), "quote", "[7]", "").await;
    assert_contains(logged_line(&response, &log), &[KEY]);
}

#[tokio::test]
async fn mounted_paths_are_never_in_development() {
    let log = Warnings::capture();
    let worker = bind_worker(app(&[])).await;
    let router = axum::Router::new().fallback_service(worker.http().service());
    let _worker = RunningApp::start(worker).await;

    let listener = TcpListener::bind(ANY_PORT).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(
        axum::serve(listener, router.into_make_service_with_connect_info::<SocketAddr>()).into_future(),
    );

    assert_contains(logged_line(&call(&address, "quote", "[7]", "").await, &log), &[KEY]);
}

#[tokio::test]
async fn a_rule_for_all_methods_gives_no_right_to_read_texts_but_the_two_rights_to_monitor_do() {
    let worker = bind_worker(with_tokens(app(&[]))).await;
    let worker = worker.allow("*", ["customer", "support", "ops"]).allow("rpcnet/*", ["ops"]);
    let worker = RunningApp::start(worker).await;

    assert_private(&call(&worker.http, "quote", "[7]", CUSTOMER).await);
    for reader in ["support", "ops"] {
        let headers = format!("Authorization: Bearer {reader}-token\r\n");
        assert_contains(call(&worker.http, "quote", "[7]", &headers).await, &[KEY]);
    }
}

#[tokio::test]
async fn development_and_rpc_clients_get_the_whole_error() {
    let local = start_worker(app(&[])).await;
    assert_contains(http(&local.http, "POST /api/Billing/quote\n[7]").await, &[KEY]);
    assert_contains(call(&local.http, "invoices", "[]", "").await, &[&local.rpc]);

    let deployed = start_worker(with_tokens(app(&[]))).await;
    let in_process = AnyChannel::new(InProcessChannel::new(billing(channel(&local))).unwrap());
    for channel in [channel(&deployed), in_process] {
        assert_contains(BillingClient::new(channel).quote(7).await.unwrap_err(), &[KEY]);
    }
}
