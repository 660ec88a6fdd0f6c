//! Streams of a channel to one server, and its further connections.

use rpcnet::{Limits, Reason, ServerBuilder};
use tokio::task::JoinSet;

use super::*;
use crate::test_server::{TestServer, wait_for_delivery};

async fn feed_server(settings: impl FnOnce(ServerBuilder) -> ServerBuilder) -> (TestServer, FeedClient) {
    let server =
        TestServer::with_settings(|server| settings(server.service(FeedServer::new(FeedHandler::default()))))
            .await;
    let feed = FeedClient::new(server.channel().await);
    (server, feed)
}

#[tokio::test(start_paused = true)]
async fn continues_when_the_server_has_restarted() {
    for is_killed in [true, false] {
        let (server, feed) = feed_server(|server| server).await;
        let mut events = feed.follow(Plan::ENDLESS, None).await.unwrap();
        read_ids(&mut events, 0..10).await;

        let restart = async {
            if is_killed {
                server.network.kill(server.addr.ip());
            } else {
                server.shutdown.notify_one();
            }
            sleep(Duration::from_secs(15)).await;

            let host = server.network.host(server.addr.ip());
            let builder = Server::builder().service(FeedServer::new(FeedHandler::default())).transport(host);
            tokio::spawn(builder.bind(server.addr).await.unwrap().serve());
        };
        tokio::join!(restart, read_ids(&mut events, 10..500));
    }
}

#[tokio::test(start_paused = true)]
async fn shows_the_cause_while_the_server_stays_away() {
    let (server, feed) = feed_server(|server| server).await;
    let mut events = feed.follow(Plan::IDLE, None).await.unwrap();
    assert!(tokio::time::timeout(GRACE, events.next()).await.is_err());
    assert!(events.interruption().is_none());

    server.network.kill(server.addr.ip());
    assert!(tokio::time::timeout(10 * GRACE, events.next()).await.is_err());
    let status = events.interruption().unwrap();
    assert!(status.message().contains("cannot connect"), "{status}");
}

#[tokio::test(start_paused = true)]
async fn waits_for_a_server_that_blocks_before_the_first_item() {
    let handler = FeedHandler::default();
    let server = TestServer::with_settings(|server| server.service(FeedServer::new(handler.clone()))).await;
    let mut events = FeedClient::new(server.channel().await).download(None, Plan::ENDLESS).await.unwrap();

    server.network.pause(server.addr.ip());
    let unblock = async {
        sleep(Duration::from_secs(12)).await;
        server.network.resume(server.addr.ip());
    };
    tokio::join!(unblock, read_ids(&mut events, 0..10));
    assert_eq!(handler.download_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn works_in_the_same_process() {
    let feed = FeedClient::in_process(FeedHandler::default());
    let mut events = feed.download(Some(4), Plan { count: 7, ..Plan::ENDLESS }).await.unwrap();

    read_ids(&mut events, 5..7).await;
    assert!(events.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn continues_in_the_same_process() {
    #[rpc_trait]
    trait Log {
        #[rpc(read, resume = "after", cursor = "id")]
        async fn follow(&self, after: Option<u32>) -> rpcnet::Result<Streaming<Event>>;
    }

    /// Each stream breaks after two items.
    struct Relay;

    impl Log for Relay {
        async fn follow(&self, after: Option<u32>) -> rpcnet::Result<Streaming<Event>> {
            let breaks_at = after.map_or(2, |id| id + 3);
            Ok(Plan::ENDLESS.events(after).try_map(move |event| {
                if event.id == breaks_at {
                    return Err(Status::new(Reason::Draining, rpcnet::Executed::Yes, "the source stops"));
                }
                Ok(event)
            }))
        }
    }

    let mut events = LogClient::in_process(Relay).follow(None).await.unwrap();
    read_ids(&mut events, 0..7).await;
}

/// Opens streams at the same time.
async fn open_streams(feed: &FeedClient, count: usize) -> Vec<Result<Streaming<Event>, Reason>> {
    let mut calls = JoinSet::new();
    for _ in 0..count {
        let feed = feed.clone();
        calls.spawn(async move {
            feed.follow_once(Plan::IDLE).await.map_err(|error| error.status().unwrap().reason())
        });
    }
    calls.join_all().await
}

fn failures(streams: &[Result<Streaming<Event>, Reason>]) -> Vec<Reason> {
    streams.iter().filter_map(|stream| stream.as_ref().err().copied()).collect()
}

#[tokio::test(start_paused = true)]
async fn opens_connections_for_further_streams_and_closes_them_afterwards() {
    let (server, feed) = feed_server(|server| server).await;
    let streams = open_streams(&feed, 600).await;
    assert_eq!(failures(&streams), []);
    assert_eq!(server.handle.load().connections(), 3);

    drop(streams);
    wait_for_delivery().await;
    assert_eq!(server.handle.load().connections(), 1);
}

#[tokio::test(start_paused = true)]
async fn opens_at_most_16_connections() {
    let (server, feed) = feed_server(|server| server).await;
    let streams = open_streams(&feed, 16 * 256 + 1).await;

    assert_eq!(failures(&streams), [Reason::TooManyCalls]);
    assert_eq!(server.handle.load().connections(), 16);
}

#[tokio::test(start_paused = true)]
async fn streams_wait_if_the_server_accepts_no_further_connection() {
    let (_server, feed) = feed_server(|server| server.connections_max(1)).await;
    assert_eq!(failures(&open_streams(&feed, 257).await), [Reason::TooManyCalls]);
}

#[tokio::test(start_paused = true)]
async fn a_lowered_limit_of_streams_holds_for_the_whole_channel() {
    let mut limits = Limits::default();
    limits.streams_max = 2;
    let (_server, feed) = feed_server(|server| server.limits(limits)).await;

    assert_eq!(failures(&open_streams(&feed, 3).await), [Reason::TooManyCalls]);
}

#[tokio::test(start_paused = true)]
async fn disconnect_closes_the_further_connections() {
    let (server, _) = feed_server(|server| server).await;
    let channel = server.channel().await;
    let _streams = open_streams(&FeedClient::new(channel.clone()), 300).await;

    channel.disconnect();
    wait_for_delivery().await;
    assert_eq!(server.handle.load().connections(), 0);
}

#[tokio::test(start_paused = true)]
async fn disconnect_ends_a_resumable_stream() {
    let (server, _) = feed_server(|server| server).await;
    let channel = server.channel().await;
    let events = FeedClient::new(channel.clone()).follow(Plan::ENDLESS, None).await.unwrap();

    channel.disconnect();
    let status = tokio::time::timeout(GRACE, read_error(events)).await.expect("the stream continues");
    assert_eq!(status.reason(), Reason::ConnectionLost);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_stream_gets_the_room_of_a_further_connection() {
    let (_server, feed) = feed_server(|server| server.connections_max(2)).await;
    let (_own, mut further) = (open_streams(&feed, 256).await, open_streams(&feed, 256).await);

    let end_one = async {
        sleep(Duration::from_secs(1)).await;
        further.pop()
    };
    let (waiting, ()) = tokio::join!(open_streams(&feed, 1), async { drop(end_one.await) });
    assert_eq!(failures(&waiting), []);
}

#[tokio::test(start_paused = true)]
async fn a_thread_without_a_runtime_can_read_the_stream() {
    let (_server, feed) = feed_server(|server| server).await;
    let mut events = feed.follow(Plan::IDLE, None).await.unwrap();

    let poll = move || futures_util::FutureExt::now_or_never(events.next()).is_none();
    assert!(std::thread::spawn(poll).join().unwrap());
}
