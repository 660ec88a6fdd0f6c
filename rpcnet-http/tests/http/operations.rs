//! Health checks, metrics, the events of the page, and the life cycle of the port.

use std::time::Duration;

use rpcnet::{
    AppError, Server,
    store::{Claim, ClaimResult, RecordId, RecordStore, RequestOutcome, StoreError, StoreFuture},
};
use rpcnet_cluster::{LoadBalancing, ResilientClient, WorkerRegistry, membership::DRAINING_TAG};
use rpcnet_http::{HttpExt, HttpServer};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::test_server::{ANY_PORT, TestServer, connect, get, request, send, with_tokens};

#[tokio::test]
async fn a_server_is_ready_only_while_it_serves() {
    let http = &HttpServer::bind(ANY_PORT).await.unwrap();
    get(http, "/readyz").await.assert(503, "starting");
    let server = Server::builder().http(http).bind(ANY_PORT).await.unwrap();
    get(http, "/readyz").await.assert(503, "not started");
    let check = async {
        get(http, "/readyz").await.assert(200, "ok");
    };
    server.serve_with_shutdown(check).await;
    get(http, "/readyz").await.assert(503, "shutting down");
    get(http, "/livez").await.assert(200, "ok");
}

#[tokio::test]
async fn a_node_is_ready_without_other_nodes_until_it_drains() {
    let TestServer { http, node, .. } = &TestServer::start().await;
    get(http, "/readyz").await.assert(200, "ok");
    node.set_tag(DRAINING_TAG, "yes").await.unwrap();
    get(http, "/readyz").await.assert(503, "draining");
    node.leave().await;
    get(http, "/readyz").await.assert(503, "has left");
}

