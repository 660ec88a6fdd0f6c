//! A row that is locked, or was changed by hand, stops only its own request.

use std::time::Duration;

use rpcnet::{Code, Executed, requests::RequestFilter};
use tokio::task::JoinSet;

use super::*;

const WAITS: &str = "FROM pg_stat_activity WHERE wait_event_type = 'Lock'";

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn cancels_of_locked_requests_leave_the_connections_to_other_calls() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    let locked = Vec::from_iter((100..112).map(Uuid::from_u128));
    for &id in &locked {
        worker.open_order(id).await;
    }
    let uncommitted = begin(&postgres, "READ COMMITTED", "UPDATE rpcnet.requests SET run_at = NULL").await;

    let mut cancels = JoinSet::new();
    for &id in &locked {
        let requests = worker.requests.clone();
        cancels.spawn(async move { requests.cancel(id).await });
    }

    // The cancel of this order meets a short lock, and must not wait behind the others.
    worker.open_order(ID).await;
    let short = format!("SELECT FROM rpcnet.requests WHERE request_id = '{ID}' FOR UPDATE");
    let short = begin(&postgres, "READ COMMITTED", &short).await;
    let release = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        short.rollback().await.unwrap();
    };
    tokio::join!(worker.requests.cancel(ID), release).0.unwrap();
    assert_eq!(postgres.sql(&format!("SELECT count(*) <= 1 {WAITS}")), "t");

    for result in cancels.join_all().await {
        let error = result.unwrap_err();
        assert_eq!((error.code(), error.executed()), (Some(Code::FailedPrecondition), Executed::No));
        assert!(error.to_string().contains("another transaction has locked it"), "{error}");
    }

    uncommitted.rollback().await.unwrap();
    worker.requests.cancel(locked[0]).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_writes_of_locked_requests_leave_the_connections_to_other_calls() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    let mut runs = Vec::new();
    for number in 100..112 {
        let (run, _call) = worker.place(Uuid::from_u128(number)).await;
        run.charge(5).await;
        runs.push(run);
    }
    let _uncommitted = begin(&postgres, "READ COMMITTED", "UPDATE rpcnet.requests SET run_at = NULL").await;

    // One after the other, so that they share no transaction.
    for run in runs {
        tokio::spawn(run.fail_to_ship());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    tokio::time::timeout(PATIENCE / 2, worker.open_order(ID)).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_read_of_a_locked_table_ends_in_postgres_too() {
    let postgres = TestPostgres::spawn_with(&["track_activity_query_size=8192"]);
    Worker::without_runner(&postgres.url()).await;

    let worker = Worker::without_runner(&format!("{}&timeout=8s", postgres.url())).await;
    let _migration = begin(&postgres, "READ COMMITTED", "LOCK TABLE rpcnet.requests").await;

    let record = rpcnet::store::RecordId::from_bits(0xabcdef);
    let [waits, has_ended] =
        [1, 0].map(|count| format!("count(*) = {count} {WAITS} AND query LIKE '%abcdef%'"));

    let (found, ()) = tokio::join!(worker.durable_store().find(record, false), wait_until(&postgres, &waits));
    found.unwrap_err();
    wait_until(&postgres, &has_ended).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_locked_row_does_not_stop_the_sweep() {
    let postgres = start_postgres();
    let worker = Worker::without_runner(&postgres.url()).await;
    for number in 1..=3 {
        worker.client.pack(Uuid::from_u128(number), 2, false).await.unwrap();
    }

    let record =
        |number| format!("(SELECT id FROM rpcnet.requests WHERE request_id = '{}')", Uuid::from_u128(number));
    let _record = begin(
        &postgres,
        "READ COMMITTED",
        &format!("SELECT FROM rpcnet.records WHERE id = {} FOR UPDATE", record(1)),
    )
    .await;
    let step = format!("SELECT FROM rpcnet.steps WHERE request = {} AND number = 0 FOR UPDATE", record(2));
    let step = begin(&postgres, "READ COMMITTED", &step).await;
    update(&postgres, "UPDATE rpcnet.requests SET kept_until = kept_until - interval '2 days'");

    worker.durable_store().sweep().await.unwrap();
    assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet.requests"), "2");

    step.rollback().await.unwrap();
    worker.durable_store().sweep().await.unwrap();
    wait_until(&postgres, "(SELECT count(*) FROM rpcnet.requests) = 1 AND count(*) = 2 FROM rpcnet.steps")
        .await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn rows_that_were_changed_by_hand_stop_neither_the_runner_nor_the_list() {
    let postgres = start_postgres();
    let mut first = Worker::without_runner(&postgres.url()).await;
    let [unreadable, never, at_once] = [1, 2, 3].map(Uuid::from_u128);
    for id in [unreadable, never, at_once, ID] {
        first.open_order(id).await;
    }

    update(
        &postgres,
        &format!(
            "UPDATE rpcnet.requests SET run_at = CASE request_id WHEN '{never}' THEN 'infinity' ELSE now() END; \
             UPDATE rpcnet.requests SET run_at = '-infinity', lane = 2, method_id = 0 WHERE request_id = '{at_once}'; \
             UPDATE rpcnet.steps SET value = '\\xff' WHERE request = (SELECT id FROM rpcnet.requests WHERE request_id = '{unreadable}')"
        ),
    );
    let listed = first.requests.list(&RequestFilter::default()).await.unwrap().requests;
    assert_eq!(listed.len(), 4);

    let mut second = Worker::start(&postgres.url()).await;
    second.finish_order(ID).await;
    tokio::time::timeout(Duration::from_millis(200), second.runs.recv()).await.map(drop).unwrap_err();
}
