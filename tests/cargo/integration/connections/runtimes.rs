//! Clients that several tokio runtimes share, and clients whose runtime stops between calls.
//!
//! Each runtime has its own clock, so time is real and each wait is for an event.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rpcnet::{
    Address, CallInvoker, Channel, Executed, InProcessChannel, Reason, Server,
    prelude::*,
    transport::{
        BoxFuture, BoxStream, Listener, Tcp, Transport,
        memory::MemoryNetwork,
        quic::Quic,
        tls::{Tls, development::CertificateAuthority},
    },
};
use rpcnet_cluster::{ResilientClient, WorkerRegistry};
use tokio::{
    runtime::{Builder, Runtime},
    sync::{oneshot, watch},
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::{
    methods::{KindsClient, KindsHandler, KindsServer},
    test_server::{BenchClient, BenchHandler, BenchServer, deployed_server},
};

/// A runtime with a thread of its own.
pub(crate) fn running_runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

/// A runtime that stops after each `block_on`.
pub(crate) fn stopped_runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// A runtime with virtual time that stops after each `block_on`.
fn paused_runtime() -> Runtime {
    Builder::new_current_thread().enable_all().start_paused(true).build().unwrap()
}

/// The address that all clients use.
const ADDRESS: &str = "127.0.0.1:7000";

/// Leads each connection to the current server, so that a restarted one needs no particular port.
#[derive(Debug, Clone)]
struct Redirect {
    transport: Arc<dyn Transport>,
    server: Arc<Mutex<Address>>,
    connections: Arc<AtomicUsize>,
}

impl Transport for Redirect {
    fn connect<'a>(&'a self, _: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        self.connections.fetch_add(1, Ordering::SeqCst);
        let server = self.server.lock().clone();
        Box::pin(async move { self.transport.connect(&server).await })
    }

    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.transport.listen(at)
    }
}

/// A server on a thread of its own.
struct ServerThread {
    transport: Arc<dyn Transport>,
    listen_at: Address,
    redirect: Redirect,
    handler: BenchHandler,
    running: Option<(oneshot::Sender<()>, thread::JoinHandle<()>)>,
    #[cfg(unix)]
    directory: Option<tempfile::TempDir>,
}

impl ServerThread {
    fn new(server: impl Transport, client: impl Transport, listen_at: impl Into<Address>) -> Self {
        let redirect = Redirect {
            transport: Arc::new(client),
            server: Arc::new(Mutex::new(ADDRESS.into())),
            connections: Arc::default(),
        };
        let mut server = Self {
            transport: Arc::new(server),
            listen_at: listen_at.into(),
            redirect,
            handler: BenchHandler::default(),
            running: None,
            #[cfg(unix)]
            directory: None,
        };
        server.restart();
        server
    }

    fn tcp() -> Self {
        Self::new(Tcp::loopback(), Tcp::loopback(), "127.0.0.1:0")
    }

    fn tls() -> Self {
        let (server, client) = certificates();
        Self::new(server, client, "127.0.0.1:0")
    }

    fn quic() -> Self {
        let (server, client) = certificates();
        Self::new(Quic::new(server), Quic::new(client), "127.0.0.1:0")
    }

    #[cfg(unix)]
    fn unix() -> Self {
        use rpcnet::transport::Unix;

        let directory = tempfile::tempdir().unwrap();
        let address = format!("unix:{}", directory.path().join("socket").display());
        let mut server = Self::new(Unix::new(), Unix::new(), address);
        server.directory = Some(directory);
        server
    }

    fn memory() -> Self {
        let network = MemoryNetwork::new(1);
        Self::new(network.host([10, 0, 0, 1]), network.host([10, 0, 0, 2]), "10.0.0.1:7000")
    }

    /// Closes the connections of the running server without a drain, and starts another one.
    fn restart(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            thread.join().unwrap();
        }

        let runtime = stopped_runtime();
        let server = deployed_server()
            .transport(Arc::clone(&self.transport))
            .service(BenchServer::new(self.handler.clone()))
            .service(KindsServer::new(KindsHandler::default()));
        let server = runtime.block_on(server.bind(&self.listen_at)).unwrap();
        *self.redirect.server.lock() = server.local_addr();

