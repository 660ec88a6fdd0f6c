//! A service, its server, and a minimal HTTP client.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use rpcnet::{Reason, ServerBuilder, ServerHandle, Status, prelude::*, schema::Schema};
use rpcnet_cluster::ClusterMembership;
use rpcnet_http::{HttpExt, HttpServer, HttpServerBuilder};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::Barrier,
};

pub(crate) const ANY_PORT: &str = "127.0.0.1:0";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum PayError {
    TooHigh { limit: u128 },
}

#[rpc_trait]
pub(crate) trait Shop {
    /// Returns the price in cents.
    #[rpc(read, alias = "cost")]
    async fn price(&self, count: u32) -> rpcnet::Result<u32>;
    /// Returns the number of the receipt.
    async fn pay(&self, request_id: Uuid, cents: u64) -> Result<u64, PayError>;
    async fn orders(&self, fail: bool) -> rpcnet::Result<Streaming<u32>>;
    async fn import(&self, rows: Streaming<u32>) -> rpcnet::Result<()>;
    /// Returns the identity, the metadata `tenant`, the trace, and the remaining whole hours.
    #[rpc(timeout = "9000s")]
    async fn context(&self, ctx: Context) -> rpcnet::Result<[Option<String>; 4]>;
    async fn metadata(&self, ctx: Context, name: String) -> rpcnet::Result<Option<String>>;
    /// Never returns.
    async fn stall(&self) -> rpcnet::Result<()>;
    /// Waits twice at the barrier.
    async fn export(&self) -> rpcnet::Result<()>;
}

struct ShopService {
    receipts: AtomicU64,
    barrier: Arc<Barrier>,
}

impl Shop for ShopService {
    async fn price(&self, count: u32) -> rpcnet::Result<u32> {
        Ok(count.checked_mul(3).ok_or("too many items")?)
    }

    async fn pay(&self, _: Uuid, cents: u64) -> Result<u64, PayError> {
        if cents > 100 {
            Err(PayError::TooHigh { limit: u128::MAX })
        } else {
            Ok(self.receipts.fetch_add(1, Relaxed))
        }
    }

    async fn orders(&self, fail: bool) -> rpcnet::Result<Streaming<u32>> {
        let aborted = || Status::new(Reason::StreamAborted, Executed::Yes, "no database");
        Ok(Streaming::iter([1, 2])
            .try_map(move |order| if fail && order == 2 { Err(aborted()) } else { Ok(order) }))
    }

    async fn import(&self, mut rows: Streaming<u32>) -> rpcnet::Result<()> {
        while rows.next().await.transpose()?.is_some() {}
        Ok(())
    }

    async fn context(&self, ctx: Context) -> rpcnet::Result<[Option<String>; 4]> {
        Ok([
            ctx.identity().map(ToString::to_string),
            ctx.metadata().get("tenant").map(str::to_owned),
            ctx.trace().map(|trace| trace.to_string()),
            ctx.time_remaining().map(|time| (time.as_secs() / 3600).to_string()),
        ])
    }

    async fn metadata(&self, ctx: Context, name: String) -> rpcnet::Result<Option<String>> {
        Ok(ctx.metadata().get(&name).map(str::to_owned))
    }

    async fn stall(&self) -> rpcnet::Result<()> {
        std::future::pending().await
    }

    async fn export(&self) -> rpcnet::Result<()> {
        self.barrier.wait().await;
        self.barrier.wait().await;
        Ok(())
    }
}

pub(crate) fn add_shop(server: ServerBuilder) -> ServerBuilder {
    let service = ShopService { receipts: AtomicU64::new(1), barrier: Arc::new(Barrier::new(2)) };
    server.service(ShopServer::new(service))
}

/// A worker whose server and node share an HTTP server.
pub(crate) struct TestServer {
    pub(crate) http: HttpServer,
    pub(crate) handle: ServerHandle,
    pub(crate) node: ClusterMembership,
    pub(crate) barrier: Arc<Barrier>,
}

/// States where the records are, as a server with tokens or TLS must.
pub(crate) fn with_records(server: ServerBuilder) -> ServerBuilder {
    server.cache_limits(rpcnet::CacheLimits::with_window(std::time::Duration::from_secs(300)))
}

