//! The problems and rows in the updates of the live page.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rpcnet::{
    AppError, Server,
    transport::tls::{Tls, development::CertificateAuthority},
};
use rpcnet_cluster::{ClusterMembership, ResilientClient, WorkerRegistry};
use rpcnet_http::{HttpExt, HttpServer};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    net::TcpStream,
};

use crate::test_server::{ANY_PORT, TestServer, get, send};

struct OpenPage(Lines<BufReader<TcpStream>>);

impl OpenPage {
    async fn new(http: &HttpServer) -> Self {
        Self(BufReader::new(send(http, "GET /events", &[], b"").await).lines())
    }

    /// Returns the next update that meets a condition.
    async fn wait_for(&mut self, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let mut last = Value::Null;
        let search = async {
            while last.is_null() || !is_wanted(&last) {
                if let Some(json) = self.0.next_line().await.unwrap().unwrap().strip_prefix("data:") {
                    last = serde_json::from_str(json).unwrap();
                }
            }
        };

        let result = tokio::time::timeout(Duration::from_secs(60), search).await;
        assert!(result.is_ok(), "{last:#}");
        last
    }
}

/// Other problems are ignored, because all tests share the calls and certificates of this process.
fn has_problem(update: &Value, name: &str, text: &str) -> bool {
    let matches = |row: &Value| {
        row["names"].as_array().unwrap().contains(&json!(name))
            && row["text"].as_str().unwrap().contains(text)
    };
    update["problems"]["rows"].as_array().unwrap().iter().any(matches)
}

#[tokio::test]
async fn failing_calls_are_a_problem_even_if_no_worker_is_ejected() {
    let server = Server::builder().register("invoice", |_| async { Err(AppError::msg("no database")) });
    let server = server.bind(ANY_PORT).await.unwrap();
    let client = ResilientClient::new(WorkerRegistry::static_list([server.local_addr().to_string()]).build());
    tokio::spawn(server.serve());

    let http = HttpServer::bind(ANY_PORT).await.unwrap();
    http.set_client(&client);
    let mut page = OpenPage::new(&http).await;
    page.wait_for(|_| true).await;
    for _ in 0..20 {
        client.call("invoice", "").await.unwrap_err();
    }

    let is_complete = |update: &Value| update["workers"]["rows"][0]["failedAttempts"] == 20;
    let update = page.wait_for(is_complete).await;
    assert!(has_problem(&update, "The cluster", "fails 100 % of the calls to invoice"), "{update:#}");
    assert_eq!(update["workers"]["rows"][0]["attempts"], 20);
}

#[tokio::test]
async fn a_method_with_slots_has_a_row_with_its_queue() {
    let http = HttpServer::bind(ANY_PORT).await.unwrap();
    let server = Server::builder()
        .register("render", |_| std::future::pending::<rpcnet::Result<bytes::Bytes>>())
        .register("echo", |bytes| async { Ok(bytes) })
        .slots("renders", 1, ["render"]);
    let server = server.http(&http).bind(ANY_PORT).await.unwrap();
    let channel = rpcnet::Channel::builder(server.local_addr()).connect_lazy();
    tokio::spawn(server.serve());

    for _ in 0..3 {
        let channel = channel.with(rpcnet::CallOptions::new().timeout(Duration::from_secs(600)));
        tokio::spawn(async move { channel.call("render", "").await });
    }

    let update = OpenPage::new(&http).await.wait_for(|update| update["server"]["queued"] == 2).await;
    let row = json!({ "name": "render", "limit": 1, "running": 1, "queued": 2, "shed": 0, "waits": 0, "waitMicros": 0 });
    assert_eq!(update["queues"]["rows"], json!([row]));
}

#[tokio::test]
async fn a_restarted_worker_replaces_its_old_row_and_its_problem() {
    let TestServer { http, node, .. } = &TestServer::start().await;
    let start = async || {
        let server = Server::builder().bind(ANY_PORT).await.unwrap();
        let builder = ClusterMembership::builder().label("reports").seeds([node.local_addr()]);
        (builder.tag("role", "reports ").advertise(server.local_addr()).join().await.unwrap(), server)
    };
    let mut page = OpenPage::new(http).await;

    let first = start().await;
    page.wait_for(|update| has_problem(update, "reports", "white space")).await;
    drop(first);
    page.wait_for(|update| has_problem(update, "reports", "has failed")).await;

    let _second = start().await;
    let update = page
        .wait_for(|update| update.to_string().contains("restarted") && update["workers"]["total"] == 2)
        .await;
    assert!(update["members"]["total"] == 2 && !has_problem(&update, "reports", "has failed"), "{update:#}");
}

#[tokio::test]
async fn the_metrics_and_the_page_show_the_expiry_of_a_certificate_while_it_is_in_use() {
    let authority = CertificateAuthority::new().unwrap();
    let expires_at = SystemTime::now() + Duration::from_secs(3_000);
    let issued = authority
        .issue_with_validity(["spiffe://prod/expiring"], expires_at - Duration::from_secs(86_400), expires_at)
        .unwrap();
    let tls = Tls::mutual(issued.chain, issued.key, authority.roots()).unwrap();
    let http = HttpServer::bind(ANY_PORT).await.unwrap();

    let series = r#"rpc_certificate_expiry_timestamp_seconds{identity="spiffe://prod/expiring"}"#;
    let seconds = expires_at.duration_since(UNIX_EPOCH).unwrap().as_secs();
    get(&http, "/metrics").await.assert(200, &format!("{series} {seconds}\n"));
    get(&http, "/metrics")
        .await
        .assert(200, &format!("{} {}\n", series.replace("expiry", "renewal"), seconds - 86_400 / 5));
    OpenPage::new(&http)
        .await
        .wait_for(|update| has_problem(update, "This process", "certificate that expires in"))
        .await;

    drop(tls);
    assert!(!get(&http, "/metrics").await.body.contains(series));
}

#[tokio::test]
async fn a_worker_without_reports_is_asked_only_once() {
    let server = Server::builder().bind(ANY_PORT).await.unwrap();
    let client = ResilientClient::new(WorkerRegistry::static_list([server.local_addr().to_string()]).build());
    let handle = server.handle();
    tokio::spawn(server.serve());

    let reader = client.status_reader();
    assert!(reader.read().await.is_empty());
    let closed = async {
        while handle.load().connections() > 0 {
            assert!(reader.read().await.is_empty());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), closed).await.unwrap();
}

#[tokio::test]
async fn all_open_pages_share_one_reader() {
    let server = Server::builder()
        .register("rpcnet/status", |bytes| async { Ok(bytes) })
        .bind(ANY_PORT)
        .await
        .unwrap();
    let client = ResilientClient::new(WorkerRegistry::static_list([server.local_addr().to_string()]).build());
    let handle = server.handle();
    tokio::spawn(server.serve());

    let http = HttpServer::bind(ANY_PORT).await.unwrap();
    http.set_client(&client);
    let mut pages = [OpenPage::new(&http).await, OpenPage::new(&http).await, OpenPage::new(&http).await];
    for page in &mut pages {
        page.wait_for(|_| true).await;
        page.wait_for(|_| handle.load().connections() > 0).await;
    }
    assert_eq!(handle.load().connections(), 1);
}
