//! Compression on a slow network, in virtual time.

use std::time::Duration;

use rpcnet::Channel;
use tokio::time::Instant;

use crate::test_server::{BenchClient, TestServer};

/// Returns the time that an echo of 1 MB of text takes if the network transfers 10 kB per millisecond.
async fn echo_time(server_compresses: bool, client_compresses: Option<bool>) -> Duration {
    let test_server = TestServer::with_settings(|server| server.compression(server_compresses)).await;
    test_server.network.set_latency(Duration::from_millis(1));
    test_server.network.set_stream_buffer(10_000);

    let channel = Channel::builder(test_server.addr).transport(test_server.client_host.clone());
    let channel = match client_compresses {
        Some(compresses) => channel.compression(compresses),
        None => channel,
    };
    let bench = BenchClient::new(channel.connect().await.unwrap());

    let text = "all work and no play ".repeat(50_000);
    let started_at = Instant::now();
    assert!(bench.echo(text.clone()).await.unwrap() == text);
    started_at.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_client_follows_its_server_unless_it_refuses() {
    assert!(echo_time(true, None).await < Duration::from_millis(20));

    for (server, client) in [(false, None), (false, Some(true)), (true, Some(false))] {
        assert!(echo_time(server, client).await > Duration::from_millis(200), "{server}, {client:?}");
    }
}
