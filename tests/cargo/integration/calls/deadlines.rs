//! Which of the timeouts, defaults and inherited deadlines applies to a call.

use std::{future::poll_fn, pin::Pin, task::Poll, time::Duration};

use parking_lot::Mutex;
use rpcnet::{
    CallInvoker, Executed, InProcessChannel, Reason, layer::CallInvokerExt, prelude::*,
    transport::memory::MemoryNetwork,
};
use rpcnet_cluster::{ResilientClient, WorkerRegistry};
use tokio::time::{Instant, sleep};
use tower::ServiceBuilder;

const SECOND: Duration = Duration::from_secs(1);
const ADDRESSES: [&str; 2] = ["10.0.0.1:80", "10.0.0.1:81"];
const INHERITED: &str = "the deadline was inherited";

#[rpc_trait]
trait Reports {
    /// Returns the seconds until the deadline, rounded.
    async fn seconds_left(&self, ctx: Context) -> rpcnet::Result<u64>;
    /// Returns after the given time.
    async fn render(&self, seconds: u32) -> rpcnet::Result<()>;
    /// Returns after the given time.
    #[rpc(timeout = "10m")]
    async fn rebuild(&self, seconds: u32) -> rpcnet::Result<()>;
    /// Returns a stream that ends after two hours.
    async fn watch(&self) -> rpcnet::Result<Streaming<()>>;
    /// Like `watch`.
    #[rpc(timeout = "1h")]
    async fn watch_for_an_hour(&self) -> rpcnet::Result<Streaming<()>>;
}

struct ReportService;

impl Reports for ReportService {
    async fn seconds_left(&self, ctx: Context) -> rpcnet::Result<u64> {
        Ok(rounded_seconds(ctx.time_remaining().unwrap()))
    }

    async fn render(&self, seconds: u32) -> rpcnet::Result<()> {
        sleep(seconds * SECOND).await;
        Ok(())
    }

    async fn rebuild(&self, seconds: u32) -> rpcnet::Result<()> {
        self.render(seconds).await
    }

    async fn watch(&self) -> rpcnet::Result<Streaming<()>> {
        let (sender, changes) = Streaming::channel(1);
        tokio::spawn(async move {
            sleep(7200 * SECOND).await;
            sender.finish();
        });
        Ok(changes)
    }

    async fn watch_for_an_hour(&self) -> rpcnet::Result<Streaming<()>> {
        self.watch().await
    }
}

fn rounded_seconds(duration: Duration) -> u64 {
    (duration + SECOND / 2).as_secs()
}

/// Starts two servers. Returns a channel to the first one, and a client of both.
async fn start_servers() -> (Channel, ResilientClient) {
    let network = MemoryNetwork::new(1);
    for address in ADDRESSES {
        let server = Server::builder().service(ReportsServer::new(ReportService));
        tokio::spawn(server.transport(network.host([10, 0, 0, 1])).bind(address).await.unwrap().serve());
    }

    let host = network.host([10, 0, 0, 2]);
    let registry =
        WorkerRegistry::static_list(ADDRESSES).tag("role", "reports").transport(host.clone()).build();
    let client = ResilientClient::new(registry);
    ReportsClient::new(client.clone()).render(0).await.unwrap();

    (Channel::builder(ADDRESSES[0]).transport(host).connect_lazy(), client)
}

#[rpc_trait]
trait Gateway {
    #[rpc(read)]
    async fn unary(&self) -> rpcnet::Result<()>;
    async fn streaming(&self) -> rpcnet::Result<Streaming<()>>;
}

/// Starts a job in its handler, where the job's call selects its deadline, and continues it in a background task.
struct GatewayService(Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>);

impl Gateway for GatewayService {
    async fn unary(&self) -> rpcnet::Result<()> {
        let mut job = self.0.lock().take().unwrap();
        if poll_fn(|cx| Poll::Ready(job.as_mut().poll(cx))).await.is_pending() {
            tokio::spawn(job);
        }
        Ok(())
    }

