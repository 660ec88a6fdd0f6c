//! The time for which requests, their steps and their records stay.

use super::*;

/// Checks that the only request, which has two steps, stays for a day from now, and that the workers remove it then.
async fn assert_kept_for_a_day(postgres: &TestPostgres) {
    let_days_pass(postgres, 0.9);
    expire_now(postgres);
    assert_eq!(postgres.sql(&format!("SELECT {ROW_COUNTS}")), "1 1 2");

    let_days_pass(postgres, 0.2);
    wait_until(postgres, &format!("{ROW_COUNTS} = '0 0 0'")).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_open_request_is_listed_and_does_not_expire_and_its_result_lasts_a_day() {
    let postgres = start_postgres();
    Worker::without_runner(&postgres.url()).await.open_order(ID).await;

    let listed =
        "SELECT cluster, method, request_id, caller, failures, step, error FROM rpcnet.open_requests";
    assert_eq!(postgres.sql(listed), format!("prod|Orders/place|{ID}|shop '); --|1|ship|down"));

    let_days_pass(&postgres, 400.0);
    expire_now(&postgres);
    Worker::start(&postgres.url()).await.finish_order(ID).await;

    assert_eq!(postgres.sql(listed), "");
    assert_kept_for_a_day(&postgres).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_cancelled_request_lasts_a_day_and_does_not_run_when_it_is_made_due() {
    let postgres = start_postgres();
    let mut first = Worker::without_runner(&postgres.url()).await;
    first.open_order(ID).await;
    first.requests.cancel(ID).await.unwrap();

    make_due(&postgres);
    let second = Worker::start(&postgres.url()).await;
    wait_until(&postgres, "run_at IS NULL FROM rpcnet.requests").await;
    assert_eq!(reason(second.client.place(ID, NOTE.into()).await), Reason::RequestCancelled);

    assert_kept_for_a_day(&postgres).await;
    assert!(second.runs.is_empty());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_longer_window_keeps_a_finished_request_longer() {
    let postgres = start_postgres();
    let worker = Worker::start(&format!("{}&window=72h", postgres.url())).await;
    worker.client.pack(ID, 2, false).await.unwrap();

    let_days_pass(&postgres, 2.0);
    assert_kept_for_a_day(&postgres).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_restore_counts_as_a_loss_for_the_journal_of_an_earlier_release_and_an_expiry_does_not() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    worker.open_order(ID).await;
    let record = worker.first_record().await;

    update(
        &postgres,
        "UPDATE rpcnet.record_store SET forgotten = now() - interval '2h'; \
         UPDATE rpcnet.requests SET steps_in = 'adopted', opened_at = now() - interval '1h'",
    );
    for is_restored in [false, true] {
        update(
            &postgres,
            "INSERT INTO rpcnet.records SELECT id, id, id, 0, 0, now(), now(), '0', false, 'unknown', NULL FROM gen_random_uuid() id",
        );
        wait_until(&postgres, "count(*) = 1 FROM rpcnet.records").await;

        assert_eq!(worker.durable_store().read_journal(record).await.unwrap().may_lack_entries, is_restored);
        worker.store.mark_restored().await.unwrap();
    }
}

/// Adds requests of release 0.2.5 whose records have this state.
fn add_earlier_requests(postgres: &TestPostgres, count: u32, state: &str, arguments: &str) {
    postgres.sql(&format!(
        "WITH pinned AS (INSERT INTO rpcnet.records SELECT gen_random_uuid(), gen_random_uuid(), gen_random_uuid(), 1, 1, now(), \
             clock_timestamp() + '999 years', '1h', false, '{state}', '' FROM generate_series(1, {count}) RETURNING id) \
         INSERT INTO rpcnet.requests (id, cluster, method, request_id, arguments, opened_at, run_at, method_id) \
             SELECT id, 'prod', 'Removed/method', id, {arguments}, now(), now(), 1 FROM pinned"
    ));
}

fn start_with_schema() -> TestPostgres {
    let postgres = start_postgres();
    postgres.sql(&format!("{} {}", PostgresStore::schema(), PostgresStore::durable_schema(None).unwrap()));
    postgres
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_sweep_finds_an_ended_request_of_release_0_2_5_behind_many_open_ones() {
    let postgres = start_with_schema();
    add_earlier_requests(&postgres, 1200, "unknown", "'{}'");
    add_earlier_requests(&postgres, 1, "responded", "'{}'");

    let _worker = Worker::start(&postgres.url()).await;
    wait_until(&postgres, "count(*) = 1200 FROM rpcnet.requests").await;
    assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet.open_requests"), "1200");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn one_sweep_of_release_0_2_5_copies_at_most_4_mib_of_arguments_and_the_rest_is_not_due() {
    let postgres = start_with_schema();
    add_earlier_requests(&postgres, 14, "responded", "repeat('f', 1 << 20)");

    postgres.sql("SELECT FROM rpcnet.take_requests('prod', 1, 0, 16, 500, '1h', '1 day')");
    assert_eq!(postgres.sql("SELECT count(*), bool_and(run_at > now()) FROM rpcnet.requests"), "10|t");

    for expected in ["4", "4", "2", "0"] {
        assert_eq!(postgres.sql("SELECT unpinned FROM rpcnet.sweep_pins(0, 500, '1 day')"), expected);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_request_from_before_the_attribute_is_held_only_if_its_first_attempt_precedes_a_loss() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    let other_id = Uuid::from_u128(8);

    let before_loss = Instant::now();
    worker.open_order(ID).await;
    worker.open_order(other_id).await;

    // The database has lost both journals, and a method without `durable` has claimed the requests again since then.
    postgres.sql("SELECT rpcnet.mark_restored()");
    update(
        &postgres,
        "DELETE FROM rpcnet.steps; DELETE FROM rpcnet.requests; \
         UPDATE rpcnet.records SET fence = rpcnet.new_fence(0), check_at = now() + '1 day'",
    );

    let old_retry = worker.client.with(CallOptions::new().first_sent_at(before_loss));
    let error = tokio::select! {
        result = old_retry.place(ID, NOTE.into()) => result.unwrap_err(),
        _ = worker.next_run() => panic!("the handler has run"),
    };
    assert!(error.to_string().contains("waits for an operator"), "{error}");

    // The first client would mark its retry.
    let (run, call) = Worker::without_runner(&postgres.url()).await.place(other_id).await;
    run.end(Ok(5));
    assert_eq!(call.await.unwrap().unwrap(), 5);
}
