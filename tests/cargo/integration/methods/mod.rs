//! The four kinds of calls and the attributes of methods. Most tests run once per transport.

mod attributes;
mod response_streams;
mod stream_failover;
mod streams;

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use rpcnet::{InProcessChannel, StreamSender, prelude::*};
use rpcnet_cluster::{ResilientClient, testkit::TestCluster};
use tokio::sync::Notify;

use crate::test_server::TestServer;

/// The time between the items of `Kinds::ticks`: far longer than the default deadline and the timeouts of a connection.
const TICK: Duration = Duration::from_secs(300);

/// The service under test.
#[rpc_trait]
pub(crate) trait Kinds {
    /// Counts up to a number.
    async fn count(&self, to: u32) -> rpcnet::Result<Streaming<u32>>;

    /// Streams 1, 2, 3 and so on, one number per [`TICK`].
    async fn ticks(&self) -> rpcnet::Result<Streaming<u32>>;

    /// Returns the sum of `from` and the streamed numbers.
    async fn sum(&self, from: u32, numbers: Streaming<u32>) -> rpcnet::Result<u32>;

    /// Streams each line back in upper case.
    async fn chat(&self, lines: Streaming<String>) -> Result<Streaming<String>, String>;

    /// Streams two items, then fails or panics.
    async fn break_off(&self, panic: bool) -> rpcnet::Result<Streaming<u32>>;

    /// Reads only the first item.
    async fn first(&self, numbers: Streaming<u32>) -> rpcnet::Result<Option<u32>>;

    /// Keeps the stream for the test to read.
    async fn hold(&self, numbers: Streaming<u32>) -> rpcnet::Result<()>;

    /// Returns the tenant and the trace of the call. If there is a tenant, the trace comes from a nested call.
    async fn about(&self, ctx: Context) -> rpcnet::Result<(Option<String>, Option<String>)>;

    /// Returns the request id that the client generated.
    #[rpc(keyed)]
    async fn keyed(&self) -> rpcnet::Result<Uuid>;

    #[rpc(alias = "greet", alias = "salute")]
    async fn hello(&self) -> rpcnet::Result<String>;

    #[rpc(read, timeout = "50ms")]
    async fn never_returns(&self) -> rpcnet::Result<()>;

    /// Runs until the caller has given up.
    #[rpc(no_cancel)]
    async fn wait_for_cancellation(&self, ctx: Context) -> rpcnet::Result<()>;

    /// Reads until the stream ends, even after the caller has given up. Counts a stream that ends with an error.
    #[rpc(no_cancel)]
    async fn read_after_cancellation(&self, numbers: Streaming<u32>) -> rpcnet::Result<()>;

    /// Passes the stream to a background task and returns.
    async fn hand_over(&self, numbers: Streaming<u32>) -> rpcnet::Result<()>;

    /// Returns `text`, and whether the call's context is available on the blocking thread.
    #[rpc(blocking)]
    fn blocking(&self, text: String) -> rpcnet::Result<(String, bool)>;

    #[rpc(blocking)]
    fn blocking_panic(&self) -> rpcnet::Result<()>;

    /// Notifies the test, then blocks its thread until the caller gives up.
    #[rpc(blocking)]
    fn blocking_wait(&self, ctx: Context) -> rpcnet::Result<()>;
}

/// Serves [`Kinds`] and counts calls. Clones share their state.
#[derive(Debug, Default, Clone)]
pub(crate) struct KindsHandler {
    /// The number of items produced. Some methods count other events here.
    items_produced: Arc<AtomicUsize>,
    /// The number of streams and handlers that have ended.
    finished_calls: Arc<AtomicUsize>,
    held_stream: Arc<Mutex<Option<Streaming<u32>>>>,
    progress: Arc<Notify>,
}

/// Counts a stream or handler as finished when it is dropped.
struct FinishGuard(KindsHandler);

impl Drop for FinishGuard {
    fn drop(&mut self) {
        self.0.finished_calls.fetch_add(1, Ordering::SeqCst);
        self.0.progress.notify_one();
    }
}

impl KindsHandler {
    pub(crate) fn items_produced(&self) -> usize {
        self.items_produced.load(Ordering::SeqCst)
    }

    pub(crate) fn finished_calls(&self) -> usize {
        self.finished_calls.load(Ordering::SeqCst)
    }

