//! Compares the metrics in the book with the code.

use rpcnet::Server;
use rpcnet_cluster::{ClusterMembership, metrics::METRICS};
use rpcnet_http::{HttpExt, HttpServer};
use rpcnet_tests::repository::assert_no_violations;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::markdown::{page, section, table_rows};

#[test]
fn the_book_lists_all_metrics_of_the_cluster() {
    let page = page("reference/metrics.md");
    let rows = table_rows(section(&page, "Failures and retries"));
    let listed: Vec<_> = rows.filter(|row| row[0].starts_with('`')).map(|row| row[..3].join(" | ")).collect();

    let expected = METRICS.iter().map(|metric| {
        let kind = if metric.is_gauge { "gauge" } else { "counter" };
        let labels: Vec<_> = metric.labels.iter().map(|label| format!("`{label}`")).collect();
        let by = if labels.is_empty() { String::new() } else { format!(" by {}", labels.join(", ")) };
        format!("`{}` | {kind}{by} | {}", metric.name, metric.description)
    });
    assert_eq!(listed, expected.collect::<Vec<_>>());
}

/// Returns the response of `/metrics` of a process with a server and a node.
async fn scrape() -> String {
    let http = HttpServer::bind("127.0.0.1:0").await.unwrap();
    let server = Server::builder().http(&http).bind("127.0.0.1:0").await.unwrap();
    let _node = ClusterMembership::builder().advertise(server.local_addr()).http(&http).join().await.unwrap();

    let mut stream = TcpStream::connect(http.local_addr().to_string()).await.unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").await.unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[rpcnet::rpc_trait]
trait Settings {
    async fn set(&self, value: serde_json::Value) -> rpcnet::Result<()>;
}

#[tokio::test]
async fn fallback_messages_are_exported_with_their_method_codec_and_reason() {
    let server = Server::builder().bind("127.0.0.1:0").await.unwrap();
    let client = SettingsClient::new(rpcnet::Channel::builder(server.local_addr()).connect_lazy());
    tokio::spawn(server.serve());

    // The server lacks the method, but the client has encoded the arguments.
    client.set(serde_json::Value::Null).await.unwrap_err();

    let response = scrape().await;
    assert!(
        response.contains(
            r#"rpc_fallback_messages_total{rpc_method="Settings/set",codec="named",reason="type"} 1"#
        ),
        "{response}"
    );
}

#[tokio::test]
async fn the_book_lists_all_exported_metrics() {
    let response = scrape().await;
    let names: Vec<_> =
        response.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect();
    assert!(names.len() > 10, "{response}");

    let page = page("reference/metrics.md").replace('.', "_").replace("_total`", "`");
    let is_listed = |name: &str| page.contains(&format!("| `{}` |", name.trim_end_matches("_total")));
    let missing = names.into_iter().filter(|name| !is_listed(name));
    assert_no_violations("metrics that the book does not list", missing.map(str::to_owned));
}