impl TestServer {
    pub(crate) async fn start() -> Self {
        Self::start_with(HttpServer::builder(), Server::builder()).await
    }

    pub(crate) async fn start_with(http: HttpServerBuilder, server: ServerBuilder) -> Self {
        let (http, barrier) = (http.bind(ANY_PORT).await.unwrap(), Arc::new(Barrier::new(2)));
        let service =
            ShopServer::new(ShopService { receipts: AtomicU64::new(1), barrier: Arc::clone(&barrier) });
        let server = with_records(server).service(service).http(&http).bind(ANY_PORT).await.unwrap();
        let node = ClusterMembership::builder().label("worker").advertise(server.local_addr());
        let (node, handle) = (node.http(&http).join().await.unwrap(), server.handle());
        tokio::spawn(server.serve());
        Self { http, handle, node, barrier }
    }

    /// Starts another worker in the same cluster.
    pub(crate) async fn start_worker(&self) -> ClusterMembership {
        let service = ShopService { receipts: AtomicU64::new(1), barrier: Arc::clone(&self.barrier) };
        let server = Server::builder().service(ShopServer::new(service)).bind(ANY_PORT).await.unwrap();
        let node =
            ClusterMembership::builder().seeds([self.node.local_addr()]).advertise(server.local_addr());
        tokio::spawn(server.serve());
        let node = node.join().await.unwrap();
        node.joined().await;
        node
    }

    /// Starts a node without a server in the same cluster, which forwards `Shop`.
    pub(crate) async fn start_gateway(&self, http: HttpServerBuilder) -> HttpServer {
        let http = http.forwarded_services(Schema::of::<ShopClient>()).bind(ANY_PORT).await.unwrap();
        ClusterMembership::builder()
            .seeds([self.node.local_addr()])
            .http(&http)
            .join()
            .await
            .unwrap()
            .joined()
            .await;
        http
    }
}

/// Returns settings with the tokens `a` for Ann and `b` for Bob.
pub(crate) fn with_tokens() -> HttpServerBuilder {
    HttpServer::builder().bearer_tokens([("ann", "a"), ("bob", "b")]).unwrap()
}

#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

impl HttpResponse {
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).unwrap()
    }

    /// Checks the status, and that the response contains `text`.
    #[track_caller]
    pub(crate) fn assert(&self, status: u16, text: &str) -> &Self {
        assert!(self.status == status && (self.head.contains(text) || self.body.contains(text)), "{self:#?}");
        self
    }
}

pub(crate) async fn connect(http: &HttpServer) -> TcpStream {
    TcpStream::connect(http.local_addr().to_string()).await.unwrap()
}

/// Sends a request in HTTP/1.0, whose response is not chunked and ends with the connection.
pub(crate) async fn send(http: &HttpServer, line: &str, headers: &[&str], body: &[u8]) -> TcpStream {
    let headers: String = headers.iter().flat_map(|header| [header, "\r\n"]).collect();
    let head =
        format!("{line} HTTP/1.0\r\nHost: localhost\r\nContent-Length: {}\r\n{headers}\r\n", body.len());
    let mut stream = connect(http).await;
    stream.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
    stream
}

pub(crate) async fn request(http: &HttpServer, line: &str, headers: &[&str], body: &[u8]) -> HttpResponse {
    let mut text = String::new();
    send(http, line, headers, body).await.read_to_string(&mut text).await.unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    HttpResponse { status: head[9..12].parse().unwrap(), head: head.to_owned(), body: body.to_owned() }
}

pub(crate) async fn get(http: &HttpServer, path: &str) -> HttpResponse {
    request(http, &format!("GET {path}"), &[], b"").await
}

pub(crate) async fn call(
    http: &HttpServer,
    method: &str,
    headers: &[&str],
    body: impl AsRef<[u8]>,
) -> HttpResponse {
    request(
        http,
        &format!("POST /api/Shop/{method}"),
        &[headers, &["Content-Type: application/json"]].concat(),
        body.as_ref(),
    )
    .await
}