    async fn streaming(&self) -> rpcnet::Result<Streaming<()>> {
        self.unary().await.map(|()| Streaming::empty())
    }
}

/// Starts `work` in the handler of a call with these options, and returns its result.
async fn in_handler<T: Send + 'static>(
    options: CallOptions,
    has_streams: bool,
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    let (sender, result) = tokio::sync::oneshot::channel();
    let job = Box::pin(async move { drop(sender.send(work.await)) });

    let gateway = GatewayClient::in_process(GatewayService(Mutex::new(Some(job)))).with(options);
    match has_streams {
        true => drop(gateway.streaming().await.unwrap()),
        false => gateway.unary().await.unwrap(),
    }
    result.await.unwrap()
}

/// Opens a stream in a handler with the default timeout. Returns after how many seconds it ends, and its error.
async fn watch_in_background<C: CallInvoker>(client: ReportsClient<C>, has_timeout: bool) -> (u64, String) {
    let start = Instant::now();
    let open =
        async move { if has_timeout { client.watch_for_an_hour().await } else { client.watch().await } };
    let mut changes = in_handler(CallOptions::new(), false, open).await.unwrap();

    let error = changes.next().await.map(|item| item.unwrap_err().to_string());
    (rounded_seconds(start.elapsed()), error.unwrap_or_default())
}

async fn check_streams(invoker: impl CallInvoker) {
    let client = ReportsClient::new(invoker);
    let inheriting = |inherit| client.with(CallOptions::new().inherit_deadline(inherit));

    for (client, has_timeout, expected_seconds, expected_hints) in [
        (client.clone(), true, 3600, 0),
        (inheriting(true), true, 10, 1),
        (client.clone(), false, 10, 1),
        (inheriting(false), false, 7200, 0),
    ] {
        let (seconds, error) = watch_in_background(client, has_timeout).await;
        assert_eq!(
            (seconds, error.matches(INHERITED).count()),
            (expected_seconds, expected_hints),
            "{error}"
        );
    }
}

async fn check_unary_calls(invoker: impl CallInvoker) {
    let client = ReportsClient::new(invoker);
    let timeout = |seconds: u32| CallOptions::new().timeout(seconds * SECOND);

    for (outer_seconds, outer_has_streams, options, expected) in [
        (2, false, CallOptions::new(), 2),
        (2, false, timeout(600), 2),
        (60, false, timeout(3), 3),
        (60, false, CallOptions::new(), 60),
        (60, true, CallOptions::new(), 10),
        (2, false, CallOptions::new().inherit_deadline(false), 10),
        (2, false, timeout(600).inherit_deadline(false), 600),
    ] {
        let client = client.with(options.clone());
        let call = async move { client.seconds_left().await };
        let seconds = in_handler(timeout(outer_seconds), outer_has_streams, call).await.unwrap();
        assert_eq!(seconds, expected, "{options:?} in a call of {outer_seconds} s");
    }

    for (own_seconds, expected_hints) in [(600, 1), (1, 0)] {
        let client = client.with(timeout(own_seconds));
        let error = in_handler(timeout(2), false, async move { client.render(5).await }).await.unwrap_err();
        assert_eq!(error.to_string().matches(INHERITED).count(), expected_hints, "{error}");
    }
}

async fn check_inheritance(invoker: impl CallInvoker) {
    check_streams(invoker.clone()).await;
    check_unary_calls(invoker).await;
}

#[tokio::test(start_paused = true)]
async fn nested_calls_of_a_channel_inherit_by_their_kind_and_options() {
    check_inheritance(start_servers().await.0).await;
}

#[tokio::test(start_paused = true)]
async fn nested_calls_of_a_resilient_client_inherit_by_their_kind_and_options() {
    check_inheritance(start_servers().await.1).await;
}

