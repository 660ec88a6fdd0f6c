//! The owner of a namespace.

use rpcnet::store::{RecordStore, RedisSettings, RedisStore};
use rpcnet_tests::{redis::RedisNode, repository::read_file};

async fn open(redis: &RedisNode, parameters: &str) -> RedisStore {
    let url = format!("{}?timeout=60{parameters}", redis.url());
    RedisStore::connect(&url, RedisSettings::default()).await.unwrap()
}

async fn claim(store: &RedisStore, cluster: &str) -> String {
    store.ownership().unwrap().claim_owner(cluster).await.unwrap()
}

async fn owner(store: &RedisStore) -> Option<String> {
    store.ownership().unwrap().owner().await.unwrap()
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_first_cluster_owns_a_namespace() {
    let redis = RedisNode::start("");
    let (first, second) = (open(&redis, "").await, open(&redis, "").await);
    assert_eq!(owner(&first).await, None);

    let owners = tokio::join!(claim(&first, "shop"), claim(&second, "staging"));
    assert_eq!(owners.0, owners.1);
    assert_eq!(claim(&open(&redis, "&owner=billing").await, "billing").await, owners.0);
    assert_eq!(owner(&second).await, Some(owners.0));

    assert_eq!(claim(&open(&redis, "&namespace=billing").await, "billing").await, "billing");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_store_of_release_0_2_5_belongs_to_its_last_cluster_unless_an_owner_is_stated() {
    for (parameter, cluster) in [("", "orders"), ("&owner=shop", "shop")] {
        let redis = RedisNode::start("");
        let store = open(&redis, parameter).await;
        redis.command("HSET {rpcnet}:meta cluster orders");

        assert_eq!(claim(&store, "staging").await, "orders");
        store.check_health().await.unwrap();
        assert_eq!(owner(&store).await, None);
        assert_eq!(claim(&store, cluster).await, cluster);

        // A worker of that release starts under another name.
        redis.command("HSET {rpcnet}:meta cluster staging");
        assert_eq!(claim(&store, "staging").await, cluster);
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_running_worker_restores_a_flushed_owner_and_keeps_a_changed_one() {
    let redis = RedisNode::start("");
    let store = open(&redis, "").await;
    claim(&store, "staging").await;

    redis.run("FLUSHALL");
    store.check_health().await.unwrap();
    assert_eq!(owner(&store).await.as_deref(), Some("staging"));

    let page = read_file("book/src/reference/stores.md");
    redis.command(page.lines().find(|line| line.starts_with("HSET ")).unwrap());
    store.check_health().await.unwrap();
    assert_eq!(owner(&store).await.as_deref(), Some("shop"));
}