        let (stop, stopped) = oneshot::channel();
        let serve = async {
            tokio::select! {
                () = server.serve() => {}
                _ = stopped => {}
            }
            // Tasks send the end of a QUIC connection.
            sleep(Duration::from_millis(50)).await;
        };
        self.running = Some((stop, thread::spawn(move || runtime.block_on(serve))));
    }

    fn channel(&self) -> Channel {
        Channel::builder(ADDRESS).transport(self.redirect.clone()).connect_lazy()
    }

    fn cluster_client(&self, runtime: &Runtime) -> ResilientClient {
        let _entered = runtime.enter();
        ResilientClient::new(WorkerRegistry::static_list([ADDRESS]).transport(self.redirect.clone()).build())
    }

    fn connections(&self) -> usize {
        self.redirect.connections.load(Ordering::SeqCst)
    }
}

type RunningCall = JoinHandle<Result<(), String>>;

/// Starts a call that runs until `finish_call`.
fn start_call(handler: &BenchHandler, runtime: &Runtime, client: impl CallInvoker) -> RunningCall {
    let call = runtime
        .spawn(async move { BenchClient::new(client).wait().await.map_err(|error| error.to_string()) });
    while handler.started_calls() == 0 && !call.is_finished() {
        thread::yield_now();
    }
    call
}

fn finish_call(handler: &BenchHandler, runtime: &Runtime, call: RunningCall) {
    handler.gate.notify_one();
    runtime.block_on(call).unwrap().unwrap();
}

/// Returns the TLS settings of a server and of its client.
fn certificates() -> (Tls, Tls) {
    let authority = CertificateAuthority::new().unwrap();
    let build = |name| {
        let own = authority.issue([name]).unwrap();
        Tls::builder().certificate(own.chain, own.key).roots(authority.roots()).build().unwrap()
    };
    (build("127.0.0.1"), build("client"))
}

/// Calls a method that is not safe to retry.
fn call(runtime: &Runtime, client: &impl CallInvoker) {
    runtime.block_on(BenchClient::new(client.clone()).remaining()).unwrap();
}

macro_rules! test_over_transports {
    ($($test:ident),* $(,)?) => {$(
        mod $test {
            test_over_transports!(@each $test: tcp, tls, quic, memory);
            #[cfg(unix)]
            test_over_transports!(@each $test: unix);
        }
    )*};
    (@each $test:ident: $($transport:ident),*) => {$(
        #[test]
        fn $transport() {
            super::$test(super::ServerThread::$transport());
        }
    )*};
}

test_over_transports!(
    a_running_call_outlives_the_runtime_of_the_first_caller,
    a_call_succeeds_while_the_runtime_of_the_first_caller_is_idle,
    the_first_call_of_an_idle_runtime_reaches_a_restarted_server,
);

#[expect(clippy::needless_pass_by_value, reason = "the signature of `test_over_transports`")]
fn a_running_call_outlives_the_runtime_of_the_first_caller(server: ServerThread) {
    let (first, main, channel) = (running_runtime(), running_runtime(), server.channel());
    call(&first, &channel);

    let running = start_call(&server.handler, &main, channel.clone());
    drop(first);

    finish_call(&server.handler, &main, running);
    call(&main, &channel);
}

#[expect(clippy::needless_pass_by_value, reason = "the signature of `test_over_transports`")]
fn a_call_succeeds_while_the_runtime_of_the_first_caller_is_idle(server: ServerThread) {
    let (first, main, channel) = (stopped_runtime(), running_runtime(), server.channel());

    for runtime in [&first, &main, &first, &main] {
        call(runtime, &channel);
    }
    assert_eq!(server.connections(), 2);
}

fn the_first_call_of_an_idle_runtime_reaches_a_restarted_server(mut server: ServerThread) {
    let (runtime, channel) = (stopped_runtime(), server.channel());
    call(&runtime, &channel);

    for _ in 0..5 {
        server.restart();
        call(&runtime, &channel);
    }
}

#[test]
fn a_call_reaches_a_restarted_server_after_the_runtime_has_stopped_with_an_unsent_call() {
    let (mut server, runtime) = (ServerThread::tcp(), stopped_runtime());
    let channel = server.channel();
    call(&runtime, &channel);
    thread::sleep(Duration::from_millis(5));

    // The task of the connection runs once, and starts to check the socket.
    runtime.block_on(async {
        let client = BenchClient::new(channel.clone());
        assert!(futures_util::FutureExt::now_or_never(client.remaining()).is_none());
        tokio::spawn(async {}).await.unwrap();
    });

    server.restart();
    call(&runtime, &channel);
}