#[tokio::test]
async fn asks_clients_to_reconnect_while_the_node_drains() {
    let TestServer { http, node, .. } = &TestServer::start().await;
    let mut connection = BufReader::new(connect(http).await);
    for is_draining in [false, true] {
        connection.write_all(b"HEAD /api/openapi.json HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
        let mut head = String::new();
        while connection.read_line(&mut head).await.unwrap() > "\r\n".len() {}
        assert_eq!(head.contains("connection: close"), is_draining, "{head}");
        node.set_tag(DRAINING_TAG, "yes").await.unwrap();
    }
}

#[test]
fn a_server_whose_runtime_runs_no_tasks_is_not_live() {
    let [running, stopped] =
        [(); 2].map(|()| tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap());
    let http = running.block_on(HttpServer::bind(ANY_PORT)).unwrap();
    let _server = stopped.block_on(Server::builder().http(&http).bind(ANY_PORT)).unwrap();
    running.block_on(get(&http, "/livez")).assert(503, "no progress");
}

#[tokio::test]
async fn silent_connections_do_not_block_health_checks() {
    let http =
        HttpServer::builder().connections_max(100).queue_timeout(Duration::ZERO).read_timeout(Duration::MAX);
    let http = &http.bind(ANY_PORT).await.unwrap();
    let mut silent = Vec::new();
    for _ in 0..130 {
        silent.push(connect(http).await);
    }
    get(http, "/livez").await.assert(200, "ok");
    let closed = tokio::time::timeout(Duration::from_secs(60), silent[0].read_u8()).await;
    assert!(closed.expect("the oldest connection is closed before its idle timeout").is_err());
}

#[tokio::test]
async fn counts_each_call_once_by_method_and_outcome() {
    // The histograms belong to the process, so no other test uses this name.
    let server = Server::builder().register("resize", |image| async move {
        tokio::task::yield_now().await;
        if image.is_empty() { Err(AppError::msg("no image")) } else { Ok(image) }
    });
    let TestServer { http, node, .. } = &TestServer::start_with(HttpServer::builder(), server).await;
    let client = ResilientClient::new(WorkerRegistry::new(node, LoadBalancing::default()));
    http.set_client(&client);
    client.call("resize", vec![1]).await.unwrap();
    client.registry().workers()[0].call("resize", vec![1]).await.unwrap();
    client.call_with_report("resize", vec![]).await.0.unwrap_err();
    client.call("misspelled", vec![]).await.unwrap_err();

    let metrics = get(http, "/metrics").await;
    for side in ["client", "server"] {
        let count = format!("rpc_{side}_call_duration_seconds_count");
        metrics.assert(200, &format!("{count}{{rpc_method=\"resize\",rpc_status_code=\"OK\"}} 2\n"));
        metrics.assert(200, &format!("{count}{{rpc_method=\"resize\",rpc_status_code=\"APP_ERROR\"}} 1\n"));
        metrics.assert(200, &format!("{count}{{rpc_method=\"_OTHER\",rpc_status_code=\"UNIMPLEMENTED\"}}"));
        metrics.assert(200, &format!("\nrpc_{side}_connections 1\n"));
    }
    metrics.assert(200, "cluster_members{state=\"alive\"} 1\n").assert(200, "\ncalls_hedges_total 0\n");
    assert!(!metrics.body.contains("misspelled"));
}

#[tokio::test]
async fn the_metrics_and_the_page_name_an_ejected_worker_with_its_method_and_error() {
    let mut addresses = Vec::new();
    for is_broken in [true, false] {
        let thumbnail =
            move |image| async move { if is_broken { Err(AppError::msg("disk full")) } else { Ok(image) } };
        let server = Server::builder().register("thumbnail", thumbnail).bind(ANY_PORT).await.unwrap();
        addresses.push(server.local_addr().to_string());
        tokio::spawn(server.serve());
    }

    let registry =
        WorkerRegistry::static_list(addresses.clone()).balancing(LoadBalancing::RoundRobin).build();
    let (http, client) = (&HttpServer::bind(ANY_PORT).await.unwrap(), ResilientClient::new(registry));
    http.set_client(&client);
    for _ in 0..50 {
        let _ = client.call("thumbnail", vec![1]).await;
    }

    let labels = format!(r#"address="{}",method="thumbnail",error="APP_ERROR"}} 1"#, addresses[0]);
    get(http, "/metrics").await.assert(200, &labels).assert(200, "rpc_client_workers{health=\"degraded\"} 1");

    let update = first_update(http, &[]).await;
    assert!(update.contains(r#""lastError":"thumbnail: disk full""#), "{update}");

    let for_operators = &with_tokens().allow_monitoring(["ann"]).unwrap().bind(ANY_PORT).await.unwrap();
    for_operators.set_client(&client);
    assert!(first_update(for_operators, &["Authorization: Bearer a"]).await.contains("disk full"));
}

#[tokio::test]
async fn only_the_monitoring_token_and_listed_clients_monitor() {
    let settings = with_tokens().monitoring_token("m").unwrap().allow_anonymous();
    let settings = settings.allow_monitoring(["ann"]).unwrap();
    let TestServer { http, .. } = &TestServer::start_with(settings, Server::builder()).await;
    let json = "Content-Type: application/json";

    for headers in [&["Authorization: Bearer b", json][..], &[json]] {
        for line in ["GET /", "GET /events", "GET /metrics", "POST /api/RegistryFeed/follow"] {
            request(http, line, headers, b"").await.assert(403, "allow_monitoring");
        }
        request(http, "POST /api/Shop/price", headers, b"[2]").await.assert(200, "6");
        request(http, "GET /api/openapi.json", headers, b"").await.assert(200, "Shop");
    }

    for (token, call_status) in [("Authorization: Bearer a", 200), ("Authorization: Bearer m", 403)] {
        request(http, "GET /metrics", &[token], b"").await.assert(200, "rpc_ready");
        request(http, "POST /api/Shop/price", &[token, json], b"[2]").await.assert(call_status, "");
    }
}

async fn first_update(http: &HttpServer, headers: &[&str]) -> String {
    let mut lines = BufReader::new(send(http, "GET /events", headers, b"").await).lines();
    loop {
        let line = lines.next_line().await.unwrap().unwrap();
        if line.starts_with("data:") {
            return line;
        }
    }
}

#[tokio::test]
async fn the_page_gets_updates_and_does_not_delay_a_shutdown() {
    let TestServer { http, node, .. } = &TestServer::start().await;
    let mut lines = BufReader::new(send(http, "GET /events", &[], b"").await).lines();
    while !lines.next_line().await.unwrap().unwrap().contains("worker joined") {}
    node.set_tag(DRAINING_TAG, "yes").await.unwrap();
    while !lines.next_line().await.unwrap().unwrap().contains(r#""state":"draining""#) {}
    http.shutdown(Duration::MAX).await;
}

#[tokio::test]
async fn the_port_stays_open_without_a_handle_until_its_server_stops() {
    let http = HttpServer::bind(ANY_PORT).await.unwrap();
    let server = Server::builder().http(&http).bind(ANY_PORT).await.unwrap();
    let mut events = send(&http, "GET /events", &[], b"").await;
    drop(http);
    events.read_u8().await.unwrap();
    drop(server);
    events.read_to_end(&mut Vec::new()).await.unwrap();
}

#[tokio::test]
async fn errors_at_the_start_say_what_to_do() {
    let http = TestServer::start().await.http;
    let errors = [
        (Server::builder().http(http.local_addr()).bind(ANY_PORT).await.unwrap_err(), "bind an `HttpServer`"),
        (Server::builder().http(&http).bind(ANY_PORT).await.unwrap_err(), "already has an RPC server"),
        (HttpServer::bind("http://localhost:9090").await.unwrap_err(), "use `host:port`"),
        (with_tokens().bind("0.0.0.0:0").await.unwrap_err(), "allow_plaintext"),
    ];
    for (error, advice) in errors {
        assert!(error.to_string().contains(advice), "{error}");
    }
}

#[tokio::test]
async fn half_a_request_does_not_hold_up_a_shutdown() {
    let http = &HttpServer::bind(ANY_PORT).await.unwrap();
    let mut slow = connect(http).await;
    slow.write_all(b"GET /liv").await.unwrap();
    get(http, "/livez").await.assert(200, "ok");
    tokio::time::pause();
    tokio::time::timeout(Duration::from_secs(10), http.shutdown(Duration::MAX)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_server_stops_only_after_the_tasks_of_its_own_port_have_ended() {
    let server = Server::builder().http(ANY_PORT).bind(ANY_PORT).await.unwrap();
    server.serve_with_shutdown(async {}).await;
    assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), 0);
}

/// A store that cannot reach its database.
#[derive(Debug)]
struct UnreachableStore;

impl UnreachableStore {
    fn fail<T: Send + 'static>() -> StoreFuture<'static, T> {
        Box::pin(std::future::ready(Err(StoreError::unavailable(std::io::Error::other(
            "no route to the database",
        )))))
    }
}

impl RecordStore for UnreachableStore {
    fn secret(&self) -> [u8; 16] {
        [7; 16]
    }

    fn claim<'a>(&'a self, _: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        Self::fail()
    }

    fn finish<'a>(&'a self, _: RecordId, _: u64, _: &'a RequestOutcome) -> StoreFuture<'a, ()> {
        Self::fail()
    }

    fn check_health(&self) -> StoreFuture<'_, ()> {
        Self::fail()
    }
}

#[tokio::test]
async fn the_metrics_and_the_page_show_an_unusable_store_without_any_call() {
    let server = Server::builder().store(UnreachableStore);
    let TestServer { http, .. } = &TestServer::start_with(HttpServer::builder(), server).await;

    let mut lines = BufReader::new(send(http, "GET /events", &[], b"").await).lines();
    while !lines.next_line().await.unwrap().unwrap().contains("no route to the database") {}

    let metrics = get(http, "/metrics").await;
    metrics
        .assert(200, r#"rpc_store_healthy{store="custom"} 0"#)
        .assert(200, r#"rpc_store_errors_total{store="custom"} 0"#);
}

#[tokio::test]
async fn the_label_of_an_ejected_worker_is_escaped_in_the_metrics() {
    let server = TestServer::start().await;
    // The port is reserved, but refuses connections.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();

    let node = rpcnet_cluster::ClusterMembership::builder().label("a\\\nb\\\"c\\\\d");
    let node = node.advertise(socket.local_addr().unwrap()).join().await.unwrap();
    let registry = rpcnet_cluster::WorkerRegistry::new(&node, rpcnet_cluster::Balancer::default());
    let client = rpcnet_cluster::ResilientClient::new(registry).ready_timeout(Duration::from_millis(200));
    client.call("price", vec![]).await.unwrap_err();

    get(&server.http, "/metrics").await.assert(200, r#"circuit_changes_total{worker="a\\\nb\\\"c\\\\d","#);
}

#[tokio::test]
async fn the_metrics_escape_control_characters_in_labels() {
    let server = Server::builder().register("a\x1b[2J\r\n\u{9b}\u{202e}", |bytes| async { Ok(bytes) });
    let TestServer { http, .. } = &TestServer::start_with(HttpServer::builder(), server).await;

    let metrics = get(http, "/metrics").await;
    metrics.assert(200, r#"{rpc_method="a\\u{1b}[2J\\r\n\\u{9b}\\u{202e}"}"#);
    assert!(!metrics.body.contains(|character: char| character.is_control() && character != '\n'));
}
