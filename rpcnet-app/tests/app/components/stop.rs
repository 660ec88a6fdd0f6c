//! Components that call each other while their worker shuts down.

use std::future::pending;

use rpcnet::StreamSender;
use tokio::time::Instant;

use super::*;

/// Appends `count` entries when it stops, with a pause before each one.
fn flusher(app: App, count: u32, pause: Duration) -> App {
    let archive = ArchiveClient::new(app.client());

    app.service(InventoryServer::new(Stock(1))).job(move |stop| async move {
        stop.await;
        for number in 0..count {
            sleep(pause).await;
            archive.append(Uuid::from_u128(u128::from(number) + 1), number.to_string()).await?;
        }
        Ok(())
    })
}

async fn bind() -> App {
    TestNetwork::new().app(1, &[]).bind().await.unwrap()
}

/// Returns a worker with the component `archive`, and another one before or after it.
async fn with_archive(app: App, is_first: bool, other: impl FnOnce(App) -> App) -> (App, Log) {
    let log = Log::default();
    let archive = |app| archive(app, Arc::clone(&log));

    let app = if is_first {
        add(add(app, "archive", archive).await.unwrap(), "other", other).await
    } else {
        add(add(app, "other", other).await.unwrap(), "archive", archive).await
    };
    (app.unwrap(), log)
}