#[test]
fn a_cancellation_is_sent_before_the_runtime_stops() {
    let (server, runtime) = (ServerThread::tcp(), stopped_runtime());
    let client =
        BenchClient::new(server.channel()).with(CallOptions::new().timeout(Duration::from_secs(600)));
    let handler = server.handler.clone();

    let cancelled = runtime.spawn(async move {
        let running = async {
            while handler.started_calls() == 0 {
                sleep(Duration::from_millis(1)).await;
            }
            sleep(Duration::from_millis(5)).await;
        };
        tokio::select! {
            result = client.wait() => panic!("{result:?}"),
            () = running => {}
        }
        // Dropping the client would close the connection.
        client
    });
    let _client = runtime.block_on(cancelled).unwrap();

    let stopped_at = Instant::now();
    while server.handler.finished_calls() == 0 {
        assert!(stopped_at.elapsed() < Duration::from_secs(10), "the handler still runs");
        thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn the_first_call_of_an_idle_cluster_client_reaches_a_restarted_worker() {
    let (mut server, runtime) = (ServerThread::tcp(), stopped_runtime());
    let client = server.cluster_client(&runtime);
    call(&runtime, &client);

    for _ in 0..5 {
        server.restart();
        call(&runtime, &client);
    }
}

#[test]
fn an_idle_runtime_with_an_open_stream_reaches_a_restarted_server() {
    let (mut server, runtime) = (ServerThread::tcp(), stopped_runtime());
    let channel = server.channel();
    let (_sender, lines) = Streaming::channel(1);
    let _chat = runtime.block_on(KindsClient::new(channel.clone()).chat(lines)).unwrap();

    server.restart();
    call(&runtime, &channel);
}

#[test]
fn a_running_call_of_a_cluster_client_outlives_the_runtime_that_created_the_client() {
    let (server, first, main) = (ServerThread::tcp(), running_runtime(), running_runtime());
    let client = server.cluster_client(&first);
    call(&first, &client);

    let running = start_call(&server.handler, &main, client.clone());
    drop(first);

    finish_call(&server.handler, &main, running);
    call(&main, &client);
}

#[test]
fn a_call_does_not_wait_for_the_connection_attempt_of_an_idle_runtime() {
    let (server, first, main) = (ServerThread::tcp(), stopped_runtime(), running_runtime());
    let (channel, client) = (server.channel(), server.cluster_client(&main));

    // One poll starts the attempt, and the runtime stops before it runs the task.
    first.block_on(async {
        let (channel, client) = (BenchClient::new(channel.clone()), BenchClient::new(client.clone()));
        assert!(futures_util::FutureExt::now_or_never(channel.remaining()).is_none());
        assert!(futures_util::FutureExt::now_or_never(client.remaining()).is_none());
    });

    call(&main, &channel);
    call(&main, &client);
}

#[test]
fn a_running_call_outlives_a_temporary_runtime_that_has_reconnected() {
    let (mut server, main) = (ServerThread::tcp(), running_runtime());
    let channel = server.channel();
    call(&main, &channel);

    server.restart();
    while channel.is_connected() {
        thread::yield_now();
    }
    let temporary = running_runtime();
    call(&temporary, &channel);

    let running = start_call(&server.handler, &main, channel);
    drop(temporary);
    finish_call(&server.handler, &main, running);
}

#[test]
fn streams_on_all_connections_outlive_the_runtime_of_the_first_caller() {
    let (server, first, main) = (ServerThread::tcp(), running_runtime(), running_runtime());
    let client = KindsClient::new(server.channel());

    // More than one connection carries.
    let open_chats = || async {
        let mut chats = Vec::new();
        for _ in 0..300 {
            let (sender, lines) = Streaming::channel(1);
            chats.push((sender, client.chat(lines).await.unwrap()));
        }
        chats
    };
    let _chats_of_first = first.block_on(open_chats());
    let chats = main.block_on(open_chats());
    drop(first);

    for (sender, mut replies) in chats {
        main.block_on(sender.send("hello".to_owned())).unwrap();
        main.block_on(replies.next()).unwrap().unwrap();
    }
}

#[test]
fn a_stream_outlives_the_temporary_runtime_that_has_opened_it() {
    let (server, main) = (ServerThread::tcp(), running_runtime());
    let channel = server.channel();
    call(&main, &channel);

    let mut numbers = stopped_runtime().block_on(KindsClient::new(channel).count(100_000)).unwrap();
    main.block_on(async {
        while let Some(number) = numbers.next().await {
            number.unwrap();
        }
    });
}

#[test]
fn temporary_runtimes_share_one_further_connection() {
    let (server, main) = (ServerThread::tcp(), running_runtime());
    let channel = server.channel();
    call(&main, &channel);

    for _ in 0..10 {
        call(&stopped_runtime(), &channel);
    }
    assert_eq!(server.connections(), 2);
}

#[test]
fn a_call_ends_at_its_deadline_while_the_runtime_of_the_first_caller_is_idle() {
    let (server, first, main) = (ServerThread::tcp(), stopped_runtime(), stopped_runtime());
    let channel = server.channel();
    call(&first, &channel);
    call(&main, &channel);

    let impatient = BenchClient::new(channel).with(CallOptions::new().timeout(Duration::from_millis(20)));
    assert_eq!(main.block_on(impatient.wait()).unwrap_err().reason(), Some(Reason::DeadlineExceeded));
}

#[test]
fn disconnect_closes_the_connections_of_all_runtimes() {
    let (server, first, main) = (ServerThread::tcp(), running_runtime(), running_runtime());
    let channel = server.channel();
    call(&first, &channel);
    let running = start_call(&server.handler, &main, channel.clone());

    channel.disconnect();
    assert!(main.block_on(running).unwrap().is_err());
    assert!(!channel.is_connected());
}

#[test]
fn the_error_of_a_stream_states_that_the_runtime_of_its_connection_has_shut_down() {
    let (server, only) = (ServerThread::tcp(), running_runtime());
    let (_sender, lines) = Streaming::channel(1);
    let mut replies = only.block_on(KindsClient::new(server.channel()).chat(lines)).unwrap();
    drop(only);

    let error = stopped_runtime().block_on(replies.next()).unwrap().unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Reason::ConnectionLost, Executed::Yes));
    assert!(error.to_string().contains("the runtime that opened the connection has shut down"), "{error}");
}

