//! Calls to the server of the same process, which have no connection: their limits, their end, and the drain.

use std::time::Duration;

use futures_util::future::join_all;
use rpcnet::{
    Limits, Reason, Request, Response, ServerBuilder, ServerHandle, Status,
    metrics::{self, Side},
    prelude::*,
    transport::{Peer, memory::MemoryNetwork},
};
use tokio::{sync::mpsc, task::JoinHandle, time::sleep};

const SECOND: Duration = Duration::from_secs(1);

#[rpc_trait]
trait Jobs {
    #[rpc(read)]
    async fn run(&self, ctx: Context, seconds: u64, padding: String) -> rpcnet::Result<Option<String>>;
    /// Returns endless items of this size.
    async fn log(&self, ctx: Context, bytes: usize) -> rpcnet::Result<Streaming<String>>;
    async fn report(&self, bytes: usize) -> rpcnet::Result<String>;
    async fn thread(&self) -> rpcnet::Result<Option<String>>;
    /// Never returns.
    async fn open(&self) -> rpcnet::Result<Streaming<u32>>;
}

struct JobsService(mpsc::UnboundedSender<Context>);

impl Jobs for JobsService {
    async fn run(&self, ctx: Context, seconds: u64, _: String) -> rpcnet::Result<Option<String>> {
        let _ = self.0.send(ctx.clone());
        sleep(Duration::from_secs(seconds)).await;
        Ok(ctx.peer().map(|peer| peer.to_string()))
    }

    async fn log(&self, ctx: Context, bytes: usize) -> rpcnet::Result<Streaming<String>> {
        let _ = self.0.send(ctx);
        Ok(Streaming::iter(std::iter::repeat("x".repeat(bytes))))
    }

    async fn report(&self, bytes: usize) -> rpcnet::Result<String> {
        Ok("x".repeat(bytes))
    }

    async fn thread(&self) -> rpcnet::Result<Option<String>> {
        Ok(std::thread::current().name().map(str::to_owned))
    }

    async fn open(&self) -> rpcnet::Result<Streaming<u32>> {
        std::future::pending().await
    }
}

struct TestServer {
    handle: ServerHandle,
    serving: JoinHandle<()>,
    /// The contexts of `run` and `log`.
    contexts: mpsc::UnboundedReceiver<Context>,
}

impl TestServer {
    async fn start(server: ServerBuilder) -> Self {
        let (sender, contexts) = mpsc::unbounded_channel();
        let server = server.service(JobsServer::new(JobsService(sender)));
        let host = MemoryNetwork::new(1).host([10, 0, 0, 1]);
        let server = server.transport(host).bind("10.0.0.1:7000").await.unwrap();

        let handle = server.handle();
        let serving = tokio::spawn(server.serve());
        while !handle.is_serving() {
            tokio::task::yield_now().await;
        }
        Self { handle, serving, contexts }
    }

    /// Calls a method with a timeout of a minute.
    async fn call(&self, method: &str, json: &str) -> Result<Response, Status> {
        let payload = [rpcnet::Codec::JSON_PREFIX, json.as_bytes()].concat();
        let mut request =
            Request::untyped(&format!("Jobs/{method}"), payload, CallOptions::new().timeout(60 * SECOND));
        request.streaming = matches!(method, "log" | "open");

        self.handle.invoke_for(Peer::Socket(([192, 0, 2, 7], 80).into()), None, request).await
    }

    async fn failure(&self, method: &str, json: &str) -> (Reason, Executed) {
        let status = self.call(method, json).await.unwrap_err();
        (status.reason(), status.executed())
    }
}