#[tokio::test(start_paused = true)]
async fn nested_calls_of_a_worker_inherit_by_their_kind_and_options() {
    let (_, client) = start_servers().await;
    check_inheritance(client.registry().select_worker(None).unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn nested_calls_in_the_same_process_inherit_by_their_kind_and_options() {
    check_inheritance(InProcessChannel::new(ReportsServer::new(ReportService)).unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn nested_calls_through_layers_inherit_by_their_kind_and_options() {
    let (channel, _) = start_servers().await;
    check_inheritance(channel.layer(ServiceBuilder::new().buffer(8))).await;
}

/// Returns the reasons for which the calls of a broadcast have failed, and its duration in seconds.
async fn run_broadcast<W>(
    broadcast: impl IntoFuture<Output = Vec<(W, Result<(), CallError>)>>,
) -> (Vec<Option<Reason>>, u64) {
    let start = Instant::now();
    let results = broadcast.await;

    let reasons = results.into_iter().map(|(_, result)| result.err().map(|error| error.reason().unwrap()));
    (reasons.collect(), rounded_seconds(start.elapsed()))
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_a_method_applies_in_a_broadcast() {
    let (_, client) = start_servers().await;
    let timed_out = vec![Some(Reason::DeadlineExceeded); 2];

    for client in [client.clone(), client.with(CallOptions::new().timeout(SECOND))] {
        let rebuild = |seconds| {
            let call = move |worker| async move { ReportsClient::new(worker).rebuild(seconds).await };
            client.broadcast("role", call).unwrap()
        };

        assert_eq!(run_broadcast(rebuild(500)).await, (vec![None; 2], 500));
        assert_eq!(run_broadcast(rebuild(500).concurrency_max(1)).await, (vec![None; 2], 1000));
        assert_eq!(run_broadcast(rebuild(700)).await, (timed_out.clone(), 600));
        assert_eq!(run_broadcast(rebuild(500).timeout(20 * SECOND)).await, (timed_out.clone(), 20));
    }
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_without_any_timeout_ends_after_ten_seconds() {
    let (_, client) = start_servers().await;
    let expected = (vec![Some(Reason::DeadlineExceeded); 2], 10);

    let render = |worker| async { ReportsClient::new(worker).render(500).await };
    assert_eq!(run_broadcast(client.broadcast("role", render).unwrap().concurrency_max(1)).await, expected);
    assert_eq!(run_broadcast(client.broadcast("role", |_| std::future::pending()).unwrap()).await, expected);
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_in_a_handler_ends_at_the_inherited_deadline() {
    let (_, client) = start_servers().await;
    let broadcast = async move {
        let rebuild = |worker| async { ReportsClient::new(worker).rebuild(500).await };
        client.broadcast("role", rebuild).unwrap().await
    };

    let start = Instant::now();
    let results = in_handler(CallOptions::new().timeout(30 * SECOND), false, broadcast).await;
    assert_eq!((results.len(), rounded_seconds(start.elapsed())), (2, 30));
    for (_, result) in results {
        let error = result.unwrap_err();
        assert!(error.to_string().contains(INHERITED), "{error}");
    }
}

/// A method uses up `millis` before any timer fires, as on a busy machine. All except `succeed` then return an error.
#[rpc_trait]
trait Overruns {
    async fn succeed(&self, millis: u64) -> rpcnet::Result<()>;
    async fn plain(&self, millis: u64) -> rpcnet::Result<()>;
    #[rpc(read)]
    async fn typed(&self, millis: u64) -> Result<(), String>;
    async fn streaming(&self, millis: u64) -> rpcnet::Result<Streaming<()>>;
    async fn keyed(&self, request_id: Uuid, millis: u64) -> rpcnet::Result<()>;
    /// Returns whether a task of the previous handler would see a cancellation.
    async fn was_cancelled(&self) -> rpcnet::Result<bool>;
}

#[derive(Default)]
struct OverrunService {
    previous: Mutex<Option<Context>>,
}

impl Overruns for OverrunService {
    async fn succeed(&self, millis: u64) -> rpcnet::Result<()> {
        *self.previous.lock() = Context::current();

        // The first poll moves the clock, and a second one would let the timers fire.
        futures_util::FutureExt::now_or_never(tokio::time::advance(Duration::from_millis(millis)));
        Ok(())
    }

    async fn plain(&self, millis: u64) -> rpcnet::Result<()> {
        self.succeed(millis).await?;
        Err("no stock".into())
    }

    async fn typed(&self, millis: u64) -> Result<(), String> {
        self.plain(millis).await.map_err(|error| error.to_string())
    }

    async fn streaming(&self, millis: u64) -> rpcnet::Result<Streaming<()>> {
        self.plain(millis).await.map(|()| Streaming::empty())
    }

    async fn keyed(&self, _request_id: Uuid, millis: u64) -> rpcnet::Result<()> {
        self.plain(millis).await
    }

    async fn was_cancelled(&self) -> rpcnet::Result<bool> {
        Ok(self.previous.lock().as_ref().unwrap().is_cancelled())
    }
}

async fn check_overruns(invoker: impl CallInvoker) {
    let client = OverrunsClient::new(invoker).with(CallOptions::new().timeout(SECOND));
    client.succeed(0).await.unwrap();

    let timed_out = (Some(Reason::DeadlineExceeded), Executed::Unknown);
    for (millis, expected) in [(900, (None, Executed::Yes)), (1000, timed_out), (1500, timed_out)] {
        let error = client.plain(millis).await.unwrap_err();
        assert_eq!((error.reason(), error.executed()), expected, "after {millis} ms: {error}");
        assert_eq!(client.was_cancelled().await.unwrap(), expected == timed_out, "after {millis} ms");

        let error = client.typed(millis).await.unwrap_err();
        assert_eq!((error.reason(), error.executed()), expected, "typed, after {millis} ms: {error}");
        let error = client.streaming(millis).await.unwrap_err();
        assert_eq!((error.reason(), error.executed()), expected, "streaming, after {millis} ms: {error}");
    }

    // A late value is more useful than an unknown outcome, and the error of a keyed method is its recorded result.
    client.succeed(1500).await.unwrap();
    let id = Uuid::new_v4();
    client.keyed(id, 1500).await.unwrap_err();
    assert_eq!(client.keyed(id, 1500).await.unwrap_err().to_string(), "no stock");
}

/// Returns a network without latency, so that the response can arrive before the timer of the client fires.
async fn start_overrun_server() -> MemoryNetwork {
    let network = MemoryNetwork::new(1);
    network.set_latency(Duration::ZERO);
    let server = Server::builder().service(OverrunsServer::new(OverrunService::default()));
    tokio::spawn(server.transport(network.host([10, 0, 0, 1])).bind(ADDRESSES[0]).await.unwrap().serve());
    network
}

#[tokio::test(start_paused = true)]
async fn an_error_after_the_deadline_is_a_timeout_for_a_channel() {
    let host = start_overrun_server().await.host([10, 0, 0, 2]);
    check_overruns(Channel::builder(ADDRESSES[0]).transport(host).connect_lazy()).await;
}

#[tokio::test(start_paused = true)]
async fn an_error_after_the_deadline_is_a_timeout_for_a_resilient_client() {
    let host = start_overrun_server().await.host([10, 0, 0, 2]);
    let registry = WorkerRegistry::static_list([ADDRESSES[0]]).transport(host).build();
    check_overruns(ResilientClient::new(registry)).await;
}

#[tokio::test(start_paused = true)]
async fn an_error_after_the_deadline_is_a_timeout_in_the_same_process() {
    check_overruns(InProcessChannel::new(OverrunsServer::new(OverrunService::default())).unwrap()).await;
}