    pub(crate) fn has_held_stream(&self) -> bool {
        self.held_stream.lock().unwrap().is_some()
    }

    /// Reads a stream to its end. Counts an error in `items_produced`.
    async fn read_to_end(&self, mut numbers: Streaming<u32>) {
        let _ended = FinishGuard(self.clone());
        while let Some(number) = numbers.next().await {
            if number.is_err() {
                self.items_produced.fetch_add(1, Ordering::SeqCst);
            }
        }
    }
}

impl Kinds for KindsHandler {
    async fn count(&self, to: u32) -> rpcnet::Result<Streaming<u32>> {
        let ended = FinishGuard(self.clone());
        Ok(Streaming::iter((1..=to).inspect(move |_| {
            ended.0.items_produced.fetch_add(1, Ordering::SeqCst);
        })))
    }

    async fn ticks(&self) -> rpcnet::Result<Streaming<u32>> {
        let (sender, stream) = Streaming::channel(1);
        let ended = FinishGuard(self.clone());
        tokio::spawn(async move {
            let _ended = ended;
            for tick in 1.. {
                tokio::select! {
                    () = tokio::time::sleep(TICK) => {}
                    () = sender.closed() => return,
                }
                if sender.send(tick).await.is_err() {
                    return;
                }
            }
        });
        Ok(stream)
    }

    async fn sum(&self, from: u32, mut numbers: Streaming<u32>) -> rpcnet::Result<u32> {
        let mut sum = from;
        while let Some(number) = numbers.next().await {
            sum += number?;
        }
        Ok(sum)
    }

    async fn chat(&self, lines: Streaming<String>) -> Result<Streaming<String>, String> {
        Ok(lines.try_map(|line| Ok(line.to_uppercase())))
    }

    async fn break_off(&self, panic: bool) -> rpcnet::Result<Streaming<u32>> {
        let items = Streaming::iter(1..=3);
        Ok(items.try_map(move |item| match item {
            3 if panic => panic!("test failure"),
            3 => Err(rpcnet::Status::new(rpcnet::Reason::Overloaded, rpcnet::Executed::Yes, "test failure")),
            item => Ok(item),
        }))
    }

    async fn first(&self, mut numbers: Streaming<u32>) -> rpcnet::Result<Option<u32>> {
        Ok(numbers.next().await.transpose()?)
    }

    async fn hold(&self, numbers: Streaming<u32>) -> rpcnet::Result<()> {
        *self.held_stream.lock().unwrap() = Some(numbers);
        self.progress.notified().await;
        Ok(())
    }

    async fn about(&self, ctx: Context) -> rpcnet::Result<(Option<String>, Option<String>)> {
        let tenant = ctx.metadata().get("tenant").map(str::to_owned);
        match tenant {
            // A nested call inherits the trace but not the metadata.
            Some(tenant) => {
                let (inner, trace) = Box::pin(KindsClient::in_process(self.clone()).about()).await?;
                assert_eq!(inner, None);
                assert_eq!(trace, ctx.trace().map(|trace| trace.to_string()));
                Ok((Some(tenant), trace))
            }
            None => Ok((None, ctx.trace().map(|trace| trace.to_string()))),
        }
    }

    async fn keyed(&self) -> rpcnet::Result<Uuid> {
        Ok(Context::current().and_then(|call| call.request_id()).expect("keyed call without a request id"))
    }

    async fn hello(&self) -> rpcnet::Result<String> {
        Ok("hello".to_owned())
    }

    async fn never_returns(&self) -> rpcnet::Result<()> {
        std::future::pending().await
    }

