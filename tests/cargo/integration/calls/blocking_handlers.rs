//! Code that blocks its thread delays only its own call.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, mpsc},
    time::Duration,
};

use futures_util::future::join_all;
use rpcnet::{CallInvoker, Channel, Limits, ServerBuilder, layer::AuthorizeLayer, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime::{Builder, Runtime},
    sync::{
        Barrier,
        mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    },
    task::{block_in_place, yield_now},
};

/// Long enough for any machine. A test only waits this long if it fails.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// How a method gets its value.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Lookup {
    Hit,
    /// Blocks in `block_in_place`.
    MissInPlace,
    /// Blocks without telling the runtime.
    MissOnThread,
}

const MISSES: [Lookup; 2] = [Lookup::MissInPlace, Lookup::MissOnThread];

#[rpc_trait]
trait Cache {
    async fn get(&self, lookup: Lookup) -> rpcnet::Result<()>;
    /// Waits before the lookup.
    async fn refresh(&self, lookup: Lookup) -> rpcnet::Result<()>;
    #[rpc(no_cancel)]
    async fn put(&self, lookup: Lookup) -> rpcnet::Result<()>;
    #[rpc(keyed)]
    async fn increment(&self, lookup: Lookup) -> rpcnet::Result<()>;
    /// Does the lookup in its stream.
    async fn scan(&self, lookup: Lookup) -> rpcnet::Result<Streaming<u32>>;
    /// Reads a row, drops the stream, and does the lookup.
    async fn import(&self, lookup: Lookup, rows: Streaming<u32>) -> rpcnet::Result<()>;
}

/// Each miss blocks until the test releases it.
#[derive(Clone)]
struct CacheService {
    blocked: UnboundedSender<()>,
    released: Arc<Mutex<mpsc::Receiver<()>>>,
}

impl CacheService {
    fn look_up(&self, lookup: Lookup) {
        let block = || {
            self.blocked.send(()).unwrap();
            let released = self.released.lock().unwrap().recv_timeout(TEST_TIMEOUT);
            released.expect("the other calls finish while this one blocks");
        };

        match lookup {
            Lookup::Hit => {}
            Lookup::MissInPlace => block_in_place(block),
            Lookup::MissOnThread => block(),
        }
    }
}

impl Cache for CacheService {
    async fn get(&self, lookup: Lookup) -> rpcnet::Result<()> {
        self.look_up(lookup);
        Ok(())
    }

    async fn refresh(&self, lookup: Lookup) -> rpcnet::Result<()> {
        yield_now().await;
        self.get(lookup).await
    }

    async fn put(&self, lookup: Lookup) -> rpcnet::Result<()> {
        self.get(lookup).await
    }

    async fn increment(&self, lookup: Lookup) -> rpcnet::Result<()> {
        self.get(lookup).await
    }

    async fn scan(&self, lookup: Lookup) -> rpcnet::Result<Streaming<u32>> {
        let service = self.clone();
        Ok(Streaming::iter(std::iter::once(1).inspect(move |_| service.look_up(lookup))))
    }

    async fn import(&self, lookup: Lookup, mut rows: Streaming<u32>) -> rpcnet::Result<()> {
        rows.next().await.transpose()?;
        drop(rows);
        self.get(lookup).await
    }
}

/// The test's end of a [`CacheService`].
struct Misses {
    blocked: UnboundedReceiver<()>,
    release: mpsc::Sender<()>,
}

impl Misses {
    /// Sends `miss` in the middle of 60 other calls. They and a later one must finish while it blocks.
    async fn assert_isolated(
        &mut self,
        client: &CacheClient<impl CallInvoker>,
        miss: impl Future<Output = ()>,
    ) {
        let hits = async || {
            let results = join_all((0..30).map(|_| client.get(Lookup::Hit))).await;
            results.into_iter().for_each(Result::unwrap);
        };
        let finished = Barrier::new(2);

        let before = async {
            hits().await;
            finished.wait().await;
        };
        let after = async {
            hits().await;
            finished.wait().await;
            self.release_after_a_call(client).await;
        };
        tokio::join!(biased; before, miss, after);
    }

