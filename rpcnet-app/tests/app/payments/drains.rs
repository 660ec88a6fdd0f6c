//! A drain that lasts until the records in memory have expired.

use tokio::task::JoinSet;

use super::*;

fn replaying(app: TestAppBuilder, drain_seconds: u32) -> TestAppBuilder {
    app.var("RPCNET_STORE", "memory?window=40s")
        .var("RPCNET_REPLAY_UNTIL_EXPIRY", true)
        .var("RPCNET_DRAIN_SECONDS", drain_seconds)
}

#[tokio::test(start_paused = true)]
async fn a_rolling_deployment_runs_no_redelivered_message_twice() {
    let (cluster, bank) = (new_cluster(), Bank::default());
    let mut old = Vec::new();
    for number in 0..3 {
        old.push(bank.start(replaying(cluster.app(&format!("old-{number}")), 60)).await);
    }
    cluster.converged().await;
    let consumers = [caller(&cluster, "first").await, caller(&cluster, "second").await];

    let mut tasks = JoinSet::new();
    for number in 0..350 {
        let [first, second] = consumers.clone();
        tasks.spawn(async move {
            sleep(number * SECOND / 5).await;
            first.charge(id(number), 0).await.unwrap();
            sleep(30 * SECOND).await;
            second.charge(id(number), 0).await.unwrap();
        });
    }
    for (number, worker) in old.into_iter().enumerate() {
        sleep(15 * SECOND).await;
        bank.start(replaying(cluster.app(&format!("new-{number}")), 60)).await;
        tasks.spawn(async move { assert_eq!(worker.drain().await.unwrap().calls_aborted, 0) });
    }

    tasks.join_all().await;
    assert_eq!(bank.charge_count(), 350);
}

#[tokio::test(start_paused = true)]
async fn a_new_caller_gets_a_replay_late_in_the_default_window() {
    let (cluster, bank) = (new_cluster(), Bank::default());
    let old = bank.start(replaying(cluster.app("old"), 320).var("RPCNET_STORE", "memory")).await;
    caller(&cluster, "first").await.charge(id(1), 0).await.unwrap();

    bank.start(cluster.app("new")).await;
    tokio::spawn(async move { old.drain().await });
    sleep(290 * SECOND).await;

    caller(&cluster, "second").await.charge(id(1), 0).await.unwrap();
    assert_eq!(bank.charge_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_drain_ends_with_the_last_record_or_with_its_time() {
    for (calls, drain_seconds, expected) in [(0, 60, 2..5), (1, 60, 29..31), (1, 20, 21..23)] {
        let (warnings, cluster) = (Warnings::capture(), new_cluster());
        let worker = Bank::default().start(replaying(cluster.app("bank"), drain_seconds)).await;
        for number in 0..calls {
            caller(&cluster, "shop").await.charge(id(number), 0).await.unwrap();
        }
        sleep(10 * SECOND).await;

        let started_at = Instant::now();
        worker.drain().await.unwrap();
        assert!(expected.contains(&started_at.elapsed().as_secs()), "{:?}", started_at.elapsed());
        assert_eq!(warnings.text().contains("RPCNET_DRAIN_SECONDS"), drain_seconds == 20);
    }
}
