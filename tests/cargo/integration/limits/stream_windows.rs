//! The throughput of streams on a network with latency, in virtual time.

use std::time::Duration;

use rpcnet::{Limits, prelude::*};
use tokio::time::Instant;

use crate::test_server::TestServer;

static ITEM: [u8; 64 << 10] = [7; 64 << 10];

/// 64 MiB, which takes 256 round trips with the initial window.
const ITEMS: usize = 1024;

#[rpc_trait]
trait Files {
    async fn download(&self) -> rpcnet::Result<Streaming<Bytes>>;

    /// Returns the number of items.
    async fn upload(&self, items: Streaming<Bytes>) -> rpcnet::Result<usize>;
}

struct FilesHandler;

impl Files for FilesHandler {
    async fn download(&self) -> rpcnet::Result<Streaming<Bytes>> {
        Ok(file())
    }

    async fn upload(&self, items: Streaming<Bytes>) -> rpcnet::Result<usize> {
        Ok(count(items).await)
    }
}

fn file() -> Streaming<Bytes> {
    Streaming::iter(std::iter::repeat_n(Bytes::from_static(&ITEM), ITEMS))
}

async fn count(mut items: Streaming<Bytes>) -> usize {
    let mut count = 0;
    while let Some(item) = items.next().await {
        assert_eq!(item.unwrap().len(), ITEM.len());
        count += 1;
    }
    count
}

/// Returns the number of round trips that a download and an upload take.
async fn round_trips(round_trip: Duration, limits: Limits) -> [f64; 2] {
    let test_server =
        TestServer::with_settings(|server| server.service(FilesServer::new(FilesHandler)).limits(limits))
            .await;
    test_server.network.set_latency(round_trip / 2);
    test_server.network.set_stream_buffer(64 << 20);
    let files = FilesClient::new(test_server.channel_with_limits(limits).await);

    let started_at = Instant::now();
    assert_eq!(count(files.download().await.unwrap()).await, ITEMS);
    let download = started_at.elapsed();

    assert_eq!(files.upload(file()).await.unwrap(), ITEMS);
    let upload = started_at.elapsed() - download;

    [download, upload].map(|time| time.div_duration_f64(round_trip))
}

#[tokio::test(start_paused = true)]
async fn the_default_window_grows_for_downloads_and_uploads() {
    for millis in [2, 20] {
        let round_trips = round_trips(Duration::from_millis(millis), Limits::default()).await;
        assert!(round_trips.iter().all(|count| *count <= 14.0), "{round_trips:?} at {millis} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_configured_window_limits_each_round_trip() {
    let mut limits = Limits::default();
    limits.stream_window = 1 << 20;

    let round_trips = round_trips(Duration::from_millis(20), limits).await;
    assert!(round_trips.iter().all(|count| (64.0..80.0).contains(count)), "{round_trips:?}");
}
