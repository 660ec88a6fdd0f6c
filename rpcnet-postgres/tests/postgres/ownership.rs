//! The owner of a namespace.

use rpcnet::workspace::Ownership;
use rpcnet_postgres::{PostgresLeases, PostgresStore, test_server::TestPostgres};
use tokio::task::JoinSet;

use crate::bank::*;

async fn open(postgres: &TestPostgres, parameters: &str) -> PostgresStore {
    PostgresStore::connect(&format!("{}{parameters}", postgres.url()), patient_settings()).await.unwrap()
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_first_cluster_owns_a_namespace_with_the_rights_of_the_book() {
    let mut postgres = start_postgres();
    postgres.sql(&PostgresStore::schema());
    postgres.sql(
        "CREATE ROLE bank LOGIN; GRANT USAGE ON SCHEMA rpcnet TO bank; \
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA rpcnet TO bank",
    );

    let store = open(&postgres, "&user=bank").await;
    assert_eq!(store.owner().await.unwrap(), None);
    assert_eq!(store.claim_owner("Ann's shop").await.unwrap(), "Ann's shop");
    assert_eq!(open(&postgres, "&namespace=staging").await.claim_owner("staging").await.unwrap(), "staging");

    postgres.fail_over();
    let other = open(&postgres, "&owner=staging").await;
    assert_eq!(other.claim_owner("staging").await.unwrap(), "Ann's shop");
    assert_eq!(other.owner().await.unwrap().as_deref(), Some("Ann's shop"));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn concurrent_claims_get_the_same_owner() {
    let postgres = start_postgres();
    let store = open(&postgres, "").await;

    for _ in 0..10 {
        let mut claims = JoinSet::new();
        for number in 0..8 {
            let store = store.clone();
            claims.spawn(async move { store.claim_owner(&number.to_string()).await.unwrap() });
        }

        let owners = claims.join_all().await;
        let rows = postgres.sql("DELETE FROM rpcnet.versions WHERE part LIKE 'owner %' RETURNING part");
        assert!(owners.iter().all(|owner| rows == format!("owner {owner}")), "{owners:?} {rows}");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_store_of_release_0_2_5_belongs_to_its_last_cluster_unless_an_owner_is_stated() {
    let postgres = start_postgres();

    for (namespace, parameter, cluster) in [("kept", "", "orders"), ("stated", "&owner=shop", "shop")] {
        let store = open(&postgres, &format!("&namespace={namespace}{parameter}")).await;
        postgres.sql(&format!("INSERT INTO rpcnet_{namespace}.versions VALUES ('cluster orders', 0)"));

        assert_eq!(store.last_cluster().await.unwrap().as_deref(), Some("orders"));
        assert_eq!(store.claim_owner("staging").await.unwrap(), "orders");
        assert_eq!(store.owner().await.unwrap(), None);
        assert_eq!(store.claim_owner(cluster).await.unwrap(), cluster);

        // A worker of that release starts under another name.
        postgres.sql(&format!(
            "UPDATE rpcnet_{namespace}.versions SET part = 'cluster staging' WHERE part LIKE 'cluster %'"
        ));
        assert_eq!(store.claim_owner("staging").await.unwrap(), cluster);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_statement_of_the_book_changes_the_owner() {
    let postgres = start_postgres();
    let store = open(&postgres, "").await;
    store.claim_owner("staging").await.unwrap();

    let page = include_str!("../../../book/src/reference/stores.md");
    postgres.sql(page.lines().find(|line| line.starts_with("UPDATE rpcnet.versions")).unwrap());
    assert_eq!(store.claim_owner("staging").await.unwrap(), "shop");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_url_overrides_the_owner_of_the_settings_and_suits_the_leases() {
    let postgres = start_postgres();
    let url = format!("{}&owner=shop&may_lose_writes=true", postgres.url());

    let mut settings = patient_settings();
    settings.owner = Some("billing");
    for (url, owner) in [(&postgres.url(), "billing"), (&url, "shop")] {
        assert_eq!(PostgresStore::connect(url, settings).await.unwrap().stated_owner(), Some(owner));
    }
    PostgresLeases::connect(&url).await.unwrap();

    let error = PostgresStore::connect(&format!("{}&owner=", postgres.url()), settings).await.unwrap_err();
    assert!(error.to_string().contains("`owner` of the URL is empty"), "{error}");
}
