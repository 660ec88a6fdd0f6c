//! Runs the example program with an OTLP receiver.

use std::sync::mpsc;

use axum::{Router, body::Bytes, routing::post};
use opentelemetry_proto::tonic::{
    collector::trace::v1::ExportTraceServiceRequest, trace::v1::span::SpanKind,
};
use prost::Message;
use tokio::{net::TcpListener, process::Command};

use crate::{Value, attribute, text, tree};

#[tokio::test]
async fn a_call_over_three_hops_arrives_as_one_trace() {
    let (sender, batches) = mpsc::channel();
    let receive = move |body: Bytes| async move {
        sender.send(ExportTraceServiceRequest::decode(body).unwrap()).unwrap();
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().route("/v1/traces", post(receive))).into_future());

    // The environment of the test could select a proxy or a sampler.
    let mut program = Command::new(env!("CARGO_BIN_EXE_traced-shop"));
    let output = program.env_clear().env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");

    let resources = batches.try_iter().flat_map(|batch| batch.resource_spans);
    let spans: Vec<_> =
        resources.flat_map(|resource| resource.scope_spans).flat_map(|scope| scope.spans).collect();
    let expected: Vec<_> = include_str!("../../trace.txt").lines().collect();
    assert_eq!(tree(&spans, &[]), expected);
    assert_eq!(spans.len(), expected.len());
    assert!(spans.iter().all(|span| span.trace_id == spans[0].trace_id));

    for client in spans.iter().filter(|span| span.kind() == SpanKind::Client) {
        assert_eq!(attribute(client, "server.address"), text("127.0.0.1"));
        assert!(matches!(attribute(client, "server.port"), Some(Value::IntValue(_))));
    }
    // The keyed method runs in its own task, and the blocking method on another thread.
    for (method, message) in [("Payments/charge", "card charged"), ("Fraud/check", "amount checked")] {
        let span =
            spans.iter().find(|span| span.events.iter().any(|event| event.name == message)).expect(message);
        assert_eq!((&*span.name, span.kind()), (method, SpanKind::Server));
    }
}
