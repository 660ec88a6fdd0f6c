//! The store in `RPCNET_STORE`, and its settings.

use rpcnet::{
    CacheLimits, Reason,
    prelude::*,
    store::{RecordStore, RedbStore},
};
use rpcnet_postgres::test_server::TestPostgres;

use crate::support::*;

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_worker_does_not_start_with_a_standby() {
    let postgres = TestPostgres::spawn();
    postgres.sql(&rpcnet_postgres::PostgresStore::schema());
    let standby = postgres.start_standby();

    let error = app(&[("RPCNET_STORE", &format!("{}&timeout=60s", standby.url()))]).bind().await.unwrap_err();
    assert_contains(error, &["RPCNET_STORE", "connect to the primary"]);
}

#[tokio::test]
async fn the_url_sets_the_limits_of_records_in_memory_and_on_disk() {
    let folder = tempfile::tempdir().unwrap();

    for store in ["memory".to_owned(), format!("redb:{}", folder.path().join("records").display())] {
        let misspelled = app(&[("RPCNET_STORE", &format!("{store}?entries_max=1&windw=1h"))]);
        assert_contains(
            misspelled.bind().await.unwrap_err(),
            &["parameter 2 of the URL is unknown", "window"],
        );

        let worker = app(&[("RPCNET_STORE", &format!("{store}?entries_max=1"))]).bind().await.unwrap();
        let worker = RunningApp::start(worker.service(InventoryServer::new(Stock(1)))).await;
        let client = InventoryClient::connect(&worker.rpc).await.unwrap();
        client.reserve(Uuid::new_v4()).await.unwrap();
        assert_eq!(client.reserve(Uuid::new_v4()).await.unwrap_err().reason(), Some(Reason::Overloaded));
    }
    assert!(folder.path().join("records").exists());

    let error = app(&[("RPCNET_STORE", "memory?window=0")]).bind().await.unwrap_err();
    assert_contains(error, &["`window`", "above 0"]);
}

#[test]
fn a_file_needs_a_stated_window() {
    let folder = tempfile::tempdir().unwrap();
    let stated = CacheLimits::with_window(CacheLimits::default().window);

    for (limits, expected) in [(CacheLimits::default(), Some("window=DURATION")), (stated, None)] {
        let store = RedbStore::open(folder.path().join("records"), limits).unwrap();
        assert_eq!(store.missing_settings().first().map(|setting| &*setting.line), expected);
    }
}