    async fn wait_for_cancellation(&self, ctx: Context) -> rpcnet::Result<()> {
        let _ended = FinishGuard(self.clone());
        ctx.cancelled().await;
        self.items_produced.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    async fn read_after_cancellation(&self, numbers: Streaming<u32>) -> rpcnet::Result<()> {
        self.read_to_end(numbers).await;
        Ok(())
    }

    async fn hand_over(&self, numbers: Streaming<u32>) -> rpcnet::Result<()> {
        let handler = self.clone();
        tokio::spawn(async move { handler.read_to_end(numbers).await });
        Ok(())
    }

    fn blocking(&self, text: String) -> rpcnet::Result<(String, bool)> {
        Ok((text, Context::current().is_some()))
    }

    fn blocking_panic(&self) -> rpcnet::Result<()> {
        panic!("test failure")
    }

    fn blocking_wait(&self, ctx: Context) -> rpcnet::Result<()> {
        self.progress.notify_one();
        let _ended = FinishGuard(self.clone());
        while !ctx.is_cancelled() {
            std::thread::yield_now();
        }
        Ok(())
    }
}

/// A client of one transport, and the handler that serves its calls.
struct TransportFixture<C> {
    client: KindsClient<C>,
    invoker: C,
    handler: KindsHandler,
}

async fn in_process_fixture() -> TransportFixture<InProcessChannel> {
    let handler = KindsHandler::default();
    let invoker = InProcessChannel::new(KindsServer::new(handler.clone())).unwrap();
    TransportFixture { client: KindsClient::new(invoker.clone()), invoker, handler }
}

async fn memory_network_fixture() -> TransportFixture<Channel> {
    let handler = KindsHandler::default();
    let test_server =
        TestServer::with_settings(|server| server.service(KindsServer::new(handler.clone()))).await;
    let invoker = test_server.channel().await;
    TransportFixture { client: KindsClient::new(invoker.clone()), invoker, handler }
}

/// Runs in real time: sockets of the operating system do not follow a paused clock.
#[cfg(unix)]
async fn unix_socket_fixture() -> TransportFixture<Channel> {
    let handler = KindsHandler::default();
    let folder = tempfile::tempdir().unwrap();
    let server = deployed_server().service(KindsServer::new(handler.clone()));
    let server = server.bind(folder.path().join("kinds.sock")).await.unwrap();
    let address = server.local_addr();
    tokio::spawn(async move {
        server.serve().await;
        drop(folder);
    });
    let invoker = Channel::connect(address).await.unwrap();
    TransportFixture { client: KindsClient::new(invoker.clone()), invoker, handler }
}

/// Runs in real time, like the Unix domain socket.
async fn quic_fixture() -> TransportFixture<Channel> {
    let handler = KindsHandler::default();
    let pki = crate::transport::quic::QuicTestPki::new();
    let server = deployed_server().service(KindsServer::new(handler.clone()));
    let server = server.transport(pki.server_transport()).bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr();
    tokio::spawn(server.serve());
    let invoker =
        Channel::builder(address).transport(pki.client_transport("spiffe://prod/x")).connect().await.unwrap();
    TransportFixture { client: KindsClient::new(invoker.clone()), invoker, handler }
}

/// A client and one worker.
async fn cluster_fixture() -> TransportFixture<ResilientClient> {
    let handler = KindsHandler::default();
    let cluster = TestCluster::new(7);
    let gateway = cluster.node("gateway").start().await;
    let service = KindsServer::new(handler.clone());
    let worker = cluster.node("worker").tag("role", "worker").serve(|server| server.service(service));
    let worker = worker.start().await;
    cluster.converged().await;
    let invoker = ResilientClient::new(gateway.registry()).select("role=worker").unwrap().attempts_max(1);
    tokio::spawn(async move {
        let _alive = (cluster, gateway, worker);
        std::future::pending::<()>().await;
    });
    TransportFixture { client: KindsClient::new(invoker.clone()), invoker, handler }
}

fn stream_channel<T: Send + 'static>() -> (StreamSender<T>, Streaming<T>) {
    Streaming::channel(1)
}

/// Runs each test with one fixture.
macro_rules! test_over {
    ($name:ident, $fixture:ident, $clock:tt: $($test:ident)*) => {
        mod $name {
            $(
                #[tokio::test $clock]
                async fn $test() {
                    super::$test(crate::methods::$fixture().await).await;
                }
            )*
        }
    };
}
use test_over;

/// Runs each test over every transport. Tests after `[about time]` run only where time is virtual.
macro_rules! test_over_all_transports {
    ($($test:ident)* [about time] $($timed:ident)*) => {
        crate::methods::test_over!(local, in_process_fixture, (start_paused = true): $($test)* $($timed)*);
        crate::methods::test_over!(network, memory_network_fixture, (start_paused = true): $($test)* $($timed)*);
        crate::methods::test_over!(cluster, cluster_fixture, (start_paused = true): $($test)* $($timed)*);
        crate::methods::test_over!(quic, quic_fixture, (): $($test)*);
        #[cfg(unix)]
        crate::methods::test_over!(unix, unix_socket_fixture, (): $($test)*);
    };
}
use crate::test_server::deployed_server;
use test_over_all_transports;
