//! The parents and the results of spans, on a network in memory.

use std::{
    sync::{
        Arc, Mutex, Once,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use opentelemetry::trace::{SpanContext, TraceContextExt, TraceFlags, TracerProvider};
use opentelemetry_sdk::{
    error::OTelSdkResult,
    trace::{SdkTracerProvider, SpanData, SpanExporter},
};
use rpcnet::{
    CallInvoker, Metadata, Reason, ServerBuilder, Status, TraceContext,
    layer::{AuthorizeLayer, TraceLayer},
    prelude::*,
    transport::memory::MemoryNetwork,
};
use rpcnet_cluster::{Hedge, ResilientClient, WorkerRegistry};
use rpcnet_http::HttpServer;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::sleep,
};
use tracing::{Instrument, info_span};
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::{EnvFilter, prelude::*};

use crate::{Span, tree};

/// The spans of all tests. Each test has its own trace id.
static SPANS: Mutex<Vec<Span>> = Mutex::new(Vec::new());

#[derive(Debug)]
struct MemoryExporter;

impl SpanExporter for MemoryExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        SPANS.lock().expect("no test panics with the lock").extend(batch.into_iter().map(Span::from));
        Ok(())
    }
}

#[rpc_trait]
trait Search {
    /// Returns the `traceparent` that the last handler has received.
    #[rpc(read)]
    async fn find(&self, ctx: Context) -> rpcnet::Result<Option<String>>;
    async fn delete(&self) -> rpcnet::Result<()>;
    async fn pages(&self) -> rpcnet::Result<Streaming<u32>>;
}

#[derive(Clone, Default)]
struct SearchService {
    /// The server to which `find` forwards its calls.
    backend: Option<Channel>,
    next_call_hangs: Arc<AtomicBool>,
}

impl SearchService {
    fn hanging_once() -> Self {
        Self { next_call_hangs: Arc::new(true.into()), backend: None }
    }
}

impl Search for SearchService {
    async fn find(&self, ctx: Context) -> rpcnet::Result<Option<String>> {
        if self.next_call_hangs.swap(false, Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        match &self.backend {
            Some(backend) => Ok(SearchClient::new(backend.clone()).find().await?),
            None => Ok(ctx.trace().map(|trace| trace.to_string())),
        }
    }

    async fn delete(&self) -> rpcnet::Result<()> {
        Err(AppError::msg("the index is read-only"))
    }

    async fn pages(&self) -> rpcnet::Result<Streaming<u32>> {
        Ok(Streaming::iter(std::iter::once_with(|| info_span!("read page").in_scope(|| 1))))
    }
}

fn untraced(service: SearchService) -> ServerBuilder {
    Server::builder().service(SearchServer::new(service))
}

fn traced(service: SearchService) -> ServerBuilder {
    untraced(service).layer(TraceLayer::new())
}

struct TestTrace {
    network: MemoryNetwork,
    /// A span of another program, as in the header of an HTTP request.
    parent: TraceContext,
}

impl TestTrace {
    fn new() -> Self {
        static SUBSCRIBER: Once = Once::new();
        SUBSCRIBER.call_once(|| {
            let provider = SdkTracerProvider::builder().with_simple_exporter(MemoryExporter).build();
            let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
            tracing_subscriber::registry()
                .with(layer.with_filter(EnvFilter::new("info,rpcnet::span=debug")))
                .init();
        });
        let parent = TraceContext::new(Uuid::new_v4().as_u128(), 1, true).expect("the ids are not zero");
        Self { network: MemoryNetwork::new(1), parent }
    }

    fn options(&self) -> CallOptions {
        CallOptions::new().trace(self.parent)
    }

    async fn serve(&self, host: u8, server: ServerBuilder) -> Channel {
        let address = format!("10.0.0.{host}:7000");
        let server = server.transport(self.network.host([10, 0, 0, host])).bind(&*address).await;
        tokio::spawn(server.expect("the address is free").serve());
        let channel = Channel::builder(&*address).transport(self.network.host([10, 0, 1, 1])).connect().await;
        channel.expect("the server is running")
    }

    async fn serve_two_workers(&self, server: impl Fn() -> ServerBuilder) -> ResilientClient {
        let workers = [self.serve(1, server()).await, self.serve(2, server()).await];
        let list = WorkerRegistry::static_list(workers.map(|worker| worker.address().to_string()));
        let registry = list.transport(self.network.host([10, 0, 1, 1])).build();
        sleep(Duration::from_secs(1)).await;
        ResilientClient::new(registry).with(self.options())
    }

