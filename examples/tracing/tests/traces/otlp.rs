//! Runs the example program and an `App` with an OTLP receiver.

use std::sync::mpsc;

use axum::{Router, body::Bytes, routing::post};
use opentelemetry_proto::tonic::{
    collector::trace::v1::ExportTraceServiceRequest, trace::v1::span::SpanKind,
};
use prost::Message;
use rpcnet::{
    prelude::*,
    transport::{
        Transport,
        tls::{Tls, development::CertificateAuthority},
    },
};
use rpcnet_app::App;
use tokio::{
    net::{TcpListener, TcpStream},
    process::Command,
};

use crate::{Value, attribute, text, tree};

/// Starts a receiver, and returns its URL and its batches.
async fn start_receiver() -> (String, mpsc::Receiver<ExportTraceServiceRequest>) {
    let (sender, batches) = mpsc::channel();
    let receive = move |body: Bytes| async move {
        sender.send(ExportTraceServiceRequest::decode(body).expect("it is OTLP")).expect("the test runs");
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let endpoint = format!("http://{}", listener.local_addr().expect("it is bound"));
    tokio::spawn(axum::serve(listener, Router::new().route("/v1/traces", post(receive))).into_future());
    (endpoint, batches)
}

#[tokio::test]
async fn a_call_over_three_hops_arrives_as_one_trace() {
    let (endpoint, batches) = start_receiver().await;

    // The environment of the test could select a proxy or a sampler.
    let mut program = Command::new(env!("CARGO_BIN_EXE_traced-shop"));
    let output = program
        .env_clear()
        .envs(system_root())
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint)
        .output()
        .await
        .unwrap();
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

#[rpc_trait]
trait Stock {
    async fn count(&self) -> rpcnet::Result<u32> {
        Ok(1)
    }
}

impl Stock for () {}

/// A worker that calls itself, and has no code for traces.
#[tokio::test]
#[ignore = "another test starts it as a process"]
async fn app_as_child_process() -> rpcnet::Result<()> {
    let app = App::from_env()?.bind().await?;
    let (stock, server) = (StockClient::new(app.client()), app.server().ok_or("no server")?.handle());

    // Stopping the server itself saves the time of the notice.
    let call = async move {
        stock.count().await.expect("the worker serves");
        server.drain(std::time::Duration::ZERO).await;
    };
    app.service(StockServer::new(())).task(call).run_until(std::future::pending()).await?;
    Ok(())
}

#[tokio::test]
async fn an_app_follows_the_standard_variables() {
    let (endpoint, batches) = start_receiver().await;
    let run = async |name: &str, value: &str| {
        let mut program = Command::new(std::env::current_exe().unwrap());
        program
            .args(["otlp::app_as_child_process", "--exact", "--ignored", "--nocapture"])
            .env_clear()
            .envs(system_root());
        program.env("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint).env(name, value).output().await.unwrap()
    };

    let output = run("OTEL_SERVICE_NAME", "stock").await;
    let resources = Vec::from_iter(batches.try_iter().flat_map(|batch| batch.resource_spans));
    assert!(
        format!("{:?}", resources.first().map(|first| &first.resource)).contains("\"stock\""),
        "{output:?}"
    );

    let scopes = resources.into_iter().flat_map(|resource| resource.scope_spans);
    let spans = Vec::from_iter(scopes.flat_map(|scope| scope.spans));
    assert_eq!(
        tree(&spans, &[]),
        ["Stock/count internal OK", "  Stock/count client OK", "    Stock/count server OK"]
    );

    for (name, value) in [
        ("OTEL_SDK_DISABLED", "true"),
        ("OTEL_TRACES_EXPORTER", "none"),
        ("OTEL_TRACES_SAMPLER", "always_off"),
    ] {
        assert!(run(name, value).await.status.success());
        assert_eq!(batches.try_iter().count(), 0, "{name}");
    }

    for (name, value, warning, exports) in [
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc", "only `http/protobuf`", true),
        ("OTEL_TRACES_EXPORTER", "zipkin", "only `otlp`", true),
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "127.0.0.1", "no traces are exported", false),
    ] {
        let output = run(name, value).await;
        assert!(
            output.status.success() && String::from_utf8_lossy(&output.stderr).contains(warning),
            "{output:?}"
        );
        assert_eq!(batches.try_iter().count() > 0, exports, "{name}");
    }
}

/// A caller that ends after one span.
#[tokio::test]
#[ignore = "another test starts it as a process"]
async fn caller_as_child_process() -> rpcnet::Result<()> {
    let server = Server::builder().service(StockServer::new(())).bind("127.0.0.1:0").await?;
    let settings = App::from_vars([("RPCNET_WORKERS", server.local_addr().to_string())])?;
    tokio::spawn(server.serve());

    StockClient::new(settings.connect().await?).count().await?;
    rpcnet_app::flush_traces().await;
    Ok(())
}

#[tokio::test]
async fn a_caller_flushes_its_spans_to_a_trusted_https_endpoint() -> rpcnet::Result<()> {
    let (plain_endpoint, batches) = start_receiver().await;
    let authority = CertificateAuthority::new()?;
    let issued = authority.issue(["localhost"])?;
    let tls =
        Tls::builder().certificate(issued.chain, issued.key).roots(authority.roots()).build()?.for_https()?;

    let client = authority.issue(["spiffe://test/shop"])?;
    let [chain, key] = [tempfile::NamedTempFile::new()?, tempfile::NamedTempFile::new()?];
    std::fs::write(&chain, client.chain.to_vec()?)?;
    std::fs::write(&key, client.key.to_vec()?)?;

    let (identities, received_identities) = mpsc::channel();
    let mut listener = tls.listen(&"127.0.0.1:0".into()).await?;
    let endpoint = format!("https://{}", listener.address()).replace("127.0.0.1", "localhost");
    tokio::spawn(async move {
        while let Ok(mut accepted) = std::future::poll_fn(|cx| listener.poll_accept(cx)).await {
            identities.send(accepted.identity.take()).unwrap();
            let mut receiver =
                TcpStream::connect(plain_endpoint.trim_start_matches("http://")).await.unwrap();
            let _ = tokio::io::copy_bidirectional(&mut accepted.stream, &mut receiver).await;
        }
    });

    let roots = tempfile::NamedTempFile::new()?;
    for (trusted, key, exports, is_identified, warning) in [
        (&authority, None, true, false, ""),
        (&authority, Some(&key), true, true, ""),
        (&authority, Some(&chain), true, false, "cannot read the file in OTEL_EXPORTER_OTLP_CLIENT_KEY"),
        (&CertificateAuthority::new()?, None, false, false, "invalid peer certificate"),
    ] {
        std::fs::write(&roots, trusted.roots().to_vec()?)?;

        let mut program = Command::new(std::env::current_exe()?);
        program
            .args(["otlp::caller_as_child_process", "--exact", "--ignored", "--nocapture"])
            .env_clear()
            .envs(system_root());
        program
            .env("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint)
            .env("OTEL_EXPORTER_OTLP_CERTIFICATE", roots.path());
        if let Some(key) = key {
            program
                .env("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", chain.path())
                .env("OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY", key.path());
        }

        let output = program.output().await?;
        assert!(output.status.success(), "{output:?}");
        assert_eq!(batches.try_iter().count() > 0, exports, "{output:?}");
        assert_eq!(received_identities.try_iter().flatten().count() > 0, is_identified, "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(warning), "{output:?}");
    }
    Ok(())
}

/// Returns the variable without which a process on Windows cannot open sockets.
fn system_root() -> Option<(&'static str, std::ffi::OsString)> {
    Some(("SystemRoot", std::env::var_os("SystemRoot")?))
}
