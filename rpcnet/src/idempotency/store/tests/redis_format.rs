//! Tests of the keys in Redis, and of those that releases have stored.

use std::{sync::Arc, time::Duration};

use uuid::Uuid;

use super::{
    Caller, Case, Encoding, NEW_IDENTITY, RECORDS, SAME_IDENTITY, TestRedis, call, client, limits,
    read_fixture, recorded_result,
    redis_dump::{dump, entries, load, query},
    repeat_calls, request_id, start_server,
};
use crate::{
    CacheLimits, Reason, WhenFull,
    store::{
        RecordId, RecordStore, RedisSettings, RedisStore, RequestOutcome, StoredResponse, WhenUnavailable,
    },
};

pub(super) fn settings(limits: CacheLimits) -> RedisSettings {
    RedisSettings {
        limits,
        timeout: Duration::ZERO,
        lease: Duration::from_secs(600),
        may_lose_writes: true,
        ..RedisSettings::default()
    }
}

pub(super) fn read_text(release: &str, name: &str) -> String {
    String::from_utf8(read_fixture(release, name)).unwrap()
}

pub(super) async fn restore(redis: &TestRedis, release: &str, limits: CacheLimits) -> RedisStore {
    load(&redis.url(), &read_text(release, "records.redis"));
    redis.connect_store(settings(limits)).await
}

/// Returns the entries of a dump. Times, fences and tokens are replaced by their lengths.
fn comparable_entries(dump: &str) -> Vec<String> {
    let format = |[kind, key, field, value]: [&str; 4]| {
        // The score is the end time in 92f950c, and the end of the window now.
        if key.contains(":ended") {
            return format!("{kind} {key} {field}");
        }

        let is_time = kind == "zset" && !key.ends_with("keepers");
        match is_time || ["clock", "forgotten", "fence", "e", "n", "t"].contains(&field) {
            true => format!("{kind} {key} {field} ({} digits)", value.len()),
            false => format!("{kind} {key} {field} {value}"),
        }
    };
    entries(dump).into_iter().map(format).collect()
}

