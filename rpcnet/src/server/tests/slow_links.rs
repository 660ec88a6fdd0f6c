//! Large responses on a link of 100 Mbit/s, for a client that reads them.

use std::time::Duration;

use bytes::Bytes;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{CallOptions, Channel, Server, transport::memory::MemoryNetwork};

const MIB: usize = 1 << 20;
const MINUTE: Duration = Duration::from_secs(60);

/// Connects to a server whose method `export` returns `bytes` after a short wait.
async fn connect(bytes: usize) -> Channel {
    // One buffer arrives per latency.
    let network = MemoryNetwork::new(1);
    network.set_latency(Duration::from_millis(5));
    network.set_stream_buffer(62_500);

    let export = Bytes::from(vec![0; bytes]);
    let server = Server::builder()
        .transport(network.host([10, 0, 0, 1]))
        .register("echo", |payload| async { Ok(payload) })
        .register("export", move |_| {
            let export = export.clone();
            async {
                sleep(Duration::from_millis(10)).await;
                Ok(export)
            }
        });
    tokio::spawn(server.bind("10.0.0.1:80").await.unwrap().serve());

    Channel::builder("10.0.0.1:80").transport(network.host([10, 0, 0, 2])).connect().await.unwrap()
}

/// Starts simultaneous calls, each of which returns whether it has succeeded.
fn start_exports(channel: &Channel, count: usize, timeout: Duration) -> JoinSet<bool> {
    let channel = channel.with(CallOptions::new().timeout(timeout));
    let export = |channel: Channel| async move { channel.call("export", "").await.is_ok() };

    std::iter::repeat_n(channel, count).map(export).collect()
}

async fn count_successes(exports: JoinSet<bool>) -> usize {
    exports.join_all().await.into_iter().filter(|is_ok| *is_ok).count()
}

async fn time_small_call(channel: &Channel) -> Duration {
    let started_at = Instant::now();
    channel.call("echo", "small").await.unwrap();
    started_at.elapsed()
}

#[tokio::test(start_paused = true)]
async fn all_simultaneous_responses_arrive() {
    let channel = connect(4 * MIB).await;

    assert_eq!(count_successes(start_exports(&channel, 30, MINUTE)).await, 30);
}

#[tokio::test(start_paused = true)]
async fn small_calls_do_not_wait_for_large_responses() {
    for count in [1, 3] {
        let channel = connect(15 * MIB).await;
        let exports = start_exports(&channel, count, MINUTE);
        sleep(Duration::from_millis(50)).await;

        let mut slowest = Duration::ZERO;
        for _ in 0..20 {
            slowest = slowest.max(time_small_call(&channel).await);
        }

        assert!(slowest <= Duration::from_millis(60), "{slowest:?} beside {count} responses");
        assert_eq!(count_successes(exports).await, count);
    }
}

/// The link transfers almost nine of the responses within the timeout.
#[tokio::test(start_paused = true)]
async fn responses_that_cannot_all_arrive_in_time_do_not_all_time_out() {
    let channel = connect(4 * MIB).await;

    assert_eq!(count_successes(start_exports(&channel, 15, Duration::from_secs(3))).await, 8);
}

#[tokio::test(start_paused = true)]
async fn cancelled_responses_free_the_link() {
    let channel = connect(4 * MIB).await;
    count_successes(start_exports(&channel, 30, Duration::from_secs(1))).await;

    let elapsed = time_small_call(&channel).await;
    assert!(elapsed <= Duration::from_millis(60), "{elapsed:?}");
}

/// The responses of all calls together are more than the server holds for one connection.
#[tokio::test(start_paused = true)]
async fn calls_wait_while_the_responses_of_a_reading_client_fill_the_queue() {
    let channel = connect(16 * MIB).await;
    let running = start_exports(&channel, 40, MINUTE);
    sleep(Duration::from_millis(100)).await;

    let held = start_exports(&channel, 20, 2 * MINUTE);
    assert_eq!((count_successes(running).await, count_successes(held).await), (40, 20));
}

#[tokio::test(start_paused = true)]
async fn one_bulk_frame_can_take_longer_than_the_keepalive() {
    let network = MemoryNetwork::new(1);
    network.set_latency(Duration::from_millis(100));
    network.set_stream_buffer(500);

    let server = Server::builder()
        .transport(network.host([10, 0, 0, 1]))
        .register("echo", |payload| async { Ok(payload) });
    tokio::spawn(server.bind("10.0.0.1:80").await.unwrap().serve());
    let channel =
        Channel::builder("10.0.0.1:80").transport(network.host([10, 0, 0, 2])).connect().await.unwrap();
    let channel = channel.with(CallOptions::new().timeout(10 * MINUTE));

    let start = Instant::now();
    assert!(channel.call("echo", vec![7; 250_000]).await.unwrap() == vec![7; 250_000]);
    assert!(start.elapsed() > MINUTE);
}
