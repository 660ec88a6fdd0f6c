//! The stored format. The files in `fixtures/records-1` never change: a new version of the schema is a further step.

use rpcnet::{CallError, Reason};
use rpcnet_postgres::PostgresStore;

use crate::bank::*;

const SCHEMA_1: &str = include_str!("../../fixtures/records-1/schema.sql");
const ROWS_1: &str = include_str!("../../fixtures/records-1/rows.sql");

/// Selects the columns that do not depend on the time. `releases` compares the value fingerprints, of which 0.2.5 has another form.
const STABLE_COLUMNS: &str =
    "SELECT id, fingerprint, is_rerun, state, response FROM rpcnet.records ORDER BY id";

#[test]
fn the_schema_starts_with_the_statements_of_version_1() {
    let steps = SCHEMA_1.strip_suffix("END $rpcnet$;\n").unwrap();
    assert!(PostgresStore::schema().starts_with(steps));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn records_of_version_1_are_read_and_written() {
    let postgres = start_postgres();
    postgres.sql(SCHEMA_1);
    postgres.sql(ROWS_1);
    let mut server = TestServer::start(&postgres.url()).await;

    assert_eq!(server.repeat_payment(1).await.unwrap(), 7);
    assert!(matches!(server.repeat_payment(2).await, Err(CallError::App(PayError::Declined))));
    assert_eq!(reason(server.repeat_cheque(3).await), Reason::OutcomeUnknown);

    let rows = postgres.sql(STABLE_COLUMNS);
    postgres.sql("DELETE FROM rpcnet.records");

    let call = server.start_payment(1).await;
    server.pay(call, 7).await.unwrap();
    server.start_payment(2).await.finish(Err(PayError::Declined)).await.unwrap_err();
    let _running = server.start_cheque(3).await;
    assert_eq!(postgres.sql(STABLE_COLUMNS), rows);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_newer_schema_is_refused() {
    let postgres = start_postgres();
    postgres.sql(SCHEMA_1);
    postgres.sql("INSERT INTO rpcnet.versions VALUES ('records', 99)");

    let error = PostgresStore::connect(&postgres.url(), patient_settings()).await.unwrap_err().to_string();
    assert!(error.contains("schema version 99") && error.contains("upgrade RpcNet"), "{error}");
}