/// Reads a stream until it fails.
async fn end_of(response: Response) -> Reason {
    let mut items = response.items.unwrap();
    loop {
        if let Err(status) = items.next().await.unwrap() {
            return status.reason();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_limits_of_a_connection_do_not_reject_concurrent_calls_and_streams() {
    let mut limits = Limits::default();
    (limits.calls_max, limits.streams_max, limits.buffered_bytes_max) = (8, 2, 16 << 10);
    let server = TestServer::start(Server::builder().limits(limits).connections_max(1)).await;

    let streams = join_all((0..300).map(|_| server.call("log", "[9000]"))).await;
    assert!(streams.iter().all(Result::is_ok));

    let json = format!(r#"[1,"{}"]"#, "x".repeat(5000));
    for response in join_all((0..2000).map(|_| server.call("run", &json))).await {
        assert!(response.unwrap().payload.ends_with(br#""192.0.2.7:80""#));
    }
}

#[tokio::test(start_paused = true)]
async fn the_limits_of_the_server_apply() {
    let mut limits = Limits::default();
    limits.message_bytes_max = 100_000;
    let server = Server::builder().limits(limits).request_bytes_max(160_000);
    let server = TestServer::start(server.concurrent_calls_max(2).queued_calls_max(0)).await;
    let padded = |bytes| format!(r#"[1,"{}"]"#, "x".repeat(bytes));
    let (small, large) = (padded(0), padded(70_000));

    assert_eq!(server.failure("run", &padded(100_000)).await, (Reason::MessageTooLarge, Executed::No));

    for (bodies, limit) in [(&[&large; 2][..], "request_bytes_max"), (&[&small; 3], "concurrent_calls_max")] {
        let results = join_all(bodies.iter().map(|json| server.call("run", json))).await;
        let failures: Vec<_> = results.into_iter().filter_map(Result::err).collect();
        assert!(matches!(&failures[..], [status] if status.message().contains(limit)), "{failures:?}");
    }
    assert_eq!(server.handle.load().request_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn responses_and_items_have_the_size_limit_of_a_client() {
    let server = TestServer::start(Server::builder()).await;
    let json = format!("[{}]", 16 << 20);

    assert_eq!(server.failure("report", &json).await, (Reason::MessageTooLarge, Executed::Yes));
    assert_eq!(end_of(server.call("log", &json).await.unwrap()).await, Reason::MessageTooLarge);
}

#[tokio::test(start_paused = true)]
async fn dropping_a_call_or_its_stream_cancels_it() {
    let mut server = TestServer::start(Server::builder()).await;

    tokio::time::timeout(SECOND, server.call("run", r#"[9,""]"#)).await.unwrap_err();
    drop(server.call("log", "[1]").await.unwrap());
    sleep(SECOND).await;

    for _ in 0..2 {
        assert!(server.contexts.try_recv().unwrap().is_cancelled());
    }
    assert_eq!(server.handle.load().running(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_at_its_deadline_even_if_it_is_not_read() {
    let mut server = TestServer::start(Server::builder()).await;
    let response = server.call("log", "[100]").await.unwrap();

    sleep(61 * SECOND).await;
    assert!(server.contexts.try_recv().unwrap().is_cancelled());
    assert_eq!(end_of(response).await, Reason::DeadlineExceeded);
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_does_not_open_in_time_counts_as_deadline_exceeded() {
    metrics::enable();
    let server = TestServer::start(Server::builder()).await;
    assert_eq!(server.failure("open", "[]").await, (Reason::DeadlineExceeded, Executed::Unknown));

    let durations = metrics::call_durations(Side::Server);
    let calls = durations.iter().filter(|calls| &*calls.method == "Jobs/open");
    assert_eq!(calls.map(|calls| calls.status_code).collect::<Vec<_>>(), ["DEADLINE_EXCEEDED"]);
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_running_calls_and_rejects_new_ones() {
    let server = TestServer::start(Server::builder()).await;
    let started_at = tokio::time::Instant::now();

    let drain = async { (server.handle.drain(30 * SECOND).await, started_at.elapsed().as_secs()) };
    let (running, (report, seconds), late) =
        tokio::join!(biased; server.call("run", r#"[5,""]"#), drain, server.failure("run", r#"[0,""]"#));

    running.unwrap();
    assert_eq!((report.calls_aborted, seconds), (0, 5));
    assert_eq!(late, (Reason::Draining, Executed::No));
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_grace_period_aborts_calls_and_streams() {
    let server = TestServer::start(Server::builder()).await;
    let stream = server.call("log", "[100]").await.unwrap();

    let (failure, report) =
        tokio::join!(biased; server.failure("run", r#"[50,""]"#), server.handle.drain(SECOND));
    assert_eq!((failure, report.calls_aborted), ((Reason::ConnectionLost, Executed::Unknown), 2));
    assert_eq!(end_of(stream).await, Reason::ConnectionLost);
}

#[tokio::test(start_paused = true)]
async fn dropping_the_server_aborts_its_calls_and_drops_its_services() {
    let mut server = TestServer::start(Server::builder()).await;

    let stop = async { server.serving.abort() };
    let (failure, ()) = tokio::join!(biased; server.failure("run", r#"[50,""]"#), stop);
    assert_eq!(failure, (Reason::ConnectionLost, Executed::Unknown));

    while server.contexts.recv().await.is_some() {}
    assert_eq!(server.failure("run", r#"[0,""]"#).await, (Reason::Draining, Executed::No));
}

#[tokio::test]
async fn handlers_run_in_the_runtime_of_the_server() {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let serve = async {
        let server = TestServer::start(Server::builder()).await;
        let handle = server.handle.clone();
        assert!(sender.send(server).is_ok());
        handle.stopped().await;
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    std::thread::Builder::new().name("server".to_owned()).spawn(move || runtime.block_on(serve)).unwrap();

    let server = receiver.await.unwrap();
    for _ in 0..3 {
        assert!(server.call("thread", "[]").await.unwrap().payload.ends_with(br#""server""#));
    }
    server.handle.drain(SECOND).await;
}
