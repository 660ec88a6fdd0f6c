//! Streams whose workers stop.

use rpcnet::{Executed, Metadata, Priority, Reason};
use tokio::task::JoinSet;

use super::*;

const GAP_MAX: Duration = Duration::from_millis(100);
const SILENT_GAP_MAX: Duration = Duration::from_secs(8);

#[tokio::test(start_paused = true)]
async fn continues_within_100_ms_after_a_kill() {
    let test = FeedCluster::new(2, FeedHandler::default()).await;
    let mut events = test.feed.follow(Plan { count: 20, ..Plan::ENDLESS }, None).await.unwrap();
    read_ids(&mut events, 0..10).await;

    test.serving().kill();
    assert!(read_ids(&mut events, 10..20).await <= GAP_MAX);
    assert!(events.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn passes_all_items_after_those_of_the_caller() {
    let test = FeedCluster::new(3, FeedHandler::default()).await;
    let mut tokens = test.feed.generate(Plan { count: 6, ..Plan::ENDLESS }, vec![1, 2]).await.unwrap();

    for (index, expected) in [4, 8, 16, 32].into_iter().enumerate() {
        assert_eq!(tokens.next().await.unwrap().unwrap(), expected);
        if index < 2 {
            test.serving().kill();
        }
    }
    assert!(tokens.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn continues_within_8_s_after_silence() {
    // Only the client notices a broken link: the cluster does not report the worker.
    for is_reported in [true, false] {
        let test = FeedCluster::new(3, FeedHandler::default()).await;
        let mut events = test.feed.download(None, Plan::ENDLESS).await.unwrap();
        read_ids(&mut events, 0..10).await;

        match is_reported {
            true => test.serving().pause(),
            false => test.cluster.disconnect(&test.client_node, test.serving()),
        }
        let gap = read_ids(&mut events, 10..20).await;
        assert!(gap <= SILENT_GAP_MAX, "{gap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn moves_before_its_first_item_when_its_worker_is_reported_as_failed() {
    let test = FeedCluster::new(3, FeedHandler::default()).await;
    let mut events = test.feed.download(None, Plan::IDLE).await.unwrap();

    test.serving().pause();
    assert!(tokio::time::timeout(SILENT_GAP_MAX, events.next()).await.is_err());
    assert_eq!(test.handler.download_count(), 2);
}

#[tokio::test(start_paused = true)]
async fn leaves_a_reachable_worker_that_is_reported_as_failed_unless_it_is_the_only_one() {
    for has_successor in [true, false] {
        let (cluster, handler) = (TestCluster::new(7), FeedHandler::default());
        // The calls come from another address than gossip, so that only gossip fails.
        let call_host = cluster.network().host([10, 9, 9, 9]);
        let client = cluster.node("client").call_transport(|_| call_host).start().await;
        let (first, observer) =
            (start_worker(&cluster, "first", &handler).await, cluster.node("observer").start().await);
        cluster.converged().await;

        let feed = FeedClient::new(ResilientClient::new(client.registry()));
        let mut events = feed.download(None, Plan::ENDLESS).await.unwrap();
        let successor =
            if has_successor { Some(start_worker(&cluster, "second", &handler).await) } else { None };
        cluster.converged().await;

        cluster.partition(&[&first], &Vec::from_iter([&client, &observer].into_iter().chain(&successor)));
        assert!(read_ids(&mut events, 0..3000).await <= GAP_MAX);
        assert_eq!(client.registry().worker_count(), usize::from(has_successor));
        assert_eq!(handler.download_count(), 1 + usize::from(has_successor));
    }
}

#[tokio::test(start_paused = true)]
async fn stays_with_a_restarted_worker_when_its_old_process_is_reported_as_failed() {
    let test = FeedCluster::new(1, FeedHandler::default()).await;
    test.workers[0].kill();
    let _restarted = start_worker(&test.cluster, "worker-0", &test.handler).await;

    // The registry still lists the old process, whose address now leads to the new one.
    let mut readers = tokio::task::JoinSet::new();
    for _ in 0..10 {
        let mut events = test.feed.download(None, Plan::IDLE).await.unwrap();
        readers.spawn(async move { events.next().await });
    }

    sleep(Duration::from_secs(30)).await;
    assert_eq!(test.client_node.registry().worker_count(), 1);
    assert_eq!(test.handler.download_count(), 10);
}

#[tokio::test(start_paused = true)]
async fn an_idle_stream_stays_with_its_healthy_worker() {
    let test = FeedCluster::new(2, FeedHandler::default()).await;
    let mut events =
        test.feed.download(None, Plan { interval: Duration::from_secs(60), ..Plan::ENDLESS }).await.unwrap();

    read_ids(&mut events, 0..2).await;
    assert_eq!(test.handler.download_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_ends_none_of_1000_subscriptions() {
    const PLAN: Plan = Plan { count: 12, interval: Duration::from_secs(1), bytes: 0 };
    let test = FeedCluster::new(2, FeedHandler::default()).await;

    let mut readers = JoinSet::new();
    for _ in 0..1000 {
        let feed = test.feed.clone();
        readers.spawn(
            async move { read_ids(&mut feed.download(None, PLAN).await.unwrap(), 0..PLAN.count).await },
        );
    }
    sleep(Duration::from_millis(500)).await;

    let mut successors = Vec::new();
    for worker in &test.workers {
        let (started_at, moved_before) = (Instant::now(), test.handler.download_count());
        let drain = async { (worker.drain(GRACE).await, started_at.elapsed()) };
        let count_moved = async {
            while test.handler.download_count() == moved_before {
                sleep(Duration::from_millis(10)).await;
            }
            sleep(Duration::from_millis(100)).await;
            test.handler.download_count() - moved_before
        };

        let ((report, duration), moved_at_once) = tokio::join!(drain, count_moved);
        assert_eq!(report.calls_aborted, 0);
        assert!(duration < Duration::from_secs(5), "{duration:?}");
        assert!(moved_at_once < 150, "{moved_at_once} streams moved within 100 ms");

        successors.push(start_worker(&test.cluster, worker.label(), &test.handler).await);
        test.cluster.converged().await;
    }
    assert_eq!(readers.join_all().await.len(), 1000);
    assert!(test.handler.download_count() >= 2300, "{}", test.handler.download_count());
}

#[tokio::test(start_paused = true)]
async fn a_kill_moves_more_streams_than_the_retry_budget_has_retries() {
    const PLAN: Plan = Plan { count: 2, interval: Duration::from_secs(1), bytes: 0 };
    let test = FeedCluster::new(2, FeedHandler::default()).await;

    let mut readers = JoinSet::new();
    for _ in 0..400 {
        let feed = test.feed.clone();
        readers.spawn(
            async move { read_ids(&mut feed.download(None, PLAN).await.unwrap(), 0..PLAN.count).await },
        );
    }
    sleep(Duration::from_millis(500)).await;

    test.workers[0].kill();
    assert_eq!(readers.join_all().await.len(), 400);
}

#[tokio::test(start_paused = true)]
async fn continues_within_100_ms_in_a_drain() {
    let test = FeedCluster::new(2, FeedHandler::default()).await;
    let mut events = test.feed.download(None, Plan::ENDLESS).await.unwrap();

    let (_, gap) = tokio::join!(test.serving().drain(GRACE), read_ids(&mut events, 0..600));
    assert!(gap <= GAP_MAX, "{gap:?}");
    assert_eq!(test.handler.download_count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_pauses_for_a_whole_drain_loses_nothing() {
    let test = FeedCluster::new(2, FeedHandler::default()).await;
    let plan = Plan { count: 8, interval: Duration::ZERO, bytes: 300 << 10 };
    let mut events = test.feed.download(None, plan).await.unwrap();
    read_ids(&mut events, 0..1).await;

    assert_eq!(test.serving().drain(GRACE).await.calls_aborted, 0);

    read_ids(&mut events, 1..8).await;
    assert!(events.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_drain_lets_other_streams_finish() {
    let test = FeedCluster::new(2, FeedHandler::default()).await;
    let mut events = test.feed.follow_once(Plan { count: 1000, ..Plan::ENDLESS }).await.unwrap();

    tokio::join!(test.serving().drain(GRACE), read_ids(&mut events, 0..1000));
    assert!(events.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn the_deadline_covers_all_calls_of_the_stream() {
    let test = FeedCluster::new(2, FeedHandler::default()).await;
    let (timeout, started_at) = (Duration::from_secs(1), Instant::now());
    let feed = test.feed.with(CallOptions::new().timeout(timeout));
    let mut events = feed.download(None, Plan::ENDLESS).await.unwrap();
    read_ids(&mut events, 0..50).await;

    test.serving().kill();
    let status = read_error(events).await;
    assert_eq!(status.reason(), Reason::DeadlineExceeded, "{status}");
    assert!((timeout..timeout + GAP_MAX).contains(&started_at.elapsed()), "{:?}", started_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn the_deadline_ends_the_wait_for_a_worker() {
    let test = FeedCluster::new(1, FeedHandler::default()).await;
    let (timeout, started_at) = (Duration::from_secs(5), Instant::now());
    let events =
        test.feed.with(CallOptions::new().timeout(timeout)).download(None, Plan::ENDLESS).await.unwrap();

    test.serving().kill();
    let status = read_error(events).await;
    assert_eq!((status.reason(), status.executed()), (Reason::DeadlineExceeded, Executed::Yes), "{status}");
    assert!(started_at.elapsed() <= timeout + GAP_MAX, "{:?}", started_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_continuation_has_the_options_of_the_first_call() {
    let test = FeedCluster::new(2, FeedHandler::default()).await;
    let options =
        CallOptions::new().metadata(Metadata::new().with("tenant", "acme").unwrap()).priority(Priority::Low);
    let feed = FeedClient::new(ResilientClient::new(test.client_node.registry()).with(options));
    let mut events = feed.download(None, Plan::ENDLESS).await.unwrap();
    read_ids(&mut events, 0..1).await;

    test.serving().kill();
    read_ids(&mut events, 1..2).await;
    let second = test.handler.downloads.lock().unwrap()[1].clone();
    assert_eq!((second.metadata().get("tenant"), second.priority()), (Some("acme"), Priority::Low));
}

#[tokio::test(start_paused = true)]
async fn an_error_of_the_handler_ends_the_stream() {
    for reason in [Reason::Overloaded, Reason::StreamAborted, Reason::Panicked] {
        let failure = Some(Status::new(reason, Executed::No, "the disk is full"));
        let test = FeedCluster::new(2, FeedHandler { failure, ..FeedHandler::default() }).await;

        let status = read_error(test.feed.download(None, Plan::ENDLESS).await.unwrap()).await;
        assert_eq!((status.reason(), status.message()), (reason, "the disk is full"));
        assert_eq!(test.handler.download_count(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_of_the_method_at_a_continuation_ends_the_stream() {
    let test = FeedCluster::new(2, FeedHandler { has_lost_history: true, ..FeedHandler::default() }).await;
    let mut events = test.feed.follow(Plan::ENDLESS, None).await.unwrap();
    read_ids(&mut events, 0..1).await;

    test.serving().kill();
    let status = read_error(events).await;
    let expected =
        "Feed/follow: cannot resume the stream: the method returned an error: the event is too old";
    assert_eq!((status.reason(), status.message()), (Reason::StreamAborted, expected));
}

#[tokio::test(start_paused = true)]
async fn gives_up_after_repeated_breaks_without_progress() {
    for (reason, calls) in
        [(Reason::ConnectionLost, 3), (Reason::Draining, 20), (Reason::Unauthenticated, 20)]
    {
        let failure = Some(Status::new(reason, Executed::Yes, "gone"));
        let test = FeedCluster::new(2, FeedHandler { failure, ..FeedHandler::default() }).await;

        let status = read_error(test.feed.download(None, Plan::ENDLESS).await.unwrap()).await;
        let expected = format!(
            "Feed/download: cannot resume the stream: it broke {calls} times without a new item; last error: gone"
        );
        assert_eq!((status.reason(), status.message()), (Reason::StreamAborted, &*expected));
        assert_eq!(test.handler.download_count(), calls);
    }
}

#[tokio::test(start_paused = true)]
async fn items_and_idle_time_reset_the_attempts() {
    for plan in [Plan::ENDLESS, Plan::IDLE] {
        let test = FeedCluster::new(6, FeedHandler::default()).await;
        let events = test.feed.download(None, plan).await.unwrap();
        let reader = tokio::spawn(read_error(events));

        for _ in 0..5 {
            sleep(if plan.interval > GAP_MAX { Duration::from_secs(11) } else { GAP_MAX }).await;
            test.serving().kill();
        }
        sleep(GAP_MAX).await;
        assert!(!reader.is_finished());
        assert_eq!(test.handler.download_count(), 6);
    }
}

#[tokio::test(start_paused = true)]
async fn items_beyond_the_message_limit_are_delivered_but_not_resumed() {
    let test = FeedCluster::new(2, FeedHandler::default()).await;
    let mut events = test.feed.collect(Plan { bytes: 1 << 20, ..Plan::ENDLESS }, Vec::new()).await.unwrap();
    read_ids(&mut events, 0..17).await;

    test.serving().kill();
    let status = read_error(events).await;
    assert_eq!(status.reason(), Reason::StreamAborted);
    assert!(status.message().contains("its items have more than 16777216 bytes"), "{status}");
}

#[tokio::test(start_paused = true)]
async fn dropping_the_stream_stops_its_resumption() {
    let test = FeedCluster::new(1, FeedHandler::default()).await;
    let mut events = test.feed.download(None, Plan::IDLE).await.unwrap();
    test.serving().kill();
    assert!(tokio::time::timeout(GAP_MAX, events.next()).await.is_err());

    drop(events);
    let _restarted = start_worker(&test.cluster, "worker-0", &test.handler).await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(test.handler.download_count(), 1);
}

#[rpc_trait]
trait Live {
    #[rpc(read, resume = "after")]
    async fn follow(&self, states_position: bool, after: Option<u32>) -> rpcnet::Result<Streaming<u32>>;
}

/// Has a new item each second since this time. `None` means "from now on".
impl Live for Instant {
    async fn follow(&self, states_position: bool, after: Option<u32>) -> rpcnet::Result<Streaming<u32>> {
        let latest = self.elapsed().as_secs() as u32;
        let plan = Plan { interval: Duration::from_secs(1), ..Plan::ENDLESS };
        let items = plan.stream(after.unwrap_or(latest) + 1, |id| id);
        Ok(if states_position { items.starting_after(latest) } else { items })
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_skips_no_item_of_a_stream_from_now_on() {
    for states_position in [false, true] {
        let (cluster, epoch) = (TestCluster::new(7), Instant::now());
        let start =
            |label| cluster.node(label).serve(move |server| server.service(LiveServer::new(epoch))).start();
        let (client, first) = (cluster.node("client").start().await, start("first").await);
        cluster.converged().await;

        let live = LiveClient::new(ResilientClient::new(client.registry()));
        let expected = epoch.elapsed().as_secs() as u32 + 1;
        let mut items = live.follow(states_position, None).await.unwrap();
        let second = start("second").await;

        let read = async move {
            sleep(Duration::from_secs(5)).await;
            if states_position {
                // The continuation states a later position, and breaks before its first item.
                assert!(tokio::time::timeout(GAP_MAX, items.next()).await.is_err());
                second.kill();
            }
            let _third = start("third").await;
            assert_eq!(items.next().await.unwrap().unwrap(), expected);
        };
        tokio::join!(first.drain(GRACE), read);
    }
}
