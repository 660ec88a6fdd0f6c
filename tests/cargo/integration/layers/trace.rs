//! The spans of `TraceLayer`.

use std::{
    fmt::Write,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use rpcnet::{layer::TraceLayer, prelude::*};
use rpcnet_cluster::{ResilientClient, testkit::TestCluster};
use tower::ServiceBuilder;
use tracing::{
    Event, Metadata, Subscriber,
    field::{Field, Visit},
    span::{Attributes, Id, Record},
};

use super::ms;
use crate::test_server::{BenchClient, TestServer, wait_for_delivery};

/// Records the fields of each span as text.
#[derive(Clone, Default)]
struct SpanRecorder {
    spans: Arc<Mutex<Vec<String>>>,
    last_id: Arc<AtomicU64>,
}

struct FieldWriter<'a>(&'a mut String);

impl Visit for FieldWriter<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        write!(self.0, "{}={value:?} ", field.name()).unwrap();
    }
}

impl Subscriber for SpanRecorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_span() && metadata.target() == "rpcnet::span"
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let mut text = String::new();
        span.record(&mut FieldWriter(&mut text));
        self.spans.lock().unwrap().push(text);
        Id::from_u64(self.last_id.fetch_add(1, Ordering::SeqCst) + 1)
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        let mut spans = self.spans.lock().unwrap();
        values.record(&mut FieldWriter(&mut spans[span.into_u64() as usize - 1]));
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, _: &Event<'_>) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

impl SpanRecorder {
    /// Returns the fields of the last span of this kind, without the kind.
    fn last_span(&self, kind: &str) -> String {
        let spans = self.spans.lock().unwrap();
        let prefix = format!("otel.kind=\"{kind}\" ");
        let span = spans.iter().rfind(|span| span.starts_with(&prefix)).expect("no such span");
        span[prefix.len()..].trim_end().to_owned()
    }
}

#[tokio::test(start_paused = true)]
async fn records_the_outcome_of_each_call_in_its_span() {
    let spans = SpanRecorder::default();
    let _guard = crate::test_server::set_subscriber(spans.clone());
    let layers = || ServiceBuilder::new().layer(TraceLayer::new()).timeout(ms(50));
    let test_server = TestServer::with_settings(|server| server.layer(layers())).await;
    let bench = BenchClient::new(test_server.channel().await.layer(TraceLayer::new()));

    bench.echo("x".into()).await.unwrap();
    let client = spans.last_span("client");
    let method = r#"otel.name="Bench/echo" rpc.system.name="rpcnet" rpc.method="Bench/echo""#;
    let ok = r#"rpc.status_code="OK" rpcnet.executed="yes" rpcnet.latency_us="#;
    assert!(client.starts_with(&format!(r#"{method} server.address="10.0.0.1" server.port="#)), "{client}");
    assert!(client.contains(ok), "{client}");
    let server = spans.last_span("server");
    assert!(server.starts_with(&format!("{method} network.peer.address=10.0.0.2 ")), "{server}");
    assert!(server.ends_with(&format!("{ok}0")), "{server}");

    bench.refuse("x".into()).await.unwrap_err();
    assert!(spans.last_span("client").contains(r#"rpc.status_code="APP_ERROR" rpcnet.executed="yes""#));

    bench.slow_echo("x".into()).await.unwrap_err();
    let server = spans.last_span("server");
    assert!(server.contains(r#"rpc.status_code="DEADLINE_EXCEEDED" rpcnet.executed="unknown""#), "{server}");
    assert!(server.contains("rpcnet.latency_us=50"), "{server}");

    let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let traced = bench.with(CallOptions::new().trace(trace.parse().unwrap()));
    traced.echo("x".into()).await.unwrap();
    for end in ["client", "server"] {
        assert!(spans.last_span(end).contains("trace_id=4bf92f3577b34da6a3ce929d0e0e4736 "), "{end}");
    }

    tokio::time::timeout(ms(20), bench.slow_echo("x".into())).await.unwrap_err();
    wait_for_delivery().await;
    for end in ["client", "server"] {
        assert!(
            spans.last_span(end).contains(r#"rpc.status_code="CANCELLED" rpcnet.executed="unknown""#),
            "{end}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_for_a_free_worker_marks_no_span_as_failed() {
    let cluster = TestCluster::new(1);
    let gateway = cluster.node("gateway").start().await;
    for label in ["a", "b"] {
        let worker = cluster.node(label).serve(|server| {
            server.layer(TraceLayer::new()).concurrent_calls_max(1).register("work", |bytes| async move {
                tokio::time::sleep(ms(100)).await;
                Ok(bytes)
            })
        });
        worker.start().await;
    }
    cluster.converged().await;

    let spans = SpanRecorder::default();
    let _guard = crate::test_server::set_subscriber(spans.clone());
    let client = ResilientClient::new(gateway.registry());
    futures_util::future::try_join_all((0..4).map(|_| client.call("work", ""))).await.unwrap();

    let spans = spans.spans.lock().unwrap();
    assert!(spans.iter().any(|span| span.contains("RESOURCE_EXHAUSTED")), "{spans:#?}");
    assert!(!spans.iter().any(|span| span.contains("error.type")), "{spans:#?}");
}
