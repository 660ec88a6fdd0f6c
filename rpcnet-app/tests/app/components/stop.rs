//! Components that call each other while their worker shuts down.

use std::future::pending;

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

#[rpc_trait]
trait Changes {
    #[rpc(read, resume = "after")]
    async fn follow(&self, after: Option<u64>) -> rpcnet::Result<Streaming<u64>>;
}

struct EachSecond;

impl Changes for EachSecond {
    async fn follow(&self, after: Option<u64>) -> rpcnet::Result<Streaming<u64>> {
        let (sender, changes) = Streaming::channel(1);
        tokio::spawn(async move {
            let mut number = after.map_or(0, |after| after + 1);
            while sender.send(number).await.is_ok() {
                number += 1;
                sleep(SECOND).await;
            }
        });
        Ok(changes)
    }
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
        let app = add(app, "catalog", |app| app.service(ChangesServer::new(EachSecond))).await.unwrap();

        assert_eq!(app.run_until(sleep(10 * SECOND)).await.unwrap().calls_aborted, 0);
    }
}
