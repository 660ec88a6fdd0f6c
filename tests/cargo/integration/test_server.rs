//! A test service, with its server and client on an in-memory network.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use rpcnet::{
    CacheLimits, Channel, Limits, Server, ServerBuilder,
    prelude::*,
    transport::memory::{MemoryHost, MemoryNetwork},
};
use serde::{Deserialize, Serialize};
use tokio::{sync::Notify, task::JoinHandle};

/// Returns a builder for a server with TLS or a Unix socket, which must state where its records are.
pub(crate) fn deployed_server() -> ServerBuilder {
    Server::builder().cache_limits(CacheLimits::with_window(Duration::from_secs(300)))
}

/// The test service.
#[rpc_trait]
pub(crate) trait Bench {
    /// Returns its argument.
    #[rpc(idempotent)]
    async fn echo(&self, text: String) -> Result<String, BenchError>;

    /// Returns its argument after 100 ms.
    #[rpc(idempotent)]
    async fn slow_echo(&self, text: String) -> Result<String, BenchError>;

    /// Fails with [`BenchError::Refused`].
    async fn refuse(&self, text: String) -> Result<(), BenchError>;

    /// Panics.
    async fn panic(&self) -> Result<(), BenchError>;

    /// Waits until a test opens the gate, or its client gives up.
    async fn wait(&self) -> Result<(), BenchError>;

    /// Adds to an account after 100 ms and returns the balance. Runs once per request id.
    async fn charge(&self, request_id: Uuid, account: String, cents: u64) -> Result<u64, BenchError>;

    /// Returns the time until the deadline of the call.
    async fn remaining(&self, ctx: Context) -> Result<Duration, BenchError>;
}

/// The error type of the test service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum BenchError {
    /// The error of `refuse`, with its argument.
    #[error("refused: {0}")]
    Refused(String),
}

/// The handler of the test service, with counters of its calls.
#[derive(Debug, Default, Clone)]
pub(crate) struct BenchHandler {
    pub(crate) started_calls: Arc<AtomicUsize>,
    pub(crate) finished_calls: Arc<AtomicUsize>,
    pub(crate) gate: Arc<Notify>,
    pub(crate) accounts: Arc<Mutex<BTreeMap<String, u64>>>,
}

/// Counts a call as finished when its handler returns or is cancelled.
struct FinishGuard(Arc<AtomicUsize>);

impl Drop for FinishGuard {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl BenchHandler {
    pub(crate) fn started_calls(&self) -> usize {
        self.started_calls.load(Ordering::SeqCst)
    }

    pub(crate) fn finished_calls(&self) -> usize {
        self.finished_calls.load(Ordering::SeqCst)
    }

    fn start_call(&self) -> FinishGuard {
        self.started_calls.fetch_add(1, Ordering::SeqCst);
        FinishGuard(Arc::clone(&self.finished_calls))
    }
}

impl Bench for BenchHandler {
    async fn echo(&self, text: String) -> Result<String, BenchError> {
        Ok(text)
    }

    async fn slow_echo(&self, text: String) -> Result<String, BenchError> {
        let _guard = self.start_call();
        tokio::time::sleep(Duration::from_millis(100)).await;
        Ok(text)
    }

    async fn refuse(&self, text: String) -> Result<(), BenchError> {
        Err(BenchError::Refused(text))
    }

    async fn panic(&self) -> Result<(), BenchError> {
        panic!("the test requested a panic")
    }

    async fn wait(&self) -> Result<(), BenchError> {
        let _guard = self.start_call();
        let context = Context::current().unwrap();

        tokio::select! {
            biased;
            () = self.gate.notified() => {}
            () = context.cancelled() => {}
        }
        Ok(())
    }

    async fn charge(&self, _request_id: Uuid, account: String, cents: u64) -> Result<u64, BenchError> {
        let _guard = self.start_call();
        assert_eq!(
            Context::current().and_then(|call| call.deadline()),
            None,
            "a keyed call continues after its client gives up"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
        let mut accounts = self.accounts.lock().unwrap();
        let balance = accounts.entry(account).or_default();
        *balance += cents;
        Ok(*balance)
    }

    async fn remaining(&self, ctx: Context) -> Result<Duration, BenchError> {
        Ok(ctx.time_remaining().expect("every call has a deadline"))
    }
}

/// A running server on an in-memory network, and the host from which its clients connect.
pub(crate) struct TestServer {
    pub(crate) network: MemoryNetwork,
    pub(crate) server_host: MemoryHost,
    pub(crate) client_host: MemoryHost,
    pub(crate) addr: SocketAddr,
    pub(crate) handler: BenchHandler,
    pub(crate) handle: rpcnet::ServerHandle,
    pub(crate) server_task: JoinHandle<()>,
    pub(crate) shutdown: Arc<Notify>,
}

impl TestServer {
    pub(crate) async fn new() -> Self {
        Self::with_settings(|server| server).await
    }

    /// Starts a server with additional settings.
    pub(crate) async fn with_settings(settings: impl FnOnce(ServerBuilder) -> ServerBuilder) -> Self {
        let network = MemoryNetwork::new(1);
        let (server, client) = (network.host([10, 0, 0, 1]), network.host([10, 0, 0, 2]));
        let (handler, shutdown) = (BenchHandler::default(), Arc::new(Notify::new()));
        let builder = settings(Server::builder().service(BenchServer::new(handler.clone())));
        let bound = builder.transport(server.clone()).bind("10.0.0.1:7000").await.unwrap();
        let (addr, handle) = (bound.local_addr(), bound.handle());
        let shutdown_requested = Arc::clone(&shutdown);
        let server_task =
            tokio::spawn(async move { bound.serve_with_shutdown(shutdown_requested.notified()).await });
        Self {
            network,
            server_host: server,
            client_host: client,
            addr: addr.socket_addr().unwrap(),
            handler,
            handle,
            server_task,
            shutdown,
        }
    }

    pub(crate) async fn channel(&self) -> Channel {
        self.channel_with_limits(Limits::default()).await
    }

    pub(crate) async fn channel_with_limits(&self, limits: Limits) -> Channel {
        Channel::builder(self.addr)
            .transport(self.client_host.clone())
            .limits(limits)
            .connect()
            .await
            .unwrap()
    }

    pub(crate) async fn client(&self) -> BenchClient {
        BenchClient::new(self.channel().await)
    }
}

/// Waits until all ready tasks have run and all packets have arrived.
pub(crate) async fn wait_for_delivery() {
    tokio::time::sleep(Duration::from_millis(5)).await;
}

/// Sets the subscriber of this thread until the result is dropped.
pub(crate) fn set_subscriber(subscriber: impl tracing::Subscriber + Clone + Send + Sync) -> impl Sized {
    // With only one subscriber, `tracing` would disable each event and span that another test reaches first.
    let second = tracing::Dispatch::new(subscriber.clone());
    (second, tracing::subscriber::set_default(subscriber))
}
