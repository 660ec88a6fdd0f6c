//! Tests of the keys in Redis, and of sharing them with other releases.

use std::{sync::Arc, time::Duration};

use data_encoding::HEXLOWER;
use uuid::Uuid;

use super::{
    Caller, Case, Encoding, NEW_IDENTITY, RECORDS, SAME_IDENTITY, TestRedis, call, client, journals, limits,
    orders, read_fixture, recorded_result,
    redis_dump::{dump, is_binary, query},
    repeat_calls, request_id, start_server,
};
use crate::{
    CacheLimits, Reason, WhenFull,
    store::{RecordStore, RedisSettings, RedisStore, WhenUnavailable},
};

pub(super) fn settings(limits: CacheLimits) -> RedisSettings {
    RedisSettings {
        limits,
        timeout: Duration::ZERO,
        lease: Duration::from_secs(600),
        ..RedisSettings::default()
    }
}

fn read_text(release: &str, name: &str) -> String {
    String::from_utf8(read_fixture(release, name)).unwrap()
}

/// Returns the type, the key, the field and the value of each entry of a dump.
fn entries(dump: &str) -> Vec<[&str; 4]> {
    let mut entries = Vec::new();
    for line in dump.lines() {
        let words: Vec<_> = line.split(' ').collect();
        let fields = words[2..].iter().map(|entry| entry.split_once('=').unwrap());
        entries.extend(fields.map(|(field, value)| [words[0], words[1], field, value]));
    }
    entries
}

pub(super) async fn restore(redis: &TestRedis, release: &str, limits: CacheLimits) -> RedisStore {
    load(redis, &read_text(release, "records.redis"));
    redis.connect_store(settings(limits)).await
}

pub(super) fn load(redis: &TestRedis, dump: &str) {
    let mut commands = redis::pipe();
    for entry in entries(dump) {
        match entry {
            ["hash", key, field, value] if is_binary(field) => {
                commands.hset(key, field, HEXLOWER.decode(value.as_bytes()).unwrap())
            }
            ["hash", key, field, value] => commands.hset(key, field, value),
            [_, key, member, score] => commands.zadd(key, member, score),
        };
    }
    commands.exec(&mut redis::Client::open(redis.url()).unwrap()).unwrap();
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

    // These fields describe the instance of Redis, which the test has flushed, or only feed its metrics.
    let of_instance = [" history ", " process ", " evictions ", " lost_at ", " loss ", " stat_"];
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
    let further_fields = [" w ", " history ", " process ", " evictions ", " lost_at ", " loss ", " stat_"];
    written.retain(|entry| !further_fields.iter().any(|field| entry.contains(field)));
    assert_eq!(written, comparable_entries(&read_text("92f950c", "records.redis")));
    assert_eq!(version, ["hash {rpcnet}:meta version 1"]);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn scripts_of_earlier_releases_share_the_keys_with_this_release() {
    for release in ["92f950c", "f9a3adc4", "71c31bd5"] {
        let redis = TestRedis::start(&[]);
        let new = redis.connect_store(settings(limits())).await;
        let old =
            redis.connect_store(settings(limits())).await.with_script(&read_text(release, "records.lua"));
        let new = start_server(Arc::new(new)).await;
        let old = start_server(Arc::new(old)).await;

        for servers in [[&old, &new], [&new, &old]] {
            let id = Uuid::new_v4();
            for server in servers {
                assert_eq!(
                    call(&client(server, Caller::Token), id, Case::Ok).await,
                    recorded_result(Case::Ok)
                );
            }
        }
        assert_eq!((old.executions(), new.executions()), (1, 1), "{release}");
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn short_window_of_one_release_does_not_delete_the_records_of_the_other() {
    let with_window = |window| settings(CacheLimits { window, ..limits() });
    let (short, long) = (Duration::from_millis(1), Duration::from_secs(300));

    for (new_window, old_window) in [(short, long), (long, short)] {
        let redis = TestRedis::start(&[]);
        let new = redis.connect_store(with_window(new_window)).await;
        let old = redis
            .connect_store(with_window(old_window))
            .await
            .with_script(&read_text("92f950c", "records.lua"));
        let (with_long, with_short) = if new_window == long { (new, old) } else { (old, new) };
        let (with_long, with_short) =
            (start_server(Arc::new(with_long)).await, start_server(Arc::new(with_short)).await);

        let id = Uuid::new_v4();
        for server in [&with_long, &with_short] {
            assert_eq!(call(&client(server, Caller::Token), id, Case::Ok).await, recorded_result(Case::Ok));
            tokio::time::sleep(5 * short).await;
        }
        assert_eq!((with_long.executions(), with_short.executions()), (1, 0));
    }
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

/// Runs an operation of the script of `2b7d8f3`, without limits except for the window.
fn run_script_of_2b7d8f3(
    redis: &TestRedis,
    store: &RedisStore,
    operation: &str,
    window: &str,
    arguments: &[&str],
) {
    let script = read_text("2b7d8f3", "records.lua");
    let secret = format!("{:032x}", u128::from_le_bytes(store.secret()));
    let start = ["EVAL", &script, "1", "{rpcnet}", operation, &secret, "", window];
    query::<()>(&redis.url(), &[&start[..], &["1000000"; 6], &["0"], arguments].concat());
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn repeat_waits_for_a_request_that_is_running_in_2b7d8f3() {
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
                let fence: String = query(&redis.url(), &["HGET", &format!("{{rpcnet}}:r:{record}"), "n"]);
                run_script_of_2b7d8f3(&redis, &store, "end", "300000", &[record, &fence, "answered", "\0\0"]);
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
    let store = redis.connect_store(settings(limits)).await;
    let server = start_server(Arc::new(store.clone())).await;
    let client = client(&server, Caller::Anonymous);
    client.capture(Uuid::new_v4()).await.unwrap();

    // A claim with a negative window removes the record, but not its entry in `ended:0`.
    let window = format!("-{}", limits.window.as_millis() + 60_000);
    run_script_of_2b7d8f3(
        &redis,
        &store,
        "claim",
        &window,
        &["record", "7", "fingerprint", "", "0", "token"],
    );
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
    load(&redis, &read_text(release, "namespace.redis"));

    let store =
        RedisStore::connect(&format!("{}?namespace=shop", redis.url()), settings(limits())).await.unwrap();
    assert_eq!(store.replace_cluster_name("other").await.unwrap().as_deref(), Some("orders"));

    let server = start_server(Arc::new(store)).await;
    for callers in [SAME_IDENTITY, NEW_IDENTITY] {
        repeat_calls(&server, &[Encoding::Bincode], callers, recorded_result).await;
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn open_orders_since_f715cfd7_continue_from_their_log_of_steps() {
    for release in ["f715cfd7", "71c31bd5", "90640fc8"] {
        let redis = TestRedis::start(&[]);
        load(&redis, &read_text(release, "orders.redis"));

        orders::check_retries(redis.connect_store(settings(limits())).await).await;
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn open_orders_of_71c31bd5_continue_from_their_journals() {
    let redis = TestRedis::start(&[]);
    load(&redis, &read_text("71c31bd5", "journals.redis"));

    // An upgrade does not restart Redis. The history of the generator's instance would look like a restart, which can lose entries.
    let replication: String = query(&redis.url(), &["INFO", "replication"]);
    let history = replication.lines().find_map(|line| line.strip_prefix("master_replid:")).unwrap();
    query::<()>(&redis.url(), &["HSET", "{rpcnet}:meta", "history", history]);

    journals::check_retries(redis.connect_store(settings(limits())).await).await;
}
