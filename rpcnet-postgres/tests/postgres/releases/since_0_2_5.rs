//! Tests with the records, the journals and the durable requests that `90640fc8` has written.

use rpcnet_postgres::{
    PostgresSettings,
    sqlx::{self, AssertSqlSafe, PgPool},
    test_server::TestPostgres,
};

use super::{assert_replays, connect, journals, read_fixture, requests, run_worker, steps};

const RELEASE: &str = "90640fc8";

/// Loads the dump of a namespace, whose workers have stopped.
async fn restore(namespace: &str) -> TestPostgres {
    let postgres = TestPostgres::spawn();

    // One argument of a program cannot hold a whole dump.
    let dump = read_fixture(RELEASE, &format!("{namespace}.sql"));
    let pool = PgPool::connect(&postgres.url()).await.unwrap();
    sqlx::raw_sql(AssertSqlSafe(dump)).execute(&pool).await.unwrap();

    // These statements change nothing unless the clock of this host is behind that of the generator's database.
    postgres.sql(&format!(
        "SET search_path = rpcnet_{namespace}; \
         UPDATE records SET ends_at = least(ends_at, now()) WHERE state = 'running'; \
         UPDATE renewals SET ends_at = least(ends_at, now()); \
         UPDATE record_store SET forgotten = least(forgotten, now() - interval '1 min')"
    ));
    postgres
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn records_of_90640fc8_are_replayed_also_in_a_namespace_after_a_failover() {
    let mut postgres = TestPostgres::spawn();
    postgres.sql(&read_fixture(RELEASE, "database.sql"));
    assert_replays(&postgres, "rpcnet", &postgres.url()).await;

    postgres.fail_over();
    postgres.sql(&read_fixture(RELEASE, "namespace.sql"));
    let read_versions = || postgres.sql("SELECT * FROM rpcnet_shop.versions ORDER BY 1, 2");
    let versions = read_versions();

    assert_replays(&postgres, "rpcnet_shop", &format!("{}&namespace=shop", postgres.url())).await;

    // The timeline and the name of the cluster stay, and the server adds its owner and replaces the window of the generator.
    let versions = versions.replace("\nrecords|", "\nowner orders|0\nrecords|");
    let window = PostgresSettings::default().window.as_millis();
    assert_eq!(read_versions(), versions.replace("window 3153600000000", &format!("window {window}")));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn open_orders_of_90640fc8_continue_from_their_journals() {
    let postgres = restore("journals").await;
    journals::check_retries(connect(&postgres, "journals").await).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_recorded_response_answers_one_call_of_its_step() {
    let postgres = restore("journals").await;
    journals::check_loop(connect(&postgres, "journals").await).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_step_without_a_recorded_call_runs_before_the_steps_that_have_followed_it() {
    let postgres = restore("journals").await;
    postgres.sql(
        r#"UPDATE rpcnet_journals.records SET response = decode(regexp_replace(encode(response, 'escape'),
            '("name":"price"[^[]*"calls":\[)[^]]*', '\1', 'g'), 'escape') WHERE state = 'journal'"#,
    );

    assert!(!journals::has_first_price(connect(&postgres, "journals").await).await);
}

/// The step had not finished, so its other calls of the method can come first.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_recorded_response_of_an_unfinished_step_answers_only_its_own_arguments() {
    let as_unfinished =
        r#"regexp_replace(encode(response, 'escape'), '"is_unique":true', '"is_unique":false', 'g')"#;
    let with_other_arguments = format!(
        r#"regexp_replace({as_unfinished}, '"arguments":"[^"]*"', '"arguments":"{}"', 'g')"#,
        rpcnet::prelude::Uuid::nil()
    );

    for (entry, is_recorded) in [(as_unfinished, true), (&with_other_arguments, false)] {
        let postgres = restore("journals").await;
        postgres.sql(&format!(
            "UPDATE rpcnet_journals.records SET response = decode({entry}, 'escape') WHERE state = 'journal'"
        ));

        assert_eq!(journals::has_first_price(connect(&postgres, "journals").await).await, is_recorded);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn open_orders_of_90640fc8_continue_with_the_values_of_run_step() {
    let postgres = restore("steps").await;
    steps::check_retries(connect(&postgres, "steps").await, &read_fixture(RELEASE, "steps.txt")).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn durable_requests_of_90640fc8_continue_from_each_state() {
    let postgres = restore("requests").await;
    postgres.sql("UPDATE rpcnet_requests.requests SET run_at = now() WHERE run_at > now()");

    let store = connect(&postgres, "requests").await;
    requests::check(store, &read_fixture(RELEASE, "requests.txt")).await.unwrap();
}

/// After a rollback, a worker of that release would not see the steps of a converted request, and would run them again.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_functions_of_90640fc8_leave_converted_requests_alone() {
    let postgres = restore("requests").await;
    let sql = |statements: &str| postgres.sql(&format!("SET search_path = rpcnet_requests; {statements}"));
    sql("UPDATE requests SET run_at = now() WHERE run_at > now()");

    run_worker(async || {
        let store = connect(&postgres, "requests").await;
        requests::run_due_orders(store, &read_fixture(RELEASE, "requests.txt")).await.unwrap();
    });

    // The held orders have had no run of this release, so they still belong to the earlier one.
    let open = "SELECT request_id FROM open_requests WHERE method = 'Orders/place'";
    let held = sql(&format!("{open} AND run_at IS NULL ORDER BY 1"));
    assert_eq!((held.lines().count(), sql(open).lines().count()), (4, 8));

    sql("UPDATE records SET ends_at = now() WHERE state = 'running'; TRUNCATE renewals; \
         UPDATE requests SET run_at = now() WHERE id IN (SELECT id FROM open_requests)");

    let taken = "SELECT (taken.request).request_id \
        FROM (SELECT DISTINCT method_id FROM requests WHERE method = 'Orders/place') AS methods, generate_series(0, 2) AS lane, \
        take_requests('prod', method_id, lane, 100, 1000, '1 hour', '1 day') AS taken ORDER BY 1";
    assert_eq!(sql(taken), held);

    let claimed = "SELECT q.request_id FROM open_requests q JOIN records r USING (id), record_store s, \
        claim(s.secret, r.id, r.fingerprint, r.value_fingerprint, 7, true, '1 hour', '1 day') AS claimed \
        WHERE claimed.result IN ('run', 'rerun') ORDER BY 1";
    assert_eq!(sql(claimed), held);
    assert_eq!(sql("SELECT count(*) FROM records WHERE token = 7"), "4");
}

/// Keeps the generator ready for the next release.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn durable_requests_of_this_release_continue_from_each_state() {
    let postgres = TestPostgres::spawn();
    let cards =
        run_worker(async || requests::record(&postgres, connect(&postgres, "requests").await).await.unwrap());

    postgres.sql(
        "SET search_path = rpcnet_requests; UPDATE records SET ends_at = now() WHERE state = 'running'; TRUNCATE renewals; \
         UPDATE requests SET run_at = now() WHERE run_at > now()",
    );
    requests::check(connect(&postgres, "requests").await, &cards).await.unwrap();
}
