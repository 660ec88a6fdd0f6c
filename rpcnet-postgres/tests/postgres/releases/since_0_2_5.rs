//! Tests with the records, the journals and the durable requests that `90640fc8` has written.

#[path = "../../../fixtures/requests.rs"]
#[expect(dead_code, reason = "the generator uses the rest")]
mod requests;
#[path = "../../../../rpcnet/fixtures/steps.rs"]
#[expect(dead_code, reason = "the generator uses the rest")]
mod steps;

use rpcnet_postgres::{
    PostgresSettings,
    sqlx::{self, AssertSqlSafe, PgPool},
    test_server::TestPostgres,
};

use super::{assert_replays, connect, journals, read_fixture};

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
