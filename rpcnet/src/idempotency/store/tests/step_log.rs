//! The log of steps in real stores.

use std::sync::Arc;

use uuid::Uuid;

use super::TestRedis;
use crate::idempotency::{
    CacheLimits, IdempotencyCache,
    steps::log::{LoggedSteps, StepLog, UnixTime},
    store::{
        RecordStore, RedbStore, RedisSettings,
        conformance::{keyed_call, now},
    },
};

async fn check_log(store: impl RecordStore) {
    let cache = IdempotencyCache::new(CacheLimits::default(), Some(Arc::new(store)), now());
    let log = StepLog { records: &cache.records, request: keyed_call(1, b"").key };
    for _ in 0..2 {
        assert!(log.load().await.unwrap().is_none());
    }

    let first_run_at = UnixTime::now();
    for count in 1..=3 {
        log.append(&LoggedSteps { first_run_at, ids: [Uuid::from_u128(count)].into() }).await.unwrap();

        let logged = log.load().await.unwrap().unwrap();
        assert_eq!(logged.ids, (1..=count).map(Uuid::from_u128).collect());
        assert_eq!(logged.first_run_at, first_run_at);
    }
}

#[tokio::test]
async fn redb_returns_all_entries_of_a_request() {
    let folder = tempfile::tempdir().unwrap();
    check_log(RedbStore::open(folder.path().join("records"), CacheLimits::default()).unwrap()).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn redis_returns_all_entries_of_a_request() {
    let redis = TestRedis::start(&[]);
    check_log(redis.connect_store(RedisSettings::default()).await).await;
}