    /// Returns the `tracestate` of each span of the trace.
    fn trace_states(&self) -> Vec<String> {
        let spans = SPANS.lock().expect("no test panics with the lock");
        let spans = spans.iter().filter(|span| span.trace_id == self.parent.trace_id().to_be_bytes());
        spans.map(|span| span.trace_state.clone()).collect()
    }

    /// Waits until cancellations have arrived, and compares all spans of the trace.
    async fn assert_spans(&self, expected: &[&str]) {
        sleep(Duration::from_secs(1)).await;
        let mut spans = SPANS.lock().expect("no test panics with the lock").clone();
        spans.retain(|span| span.trace_id == self.parent.trace_id().to_be_bytes());
        assert_eq!(tree(&spans, &self.parent.span_id().to_be_bytes()), expected);
        assert_eq!(spans.len(), expected.len(), "a span has an unknown parent");
    }
}

#[tokio::test(start_paused = true)]
async fn an_explicit_trace_replaces_the_current_span_as_the_parent() {
    let test = TestTrace::new();
    let channel = test.serve(1, traced(SearchService::default())).await;
    let search = SearchClient::new(channel.layer(TraceLayer::new())).with(test.options());
    search.find().instrument(info_span!("another trace")).await.unwrap();
    test.assert_spans(&["Search/find client OK", "  Search/find server OK"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_trace_continues_through_servers_and_channels_without_the_layer() {
    let test = TestTrace::new();
    let proxy = |backend| SearchService { backend: Some(backend), ..SearchService::default() };
    let last = test.serve(3, traced(SearchService::default())).await;
    let middle = test.serve(2, untraced(proxy(last))).await;
    let first = test.serve(1, traced(proxy(middle))).await;
    SearchClient::new(first).with(test.options()).find().await.unwrap();
    test.assert_spans(&["Search/find server OK", "  Search/find server OK"]).await;
}

#[tokio::test(start_paused = true)]
async fn an_unsampled_trace_is_propagated_but_not_exported() {
    let mut test = TestTrace::new();
    test.parent = TraceContext::new(test.parent.trace_id(), 1, false).unwrap();
    let client = test.serve_two_workers(|| traced(SearchService::default())).await;
    let received: TraceContext = SearchClient::new(client).find().await.unwrap().unwrap().parse().unwrap();
    assert_eq!((received.trace_id(), received.is_sampled()), (test.parent.trace_id(), false));
    test.assert_spans(&[]).await;
}

#[tokio::test(start_paused = true)]
async fn the_spans_of_a_response_stream_belong_to_the_trace_with_and_without_the_layer() {
    let test = TestTrace::new();
    for (host, server) in [(1, traced(SearchService::default())), (2, untraced(SearchService::default()))] {
        let search = SearchClient::new(test.serve(host, server).await).with(test.options());
        search.pages().await.unwrap().next().await.unwrap().unwrap();
    }
    test.assert_spans(&["Search/pages server OK", "  read page", "read page"]).await;
}

#[tokio::test(start_paused = true)]
async fn errors_of_methods_and_missed_deadlines_mark_both_spans() {
    let test = TestTrace::new();
    let channel = test.serve(1, traced(SearchService::hanging_once())).await;
    let search = SearchClient::new(channel.layer(TraceLayer::new())).with(test.options());
    search.delete().await.unwrap_err();
    search.find().await.unwrap_err();
    test.assert_spans(&[
        "Search/delete client APP_ERROR (error)",
        "  Search/delete server APP_ERROR (error)",
        "Search/find client DEADLINE_EXCEEDED (error)",
        "  Search/find server DEADLINE_EXCEEDED (error)",
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn each_retry_has_a_client_span() {
    let test = TestTrace::new();
    let is_first = Arc::new(AtomicBool::new(true));
    let reject_once = AuthorizeLayer::new(move |_| match is_first.swap(false, Ordering::Relaxed) {
        true => Err(Status::new(Reason::Overloaded, Executed::No, "too many calls")),
        false => Ok(()),
    });
    let client = test.serve_two_workers(|| traced(SearchService::default()).layer(reject_once.clone())).await;
    SearchClient::new(client).find().await.unwrap();
    test.assert_spans(&[
        "Search/find internal OK",
        "  Search/find client OK",
        "    Search/find server OK",
        "  Search/find client RESOURCE_EXHAUSTED (error)",
        "    Search/find server RESOURCE_EXHAUSTED (error)",
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_slower_attempt_of_a_hedged_call_is_cancelled_without_an_error() {
    let (test, service) = (TestTrace::new(), SearchService::hanging_once());
    let client = test.serve_two_workers(|| traced(service.clone())).await;
    SearchClient::new(client.hedge(Hedge::After(Duration::from_millis(50)))).find().await.unwrap();
    test.assert_spans(&[
        "Search/find internal OK",
        "  Search/find client CANCELLED",
        "    Search/find server CANCELLED",
        "  Search/find client OK",
        "    Search/find server OK",
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_layer_adds_no_span_to_a_resilient_client() {
    let test = TestTrace::new();
    let client = test.serve_two_workers(|| untraced(SearchService::default())).await;
    SearchClient::new(client.layer(TraceLayer::new())).find().await.unwrap();
    test.assert_spans(&["Search/find internal OK", "  Search/find client OK"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_call_that_fails_before_its_first_attempt_has_a_span() {
    let test = TestTrace::new();
    let client = test.serve_two_workers(|| untraced(SearchService::default())).await;
    SearchClient::new(client).with(CallOptions::new().timeout(Duration::ZERO)).find().await.unwrap_err();
    test.assert_spans(&["Search/find internal DEADLINE_EXCEEDED (error)"]).await;
}

#[tokio::test(start_paused = true)]
async fn tracestate_reaches_the_spans_of_all_tiers_with_and_without_the_layer() {
    let test = TestTrace::new();
    let proxy = |backend| SearchService { backend: Some(backend), ..SearchService::default() };
    let last = test.serve(4, traced(SearchService::default())).await;
    let middle = test.serve(3, untraced(proxy(last))).await;
    let client = test.serve_two_workers(|| traced(proxy(middle.clone()))).await;

    let metadata = Metadata::new().with("tracestate", "rojo=1,congo=2").unwrap();
    SearchClient::new(client).with(CallOptions::new().metadata(metadata)).find().await.unwrap();
    test.assert_spans(&[
        "Search/find internal OK",
        "  Search/find client OK",
        "    Search/find server OK",
        "      Search/find server OK",
    ])
    .await;
    assert_eq!(test.trace_states(), ["rojo=1,congo=2"; 4]);
}

#[tokio::test(start_paused = true)]
async fn a_call_gets_the_tracestate_of_the_current_span() {
    let test = TestTrace::new();
    let channel = test.serve(1, traced(SearchService::default())).await;

    let (trace_id, span_id) = (test.parent.trace_id().into(), test.parent.span_id().into());
    let parent = SpanContext::new(trace_id, span_id, TraceFlags::SAMPLED, true, "rojo=1".parse().unwrap());
    let checkout = info_span!("checkout");
    checkout.set_parent(opentelemetry::Context::new().with_remote_span_context(parent)).unwrap();

    SearchClient::new(channel.layer(TraceLayer::new())).find().instrument(checkout).await.unwrap();
    test.assert_spans(&["checkout", "  Search/find client OK", "    Search/find server OK"]).await;
    assert_eq!(test.trace_states(), ["rojo=1"; 3]);
}

#[tokio::test(start_paused = true)]
async fn the_name_of_an_unknown_method_is_not_the_name_of_a_span() {
    let test = TestTrace::new();
    let server = traced(SearchService::default()).register("echo", |bytes| async move { Ok(bytes) });
    let channel = test.serve(1, server).await.layer(TraceLayer::new());

    for (name, exists) in [("echo", true), ("invented", false)] {
        let result = channel.invoke(rpcnet::Request::untyped(name, vec![], test.options())).await;
        assert_eq!(result.is_ok(), exists);
    }
    test.assert_spans(&[
        "echo client OK",
        "  echo server OK",
        "rpcnet (invented) client UNIMPLEMENTED (error)",
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_gateway_has_spans_only_for_the_methods_that_it_forwards() {
    let test = TestTrace::new();
    let client = test.serve_two_workers(|| untraced(SearchService::default())).await;
    // A paused clock would skip ahead while the sockets wait.
    tokio::time::resume();
    let http = HttpServer::builder().forwarded_services(rpcnet::schema::Schema::of::<SearchClient>());
    let http = http.bind("127.0.0.1:0").await.unwrap();
    http.set_client(&client);

    for (method, millis, status) in [("find", 60_000, 200), ("invented", 60_000, 404), ("find", 0, 504)] {
        let request = format!(
            "POST /api/Search/{method} HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json\r\n\
             Rpcnet-Timeout-Ms: {millis}\r\ntraceparent: {}\r\ntracestate: rojo=1\r\n\r\n",
            test.parent
        );
        let mut stream = tokio::net::TcpStream::connect(http.local_addr().to_string()).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();

        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with(&format!("HTTP/1.0 {status}")), "{response}");
    }

    tokio::time::pause();
    test.assert_spans(&[
        "Search/find internal DEADLINE_EXCEEDED (error)",
        "Search/find internal OK",
        "  Search/find client OK",
    ])
    .await;
    assert_eq!(test.trace_states(), ["rojo=1"; 3]);
}