#[tokio::test(start_paused = true)]
async fn a_job_flushes_to_another_component_whose_job_stops_later() {
    for is_first in [true, false] {
        let (app, log) = with_archive(bind().await, is_first, |app| flusher(app, 3, 3 * SECOND)).await;

        app.run_until(sleep(SECOND)).await.unwrap();
        assert_eq!(*log.lock(), ["0", "1", "2"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_flushes_without_gossip() {
    let vars = [("RPCNET_SEEDS", ""), ("RPCNET_WORKERS", "10.0.0.1:7001")];
    let app = TestNetwork::new().app(1, &vars).bind().await.unwrap();
    let (app, log) = with_archive(app, true, |app| flusher(app, 1, Duration::ZERO)).await;

    app.run_until(sleep(SECOND)).await.unwrap();
    assert_eq!(*log.lock(), ["0"]);
}

#[tokio::test(start_paused = true)]
async fn a_job_flushes_if_the_worker_stops_before_it_is_ready() {
    let (app, log) = with_archive(bind().await, true, |app| flusher(app, 1, Duration::ZERO)).await;
    let stuck = |app: App| app.ready_when("model", || ready(Err("still loading")));

    add(app, "model", stuck).await.unwrap().run_until(sleep(SECOND)).await.unwrap();
    assert_eq!(*log.lock(), ["0"]);
}

#[rpc_trait]
trait Reports {
    #[rpc(timeout = "1h")]
    async fn build(&self, time: Duration) -> rpcnet::Result<()>;
}

struct SlowReports;

impl Reports for SlowReports {
    async fn build(&self, time: Duration) -> rpcnet::Result<()> {
        sleep(time).await;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_flushes_after_a_drain_that_has_aborted_a_call() {
    let (app, log) = with_archive(bind().await, true, |app| flusher(app, 1, Duration::ZERO)).await;
    let reports = ReportsClient::new(app.client());

    let stop = async {
        sleep(SECOND).await;
        tokio::spawn(async move { reports.build(600 * SECOND).await });
        sleep(SECOND).await;
    };
    let report = app.service(ReportsServer::new(SlowReports)).run_until(stop).await.unwrap();
    assert_eq!((report.calls_aborted, log.lock().len()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn jobs_call_another_component_until_they_stop_and_do_not_delay_the_drain() {
    let poller = |app: App, delay| {
        let reports = ReportsClient::new(app.client());
        app.job(move |mut stop| async move {
            sleep(delay).await;
            loop {
                reports.build(SECOND / 5).await?;
                tokio::select! {
                    biased;
                    () = &mut stop => return Ok(()),
                    () = ready(()) => {}
                }
            }
        })
    };
    let app = add(bind().await, "poller", |app| poller(poller(app, SECOND / 10), SECOND / 5)).await.unwrap();
    let app = add(app, "reports", |app| app.service(ReportsServer::new(SlowReports))).await.unwrap();

    let started_at = Instant::now();
    let report = app.run_until(sleep(SECOND)).await.unwrap();
    assert_eq!((report.calls_aborted, started_at.elapsed().as_secs()), (0, 3));
}

#[tokio::test(start_paused = true)]
async fn a_call_to_a_component_whose_jobs_have_stopped_fails_with_the_fix() {
    let log = Log::default();
    let app = add(bind().await, "search", |app| flusher(app, 1, Duration::ZERO)).await.unwrap();

    let also_calls = |app: App| {
        drop(app.client());
        archive(app, Arc::clone(&log))
    };
    let error = add(app, "archive", also_calls).await.unwrap().run_until(sleep(SECOND)).await.unwrap_err();
    assert_contains(error, &["Archive/append", "has stopped", "add it before"]);
}

#[tokio::test(start_paused = true)]
async fn slow_jobs_of_several_components_end_in_time() {
    let slow = |app: App| {
        drop(app.client());
        app.job(|stop| async move {
            stop.await;
            sleep(15 * SECOND).await;
            Ok(())
        })
    };
    let app = add(bind().await, "a", |app| slow(app.service(InventoryServer::new(Stock(1))))).await.unwrap();
    let app = add(app, "b", |app| slow(app.service(ReportsServer::new(SlowReports)))).await.unwrap();

    app.run_until(sleep(SECOND)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_job_that_waits_for_the_end_of_its_service_ends() {
    let (writer, mut entries) = mpsc::unbounded_channel();
    let wire = |app: App| {
        drop(app.client());
        app.service(ArchiveServer::new(ArchiveService(writer))).job(|_| async move {
            while entries.recv().await.is_some() {}
            Ok(())
        })
    };
    let app = add(bind().await, "archive", wire).await.unwrap();
    let app = add(app, "reports", |app| app.service(ReportsServer::new(SlowReports))).await.unwrap();

    app.run_until(sleep(SECOND)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_job_that_ignores_the_stop_does_not_keep_that_of_another_component_from_finishing() {
    let stuck = |app: App| flusher(app, 1, Duration::ZERO).job(|_| pending());
    let (app, log) = with_archive(bind().await, true, stuck).await;

    assert_contains(app.run_until(sleep(SECOND)).await.unwrap_err(), &["did not end in time"]);
    assert_eq!(*log.lock(), ["0"]);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_the_program_takes_afterwards_does_not_change_the_order() {
    let (app, log) = with_archive(bind().await, false, |app| flusher(app, 1, Duration::ZERO)).await;
    drop(app.client());

    app.run_until(sleep(SECOND)).await.unwrap();
    assert_eq!(*log.lock(), ["0"]);
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_caller_does_not_take_the_time_of_other_jobs() {
    let slow = |app: App| {
        app.job(|stop| async move {
            stop.await;
            sleep(7 * SECOND).await;
            Ok(())
        })
    };
    let app = TestNetwork::new().app(1, &[("RPCNET_DRAIN_SECONDS", "5")]).bind().await.unwrap();
    let app = add(app, "reports", |app| slow(app.service(ReportsServer::new(SlowReports)))).await.unwrap();
    let app = add(app, "front", |app| {
        drop(app.client());
        slow(app)
    });

    app.await.unwrap().run_until(sleep(SECOND)).await.unwrap();
}

async fn replica(settings: AppBuilder, log: Log) -> rpcnet::Result<App> {
    let app = add(settings.bind().await?, "archive", |app| archive(app, log)).await?;
    add(app, "search", |app| flusher(app, 1, Duration::ZERO)).await
}

#[tokio::test(start_paused = true)]
async fn replicas_that_stop_together_flush_to_their_own_components() {
    let (cluster, log) = (test_cluster(), Log::default());
    let first = cluster.app("shop-1").start(|settings| replica(settings, Arc::clone(&log))).await.unwrap();
    let second = cluster.app("shop-2").start(|settings| replica(settings, Arc::clone(&log))).await.unwrap();
    cluster.converged().await;

    let (first, second) = tokio::join!(first.drain(), second.drain());
    assert_eq!([first.unwrap().calls_aborted, second.unwrap().calls_aborted], [0, 0]);
    assert_eq!(*log.lock(), ["0", "0"]);
}

#[tokio::test(start_paused = true)]
async fn listed_replicas_that_stop_together_lose_no_flush() {
    for gap_millis in 0..12 {
        let (network, log) = (TestNetwork::new(), Log::default());
        let vars = [("RPCNET_SEEDS", ""), ("RPCNET_WORKERS", "10.0.0.1:7001,10.0.0.2:7001")];
        let first = replica(network.app(1, &vars), Arc::clone(&log)).await.unwrap();
        let second = replica(network.app(2, &vars), Arc::clone(&log)).await.unwrap();

        // It connects the first one to the second one.
        let archive = ArchiveClient::new(first.client());
        let stop_first = async move {
            sleep(SECOND).await;
            for id in 100..110 {
                archive.append(Uuid::from_u128(id), "early".into()).await.unwrap();
            }
        };
        let (stopping, stopped) = tokio::sync::oneshot::channel();
        let (first, second) = tokio::join!(
            first.run_until(async move {
                stop_first.await;
                stopping.send(()).unwrap();
            }),
            second.run_until(async move {
                stopped.await.unwrap();
                sleep(Duration::from_millis(gap_millis)).await;
            }),
        );

        assert_eq!([first.unwrap().calls_aborted, second.unwrap().calls_aborted], [0, 0], "{gap_millis}");
        assert!(log.lock().contains(&"0".to_owned()), "{gap_millis}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_keyed_flush_fails_while_a_draining_replica_can_have_its_record() {
    let (cluster, log) = (test_cluster(), Log::default());
    let first = cluster.app("shop-1").start(|settings| replica(settings, Arc::clone(&log))).await.unwrap();

    let second_log = Arc::clone(&log);
    let second = cluster.app("shop-2").start(async move |settings: AppBuilder| {
        let app = settings.bind().await?.service(ReportsServer::new(SlowReports));
        add(app, "archive", |app| archive(app, second_log)).await
    });
    let second = second.await.unwrap();
    cluster.converged().await;

    let reports = ReportsClient::new(second.client());
    tokio::spawn(async move { reports.build(15 * SECOND).await });
    let stop_first = async {
        sleep(SECOND).await;
        second.pause();
        let result = first.drain().await;
        second.resume();
        result
    };
    let (stopped, _) = tokio::join!(stop_first, second.drain());

    assert_contains(stopped.unwrap_err(), &["another worker is draining"]);
    assert_eq!(*log.lock(), [""; 0]);
}

/// Reads the stock of another component after a pause.
struct SlowArchive(ArchiveService, InventoryClient<rpcnet::AnyChannel>);

impl Archive for SlowArchive {
    async fn append(&self, request_id: Uuid, entry: String) -> rpcnet::Result<()> {
        sleep(SECOND + SECOND / 2).await;
        self.1.count().await?;
        self.0.append(request_id, entry).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_call_ends_before_the_jobs_of_its_component_stop_in_a_worker_that_is_not_ready() {
    let (log, (writer, mut entries)) = (Log::default(), mpsc::unbounded_channel());
    let written = Arc::clone(&log);
    let archive = |app: App| {
        let slow = SlowArchive(ArchiveService(writer), InventoryClient::new(app.channel()));
        let app = app.service(InventoryServer::new(Stock(1)));
        app.service(ArchiveServer::new(slow)).job(|stop| async move {
            stop.await;
            written.lock().extend(entries.try_recv());
            Ok(())
        })
    };
    let import = |app: App| {
        let archive = ArchiveClient::new(app.client());
        app.task(async move { archive.append(Uuid::from_u128(1), "late".into()).await.unwrap() })
    };

    let app = add(add(bind().await, "archive", archive).await.unwrap(), "import", import).await.unwrap();
    let app = add(app, "model", |app| load_for(app, 2 * SECOND)).await.unwrap();
    app.run_until(sleep(SECOND)).await.unwrap();
    assert_eq!(*log.lock(), ["late"]);
}

#[rpc_trait]
trait Changes {
    #[rpc(read, resume = "after")]
    async fn follow(&self, after: Option<u64>) -> rpcnet::Result<Streaming<u64>>;
}

/// Passes each stream to a task of its component.
struct Subscriptions(mpsc::UnboundedSender<(StreamSender<u64>, u64)>);

impl Changes for Subscriptions {
    async fn follow(&self, after: Option<u64>) -> rpcnet::Result<Streaming<u64>> {
        let (sender, changes) = Streaming::channel(1);
        self.0.send((sender, after.map_or(0, |after| after + 1))).map_err(|_| "the task has ended")?;
        Ok(changes)
    }
}

fn changes(app: App) -> App {
    let (subscriptions, mut opened) = mpsc::unbounded_channel();

    app.service(ChangesServer::new(Subscriptions(subscriptions))).task(async move {
        let mut feeds = tokio::task::JoinSet::new();
        while let Some((sender, mut number)) = opened.recv().await {
            feeds.spawn(async move {
                while sender.send(number).await.is_ok() {
                    number += 1;
                    sleep(SECOND).await;
                }
            });
        }
    })
}

#[tokio::test(start_paused = true)]
async fn a_job_follows_a_stream_of_another_component_until_it_stops() {
    for opens_after in [Duration::ZERO, 7 * SECOND] {
        let follower = |app: App| {
            let changes = ChangesClient::new(app.client());
            load_for(app, 5 * SECOND).job(move |mut stop| async move {
                sleep(opens_after).await;
                let mut changes = changes.follow(None).await?;
                for number in 0.. {
                    tokio::select! {
                        biased;
                        change = changes.next() => assert_eq!(change.ok_or("the stream has ended")??, number),
                        () = &mut stop => break,
                    }
                }
                Ok(())
            })
        };
        let app = add(bind().await, "search", follower).await.unwrap();
        let app = add(app, "catalog", changes).await.unwrap();

        assert_eq!(app.run_until(sleep(10 * SECOND)).await.unwrap().calls_aborted, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_followed_stream_does_not_keep_the_tasks_of_other_components() {
    let follower = |app: App| {
        let changes = ChangesClient::new(app.client());
        app.job(move |stop| async move {
            let _changes = changes.follow(None).await?;
            stop.await;
            Ok(())
        })
    };
    let consumer = |app: App| {
        drop(app.client());
        let (running, mut ended) = mpsc::channel::<()>(1);

        let app = app.task(async move { running.closed().await });
        app.job(move |stop| async move {
            stop.await;
            assert_eq!(ended.try_recv(), Err(mpsc::error::TryRecvError::Disconnected));
            Ok(())
        })
    };

    let app = add(add(bind().await, "search", follower).await.unwrap(), "orders", consumer).await.unwrap();
    let app = add(app, "catalog", |app| load_for(changes(app), SECOND)).await.unwrap();
    app.run_until(sleep(10 * SECOND)).await.unwrap();
}
