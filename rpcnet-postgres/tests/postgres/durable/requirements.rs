//! The rights and the settings that a worker needs, and the servers on which it works.

use rpcnet_postgres::{PostgresLeases, PostgresSettings};
use tokio::task::JoinSet;

use super::*;
use crate::bouncer::Bouncer;

/// Starts a store, a durable method and the leases, and returns the first error.
async fn start_error(url: &str) -> Option<String> {
    let start = async {
        let store = PostgresStore::connect(url, patient_settings()).await?;
        let server = Server::builder().service(OrdersServer::new(Shop::without_test())).store(store);
        drop(server.bind("127.0.0.1:0").await?);

        PostgresLeases::connect(url).await?;
        Ok::<_, Box<dyn std::error::Error>>(())
    };
    start.await.err().map(|error| error.to_string())
}

fn create_all_tables(postgres: &TestPostgres) {
    for script in
        [PostgresStore::schema(), PostgresStore::durable_schema(None).unwrap(), PostgresLeases::schema_sql()]
    {
        postgres.sql(&script);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_missing_right_prevents_the_start_and_is_named() {
    let postgres = start_postgres();
    create_all_tables(&postgres);
    postgres.sql(
        "CREATE ROLE bank LOGIN; GRANT USAGE ON SCHEMA rpcnet TO bank; \
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA rpcnet TO bank; \
         REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA rpcnet FROM PUBLIC; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA rpcnet TO bank",
    );
    let url = format!("{}&user=bank", postgres.url());

    let mut rights = vec![("USAGE ON SCHEMA rpcnet".to_owned(), "USAGE on the schema rpcnet".to_owned())];
    for function in ["claim", "finish", "write_steps", "record_cancellation", "acquire_lease"] {
        let advice = "EXECUTE on all functions in the schema rpcnet";
        rights.push((format!("EXECUTE ON FUNCTION rpcnet.{function}"), advice.to_owned()));
    }
    for table in ["records", "renewals", "requests", "steps"] {
        for right in ["SELECT", "INSERT", "UPDATE", "DELETE"] {
            rights.push((format!("{right} ON rpcnet.{table}"), format!("{right} on rpcnet.{table}")));
        }
    }
    for (right, table) in [("SELECT", "versions"), ("UPDATE", "record_store"), ("INSERT", "leases")] {
        rights.push((format!("{right} ON rpcnet.{table}"), format!("{right} on rpcnet.{table}")));
    }

    for (right, advice) in rights {
        postgres.sql(&format!("REVOKE {right} FROM bank"));
        let error = start_error(&url).await.expect(&right);
        assert!(error.ends_with(&format!("lacks rights in PostgreSQL: grant {advice}")), "{error}");
        postgres.sql(&format!("GRANT {right} TO bank"));
    }

    let mut worker = Worker::start(&url).await;
    worker.open_order(ID).await;
    worker.finish_order(ID).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_start_runs_the_functions_and_leaves_no_row() {
    let postgres = start_postgres();
    assert_eq!(start_error(&postgres.url()).await, None);
    assert_eq!(postgres.sql(&format!("SELECT {ROW_COUNTS}, count(*) FROM rpcnet.renewals")), "0 0 0|0");

    for function in ["renew", "complete", "claim_request", "mark_ended", "write_and_lock"] {
        postgres.sql(&format!("ALTER FUNCTION rpcnet.{function} RENAME TO hidden"));
        assert!(start_error(&postgres.url()).await.expect(function).contains("42883"));
        postgres.sql(&format!("ALTER FUNCTION rpcnet.hidden RENAME TO {function}"));
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_encoding_that_lacks_characters_serves_keyed_calls_but_no_durable_method() {
    let postgres = start_postgres();
    let create = |encoding: &str| {
        postgres.sql(&format!("CREATE DATABASE {encoding} ENCODING '{encoding}' TEMPLATE template0"));
        format!("{}&dbname={encoding}", postgres.url())
    };

    for encoding in ["latin1", "win1252"] {
        let url = create(encoding);
        let error = start_error(&url).await.unwrap();
        assert!(error.contains(&encoding.to_uppercase()) && error.ends_with("encoding UTF8"), "{error}");

        let (mut bank, refusal) = (TestServer::start(&url).await, PayError::Failed("Łódź".to_owned()));
        bank.start_cheque(1).await.finish(Err(refusal)).await.unwrap_err();
        assert_eq!(failure(bank.repeat_cheque(1).await), "Łódź");
    }

    let mut worker = Worker::start(&create("sql_ascii")).await;
    worker.open_order(ID).await;
    worker.finish_order(ID).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_setting_with_which_results_are_unreadable_is_named() {
    let postgres = TestPostgres::spawn_with(&["bytea_output=escape"]);
    assert!(start_error(&postgres.url()).await.unwrap().contains("SET bytea_output = hex"));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn calls_work_with_the_default_settings_and_unusual_ones_of_the_server() {
    let postgres = TestPostgres::spawn_with(&[
        "standard_conforming_strings=off",
        "intervalstyle=sql_standard",
        "array_nulls=off",
    ]);
    let url = format!("{}&timeout=120s", postgres.url());

    let mut bank = TestServer::from_url(&url, &postgres).await;
    assert_eq!(bank.start_cheque(1).await.finish(Ok(1)).await.unwrap(), 1);
    let window = PostgresSettings::default().window.as_secs();
    assert_eq!(
        postgres.sql("SELECT extract(epoch FROM kept_for)::bigint FROM rpcnet.records"),
        window.to_string()
    );

    let mut worker = Worker::start(&url).await;
    worker.open_order(ID).await;
    worker.finish_order(ID).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn orders_and_operators_work_through_pgbouncer_in_transaction_mode() {
    let postgres = start_postgres();
    let bouncer = Bouncer::start(&postgres).await;

    let mut first = Worker::without_runner(bouncer.url()).await;
    let cancelled = Uuid::from_u128(8);
    for id in [ID, cancelled] {
        first.open_order(id).await;
    }
    first.requests.cancel(cancelled).await.unwrap();
    assert_eq!(first.requests.show(ID).await.unwrap().unwrap().steps.len(), 2);

    let mut second = Worker::start(bouncer.url()).await;
    let run = second.next_run().await;
    assert_eq!((run.charge(6).await, run.step("ship", 0).await), (5, Ok(0)));

    let transaction = second.store.pool().begin().await.unwrap();
    let result = second.store.complete(&run.ctx, transaction, Ok(5)).await;
    run.end(result);
    assert_eq!(first.client.place(ID, NOTE.into()).await.unwrap(), 5);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn more_callers_add_no_entries_to_pg_stat_statements() {
    let postgres = TestPostgres::spawn_with(&["shared_preload_libraries=pg_stat_statements"]);
    postgres.sql("CREATE EXTENSION pg_stat_statements");
    let (worker, bank) = (
        Worker::without_runner(&postgres.url()).await,
        PostgresStore::connect(&postgres.url(), patient_settings()).await.unwrap(),
    );
    let cheques = Server::builder().service(BankServer::new(())).store(bank).in_process().unwrap();
    postgres.sql("SELECT pg_stat_statements_reset()");

    let mut callers = JoinSet::new();
    for caller in 0..64 {
        let (orders, bank) = (
            worker.client.clone(),
            BankClient::new(cheques.clone()).with(CallOptions::new().timeout(PATIENCE)),
        );
        callers.spawn(async move {
            for round in 0..6 {
                orders.pack(Uuid::new_v4(), (caller + round) % 5, false).await.unwrap();
                bank.print_cheque(Uuid::new_v4(), 5).await.unwrap();
            }
        });
    }
    callers.join_all().await;

    let calls = "SELECT count(*) FROM pg_stat_statements WHERE query ~ 'rpcnet.(claim|finish|open_request|write_steps|respond)\\('";
    let entries: u32 = postgres.sql(calls).parse().unwrap();
    assert!((5..=6).contains(&entries), "{}", postgres.sql("SELECT query FROM pg_stat_statements"));
}

impl Bank for () {
    async fn pay(&self, _: Context, _: Uuid, cents: i64) -> Payment {
        Ok(cents)
    }

    async fn print_cheque(&self, _: Context, _: Uuid, cents: i64) -> Payment {
        Ok(cents)
    }
}
