//! Calls and streams that exceed their timeout, and how they are counted.

use rpcnet::{prelude::*, schema::Schema};
use rpcnet_cluster::{ResilientClient, WorkerRegistry};
use rpcnet_http::{HttpExt, HttpServer};

use crate::test_server::{ANY_PORT, HttpResponse, get, request};

#[rpc_trait]
trait Feed {
    /// Returns one item, and never ends.
    async fn follow(&self) -> rpcnet::Result<Streaming<u32>>;
    /// Never returns.
    async fn wait_here(&self) -> rpcnet::Result<()>;
    /// Never returns.
    async fn wait_there(&self) -> rpcnet::Result<()>;
}

struct FeedService;

impl Feed for FeedService {
    async fn follow(&self) -> rpcnet::Result<Streaming<u32>> {
        use futures_util::{StreamExt, stream};
        Ok(Streaming::new(stream::iter([1]).chain(stream::pending())))
    }

    async fn wait_here(&self) -> rpcnet::Result<()> {
        std::future::pending().await
    }

    async fn wait_there(&self) -> rpcnet::Result<()> {
        std::future::pending().await
    }
}

/// Returns the ports of a worker, and of a gateway that forwards to it.
async fn start_ports() -> [HttpServer; 2] {
    let worker = HttpServer::bind(ANY_PORT).await.unwrap();
    let server = Server::builder().service(FeedServer::new(FeedService)).http(&worker);
    let server = server.bind(ANY_PORT).await.unwrap();
    let registry = WorkerRegistry::static_list([server.local_addr().to_string()]).build();
    tokio::spawn(server.serve());

    let gateway = HttpServer::builder().forwarded_services(Schema::of::<FeedClient>());
    let gateway = gateway.bind(ANY_PORT).await.unwrap();
    gateway.set_client(&ResilientClient::new(registry));
    [worker, gateway]
}

async fn call(http: &HttpServer, method: &str, millis: u32) -> HttpResponse {
    let headers = ["Content-Type: application/json", &format!("Rpcnet-Timeout-Ms: {millis}")];
    request(http, &format!("POST /api/Feed/{method}"), &headers, b"{}").await
}

#[tokio::test]
async fn a_stream_ends_at_its_timeout() {
    let [worker, gateway] = &start_ports().await;

    // A forwarded call has a timeout of at least 1 s at the worker, so the gateway must end a shorter stream itself.
    for (http, millis, message) in [
        (worker, 20, "the deadline passed"),
        (gateway, 200, "within 200ms"),
        (gateway, 1000, "the deadline passed"),
    ] {
        // On a busy machine, the timeout can pass before the stream opens.
        let response = loop {
            let response = call(http, "follow", millis).await;
            if response.status != 504 {
                break response;
            }
        };
        response.assert(200, "event: error").assert(200, "deadline_exceeded").assert(200, message);
    }
}

#[tokio::test]
async fn a_504_counts_as_deadline_exceeded() {
    let [worker, gateway] = &start_ports().await;

    for (http, side, method) in [(worker, "server", "wait_here"), (gateway, "client", "wait_there")] {
        call(http, method, 20).await.assert(504, "deadline_exceeded");

        let series = format!(r#"rpc_{side}_call_duration_seconds_count{{rpc_method="Feed/{method}""#);
        let metrics = get(http, "/metrics").await.body;
        let counts: Vec<_> = metrics.lines().filter_map(|line| line.strip_prefix(&series)).collect();
        assert_eq!(counts, [r#",rpc_status_code="DEADLINE_EXCEEDED"} 1"#]);
    }
}
