//! The automatic limits, slots, priorities and turns of a server with default settings.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::stream;
use parking_lot::Mutex;
use rpcnet::{Priority, Reason, ServerBuilder, ServerLoad, prelude::*, transport::memory::MemoryNetwork};
use tokio::{
    sync::{Barrier, Semaphore},
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{keyed::shared_store::SharedStore, test_server::wait_for_delivery};

const SECOND: Duration = Duration::from_secs(1);

#[rpc_trait]
trait Media {
    /// Logs its name, and takes one second.
    async fn render(&self, name: String) -> rpcnet::Result<()>;

    #[rpc(priority = "low")]
    async fn prefetch(&self, name: String) -> rpcnet::Result<()>;

    #[rpc(no_cancel)]
    async fn encode(&self) -> rpcnet::Result<()>;

    /// Returns a stream that never ends.
    async fn progress(&self) -> rpcnet::Result<Streaming<u32>>;

    /// Returns a stream that always has a further item.
    async fn export(&self) -> rpcnet::Result<Streaming<String>>;

    /// Returns a stream that uses one of four connections.
    async fn rows(&self, millis: u64) -> rpcnet::Result<Streaming<()>>;

    async fn charge(&self, request_id: Uuid, seconds: u64) -> rpcnet::Result<()>;

    /// Returns the priority of a call at this depth.
    async fn nest(&self, ctx: Context, depth: u32) -> rpcnet::Result<String>;

    #[rpc(priority = "low")]
    async fn nest_from_low(&self) -> rpcnet::Result<String>;

    /// Uses one of four connections.
    #[rpc(read)]
    async fn query(&self, millis: u64, meets: bool) -> rpcnet::Result<()>;

    /// Uses the pool of `query` for 200 ms.
    async fn update(&self) -> rpcnet::Result<()>;

    #[rpc(timeout = "60s")]
    async fn poll(&self, millis: u64) -> rpcnet::Result<()>;
}

#[derive(Clone)]
struct MediaService(Arc<State>);

struct State {
    log: Mutex<Vec<String>>,
    polls: AtomicUsize,
    pool: Semaphore,
    barrier: Barrier,
    own_client: OnceLock<MediaClient<Channel>>,
}

impl Media for MediaService {
    async fn render(&self, name: String) -> rpcnet::Result<()> {
        self.0.log.lock().push(name);
        sleep(SECOND).await;
        Ok(())
    }

    async fn prefetch(&self, name: String) -> rpcnet::Result<()> {
        self.render(name).await
    }

    async fn encode(&self) -> rpcnet::Result<()> {
        self.render("encode".into()).await
    }

    async fn progress(&self) -> rpcnet::Result<Streaming<u32>> {
        let (sender, items) = Streaming::channel(1);
        tokio::spawn(async move { sender.closed().await });
        Ok(items)
    }

    async fn export(&self) -> rpcnet::Result<Streaming<String>> {
        Ok(Streaming::new(stream::repeat("x".repeat(16 << 10))))
    }

    async fn rows(&self, millis: u64) -> rpcnet::Result<Streaming<()>> {
        let media = self.clone();
        Ok(Streaming::new(stream::once(async move { media.query(millis, false).await.unwrap() })))
    }

    async fn charge(&self, _request_id: Uuid, seconds: u64) -> rpcnet::Result<()> {
        self.0.log.lock().push("charge".into());
        sleep(Duration::from_secs(seconds)).await;
        Ok(())
    }

    async fn nest(&self, ctx: Context, depth: u32) -> rpcnet::Result<String> {
        sleep(SECOND / 50).await;
        match depth {
            0 => Ok(format!("{:?}", ctx.priority())),
            _ => Ok(Box::pin(self.0.own_client.get().unwrap().nest(depth - 1)).await?),
        }
    }

    async fn nest_from_low(&self) -> rpcnet::Result<String> {
        Ok(self.0.own_client.get().unwrap().nest(1).await?)
    }

    async fn query(&self, millis: u64, meets: bool) -> rpcnet::Result<()> {
        if meets {
            self.0.barrier.wait().await;
        }
        let _connection = self.0.pool.acquire().await?;
        sleep(Duration::from_millis(millis)).await;
        Ok(())
    }

    async fn update(&self) -> rpcnet::Result<()> {
        self.query(200, false).await
    }

    async fn poll(&self, millis: u64) -> rpcnet::Result<()> {
        self.0.polls.fetch_add(1, SeqCst);
        sleep(Duration::from_millis(millis)).await;
        Ok(())
    }
}

struct MediaFixture {
    network: MemoryNetwork,
    state: Arc<State>,
    load: ServerLoad,
    client: MediaClient<Channel>,
}

fn media_server() -> (ServerBuilder, Arc<State>) {
    let state = Arc::new(State {
        log: Mutex::default(),
        polls: AtomicUsize::new(0),
        pool: Semaphore::new(4),
        barrier: Barrier::new(500),
        own_client: OnceLock::new(),
    });
    (Server::builder().service(MediaServer::new(MediaService(Arc::clone(&state)))).serve_schema(), state)
}

fn connect(network: &MemoryNetwork) -> Channel {
    Channel::builder("10.0.0.1:7000").transport(network.host([10, 0, 0, 2])).connect_lazy()
}

impl MediaFixture {
    async fn start(configure: impl FnOnce(ServerBuilder) -> ServerBuilder) -> Self {
        let (network, (server, state)) = (MemoryNetwork::new(1), media_server());
        let server =
            configure(server).transport(network.host([10, 0, 0, 1])).bind("10.0.0.1:7000").await.unwrap();
        let load = server.load();
        tokio::spawn(server.serve());

        state.own_client.get_or_init(|| MediaClient::new(connect(&network)));
        Self { client: MediaClient::new(connect(&network)), network, state, load }
    }

    async fn with_one_slot() -> Self {
        let methods = ["Media/render", "Media/prefetch", "Media/encode", "Media/progress", "Media/charge"];
        Self::start(|server| server.slots("renders", 1, methods)).await
    }

    fn other_client(&self) -> MediaClient<Channel> {
        MediaClient::new(connect(&self.network))
    }

    fn log(&self) -> String {
        self.state.log.lock().join(" ")
    }

    fn limit(&self, method: &str) -> Option<usize> {
        self.load.methods().into_iter().find(|load| &*load.method == method).unwrap().limit
    }

    async fn with_two_export_slots() -> Self {
        Self::start(|server| server.slots("exports", 2, ["Media/export", "Media/progress", "Media/render"]))
            .await
    }

    /// Sends twice the calls that the pool can serve, and waits for their end.
    async fn overload_pool(&self, seconds: u32) {
        for _ in 0..100 {
            self.client.query(200, false).await.unwrap();
        }

        overload(seconds, || {
            let client = self.client.clone();
            async move { _ = client.query(200, false).await }
        })
        .await;
    }
}

/// Makes 40 calls per second.
async fn overload<F: Future<Output = ()> + Send + 'static>(seconds: u32, call: impl Fn() -> F) {
    let mut calls = JoinSet::new();
    for _ in 0..40 * seconds {
        calls.spawn(call());
        sleep(SECOND / 40).await;
    }
    calls.join_all().await;
}

