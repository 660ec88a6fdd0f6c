//! `start` and `status`, at the port of a worker and at a gateway. The tests of `rpcnet-app` have long waits, access rules and operators.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::{Either, select};
use rpcnet::{AppError, HttpStatus, prelude::*, schema::Schema};
use rpcnet_cluster::{ClusterMembership, testkit::TestStore};
use rpcnet_http::{HttpExt, HttpServer, HttpServerBuilder};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::{
    clients::JSON,
    test_server::{ANY_PORT, HttpResponse, get, request, with_tokens},
};

const CLUSTER: &str = "shop";
const ANN: &str = "Authorization: Bearer a";
const BOB: &str = "Authorization: Bearer b";
const KEY: &str = "Idempotency-Key: order-7";
const WAIT: &str = r#"{"wait_ms": 600000}"#;
const SECRET: &str = "the password of db.internal is wrong";

/// The amounts for which an order fails.
const DECLINED: u128 = 0;
const BROKEN: u128 = 1;

#[derive(Debug, Serialize, Deserialize)]
enum OrderError {
    Declined { limit: u128 },
    Internal(AppError),
}

impl HttpStatus for OrderError {
    fn http_status(&self) -> u16 {
        402
    }
}

#[rpc_trait]
trait Orders {
    /// Returns its amount once the order may ship.
    #[rpc(durable, alias = "submit")]
    async fn place(&self, ctx: Context, request_id: Uuid, cents: u128) -> Result<u128, OrderError>;
    /// Fails with an `AppError`.
    #[rpc(durable)]
    async fn archive(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
    #[rpc(durable)]
    async fn print(&self, request_id: Uuid, label: Bytes) -> rpcnet::Result<(Bytes, f64)>;
    async fn pay(&self, request_id: Uuid) -> rpcnet::Result<()>;
    async fn status(&self) -> rpcnet::Result<String>;
    async fn place_start(&self) -> rpcnet::Result<()>;
}

/// The schema of a gateway that is newer than its worker.
#[rpc_trait(name = "Orders")]
trait NextOrders {
    #[rpc(durable)]
    async fn pay(&self, request_id: Uuid) -> rpcnet::Result<()>;
    #[rpc(durable)]
    async fn place_start(&self, request_id: Uuid) -> rpcnet::Result<()>;
}

#[derive(Clone)]
struct Desk {
    /// Orders ship once it is closed.
    warehouse: Arc<Semaphore>,
    runs: Arc<AtomicUsize>,
}

impl Orders for Desk {
    async fn place(&self, ctx: Context, _: Uuid, cents: u128) -> Result<u128, OrderError> {
        self.runs.fetch_add(1, Relaxed);

        match cents {
            DECLINED => Err(ctx.final_error(OrderError::Declined { limit: u128::MAX })),
            BROKEN => Err(ctx.final_error(OrderError::Internal(SECRET.into()))),
            _ => {
                let ship = |_| async { drop(self.warehouse.acquire().await) };
                ctx.run_infallible_step("ship", ship)
                    .await
                    .map_err(|error| OrderError::Internal(error.into()))?;
                Ok(cents)
            }
        }
    }

    async fn archive(&self, ctx: Context, _: Uuid) -> rpcnet::Result<()> {
        Err(ctx.final_error(AppError::from(SECRET)))
    }

    async fn print(&self, _: Uuid, label: Bytes) -> rpcnet::Result<(Bytes, f64)> {
        Ok((label, 0.5))
    }

    async fn pay(&self, _: Uuid) -> rpcnet::Result<()> {
        self.place_start().await
    }

    async fn status(&self) -> rpcnet::Result<String> {
        Ok("fine".to_owned())
    }

    async fn place_start(&self) -> rpcnet::Result<()> {
        self.runs.fetch_add(1, Relaxed);
        Ok(())
    }
}

struct Worker {
    desk: Desk,
    http: HttpServer,
    node: ClusterMembership,
}

impl Worker {
    async fn start(http: HttpServerBuilder) -> Self {
        let desk = Desk { warehouse: Arc::new(Semaphore::new(0)), runs: Arc::default() };
        let http = http.bind(ANY_PORT).await.unwrap();

        let server = Server::builder()
            .cluster_name(CLUSTER)
            .store(TestStore::new(CLUSTER))
            .service(OrdersServer::new(desk.clone()));
        let server = server.http(&http).bind(ANY_PORT).await.unwrap();
        let node = ClusterMembership::builder()
            .cluster_name(CLUSTER)
            .advertise(server.local_addr())
            .http(&http)
            .join()
            .await
            .unwrap();

        tokio::spawn(server.serve());
        Self { desk, http, node }
    }

