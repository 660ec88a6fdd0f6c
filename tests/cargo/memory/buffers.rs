//! The memory that a connection keeps after a busy period.

use std::time::Duration;

use rpcnet::{Channel, Server};
use tokio::task::JoinSet;

use crate::{ALLOCATOR, in_own_process};

#[test]
fn an_idle_connection_releases_its_buffers_and_small_responses_keep_none() {
    in_own_process(check_buffers);
}

#[tokio::main(flavor = "current_thread")]
async fn check_buffers() {
    let echo = |bytes| async move {
        tokio::task::yield_now().await;
        Ok(bytes)
    };
    let server = Server::builder().register("echo", echo).bind("127.0.0.1:0").await.unwrap();
    let channel = Channel::builder(server.local_addr()).connect_lazy();
    tokio::spawn(server.serve());
    channel.ready().await.unwrap();
    let before = ALLOCATOR.current_usage();

    let mut calls = JoinSet::new();
    for index in 0..1000 {
        let (channel, bytes) = (channel.clone(), if index % 50 == 0 { 1 } else { 10_000 });
        calls.spawn(async move { channel.call("echo", vec![0; bytes]).await.unwrap() });
    }
    let mut small_responses = calls.join_all().await;
    small_responses.retain(|response| response.len() == 1);
    small_responses.shrink_to_fit();
    assert!(ALLOCATOR.current_usage() - before > 512 << 10, "the buffers have grown");

    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(6)).await;
    // The queues of the runtime keep about 30 KiB.
    let kept = ALLOCATOR.current_usage().saturating_sub(before);
    assert!(kept < 48 << 10, "{kept} bytes remain");
    tokio::time::resume();
    assert_eq!(channel.call("echo", "again").await.unwrap(), "again");
}
