//! A server with a store, and the log that it writes.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rpcnet::{
    CallOptions, Channel, Reason, ServerHandle,
    prelude::*,
    store::{RedisSettings, RedisStore},
};
use tokio::sync::RwLock;
use tracing::{Dispatch, Level, dispatcher::DefaultGuard};

/// Generous, because the machine of a test can be overloaded.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[rpc_trait]
pub(crate) trait Payments {
    /// Returns a receipt of this length, which is different for each execution.
    async fn pay(&self, request_id: Uuid, bytes: usize) -> rpcnet::Result<String>;

    #[rpc(on_unknown = "rerun")]
    async fn reserve(&self, request_id: Uuid) -> rpcnet::Result<()>;
}

#[derive(Default)]
pub(crate) struct Ledger {
    started: Mutex<Vec<Uuid>>,
    /// Handlers wait while a test has the write lock.
    pub(crate) gate: RwLock<()>,
}

impl Ledger {
    pub(crate) fn executions(&self, id: Uuid) -> usize {
        self.started.lock().iter().filter(|started| **started == id).count()
    }
}

struct PaymentsService(Arc<Ledger>);

impl Payments for PaymentsService {
    async fn pay(&self, request_id: Uuid, bytes: usize) -> rpcnet::Result<String> {
        self.reserve(request_id).await?;
        Ok(format!("{}{}", Uuid::new_v4(), "-".repeat(bytes)))
    }

    async fn reserve(&self, request_id: Uuid) -> rpcnet::Result<()> {
        self.0.started.lock().push(request_id);
        drop(self.0.gate.read().await);
        Ok(())
    }
}

pub(crate) struct TestServer {
    pub(crate) address: String,
    pub(crate) handle: ServerHandle,
    pub(crate) ledger: Arc<Ledger>,
}

impl TestServer {
    pub(crate) async fn start(url: &str) -> Self {
        Self::start_with(url, RedisSettings::default()).await
    }

    pub(crate) async fn start_with(url: &str, settings: RedisSettings) -> Self {
        let store =
            eventually("the store connects", async || RedisStore::connect(url, settings.clone()).await).await;
        let ledger = Arc::<Ledger>::default();

        let service = PaymentsServer::new(PaymentsService(Arc::clone(&ledger)));
        let server = Server::builder().service(service).store(store).bind("127.0.0.1:0").await.unwrap();
        let (address, handle) = (server.local_addr().to_string(), server.handle());

        tokio::spawn(server.serve());
        Self { address, handle, ledger }
    }

    /// Returns a new client, which knows no earlier calls.
    pub(crate) fn client(&self) -> PaymentsClient {
        PaymentsClient::new(Channel::builder(self.address.as_str()).connect_lazy())
    }

    /// Calls `pay` until the store is available. `first_sent_at` marks the call as a retry.
    pub(crate) async fn send(&self, id: Uuid, first_sent_at: Option<Instant>) -> Result<String, Reason> {
        let options = first_sent_at.map_or(CallOptions::new(), |time| CallOptions::new().first_sent_at(time));
        let call = async || match self.client().with(options.clone()).pay(id, 0).await {
            Err(error) if error.reason() == Some(Reason::StoreUnavailable) => Err(error),
            result => Ok(result.map_err(|error| error.reason().unwrap())),
        };
        eventually("the store is available", call).await
    }

    /// Makes a new payment.
    pub(crate) async fn pay(&self) -> Payment {
        let (id, sent_at) = (Uuid::new_v4(), Instant::now());
        Payment { id, sent_at, receipt: self.send(id, None).await.unwrap() }
    }

    /// Asserts that a repeat gets the receipt, although it is not marked as a retry.
    pub(crate) async fn assert_replays(&self, payment: &Payment) {
        assert_eq!(self.send(payment.id, None).await.as_ref(), Ok(&payment.receipt));
    }

    pub(crate) async fn assert_rejects_retry(&self, payment: &Payment) {
        assert_eq!(self.send(payment.id, Some(payment.sent_at)).await, Err(Reason::DedupWindowExceeded));
    }

    pub(crate) async fn wait_for_health(&self, is_healthy: bool) {
        let health = || self.handle.keyed_gauge().store_health();
        wait_for("the health changes", || {
            health().is_some_and(|health| health.error.is_none() == is_healthy)
        })
        .await;
    }
}

pub(crate) struct Payment {
    pub(crate) id: Uuid,
    pub(crate) sent_at: Instant,
    pub(crate) receipt: String,
}

/// Repeats an operation until it succeeds.
pub(crate) async fn eventually<T, E: std::fmt::Debug>(
    description: &str,
    mut operation: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let started_at = Instant::now();
    loop {
        match operation().await {
            Ok(value) => return value,
            Err(error) => {
                assert!(started_at.elapsed() < WAIT_TIMEOUT, "timed out before {description}: {error:?}");
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) async fn wait_for(description: &str, condition: impl Fn() -> bool) {
    eventually(description, async || condition().then_some(()).ok_or(())).await;
}

/// The warnings and errors of this thread.
pub(crate) struct Log {
    text: LogText,
    _guard: DefaultGuard,
    /// With only one subscriber, `tracing` would disable a warning if another test reaches it first.
    _second_subscriber: Dispatch,
}

impl Log {
    pub(crate) fn capture() -> Self {
        let text = LogText::default();
        let subscriber = || {
            let writer = text.clone();
            Dispatch::new(
                tracing_subscriber::fmt()
                    .with_max_level(Level::WARN)
                    .with_writer(move || writer.clone())
                    .finish(),
            )
        };
        Self {
            _second_subscriber: subscriber(),
            _guard: tracing::dispatcher::set_default(&subscriber()),
            text,
        }
    }

    pub(crate) fn contains(&self, part: &str) -> bool {
        self.text.0.lock().contains(part)
    }
}

#[derive(Clone, Default)]
struct LogText(Arc<Mutex<String>>);

impl io::Write for LogText {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().push_str(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