    async fn start_gateway(&self, http: HttpServerBuilder, schema: Schema) -> HttpServer {
        let http = http.forwarded_services(schema).bind(ANY_PORT).await.unwrap();
        let node =
            ClusterMembership::builder().cluster_name(CLUSTER).seeds([self.node.local_addr()]).http(&http);

        node.join().await.unwrap().joined().await;
        http
    }
}

/// Runs a test at the port of a worker, and then at a gateway of another worker.
async fn at_both_ports(settings: fn() -> HttpServerBuilder, test: impl AsyncFn(&HttpServer, &Desk)) {
    let worker = Worker::start(settings()).await;
    test(&worker.http, &worker.desk).await;

    let worker = Worker::start(with_tokens()).await;
    test(&worker.start_gateway(settings(), Schema::of::<OrdersClient>()).await, &worker.desk).await;
}

async fn post(http: &HttpServer, path: &str, headers: &[&str], body: &str) -> HttpResponse {
    request(http, &format!("POST /api/Orders/{path}"), &[headers, &[JSON]].concat(), body.as_bytes()).await
}

async fn start(http: &HttpServer, cents: u128) {
    let response = post(http, "place/start", &[ANN, KEY], &format!(r#"{{"cents": {cents}}}"#)).await;
    assert_eq!(response.assert(202, "content-type: application/json").body, "{}");
}

async fn status(http: &HttpServer, headers: &[&str], body: &str) -> Value {
    post(http, "place/status", headers, body).await.assert(200, "content-type: application/json").json()
}

#[tokio::test]
async fn a_started_order_is_open_until_it_has_its_result() {
    at_both_ports(with_tokens, async |http, desk| {
        assert_eq!(status(http, &[ANN, KEY], WAIT).await, json!({ "state": "unknown" }));

        start(http, 5).await;
        start(http, 5).await;
        while status(http, &[ANN, KEY], "").await != json!({ "state": "open", "step": "ship" }) {
            tokio::task::yield_now().await;
        }
        post(http, "place/start", &[ANN, KEY], "[6]").await.assert(422, "RequestIdReused");

        desk.warehouse.close();
        assert_eq!(status(http, &[ANN, KEY], WAIT).await, json!({ "state": "succeeded", "result": 5 }));
        assert_eq!(post(http, "place", &[ANN, KEY], "[5]").await.body, "5");
        start(http, 5).await;
        assert_eq!(desk.runs.load(Relaxed), 1);
    })
    .await;
}

#[tokio::test]
async fn an_alias_and_an_encoded_path_name_the_same_request() {
    at_both_ports(with_tokens, async |http, desk| {
        desk.warehouse.close();
        post(http, "submit/start", &[ANN, KEY], "[5]").await.assert(202, "{}");
        post(http, "%70lace/start", &[ANN, KEY], "[5]").await.assert(202, "{}");

        for path in ["place/status", "submit/status", "%70lace/status"] {
            post(http, path, &[ANN, KEY], WAIT).await.assert(200, r#"{"state":"succeeded","result":5}"#);
        }
        assert_eq!(desk.runs.load(Relaxed), 1);
    })
    .await;
}

#[tokio::test]
async fn the_key_of_another_caller_is_unknown() {
    at_both_ports(with_tokens, async |http, _| {
        start(http, 5).await;
        assert_eq!(status(http, &[BOB, KEY], WAIT).await, json!({ "state": "unknown" }));
        post(http, "place/status", &[KEY], "").await.assert(401, "unauthenticated");
    })
    .await;
}

#[tokio::test]
async fn a_result_has_the_form_that_a_call_returns() {
    at_both_ports(with_tokens, async |http, desk| {
        desk.warehouse.close();
        start(http, u128::MAX).await;

        let exact = post(http, "place/status", &[ANN, KEY], WAIT).await;
        exact.assert(200, &format!(r#""result":{}}}"#, u128::MAX));
        let quoted = status(http, &[ANN, KEY, "Rpcnet-Large-Integers: string"], "").await;
        assert_eq!(quoted["result"], u128::MAX.to_string());

        post(http, "print/start", &[ANN, KEY], r#"{"label": "AP8="}"#).await.assert(202, "{}");
        assert_eq!(
            post(http, "print/status", &[ANN, KEY], WAIT).await.json()["result"],
            json!(["AP8=", 0.5])
        );
    })
    .await;
}

#[tokio::test]
async fn an_error_is_the_failure_that_a_call_returns() {
    at_both_ports(with_tokens, async |http, _| {
        start(http, DECLINED).await;
        let status = post(http, "place/status", &[ANN, KEY], WAIT).await;

        let call = post(http, "place", &[ANN, KEY], "[0]").await;
        call.assert(402, &format!(r#""error":{{"Declined":{{"limit":{}}}}}"#, u128::MAX));
        assert_eq!(
            (status.status, status.body),
            (200, format!(r#"{{"state":"failed","error":{}}}"#, call.body))
        );
    })
    .await;
}

#[tokio::test]
async fn only_a_reader_of_error_texts_gets_an_app_error() {
    let settings = || with_tokens().allow_monitoring(["bob"]).unwrap();

    at_both_ports(settings, async |http, _| {
        for (method, arguments) in [("place", "[1]"), ("archive", "")] {
            for (caller, may_read) in [(ANN, false), (BOB, true)] {
                post(http, &format!("{method}/start"), &[caller, KEY], arguments).await.assert(202, "{}");
                let status = post(http, &format!("{method}/status"), &[caller, KEY], WAIT).await;

                status.assert(200, r#""state":"failed""#).assert(200, r#""reason":"MethodError""#);
                assert_eq!(status.body.contains(SECRET), may_read, "{status:?}");
                assert_eq!(status.json()["error"]["trace_id"].is_string(), !may_read, "{status:?}");
            }
        }
    })
    .await;
}

#[tokio::test]
async fn the_age_of_a_retry_counts_for_a_start_but_not_for_a_status() {
    at_both_ports(with_tokens, async |http, desk| {
        for age in ["Rpcnet-Retry-Age-Ms: 9999999999", "Rpcnet-Retry-Age-Ms: 1", "Rpcnet-Retry-Age-Ms: old"] {
            assert_eq!(status(http, &[ANN, KEY, age], "").await, json!({ "state": "unknown" }));
            post(http, "place/status", &[KEY, age], "").await.assert(401, "rpcnet-executed: no");
        }

        let retry = post(http, "place/start", &[ANN, KEY, "Rpcnet-Retry-Age-Ms: 9999999999"], "[5]").await;
        retry.assert(500, "DedupWindowExceeded");
        assert_eq!(desk.runs.load(Relaxed), 0);
    })
    .await;
}

#[tokio::test]
async fn a_wrong_request_gets_its_cause_and_starts_nothing() {
    at_both_ports(with_tokens, async |http, desk| {
        for (path, headers, body, status, text) in [
            ("pay/start", &[ANN, KEY][..], "", 404, "Orders/pay is not durable"),
            ("pay/status", &[ANN, KEY], "", 404, "Orders/pay is not durable"),
            ("place_start/start", &[ANN], "", 404, "Orders/place_start is not durable"),
            ("invented/start", &[ANN, KEY], "", 404, "unknown method Orders/invented"),
            ("place/cancel", &[ANN, KEY], "[5]", 404, "can add /start or /status"),
            ("place/start/status", &[ANN, KEY], "[5]", 404, "unknown path"),
            ("place%2Fstart", &[ANN, KEY], "[5]", 404, "unknown method"),
            ("place/start", &[ANN], "[5]", 400, "requires the header `Idempotency-Key`"),
            ("place/status", &[ANN], "", 400, "requires the header `Idempotency-Key`"),
            ("place/start", &[ANN, KEY], r#"{"cent": 5}"#, 400, "`cent"),
            ("place/status", &[ANN, KEY], r#"{"cents": 5}"#, 400, "only `wait_ms`"),
            ("place/status", &[ANN, KEY], r#"{"wait_ms": -1}"#, 400, "only `wait_ms`"),
        ] {
            post(http, path, headers, body).await.assert(status, text).assert(status, "rpcnet-executed: no");
        }

        request(http, "GET /api/Orders/place/status", &[ANN, KEY], b"").await.assert(405, "allow: POST");
        for wait in [r#""5""#, "5.0", "1e3"] {
            assert_eq!(
                status(http, &[ANN, KEY], &format!(r#"{{"wait_ms": {wait}}}"#)).await["state"],
                "unknown"
            );
        }
        assert_eq!(desk.runs.load(Relaxed), 0);
    })
    .await;
}

#[tokio::test]
async fn an_anonymous_client_gets_no_status_for_a_key_that_others_can_guess() {
    let worker = Worker::start(HttpServer::builder()).await;

    for (key, status, text) in [
        ("order-7", 400, "a random UUID"),
        ("00000000-0000-0000-0000-000000000007", 400, "a random UUID"),
        ("2ed6657d-e927-568b-95e1-2665a8aea6a2", 400, "a random UUID"),
        ("919108f7-52d1-4320-9bac-f847db4148a8", 200, "unknown"),
        ("017f22e2-79b0-7cc3-98c4-dc0c0c07398f", 200, "unknown"),
    ] {
        post(&worker.http, "place/status", &[&format!("Idempotency-Key: {key}")], "")
            .await
            .assert(status, text);
    }
}

#[tokio::test]
async fn a_method_can_have_the_name_of_a_verb() {
    let worker = Worker::start(HttpServer::builder()).await;
    post(&worker.http, "status", &[], "").await.assert(200, "fine");
}

#[tokio::test]
async fn a_worker_without_the_verbs_does_not_run_the_call() {
    let worker = Worker::start(with_tokens()).await;
    let gateway = worker.start_gateway(with_tokens(), Schema::of::<NextOrdersClient>()).await;

    for path in ["pay/start", "pay/status", "place_start/start", "place_start/status"] {
        let response = post(&gateway, path, &[ANN, KEY], "").await;
        response.assert(404, "needs a worker with RpcNet 0.3").assert(404, "rpcnet-executed: no");
        assert!(!response.body.contains("127.0.0.1"), "{response:?}");
    }
    assert_eq!(worker.desk.runs.load(Relaxed), 0);
}

#[tokio::test]
async fn the_timeout_of_a_method_applies_to_its_start_but_not_to_its_status() {
    let mut schema = Schema::of::<OrdersClient>();
    let methods = &mut schema.services.get_mut("Orders").unwrap().methods;
    methods.get_mut("place").unwrap().timeout_ms = Some(0);

    let worker = Worker::start(with_tokens()).await;
    let gateway = worker.start_gateway(with_tokens(), schema).await;

    post(&gateway, "place/start", &[ANN, KEY], "[5]").await.assert(504, "rpcnet-executed: no");
    assert_eq!(status(&gateway, &[ANN, KEY], WAIT).await, json!({ "state": "unknown" }));
}

#[tokio::test]
async fn scripts_of_a_listed_origin_can_use_both() {
    let worker = Worker::start(with_tokens().allow_origins(["https://shop.example"]).unwrap()).await;
    let (origin, allowed) = ("Origin: https://shop.example", "allow-origin: https://shop.example");

    for (path, body, status) in [("place/start", "[5]", 202), ("place/status", "", 200)] {
        let (line, preflight) =
            (format!("OPTIONS /api/Orders/{path}"), "Access-Control-Request-Method: POST");
        request(&worker.http, &line, &[origin, preflight], b"").await.assert(200, allowed);
        post(&worker.http, path, &[origin, ANN, KEY], body).await.assert(status, allowed);
    }
}

/// Sends two statuses that want to wait, to a port with room for one. Returns the one that waits.
async fn fill_with_waiters(http: &HttpServer) -> impl Future<Output = HttpResponse> {
    start(http, 5).await;

    let wait = || Box::pin(post(http, "place/status", &[ANN, KEY], WAIT));
    let (Either::Left((first, other)) | Either::Right((first, other))) = select(wait(), wait()).await;
    first.assert(200, r#""state":"open""#);
    other
}

#[tokio::test]
async fn waiting_statuses_leave_half_of_the_connections_to_other_calls() {
    let settings = || with_tokens().connections_max(2);

    at_both_ports(settings, async |http, desk| {
        let waiting = fill_with_waiters(http).await;
        post(http, "status", &[BOB], "").await.assert(200, "fine");

        desk.warehouse.close();
        waiting.await.assert(200, r#""state":"succeeded""#);
    })
    .await;
}

#[tokio::test]
async fn a_shutdown_of_the_port_ends_a_wait() {
    let settings = || with_tokens().connections_max(2);

    at_both_ports(settings, async |http, _| {
        let waiting = fill_with_waiters(http).await;

        let (response, ()) = tokio::join!(waiting, http.shutdown(Duration::from_secs(3600)));
        response.assert(503, "shutting down");
    })
    .await;
}

#[tokio::test]
async fn the_document_has_both_operations_with_their_types() {
    let worker = Worker::start(HttpServer::builder()).await;
    let document = get(&worker.http, "/api/openapi.json").await.json();
    let operation = |path| &document["paths"][format!("/api/Orders/{path}")]["post"];
    let schema = |message: &Value| message["content"]["application/json"]["schema"].clone();
    let (call, start, status) = (operation("place"), operation("place/start"), operation("place/status"));

    assert_eq!((&start["requestBody"], &start["parameters"]), (&call["requestBody"], &call["parameters"]));
    assert!(start["responses"]["202"].is_object() && start["responses"]["200"].is_null());
    assert_eq!(schema(&status["requestBody"])["properties"]["wait_ms"]["type"], "integer");

    let states = schema(&status["responses"]["200"])["oneOf"].take();
    let names = states.as_array().unwrap().iter().map(|state| &state["properties"]["state"]["enum"][0]);
    assert_eq!(Vec::from_iter(names), ["unknown", "open", "cancelled", "succeeded", "failed"]);
    assert_eq!(states[3]["properties"]["result"], schema(&call["responses"]["200"]));
    assert_eq!(states[4]["properties"]["error"], schema(&call["responses"]["default"]));

    let ids = ["place_start", "place/start", "place/status"].map(|path| &operation(path)["operationId"]);
    assert_eq!(ids, ["Orders.place_start", "Orders.place.start_2", "Orders.place.status"]);
    assert!(operation("pay/start").is_null());
}