/// Reads more than a stream can buffer, and returns its error.
async fn read_export(export: &mut Streaming<String>) -> Option<rpcnet::Status> {
    for _ in 0..200 {
        if let Err(status) = export.next().await.unwrap() {
            return Some(status);
        }
    }
    None
}

async fn start_render(calls: &mut JoinSet<Result<(), CallError>>, client: &MediaClient<Channel>, name: &str) {
    let (client, name) = (client.clone(), name.to_owned());
    calls.spawn(async move { client.render(name).await });
    sleep(SECOND / 100).await;
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_method_gets_a_limit_and_the_others_get_none() {
    let media = MediaFixture::start(|server| server).await;
    media.overload_pool(35).await;

    assert!(
        media.limit("Media/query").is_some_and(|limit| (5..=12).contains(&limit)),
        "{:?}",
        media.load.methods()
    );
    assert_eq!(media.limit("Media/render"), None);
    assert!(media.load.saturated_time() > 2 * SECOND);

    sleep(30 * SECOND).await;
    assert_eq!(media.limit("Media/query"), None);
}

#[tokio::test(start_paused = true)]
async fn an_overload_that_fits_its_deadline_gets_no_limit() {
    let media = MediaFixture::start(|server| server).await;
    overload(6, || {
        let client = media.client.clone();
        async move { client.query(200, false).await.unwrap() }
    })
    .await;

    assert_eq!((media.limit("Media/query"), media.load.saturated_time()), (None, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn a_new_overload_rejects_no_call_long_before_its_deadline() {
    let media = MediaFixture::start(|server| server).await;
    media.overload_pool(0).await;

    let waits = Arc::new(Mutex::new(Vec::new()));
    overload(5, || {
        let (client, waits) = (media.client.with(CallOptions::new().timeout(3 * SECOND)), Arc::clone(&waits));
        async move {
            let started_at = Instant::now();
            if client.query(200, false).await.is_err_and(|error| error.executed() == Executed::No) {
                waits.lock().push(started_at.elapsed());
            }
        }
    })
    .await;

    let shortest = waits.lock().iter().copied().min().unwrap();
    assert!(shortest >= 3 * SECOND * 9 / 10, "{shortest:?}");
}

#[tokio::test(start_paused = true)]
async fn response_streams_get_a_limit_only_if_they_have_a_deadline() {
    for (options, gets_limit) in
        [(CallOptions::new().timeout(10 * SECOND), true), (CallOptions::new(), false)]
    {
        let media = MediaFixture::start(|server| server).await;
        overload(15, || {
            let client = media.client.with(options.clone());
            async move {
                let Ok(mut rows) = client.rows(200).await else { return };
                while let Some(Ok(())) = rows.next().await {}
            }
        })
        .await;

        assert_eq!(media.limit("Media/rows").is_some(), gets_limit);
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_at_slots_only_waits_unless_the_queue_has_a_set_limit() {
    for (queued_max, expected_losses) in [(None, 0), (Some(1_024), 1_500 - 1_024 - 4)] {
        let server =
            |server: ServerBuilder| queued_max.into_iter().fold(server, ServerBuilder::queued_calls_max);
        let media = MediaFixture::start(|builder| server(builder.slots("polls", 4, ["Media/poll"]))).await;

        let poll = |client: MediaClient<Channel>| async move { client.poll(100).await };
        let results = (0..1_500).map(|_| poll(media.client.clone())).collect::<JoinSet<_>>().join_all().await;
        assert_eq!(results.iter().filter(|result| result.is_err()).count(), expected_losses);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unread_stream_loses_its_slot_to_another_caller() {
    let media = MediaFixture::with_two_export_slots().await;
    let mut first = media.client.export().await.unwrap();
    sleep(SECOND).await;
    let mut second = media.client.export().await.unwrap();

    let other = media.other_client();
    let mut export = tokio::time::timeout(6 * SECOND, other.export()).await.unwrap().unwrap();
    assert!(read_export(&mut export).await.is_none());

    // Each caller now has its share.
    other.render("refused".into()).await.unwrap_err();
    assert!(read_export(&mut second).await.is_none());

    let status = read_export(&mut first).await.unwrap();
    assert!(status.message().contains("another caller was waiting for its slot"), "{status}");
}

#[tokio::test(start_paused = true)]
async fn a_call_with_a_deadline_gets_the_slot_of_the_unread_stream_that_it_has_ended() {
    let media = MediaFixture::with_two_export_slots().await;
    let _exports = [media.client.export().await.unwrap(), media.client.export().await.unwrap()];
    sleep(2 * SECOND).await;

    let other = media.other_client().with(CallOptions::new().timeout(10 * SECOND));
    assert!(other.export().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_call_gets_a_slot_although_the_caller_of_the_unread_streams_has_queued_more() {
    let media = MediaFixture::with_two_export_slots().await;
    let _exports = [media.client.export().await.unwrap(), media.client.export().await.unwrap()];

    let export = |client: MediaClient<Channel>| async move { client.export().await };
    let _queued: JoinSet<_> = (0..3).map(|_| export(media.client.clone())).collect();
    sleep(2 * SECOND).await;

    let other = media.other_client().with(CallOptions::new().timeout(10 * SECOND));
    assert!(other.export().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_call_ends_one_unread_stream_and_gets_its_slot_although_other_calls_are_ahead() {
    let media =
        MediaFixture::start(|server| server.slots("exports", 6, ["Media/export", "Media/render"])).await;
    let mut exports = Vec::new();
    for _ in 0..6 {
        exports.push(media.client.export().await.unwrap());
    }

    let urgent = media.client.with(CallOptions::new().priority(Priority::High).timeout(60 * SECOND));
    let mut renders = JoinSet::new();
    for _ in 0..40 {
        start_render(&mut renders, &urgent, "urgent").await;
    }

    let other = media.other_client().with(CallOptions::new().timeout(8 * SECOND));
    other.render("passes".into()).await.unwrap();

    let mut ended = 0;
    for export in &mut exports {
        ended += usize::from(read_export(export).await.is_some());
    }
    assert_eq!(ended, 1);
}

#[tokio::test(start_paused = true)]
async fn a_reader_can_pause_while_only_its_own_calls_or_lower_priorities_wait() {
    let media = MediaFixture::with_two_export_slots().await;
    let mut exports = [media.client.export().await.unwrap(), media.client.export().await.unwrap()];
    sleep(60 * SECOND).await;

    let low = media.other_client().with(CallOptions::new().priority(Priority::Low));
    low.render("low".into()).await.unwrap_err();
    media.client.render("own".into()).await.unwrap_err();

    for export in &mut exports {
        assert!(read_export(export).await.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_and_a_silent_subscription_keep_their_slots() {
    let media = MediaFixture::with_two_export_slots().await;
    let _progress = media.client.progress().await.unwrap();
    let mut export = media.client.export().await.unwrap();

    let other = media.other_client();
    let waiting = tokio::spawn(async move { other.export().await.is_ok() });
    for _ in 0..120 {
        export.next().await.unwrap().unwrap();
        sleep(SECOND / 2).await;
    }
    assert!(!waiting.is_finished());
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_write_gets_a_limit_and_its_pool_stays_useful() {
    let media = MediaFixture::start(|server| server).await;
    for _ in 0..100 {
        media.client.update().await.unwrap();
    }

    let successes = Arc::new(AtomicUsize::new(0));
    overload(100, || {
        let (client, successes) = (media.client.clone(), Arc::clone(&successes));
        async move { _ = successes.fetch_add(client.update().await.is_ok().into(), SeqCst) }
    })
    .await;

    assert!(media.limit("Media/update").is_some());
    assert!(successes.load(SeqCst) > 1_800, "{successes:?} of the 2 000 calls that the pool can serve");
}

#[tokio::test(start_paused = true)]
async fn handlers_that_wait_for_each_other_end_the_limit() {
    let media = MediaFixture::start(|server| server).await;
    media.overload_pool(13).await;
    assert!(media.limit("Media/query").is_some());

    let meet = |client: MediaClient<Channel>| async move { client.query(1, true).await.unwrap() };
    (0..500).map(|_| meet(media.client.clone())).collect::<JoinSet<_>>().join_all().await;
}

#[tokio::test(start_paused = true)]
async fn handlers_can_call_their_own_method() {
    let media = MediaFixture::start(|server| server).await;
    for _ in 0..50 {
        media.client.nest(0).await.unwrap();
    }

    let nest = |client: MediaClient<Channel>| async move { client.nest(3).await.unwrap() };
    (0..1_000).map(|_| nest(media.client.clone())).collect::<JoinSet<_>>().join_all().await;
}

#[tokio::test(start_paused = true)]
async fn ten_thousand_long_polls_start_within_a_second() {
    let media = MediaFixture::start(|server| server).await;
    for _ in 0..50 {
        media.client.poll(50).await.unwrap();
    }

    let clients = [(); 4].map(|()| media.other_client());
    let poll = |client: MediaClient<Channel>| async move { client.poll(30_000).await.unwrap() };
    let polls: JoinSet<_> = clients.iter().cycle().take(10_000).cloned().map(poll).collect();

    sleep(SECOND).await;
    assert_eq!(media.state.polls.load(SeqCst), 10_050);
    polls.join_all().await;
}

#[tokio::test(start_paused = true)]
async fn slots_limit_only_their_methods() {
    let media = MediaFixture::with_one_slot().await;
    let mut calls = JoinSet::new();
    start_render(&mut calls, &media.client, "a").await;
    start_render(&mut calls, &media.client, "b").await;

    media.client.poll(1).await.unwrap();
    assert_eq!((media.log().as_str(), media.load.queued()), ("a", 1));
    assert!(calls.join_all().await.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn a_response_stream_holds_its_slot() {
    let media = MediaFixture::with_one_slot().await;
    let progress = media.client.progress().await.unwrap();

    let error = media.client.render("refused".into()).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::Overloaded), Executed::No));
    assert!(error.to_string().contains("slots `renders`"), "{error}");

    drop(progress);
    wait_for_delivery().await;
    media.client.render("a".into()).await.unwrap();
    assert_eq!(media.log(), "a");
}

#[tokio::test(start_paused = true)]
async fn a_handler_keeps_its_slot_after_its_client_is_gone_and_a_waiting_call_leaks_none() {
    let (media, started_at) = (MediaFixture::with_one_slot().await, Instant::now());
    let killed = media.other_client();
    let calls = async { tokio::join!(killed.encode(), killed.encode(), killed.render("never".into())) };
    tokio::time::timeout(SECOND / 10, calls).await.unwrap_err();
    drop(killed);

    media.client.render("a".into()).await.unwrap();
    assert_eq!((media.log().as_str(), started_at.elapsed().as_secs()), ("encode a", 2));
    assert_eq!((media.load.running(), media.load.queued()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_call_that_cannot_finish_does_not_start() {
    let media = MediaFixture::with_one_slot().await;
    media.client.render("a".into()).await.unwrap();

    let hurried = media.client.with(CallOptions::new().timeout(SECOND * 3 / 2));
    let (first, second) = tokio::join!(hurried.render("b".into()), hurried.render("c".into()));
    assert_eq!((first.is_ok(), second.unwrap_err().executed()), (true, Executed::No));
    assert_eq!(media.log(), "a b");
}

#[tokio::test(start_paused = true)]
async fn higher_priorities_start_first_and_callers_take_turns() {
    let media = MediaFixture::with_one_slot().await;
    let (other, urgent) =
        (media.other_client(), media.client.with(CallOptions::new().priority(Priority::High)));

    let mut calls = JoinSet::new();
    start_render(&mut calls, &media.client, "first").await;
    let client = media.client.clone();
    calls.spawn(async move { client.prefetch("low".into()).await });
    for (client, name) in
        [(&media.client, "a1"), (&media.client, "a2"), (&other, "b1"), (&other, "b2"), (&urgent, "high")]
    {
        start_render(&mut calls, client, name).await;
    }

    assert!(calls.join_all().await.iter().all(Result::is_ok));
    assert_eq!(media.log(), "first high a1 b1 a2 b2 low");
}

#[tokio::test(start_paused = true)]
async fn a_higher_priority_displaces_a_call_from_a_full_queue() {
    let media = MediaFixture::start(|server| server.concurrent_calls_max(1).queued_calls_max(1)).await;
    let mut calls = JoinSet::new();
    start_render(&mut calls, &media.client, "first").await;
    start_render(&mut calls, &media.client.with(CallOptions::new().priority(Priority::Low)), "low").await;
    start_render(&mut calls, &media.client, "normal").await;

    assert_eq!(calls.join_all().await.iter().filter(|result| result.is_err()).count(), 1);
    assert_eq!(media.log(), "first normal");
}

#[tokio::test(start_paused = true)]
async fn nested_calls_inherit_the_priority() {
    let media = MediaFixture::start(|server| server).await;
    let urgent = media.client.with(CallOptions::new().priority(Priority::High));

    assert_eq!(media.client.nest(2).await.unwrap(), "Normal");
    assert_eq!(urgent.nest(2).await.unwrap(), "High");
    assert_eq!(media.client.nest_from_low().await.unwrap(), "Low");
    assert_eq!(urgent.nest_from_low().await.unwrap(), "High", "the option replaces the attribute");
}

#[tokio::test(start_paused = true)]
async fn replays_and_own_methods_pass_a_full_server() {
    for has_store in [false, true] {
        let server =
            |server: ServerBuilder| if has_store { server.store(SharedStore::default()) } else { server };
        let media = MediaFixture::start(|builder| server(builder.concurrent_calls_max(1))).await;
        media.client.charge(Uuid::from_u128(1), 0).await.unwrap();

        let (mut calls, started_at) = (JoinSet::new(), Instant::now());
        start_render(&mut calls, &media.client, "a").await;
        start_render(&mut calls, &media.client, "b").await;

        media.other_client().charge(Uuid::from_u128(1), 0).await.unwrap();
        connect(&media.network).call("rpcnet/schema", "").await.unwrap();
        assert!(started_at.elapsed() < SECOND / 2, "with a store: {has_store}");
        assert_eq!(media.log(), "charge a");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_keyed_call_holds_no_lease_and_its_repeat_runs_once() {
    let store = Arc::new(SharedStore::default());
    let media = MediaFixture::start(|server| server.concurrent_calls_max(1).store(Arc::clone(&store))).await;
    let mut calls = JoinSet::new();
    start_render(&mut calls, &media.client, "a").await;

    for client in [media.other_client(), media.other_client()] {
        calls.spawn(async move { client.charge(Uuid::from_u128(1), 0).await });
    }
    sleep(SECOND / 2).await;
    assert_eq!((media.load.queued(), store.record_count()), (2, 0));

    assert!(calls.join_all().await.iter().all(Result::is_ok));
    assert_eq!(media.log(), "a charge");
}

#[tokio::test(start_paused = true)]
async fn a_keyed_call_that_its_repeat_has_overtaken_does_not_run_after_the_record_has_expired() {
    let media = MediaFixture::with_one_slot().await;
    let patient = CallOptions::new().timeout(3_600 * SECOND);
    let charge = async |id, seconds, priority, delay| {
        sleep(SECOND / 10 * delay).await;
        let client = media.other_client().with(patient.clone().priority(priority));
        client.charge(Uuid::from_u128(id), seconds).await.unwrap();
    };

    tokio::join!(
        charge(1, 1, Priority::Normal, 0),
        charge(2, 0, Priority::Low, 1),
        charge(2, 0, Priority::High, 2),
        charge(3, 1_000, Priority::Normal, 3),
    );
    assert_eq!(media.log(), "charge charge charge");
}

#[tokio::test(start_paused = true)]
async fn a_hanging_keyed_method_leaves_room_for_the_others() {
    let media = MediaFixture::start(|server| server).await;
    for id in 1..=6_000 {
        let client = media.client.clone();
        tokio::spawn(async move { client.charge(Uuid::from_u128(id), 86_400).await });
        sleep(SECOND / 100).await;
    }

    media.client.render("a".into()).await.unwrap();
    let error = media.client.charge(Uuid::from_u128(9_999), 0).await.unwrap_err();
    assert!(error.to_string().contains("after their callers gave up"), "{error}");
}

#[test]
fn invalid_slots_are_rejected_with_their_cause() {
    let error = |configure: fn(ServerBuilder) -> ServerBuilder| {
        configure(media_server().0).in_process().unwrap_err().to_string()
    };

    assert!(error(|server| server.slots("renders", 0, ["Media/render"])).contains("at least one slot"));
    assert!(
        error(|server| server.slots("renders", 2, ["Media/rendr"]))
            .contains("no method matches `Media/rendr`")
    );
    assert!(
        error(|server| server.slots("renders", 2, ["Media/render"]).slots("all", 9, ["Media/*"]))
            .contains("Media/render already has the slots `renders`")
    );
}