    /// Waits for a miss, and releases it when a further call has finished.
    async fn release_after_a_call(&mut self, client: &CacheClient<impl CallInvoker>) {
        self.blocked.recv().await.unwrap();
        client.get(Lookup::Hit).await.unwrap();
        self.release.send(()).unwrap();
    }

    /// Checks a method that has been fast for many calls, on an idle and on a busy server.
    async fn check(
        &mut self,
        client: &CacheClient<impl CallInvoker>,
        misses: &[Lookup],
        call: impl AsyncFn(Lookup),
    ) {
        for _ in 0..600 {
            call(Lookup::Hit).await;
        }

        for &miss in misses {
            for _ in 0..5 {
                tokio::join!(call(miss), self.release_after_a_call(client));
                self.assert_isolated(client, call(miss)).await;
            }
        }
    }
}

fn cache() -> (CacheService, Misses) {
    let (blocked_sender, blocked) = unbounded_channel();
    let (release, released) = mpsc::channel();
    (
        CacheService { blocked: blocked_sender, released: Arc::new(Mutex::new(released)) },
        Misses { blocked, release },
    )
}

fn server_runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(4).enable_all().build().unwrap()
}

/// Runs `test` in its own runtime, with the address of a server that has four threads.
fn with_server(
    settings: impl FnOnce(ServerBuilder, CacheService) -> ServerBuilder,
    test: impl AsyncFnOnce(SocketAddr, Misses),
) {
    let (runtime, (service, misses)) = (server_runtime(), cache());
    let server = settings(Server::builder().service(CacheServer::new(service.clone())), service);
    let server = runtime.block_on(server.bind("127.0.0.1:0")).unwrap();
    let address = server.local_addr().socket_addr().unwrap();
    runtime.spawn(server.serve());

    Builder::new_current_thread().enable_all().build().unwrap().block_on(test(address, misses));
}

async fn connect(address: SocketAddr) -> CacheClient {
    CacheClient::new(Channel::connect(address).await.unwrap())
}

/// Checks `call` on a connection.
fn check_connection(misses: &[Lookup], call: impl AsyncFn(&CacheClient, Lookup)) {
    let test = async |address, mut test_end: Misses| {
        let client = connect(address).await;
        test_end.check(&client, misses, async |lookup| call(&client, lookup).await).await;
    };
    with_server(|server, _| server, test);
}

async fn scan(client: &CacheClient<impl CallInvoker>, lookup: Lookup) {
    client.scan(lookup).await.unwrap().next().await.unwrap().unwrap();
}

#[test]
fn a_blocking_handler_does_not_delay_other_calls_on_its_connection() {
    check_connection(&MISSES, async |client, lookup| client.get(lookup).await.unwrap());
}

#[test]
fn a_handler_that_blocks_after_waiting_does_not_delay_other_calls() {
    check_connection(&[Lookup::MissInPlace], async |client, lookup| client.refresh(lookup).await.unwrap());
}

#[test]
fn a_blocking_handler_that_cannot_be_cancelled_does_not_delay_other_calls() {
    check_connection(&MISSES, async |client, lookup| client.put(lookup).await.unwrap());
}

#[test]
fn a_blocking_keyed_handler_does_not_delay_other_calls() {
    check_connection(&MISSES, async |client, lookup| client.increment(lookup).await.unwrap());
}

#[test]
fn a_blocking_stream_does_not_delay_other_calls() {
    check_connection(&MISSES, async |client, lookup| scan(client, lookup).await);
}

#[test]
fn a_handler_that_blocks_after_reading_its_stream_does_not_delay_other_calls() {
    check_connection(&MISSES, async |client, lookup| {
        let (sender, rows) = Streaming::channel(1);
        sender.send(1).await.unwrap();
        client.import(lookup, rows).await.unwrap();
    });
}

#[test]
fn a_blocking_layer_does_not_delay_other_calls() {
    let add_layer = |server: ServerBuilder, service: CacheService| {
        server.layer(AuthorizeLayer::new(move |request| {
            if request.method() == "Cache/put" {
                service.look_up(Lookup::MissOnThread);
            }
            Ok(())
        }))
    };

    with_server(add_layer, async |address, mut misses| {
        let client = connect(address).await;
        let put = async || client.put(Lookup::Hit).await.unwrap();

        tokio::join!(put(), misses.release_after_a_call(&client));
        misses.assert_isolated(&client, put()).await;
    });
}