/// Returns the entries that this release writes for the calls of the fixtures, with the secret of `release`.
async fn record_like(redis: &TestRedis, release: &str) -> Vec<String> {
    let store = restore(redis, release, limits()).await;
    query::<()>(&redis.url(), &["FLUSHALL"]);
    start_server(Arc::new(store)).await.record(Encoding::Bincode, &|channel| channel).await;

    comparable_entries(&dump(&redis.url()))
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn same_calls_write_the_same_keys_as_f9a3adc4_with_further_value_fingerprints() {
    let redis = TestRedis::start(&[]);

    // These fields describe the instance of Redis, which the test has flushed, name its owner, or only feed its metrics.
    let of_instance = [" history ", " process ", " evictions ", " lost_at ", " loss ", " stat_", " owner "];
    let of_records = |mut entries: Vec<String>| {
        entries.retain(|entry| !of_instance.iter().any(|field| entry.contains(field)));
        entries
    };

    let released = of_records(comparable_entries(&read_text("f9a3adc4", "records.redis")));
    let mut written = of_records(record_like(&redis, "f9a3adc4").await);

    // The release has a value fingerprint only for the three orders, which contain a map. Those must be equal.
    let further = written.extract_if(.., |entry| entry.contains(" v ") && !released.contains(entry));
    assert_eq!(further.count(), RECORDS - 3);
    assert_eq!(written, released);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn same_calls_write_the_same_keys_as_92f950c_with_further_fields() {
    let redis = TestRedis::start(&[]);

    let mut written = record_like(&redis, "92f950c").await;
    let version: Vec<_> = written.extract_if(.., |entry| entry.contains(" version ")).collect();
    assert_eq!(written.extract_if(.., |entry| entry.contains(" v ")).count(), RECORDS);
    let further_fields =
        [" w ", " history ", " process ", " evictions ", " lost_at ", " loss ", " stat_", " owner "];
    written.retain(|entry| !further_fields.iter().any(|field| entry.contains(field)));
    assert_eq!(written, comparable_entries(&read_text("92f950c", "records.redis")));
    assert_eq!(version, ["hash {rpcnet}:meta version 1"]);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn keys_of_a_newer_version_are_refused_and_unchanged() {
    let redis = TestRedis::start(&[]);
    let settings = RedisSettings { when_unavailable: WhenUnavailable::RunUnrecorded, ..settings(limits()) };
    let server = start_server(Arc::new(redis.connect_store(settings.clone()).await)).await;
    query::<()>(&redis.url(), &["HSET", "{rpcnet}:meta", "version", "2"]);
    let before = dump(&redis.url());

    let error = RedisStore::connect(&redis.url(), settings).await.unwrap_err().to_string();
    assert!(error.contains("format version 2") && error.contains("upgrade"), "{error}");

    let result = call(&client(&server, Caller::Anonymous), Uuid::new_v4(), Case::Ok).await;
    assert_eq!((result, server.executions()), (Err(Reason::StoreUnavailable), 0));
    assert_eq!(dump(&redis.url()), before);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn repeat_waits_for_a_running_record_of_2b7d8f3() {
    for (caller, expected) in
        [(Caller::Anonymous, Ok("false".to_owned())), (Caller::Token, Err(Reason::AlreadyCompleted))]
    {
        let redis = TestRedis::start(&[]);
        let store = restore(&redis, "2b7d8f3", limits()).await;
        let running: Vec<String> = query(&redis.url(), &["ZRANGE", "{rpcnet}:running", "0", "-1"]);
        for record in &running {
            query::<()>(&redis.url(), &["ZADD", "{rpcnet}:running", "9000000000000", record]);
        }

        let counting = Arc::new(super::CountingStore(Arc::new(store.clone()), 0.into()));
        let server = start_server(counting.clone()).await;
        let client = client(&server, caller);
        let finish = async {
            // The third claim follows the first wait.
            while *counting.1.lock() < 3 {
                tokio::task::yield_now().await;
            }
            for record in &running {
                let fence: u64 = query(&redis.url(), &["HGET", &format!("{{rpcnet}}:r:{record}"), "n"]);
                let record = RecordId::from_bits(u128::from_str_radix(record, 16).unwrap());
                let outcome = RequestOutcome::Responded(StoredResponse::from_bytes(b"\0\0").unwrap());
                store.finish(record, fence, &outcome).await.unwrap();
            }
            std::future::pending().await
        };
        let result = tokio::select! {
            result = call(&client, request_id(Encoding::Bincode, caller, Case::UnfinishedRerun), Case::UnfinishedRerun) => result,
            never = finish => never,
        };
        assert_eq!((result, server.executions()), (expected, 0));
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn record_that_2b7d8f3_has_removed_does_not_block_new_requests() {
    let redis = TestRedis::start(&[]);
    let limits =
        CacheLimits { entries_max: 100, caller_percent: 2, when_full: WhenFull::BestEffort, ..limits() };
    let server = start_server(Arc::new(redis.connect_store(settings(limits)).await)).await;
    let client = client(&server, Caller::Anonymous);
    client.capture(Uuid::new_v4()).await.unwrap();

    // That release has left the entry of the record in `ended:0`.
    let ended: Vec<String> = query(&redis.url(), &["ZRANGE", "{rpcnet}:ended", "0", "-1"]);
    query::<()>(&redis.url(), &["DEL", &format!("{{rpcnet}}:r:{}", ended[0])]);
    for key in ["ended", "answers:0", "keepers", "callers"] {
        query::<()>(&redis.url(), &["DEL", &format!("{{rpcnet}}:{key}")]);
    }
    query::<()>(&redis.url(), &["HSET", "{rpcnet}:meta", "entries", "0", "bytes", "0"]);

    for _ in 0..4 {
        client.capture(Uuid::new_v4()).await.unwrap();
    }
    assert_eq!(query::<u64>(&redis.url(), &["HGET", "{rpcnet}:callers", "0"]), 2);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_namespace_since_17f69c7e_keeps_its_records_and_its_cluster() {
    check_namespace("17f69c7e").await;
    check_namespace("f715cfd7").await;
    check_namespace("71c31bd5").await;
    check_namespace("90640fc8").await;
}

async fn check_namespace(release: &str) {
    let redis = TestRedis::start(&[]);
    load(&redis.url(), &read_text(release, "namespace.redis"));

    let store =
        RedisStore::connect(&format!("{}?namespace=shop", redis.url()), settings(limits())).await.unwrap();
    assert_eq!(store.ownership().unwrap().last_cluster().await.unwrap().as_deref(), Some("orders"));
    assert_eq!(store.ownership().unwrap().claim_owner("other").await.unwrap(), "orders");

    let server = start_server(Arc::new(store)).await;
    for callers in [SAME_IDENTITY, NEW_IDENTITY] {
        repeat_calls(&server, &[Encoding::Bincode], callers, recorded_result).await;
    }
}
