//! A service with large responses, and with calls that a test holds.

use std::{sync::Arc, time::Duration};

use rpcnet::{ServerBuilder, prelude::*};
use rpcnet_http::{HttpExt, HttpServer, HttpServerBuilder};
use tokio::sync::Semaphore;

use crate::test_server::ANY_PORT;

/// A timeout that a test does not reach.
pub(crate) const NEVER: Duration = Duration::MAX;

/// A timeout that a test waits for.
pub(crate) const SOON: Duration = Duration::from_millis(100);

#[rpc_trait]
pub(crate) trait Files {
    /// Returns the length of `text`.
    async fn upload(&self, text: String) -> rpcnet::Result<usize>;
    async fn download(&self, bytes: usize) -> rpcnet::Result<String>;
    /// Returns an endless stream.
    async fn follow(&self) -> rpcnet::Result<Streaming<String>>;
    /// Waits at the gate.
    #[rpc(idempotent, timeout = "600s")]
    async fn lock(&self, text: Option<String>) -> rpcnet::Result<()>;
    async fn convert(&self, seconds: u64) -> rpcnet::Result<()>;
    /// Returns the identity of the caller.
    async fn owner(&self, ctx: Context) -> rpcnet::Result<Option<String>>;
}

pub(crate) struct Gate {
    arrived: Semaphore,
    open: Semaphore,
}

impl Gate {
    pub(crate) async fn wait_for_calls(&self, count: u32) {
        self.arrived.acquire_many(count).await.unwrap().forget();
    }

    /// Returns the number of calls that have arrived since the last check.
    pub(crate) fn take_arrivals(&self) -> usize {
        self.arrived.forget_permits(usize::MAX)
    }

    pub(crate) fn open(&self) {
        self.open.close();
    }
}

struct FilesService(Arc<Gate>);

impl Files for FilesService {
    async fn upload(&self, text: String) -> rpcnet::Result<usize> {
        Ok(text.len())
    }

    async fn download(&self, bytes: usize) -> rpcnet::Result<String> {
        Ok("x".repeat(bytes))
    }

    async fn follow(&self) -> rpcnet::Result<Streaming<String>> {
        Ok(Streaming::iter(std::iter::repeat("x".repeat(32 << 10))))
    }

    async fn lock(&self, _: Option<String>) -> rpcnet::Result<()> {
        self.0.arrived.add_permits(1);
        let _ = self.0.open.acquire().await;
        Ok(())
    }

    async fn convert(&self, seconds: u64) -> rpcnet::Result<()> {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        Ok(())
    }

    async fn owner(&self, ctx: Context) -> rpcnet::Result<Option<String>> {
        Ok(ctx.identity().map(ToString::to_string))
    }
}

pub(crate) async fn start(http: HttpServerBuilder) -> (HttpServer, Arc<Gate>) {
    let http = http.bind(ANY_PORT).await.unwrap();
    let gate = serve(&http).await;
    (http, gate)
}

pub(crate) fn add_service(server: ServerBuilder) -> (ServerBuilder, Arc<Gate>) {
    let gate = Arc::new(Gate { arrived: Semaphore::new(0), open: Semaphore::new(0) });
    let service = FilesServer::new(FilesService(Arc::clone(&gate)));
    (server.service(service), gate)
}

pub(crate) async fn serve(http: &HttpServer) -> Arc<Gate> {
    let (server, gate) = add_service(Server::builder());
    let server = server.http(http).bind(ANY_PORT).await.unwrap();
    let handle = server.handle();
    tokio::spawn(server.serve());

    while !handle.is_serving() {
        tokio::task::yield_now().await;
    }
    gate
}
