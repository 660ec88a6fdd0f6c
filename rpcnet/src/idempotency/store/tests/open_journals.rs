//! The journals that release 0.2.5 has written stay until their record has a response or expires.

use std::{fs, sync::Arc, time::Duration};

use tempfile::TempDir;

use super::{
    TestRedis, limits,
    redb_format::{rows, unpack_file},
    redis_dump::{dump, entries, load, query},
    redis_format::{read_text, settings},
};
use crate::idempotency::{
    CacheLimits, IdempotencyCache,
    store::{
        Claim, Fingerprint, RecordId, RecordStore, RedbStore, RequestOutcome,
        conformance::{now, response, start_run, store_and_claim},
    },
};

const RELEASE: &str = "90640fc8";

/// The number of open orders in the fixture.
const ORDERS: usize = 6;

/// Claims the request with this record and this fingerprint, and ends it.
async fn run(store: &(impl RecordStore + Clone), [record, fingerprint]: [u128; 2], outcome: RequestOutcome) {
    let cache = IdempotencyCache::new(limits(), Some(Arc::new(store.clone())), now());
    let claim = Claim {
        record: RecordId::from_bits(record),
        fingerprint: Fingerprint::from_bits(fingerprint),
        ..store_and_claim(&cache, 1, b"").1
    };

    let fence = start_run(store, &claim).await;
    store.finish(claim.record, fence, &outcome).await.unwrap();
}

fn restore_file(folder: &TempDir, limits: CacheLimits) -> RedbStore {
    let path = folder.path().join("journals");
    fs::write(&path, unpack_file(RELEASE, "journals.redb.gz")).unwrap();
    RedbStore::open(path, limits).unwrap()
}

/// Returns the record and the fingerprint of each journal.
fn journals_in_file(store: &RedbStore) -> Vec<[u128; 2]> {
    let journals = rows::<(u128, u16), (u128, Vec<u8>)>(store.database(), "rpcnet.journals", |key, value| {
        format!("{} {}", key.0, value.0)
    });

    let parse =
        |row: &String| <[&str; 2]>::from(row.split_once(' ').unwrap()).map(|bits| bits.parse().unwrap());
    journals.iter().map(parse).collect()
}

#[tokio::test]
async fn redb_keeps_a_journal_until_the_response() {
    let folder = TempDir::new().unwrap();
    let store = restore_file(&folder, limits());
    let read_entries = || {
        rows::<(u128, u16), (u128, Vec<u8>)>(store.database(), "rpcnet.journals", |key, value| {
            format!("{key:?} {value:?}")
        })
    };

    let (journals, before) = (journals_in_file(&store), read_entries());
    assert_eq!(journals.len(), ORDERS);

    run(&store, journals[0], RequestOutcome::Unknown).await;
    assert_eq!(read_entries(), before);

    run(&store, journals[0], RequestOutcome::Responded(response(1))).await;
    assert_eq!(journals_in_file(&store), journals[1..]);
}

#[tokio::test(start_paused = true)]
async fn redb_removes_a_journal_with_its_record() {
    let (folder, window) = (TempDir::new().unwrap(), Duration::from_secs(3_600));
    let store = restore_file(&folder, CacheLimits::with_window(window));

    // Each claim removes up to 16 records.
    tokio::time::advance(window).await;
    for record in 1..=2 {
        run(&store, [record, 0], RequestOutcome::Unknown).await;
    }
    assert_eq!(journals_in_file(&store), [[0; 2]; 0]);
}

/// Returns the fields of all journals, of their rollback records and of the reserves for their steps.
fn journals_in_redis(redis: &TestRedis) -> Vec<String> {
    let is_of_journal = |[_, key, field, _]: &[&str; 4]| {
        key.ends_with(":journals")
            || key.contains(":r:") && (field.starts_with('j') || ["k", "l", "m"].contains(field))
    };
    entries(&dump(&redis.url())).into_iter().filter(is_of_journal).map(|entry| entry.join(" ")).collect()
}

fn read_bits(redis: &TestRedis, record: u128, field: &str) -> Option<u128> {
    let text: Option<String> = query(&redis.url(), &["HGET", &format!("{{rpcnet}}:r:{record:032x}"), field]);
    text.map(|text| u128::from_str_radix(&text, 16).unwrap())
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn redis_keeps_a_journal_and_its_rollback_record_until_the_response() {
    let redis = TestRedis::start(&[]);
    load(&redis.url(), &read_text(RELEASE, "journals.redis"));
    let store = redis.connect_store(settings(limits())).await;

    let records: Vec<String> = query(&redis.url(), &["ZRANGE", "{rpcnet}:journals", "0", "-1"]);
    let record = u128::from_str_radix(&records[0], 16).unwrap();
    let [fingerprint, rollback_record] = ["f", "k"].map(|field| read_bits(&redis, record, field).unwrap());
    let before = journals_in_redis(&redis);

    run(&store, [record, fingerprint], RequestOutcome::Unknown).await;
    store.check_health().await.unwrap();
    assert_eq!(journals_in_redis(&redis), before);
    assert!(read_bits(&redis, rollback_record, "f").is_some());

    let entries_before = store.stats().unwrap().entries;
    run(&store, [record, fingerprint], RequestOutcome::Responded(response(1))).await;
    store.check_health().await.unwrap();

    assert_eq!([read_bits(&redis, record, "j0"), read_bits(&redis, rollback_record, "f")], [None; 2]);
    assert_eq!(store.stats().unwrap().entries, entries_before - 1);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn redis_removes_a_journal_with_its_record_and_its_rollback_record() {
    let redis = TestRedis::start(&[]);
    load(&redis.url(), &read_text(RELEASE, "journals.redis"));

    let records: Vec<String> = query(&redis.url(), &["ZRANGE", "{rpcnet}:journals", "0", "-1"]);
    assert_eq!(records.len(), ORDERS);
    for record in &records {
        query::<()>(&redis.url(), &["HSET", &format!("{{rpcnet}}:r:{record}"), "w", "1"]);
        query::<()>(&redis.url(), &["ZADD", "{rpcnet}:ended", "0", record]);
    }

    let store = redis.connect_store(settings(limits())).await;
    store.check_health().await.unwrap();

    assert_eq!(journals_in_redis(&redis), [""; 0]);
    assert_eq!(store.stats().unwrap().entries as usize, ORDERS, "only the records of the payments stay");
}
