//! The creation and the upgrade of the tables. The files in `fixtures/requests-1` never change.

use super::*;

const SCHEMA_1: &str = include_str!("../../../fixtures/requests-1/schema.sql");
const ROWS_1: &str = include_str!("../../../fixtures/requests-1/rows.sql");

/// Starts a database without the table `steps`, in which an order is open.
fn start_with_version_1() -> TestPostgres {
    let postgres = start_postgres();
    for statements in [&PostgresStore::schema(), SCHEMA_1, ROWS_1] {
        postgres.sql(statements);
    }
    make_due(&postgres);
    postgres
}

#[test]
fn the_schema_starts_with_the_statements_of_version_1() {
    let steps = SCHEMA_1.strip_suffix("END $rpcnet$;\n").unwrap();
    assert!(PostgresStore::durable_schema(None).unwrap().starts_with(steps));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_open_request_of_version_1_continues() {
    let postgres = start_with_version_1();
    Worker::start(&postgres.url()).await.finish_order(ID).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_upgrade_waits_for_a_transaction_on_requests_and_lets_other_statements_pass() {
    let postgres = start_with_version_1();
    let holder = begin(&postgres, "READ COMMITTED", "SELECT FROM rpcnet.requests").await;

    let use_table = async {
        wait_until(&postgres, "count(*) > 0 FROM pg_locks WHERE NOT granted").await;
        update(&postgres, "SET LOCAL lock_timeout = '30s'; UPDATE rpcnet.requests SET failures = 2");

        assert_eq!(postgres.sql("SELECT to_regclass('rpcnet.steps') IS NULL"), "t");
        holder.rollback().await.unwrap();
    };
    let url = postgres.url();
    let (mut worker, ()) = tokio::join!(Worker::start(&url), use_table);

    worker.finish_order(ID).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_user_that_cannot_create_tables_needs_the_durable_schema_and_its_rights_only_for_a_durable_method()
{
    let postgres = start_postgres();
    let grant = |tables| format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {tables} TO bank");
    postgres.sql(&format!(
        "CREATE ROLE bank LOGIN; {} GRANT USAGE ON SCHEMA rpcnet TO bank; {}",
        PostgresStore::schema(),
        grant("ALL TABLES IN SCHEMA rpcnet")
    ));
    let url = format!("{}&user=bank", postgres.url());

    let mut bank = TestServer::start(&url).await;
    assert_eq!(bank.start_cheque(1).await.finish(Ok(1)).await.unwrap(), 1);

    let create = PostgresStore::durable_schema(None).unwrap() + &grant("rpcnet.requests");
    for (advice, fix) in [
        ("`PostgresStore::durable_schema`, and grant the rights", create),
        ("grant SELECT, INSERT, UPDATE, DELETE on rpcnet.steps", grant("rpcnet.steps")),
    ] {
        let server =
            Server::builder().service(OrdersServer::new(Shop::without_test())).store(bank.store.clone());
        let error = server.bind("127.0.0.1:0").await.unwrap_err().to_string();
        assert!(error.contains(advice), "{error}");

        postgres.sql(&fix);
    }

    let mut worker = Worker::start(&url).await;
    worker.open_order(ID).await;
    worker.finish_order(ID).await;

    let_days_pass(&postgres, 2.0);
    wait_until(&postgres, &format!("{ROW_COUNTS} = '0 0 0'")).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_functions_of_earlier_workers_take_only_a_request_with_a_journal() {
    let postgres = start_with_version_1();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    worker.open_order(Uuid::from_u128(8)).await;
    make_due(&postgres);

    let take = "SELECT (t.request).request_id FROM (SELECT DISTINCT method_id, lane FROM rpcnet.requests) q, \
        rpcnet.take_requests('prod', method_id, lane, 16, 500, '1h', '1 day') t";
    assert_eq!(postgres.sql(take), ID.to_string());

    let claim = "SELECT result FROM rpcnet.record_store s, rpcnet.requests q JOIN rpcnet.records r USING (id), \
        rpcnet.claim(s.secret, r.id, r.fingerprint, r.value_fingerprint, 1, true, '1h', '1h') ORDER BY request_id";
    assert_eq!(postgres.sql(claim), "rerun\noutcome_unknown");
}