/// A test with virtual time would skip ahead while it waits for another thread.
#[test]
fn a_channel_runs_in_the_next_runtime_after_the_first_one_has_ended() {
    let network = MemoryNetwork::new(1);
    let channel = Channel::builder("10.0.0.1:7000").transport(network.host([10, 0, 0, 2])).connect_lazy();

    for _ in 0..3 {
        let runtime = paused_runtime();
        let server = Server::builder().service(BenchServer::new(BenchHandler::default()));
        let server = server.transport(network.host([10, 0, 0, 1])).bind("10.0.0.1:7000");
        runtime.spawn(runtime.block_on(server).unwrap().serve());

        let tasks = runtime.metrics().num_alive_tasks();
        call(&runtime, &channel);
        assert!(runtime.metrics().num_alive_tasks() >= tasks + 2, "both ends of the connection run here");
    }
}

#[test]
fn a_running_call_in_the_same_process_outlives_the_runtime_of_the_first_caller() {
    let (first, main, handler) = (running_runtime(), running_runtime(), BenchHandler::default());
    let channel = InProcessChannel::new(BenchServer::new(handler.clone())).unwrap();
    call(&first, &channel);

    let running = start_call(&handler, &main, channel);
    drop(first);
    finish_call(&handler, &main, running);
}

#[rpc_trait]
trait Mailer {
    #[rpc(durable)]
    async fn send(&self, ctx: Context, request_id: Uuid, fails_once: bool) -> rpcnet::Result<()>;
}

/// Counts the runs of the request that fails once.
struct MailerHandler(watch::Sender<usize>);

impl Mailer for MailerHandler {
    async fn send(&self, ctx: Context, _: Uuid, fails_once: bool) -> rpcnet::Result<()> {
        self.0.send_modify(|runs| *runs += usize::from(fails_once));
        let is_down = fails_once && *self.0.borrow() == 1;

        let result =
            if is_down { Err(AppError::from(io::Error::other("the mail server is down"))) } else { Ok(()) };
        Ok(ctx.run_step("send", |_| async { result }).await?)
    }
}

/// A temporary runtime could end in the middle of a step.
#[test]
fn a_temporary_runtime_does_not_take_over_a_durable_request_in_the_same_process() {
    let (main, temporary) = (paused_runtime(), paused_runtime());
    let (counter, mut runs) = watch::channel(0);
    let mailer = MailerClient::in_process(MailerHandler(counter));

    main.block_on(async {
        let _ = timeout(Duration::from_millis(1), mailer.send(Uuid::new_v4(), true)).await;
    });
    assert_eq!(*runs.borrow(), 1);

    temporary.block_on(async {
        mailer.send(Uuid::new_v4(), false).await.unwrap();
        sleep(Duration::from_secs(60)).await;
    });
    drop(temporary);
    assert_eq!(*runs.borrow(), 1);

    main.block_on(async {
        let continued = runs.wait_for(|runs| *runs == 2);
        timeout(Duration::from_secs(600), continued).await.unwrap().unwrap();
    });
}
