//! The headers of W3C Trace Context. `examples/tracing` tests the spans.

use rpcnet::{AnyChannel, Metadata, TraceContext, layer::TraceLayer, prelude::*, schema::Schema};
use rpcnet_cluster::{ResilientClient, WorkerRegistry};
use rpcnet_http::{HttpExt, HttpServer};
use serde_json::{Value, json};

use crate::test_server::{ANY_PORT, request};

const IDS: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331";
const PARENT: &str = "traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

#[rpc_trait]
trait Tier {
    /// Returns the `traceparent`, the `tracestate` and the metadata `tier` that the last tier has received.
    async fn trace(&self, ctx: Context, restart: Option<bool>) -> rpcnet::Result<[Option<String>; 3]>;
}

struct TierService {
    next: Option<AnyChannel>,
}

impl Tier for TierService {
    async fn trace(&self, ctx: Context, restart: Option<bool>) -> rpcnet::Result<[Option<String>; 3]> {
        let Some(next) = &self.next else {
            let metadata = |name| ctx.metadata().get(name).map(str::to_owned);
            return Ok([
                ctx.trace().map(|trace| trace.to_string()),
                metadata("tracestate"),
                metadata("tier"),
            ]);
        };

        let mut options = CallOptions::new().metadata(Metadata::new().with("tier", "inner").unwrap());
        if restart == Some(true) {
            options = options.trace(TraceContext::new(7, 7, true).unwrap());
        }
        Ok(TierClient::new(next.clone()).with(options).trace(None).await?)
    }
}

async fn serve(next: Option<AnyChannel>, http: &HttpServer) -> String {
    let server = Server::builder().service(TierServer::new(TierService { next }));
    let server = server.http(http).bind(ANY_PORT).await.unwrap();
    let address = server.local_addr().to_string();
    tokio::spawn(server.serve());
    address
}

/// Returns the ports of a gateway and of three tiers. They call each other through each kind of client.
async fn start_tiers() -> [HttpServer; 4] {
    let bind = async || HttpServer::bind(ANY_PORT).await.unwrap();
    let gateway = HttpServer::builder().forwarded_services(Schema::of::<TierClient>());
    let ports = [gateway.bind(ANY_PORT).await.unwrap(), bind().await, bind().await, bind().await];
    let cluster = |address: String| ResilientClient::new(WorkerRegistry::static_list([address]).build());

    let third = Channel::builder(&*serve(None, &ports[3]).await).connect_lazy();
    let second = serve(Some(AnyChannel::new(third.layer(TraceLayer::new()))), &ports[2]).await;
    let first = serve(Some(AnyChannel::new(cluster(second))), &ports[1]).await;
    ports[0].set_client(&cluster(first));
    ports
}

async fn call(http: &HttpServer, headers: &[&str], body: &str) -> Value {
    let headers = [headers, &["Content-Type: application/json"]].concat();
    request(http, "POST /api/Tier/trace", &headers, body.as_bytes()).await.assert(200, "").json()
}

#[tokio::test]
async fn tracestate_reaches_the_last_tier() {
    let [gateway, first, ..] = &start_tiers().await;
    let headers = [PARENT, "tracestate: rojo=00f0 ,\t, congo=t61r", "TraceState: ot=th:8"];

    for http in [gateway, first] {
        let expected = json!([format!("{IDS}-01"), "rojo=00f0,congo=t61r,ot=th:8", "inner"]);
        assert_eq!(call(http, &headers, "{}").await, expected);
    }
}

#[tokio::test]
async fn another_trace_does_not_inherit_the_state() {
    let [_, first, second, _] = &start_tiers().await;

    for http in [first, second] {
        let received = call(http, &[PARENT, "tracestate: rojo=1"], r#"{"restart":true}"#).await;
        assert_eq!(received, json!([TraceContext::new(7, 7, true).unwrap().to_string(), null, "inner"]));
    }
}

#[tokio::test]
async fn a_missing_invalid_or_repeated_traceparent_discards_both_headers() {
    let [.., http] = &start_tiers().await;
    let joined = format!("{PARENT}, {IDS}-01");

    for parents in [&[][..], &["traceparent: 00-7"], &[PARENT, PARENT], &[&joined]] {
        let headers = [parents, &["tracestate: rojo=1"]].concat();
        assert_eq!(call(http, &headers, "{}").await, json!([null, null, null]), "{parents:?}");
    }
}

#[tokio::test]
async fn unknown_flags_are_cleared() {
    let [gateway, ..] = &start_tiers().await;

    for (sent, received) in [("09", "01"), ("fc", "00"), ("02", "02"), ("ff", "03")] {
        let trace = call(gateway, &[&format!("traceparent: {IDS}-{sent}")], "{}").await;
        assert_eq!(trace[0], format!("{IDS}-{received}"));
    }
}

#[tokio::test]
async fn an_invalid_or_long_tracestate_does_not_fail_the_call() {
    let [.., http] = &start_tiers().await;
    let entries = |count: usize, bytes: usize| -> Vec<String> {
        (0..count).map(|number| format!("k{number:02}={}", "x".repeat(bytes))).collect()
    };

    for (sent, expected) in [
        (String::new(), None),
        ("a=1,B=2".to_owned(), None),
        ("a=1,b".to_owned(), None),
        ("a=1,b=".to_owned(), None),
        ("a=1=2".to_owned(), None),
        ("a=é".to_owned(), None),
        (entries(1, 257).join(","), None),
        (entries(33, 1).join(","), None),
        (entries(32, 1).join(","), Some(entries(32, 1).join(","))),
        ("a=1,1b@c= 2,a=3".to_owned(), Some("a=1,1b@c= 2".to_owned())),
        (entries(31, 256).join(",") + ",z=1", Some(entries(7, 256).join(",") + ",z=1")),
        (entries(32, 100).join(","), Some(entries(19, 100).join(","))),
    ] {
        let received = call(http, &[PARENT, &format!("tracestate: {sent}")], "{}").await;
        assert_eq!(received, json!([format!("{IDS}-01"), expected, null]), "{sent}");
    }

    let filler = format!("Filler: {}", "x".repeat(Metadata::BYTES_MAX - 100));
    let state = format!("tracestate: {}", entries(1, 256).join(","));
    assert_eq!(call(http, &[PARENT, &filler, &state], "{}").await[1], Value::Null);
}
