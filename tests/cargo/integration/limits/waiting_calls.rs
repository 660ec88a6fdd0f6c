//! Calls that wait for room on a channel. The polls of their futures stand for the processor time of the client.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use rpcnet::{CallInvoker, Channel, ServerBuilder, prelude::*};
use rpcnet_cluster::{ResilientClient, WorkerRegistry};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::test_server::{TestServer, wait_for_delivery};

#[rpc_trait]
trait Images {
    /// Reads an image, and needs this time to store it.
    async fn upload(&self, time: Duration, chunks: Streaming<u32>) -> rpcnet::Result<()>;

    async fn resize(&self, time: Duration) -> rpcnet::Result<()>;
}

struct ImagesHandler;

impl Images for ImagesHandler {
    async fn upload(&self, time: Duration, mut chunks: Streaming<u32>) -> rpcnet::Result<()> {
        while chunks.next().await.is_some() {}
        sleep(time).await;
        Ok(())
    }

    async fn resize(&self, time: Duration) -> rpcnet::Result<()> {
        sleep(time).await;
        Ok(())
    }
}

const MINUTE: Duration = Duration::from_secs(60);

async fn start_server(settings: impl FnOnce(ServerBuilder) -> ServerBuilder) -> TestServer {
    TestServer::with_settings(|server| settings(server.service(ImagesServer::new(ImagesHandler)))).await
}

/// Calls whose polls are counted.
#[derive(Default)]
struct Calls {
    tasks: JoinSet<()>,
    polls: Arc<AtomicUsize>,
}

impl Calls {
    fn spawn(&mut self, call: impl Future<Output = ()> + Send + 'static) {
        let polls = Arc::clone(&self.polls);
        self.tasks.spawn(async move {
            let mut call = pin!(call);
            poll_fn(|cx| {
                polls.fetch_add(1, Ordering::Relaxed);
                call.as_mut().poll(cx)
            })
            .await;
        });
    }

    fn upload(&mut self, client: &impl CallInvoker, time: Duration) {
        let images = ImagesClient::new(client.clone()).with(CallOptions::new().timeout(10 * MINUTE));
        self.spawn(async move { images.upload(time, Streaming::iter([1, 2, 3])).await.unwrap() });
    }

    fn resize(&mut self, channel: &Channel, tenant: &str, time: Duration) {
        let options = CallOptions::new().timeout(10 * MINUTE).origin(tenant);
        let images = ImagesClient::new(channel.clone()).with(options);
        self.spawn(async move { images.resize(time).await.unwrap() });
    }

    fn polls(&self) -> usize {
        self.polls.load(Ordering::Relaxed)
    }

    /// Waits for all calls, and returns the number of their polls.
    async fn finish(mut self) -> usize {
        std::mem::take(&mut self.tasks).join_all().await;
        self.polls()
    }
}

/// Returns the polls of this number of uploads, which take between 1 and 2 s.
async fn polls_of_uploads(count: u64) -> usize {
    let server = start_server(|server| server).await;
    let (channel, mut calls) = (server.channel().await, Calls::default());

    for number in 0..count {
        calls.upload(&channel, Duration::from_millis(1_000 + number % 1_000));
    }
    calls.finish().await
}

#[tokio::test(start_paused = true)]
async fn ten_times_the_uploads_need_about_ten_times_the_polls() {
    let (few, many) = (polls_of_uploads(1_800).await, polls_of_uploads(18_000).await);

    // A call that waits needs three polls. In a long queue, a fourth one can find that another call has taken the room.
    assert!(3 * many <= 4 * 10 * few, "{few} and {many} polls");
}

/// Starts more uploads than all connections carry, and checks that the further ones sleep until they have room.
async fn assert_waiting_uploads_sleep(client: impl CallInvoker) {
    let mut calls = Calls::default();
    (0..4_200).for_each(|_| calls.upload(&client, MINUTE));
    sleep(Duration::from_secs(2)).await;

    let polls = calls.polls();
    sleep(Duration::from_secs(5)).await;
    assert_eq!(calls.polls(), polls);
    calls.finish().await;
}