#[test]
fn a_blocking_handler_in_process_does_not_delay_other_calls_of_its_caller() {
    let (runtime, (service, mut misses)) = (server_runtime(), cache());

    runtime.block_on(async move {
        let client = CacheClient::in_process(service);
        misses.check(&client, &MISSES, async |lookup| client.get(lookup).await.unwrap()).await;
        misses.check(&client, &MISSES, async |lookup| scan(&client, lookup).await).await;
    });
}

/// Relays one connection to `server`. The receiver gets a message whenever the server has sent bytes.
async fn start_relay(server: SocketAddr) -> (SocketAddr, UnboundedReceiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, received) = unbounded_channel();

    tokio::spawn(async move {
        let (mut from_client, mut to_client) = listener.accept().await.unwrap().0.into_split();
        let (mut from_server, mut to_server) = TcpStream::connect(server).await.unwrap().into_split();
        tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_server).await });

        let mut buffer = vec![0; 4096];
        while let Ok(count @ 1..) = from_server.read(&mut buffer).await {
            sender.send(()).unwrap();
            to_client.write_all(&buffer[..count]).await.unwrap();
        }
    });
    (address, received)
}

#[test]
fn the_server_answers_pings_while_a_handler_blocks() {
    let test = async |address, mut misses: Misses| {
        let mut limits = Limits::default();
        (limits.keepalive_interval, limits.keepalive_timeout) = (Duration::from_millis(10), TEST_TIMEOUT);

        let (relay, mut received) = start_relay(address).await;
        let client = CacheClient::new(Channel::builder(relay).limits(limits).connect().await.unwrap());

        for miss in MISSES {
            let pongs = async {
                misses.blocked.recv().await.unwrap();
                while received.try_recv().is_ok() {}

                for _ in 0..3 {
                    received.recv().await.unwrap();
                }
                misses.release.send(()).unwrap();
            };
            tokio::join!(async { client.get(miss).await.unwrap() }, pongs);
        }
    };
    with_server(|server, _| server, test);
}

#[rpc_trait]
trait Bank {
    async fn transfer(&self, ctx: Context) -> rpcnet::Result<()>;
}

/// Blocks until the test releases it, and then reports whether it has seen the cancellation while it blocked.
struct BlockingBank(CacheService, UnboundedSender<bool>);

impl Bank for BlockingBank {
    async fn transfer(&self, ctx: Context) -> rpcnet::Result<()> {
        self.0.look_up(Lookup::MissInPlace);
        let is_cancelled = ctx.is_cancelled();

        tokio::time::sleep(Duration::from_millis(10)).await;
        Ok(self.1.send(is_cancelled)?)
    }
}

#[test]
fn a_drain_waits_for_a_write_that_blocks_while_its_client_disconnects() {
    let ((cache, mut misses), (sender, mut credited)) = (cache(), unbounded_channel());

    server_runtime().block_on(async {
        let server = Server::builder().service(BankServer::new(BlockingBank(cache, sender)));
        let server = server.layer(AuthorizeLayer::new(|_| Ok(()))).bind("127.0.0.1:0").await.unwrap();
        let (address, handle) = (server.local_addr(), server.handle());
        tokio::spawn(server.serve());

        let bank = BankClient::connect(address).await.unwrap();
        tokio::select! {
            biased;
            _ = misses.blocked.recv() => {}
            _ = async move { bank.transfer().await } => panic!("the handler has not blocked"),
        }

        // Longer than the time after which a drain closes an idle connection.
        let mut drain = std::pin::pin!(handle.drain(TEST_TIMEOUT));
        tokio::time::timeout(Duration::from_millis(1500), &mut drain).await.unwrap_err();

        misses.release.send(()).unwrap();
        assert_eq!(drain.await.calls_aborted, 0);
        assert_eq!(credited.try_recv(), Ok(true));
    });
}
