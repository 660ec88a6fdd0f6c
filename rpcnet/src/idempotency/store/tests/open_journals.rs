//! Tests with the open journals that `90640fc8` has written to redb and to Redis.

#[path = "../../../../fixtures/steps.rs"]
#[expect(dead_code, reason = "the generator and the tests of PostgreSQL use the rest")]
mod steps;

use std::sync::Arc;

use super::{
    StoreKind, TestRedis, journals, limits, read_fixture, redb_format, redis_dump::query, redis_format,
    test_each_store,
};
use crate::store::{RecordStore, RedbStore};

const RELEASE: &str = "90640fc8";

fn read_text(name: &str) -> String {
    String::from_utf8(read_fixture(RELEASE, name)).unwrap()
}

/// Runs `check` on a store with the content of the fixture `name`.
async fn with_journals(kind: StoreKind, name: &str, check: impl AsyncFn(Arc<dyn RecordStore>)) {
    match kind {
        StoreKind::Redb => {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join(name);
            std::fs::write(&path, redb_format::unpack_file(RELEASE, &format!("{name}.redb.gz"))).unwrap();

            check(Arc::new(RedbStore::open(path, limits()).unwrap())).await;
        }
        StoreKind::Redis => {
            let redis = TestRedis::start(&[]);
            redis_format::load(&redis, &read_text(&format!("{name}.redis")));

            // An upgrade does not restart Redis. The history of the generator's instance would look like a restart.
            let replication: String = query(&redis.url(), &["INFO", "replication"]);
            let history = replication.lines().find_map(|line| line.strip_prefix("master_replid:")).unwrap();
            query::<()>(&redis.url(), &["HSET", "{rpcnet}:meta", "history", history]);

            check(Arc::new(redis.connect_store(redis_format::settings(limits())).await)).await;
        }
    }
}

async fn open_orders_of_90640fc8_continue_from_their_journals(kind: StoreKind) {
    with_journals(kind, "journals", async |store| journals::check_retries(store).await).await;
}

async fn open_orders_of_90640fc8_continue_with_the_values_of_run_step(kind: StoreKind) {
    with_journals(kind, "steps", async |store| steps::check_retries(store, &read_text("steps.txt")).await)
        .await;
}

test_each_store!(
    open_orders_of_90640fc8_continue_from_their_journals,
    open_orders_of_90640fc8_continue_with_the_values_of_run_step,
);