#[tokio::test(start_paused = true)]
async fn waiting_uploads_of_a_channel_are_not_polled() {
    let server = start_server(|server| server).await;
    assert_waiting_uploads_sleep(server.channel().await).await;
}

#[tokio::test(start_paused = true)]
async fn waiting_uploads_of_a_cluster_client_are_not_polled() {
    let server = start_server(|server| server).await;
    let registry =
        WorkerRegistry::static_list([server.addr.to_string()]).transport(server.client_host.clone());
    assert_waiting_uploads_sleep(ResilientClient::new(registry.build())).await;
}

#[tokio::test(start_paused = true)]
async fn a_waiting_upload_starts_when_one_on_a_further_connection_is_cancelled() {
    let server = start_server(|server| server).await;
    let channel = server.channel().await;
    let (mut running, mut cancelled, mut waiting) = (Calls::default(), Calls::default(), Calls::default());

    (0..4_095).for_each(|_| running.upload(&channel, MINUTE));
    sleep(Duration::from_secs(1)).await;
    cancelled.upload(&channel, MINUTE);
    wait_for_delivery().await;
    waiting.upload(&channel, Duration::ZERO);
    wait_for_delivery().await;

    let cancelled_at = Instant::now();
    drop(cancelled);
    waiting.finish().await;
    assert!(cancelled_at.elapsed() < Duration::from_millis(20), "{:?}", cancelled_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn waiting_uploads_start_when_the_server_accepts_a_further_connection() {
    let server = start_server(|server| server.connections_max(2)).await;
    let (channel, other_client) = (server.channel().await, server.channel().await);
    let (mut running, mut of_other_client, mut waiting) =
        (Calls::default(), Calls::default(), Calls::default());

    of_other_client.upload(&other_client, MINUTE);
    (0..256).for_each(|_| running.upload(&channel, MINUTE));
    wait_for_delivery().await;
    (0..100).for_each(|_| waiting.upload(&channel, Duration::ZERO));
    sleep(Duration::from_secs(2)).await;
    assert!(waiting.tasks.try_join_next().is_none());

    let freed_at = Instant::now();
    drop((of_other_client, other_client));
    let polls = waiting.finish().await;
    assert!(freed_at.elapsed() < Duration::from_secs(4), "{:?}", freed_at.elapsed());
    assert!(polls < 5 * 100, "{polls}");
}

#[tokio::test(start_paused = true)]
async fn calls_that_wait_for_the_reserve_are_polled_less_and_less() {
    let server = start_server(|server| server).await;
    let channel = server.channel().await;
    let (mut heavy, mut light) = (Calls::default(), Calls::default());

    (0..4_096).for_each(|_| heavy.resize(&channel, "heavy", 2 * MINUTE));
    wait_for_delivery().await;
    (0..1_000).for_each(|_| light.resize(&channel, "light", MINUTE));
    sleep(Duration::from_millis(4_500)).await;

    let polls = light.polls();
    sleep(Duration::from_secs(5)).await;
    assert!(light.polls() - polls <= 1_000, "{polls}, then {}", light.polls());
    light.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_call_finds_room_in_the_reserve_shortly_before_its_deadline() {
    let server = start_server(|server| server).await;
    let (channel, mut calls) = (server.channel().await, Calls::default());

    // The light tenant holds too much for the reserve until these calls end. The backlog of the heavy one then takes their room.
    (0..1_100).for_each(|_| calls.resize(&channel, "light", Duration::from_millis(8_200)));
    wait_for_delivery().await;
    (0..10_000).for_each(|_| calls.resize(&channel, "heavy", MINUTE));
    wait_for_delivery().await;

    let options = CallOptions::new().timeout(Duration::from_secs(10)).origin("light");
    ImagesClient::new(channel).with(options).resize(Duration::ZERO).await.unwrap();
}
