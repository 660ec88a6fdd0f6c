//! Tests of `RedisStore` with a local `redis-server`: conformance, leases, fences, several servers, and an unavailable
//! Redis.

mod batches;

use std::{
    io::{BufRead as _, BufReader},
    process::{Child, Command, Stdio},
    sync::{Arc, mpsc},
    time::Duration,
};

use tempfile::TempDir;
use uuid::Uuid;

use super::{
    Location, RecordScript, RedisConnection, RedisInner, RedisSettings, RedisStore, WhenUnavailable,
};
use crate::{
    base::{Executed, Reason},
    call::RetryHistory,
    idempotency::{
        CacheLimits, ExecutionLease, IdempotencyCache, KeyedCall, KeyedCallAction,
        store::{
            Claim, ClaimResult, RecordStore, RequestOutcome, StoreError,
            conformance::{
                OUTCOME_UNKNOWN, begin_call, begin_execution, check_conformance, keyed_call, now, replay,
                responded, response,
            },
        },
    },
};

/// A Redis server on its own Unix socket. It is stopped on drop.
pub(crate) struct TestRedis {
    process: Child,
    temp_dir: TempDir,
}

impl TestRedis {
    /// Starts a server. Its test needs the attribute `#[ignore = "needs Redis"]`.
    pub(crate) fn start(options: &[&str]) -> Self {
        let temp_dir = TempDir::new().expect("cannot create a temporary directory");
        let mut command = Command::new("redis-server");
        command
            .args(["--port", "0", "--save", "", "--unixsocket"])
            .arg(temp_dir.path().join("socket"))
            .args(options);
        let mut process = command.stdout(Stdio::piped()).spawn().expect("cannot start `redis-server`");
        let lines = BufReader::new(process.stdout.take().expect("stdout is piped")).lines();
        let ready = |line: &std::io::Result<String>| {
            line.as_ref().is_ok_and(|line| line.to_lowercase().contains("ready to accept connections"))
        };
        assert!({ lines }.any(|line| ready(&line)), "redis-server has stopped");
        Self { process, temp_dir }
    }

    pub(crate) fn url(&self) -> String {
        format!("redis+unix://{}", self.temp_dir.path().join("socket").display())
    }

    /// Connects a store that uses the virtual time of the test.
    pub(crate) async fn connect_store(&self, settings: RedisSettings) -> RedisStore {
        let mut store = RedisStore::connect(&self.url(), settings).await.expect("Redis is available");
        script_of(&mut store).test_clock_start = Some(tokio::time::Instant::now());
        store
    }

    fn stop(&mut self) {
        self.process.kill().expect("redis-server is running");
        self.process.wait().expect("redis-server exits");
    }
}

impl Drop for TestRedis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn script_of(store: &mut RedisStore) -> &mut RecordScript {
    let script = Arc::get_mut(&mut store.inner).and_then(|inner| Arc::get_mut(&mut inner.script));
    script.expect("the store has no clones yet")
}

/// Stops the virtual time until the returned sender is dropped. Otherwise it would advance whenever the test waits for
/// Redis.
fn freeze_time() -> mpsc::Sender<()> {
    let (resume, wait) = mpsc::channel();
    tokio::task::spawn_blocking(move || wait.recv().is_ok());
    resume
}

fn cache_over(store: &RedisStore) -> Arc<IdempotencyCache> {
    IdempotencyCache::new(CacheLimits::default(), Some(Arc::new(store.clone())), now())
}

/// Simulates a crash of the process: the store is not notified.
fn simulate_crash(running: ExecutionLease) {
    running.simulate_crash();
}

/// Returns the claim that a server sends for this call.
fn claim_for(cache: &IdempotencyCache, call: &KeyedCall<'_>) -> Claim {
    cache.records.store_claim(now(), call)
}

async fn claim_execution(store: &RedisStore, claim: &Claim) -> (u64, bool) {
    match store.claim(claim).await.expect("Redis is available") {
        ClaimResult::Run { fence, is_rerun } => (fence, is_rerun),
        other => panic!("expected Run, got {other:?}"),
    }
}

fn retry_call(age: Duration) -> KeyedCall<'static> {
    let retry = RetryHistory {
        first_attempt_at: now() - age,
        may_have_run_elsewhere: true,
        is_older_than_clock: false,
    };
    KeyedCall { retry: Some(retry), ..keyed_call(1, b"") }
}

const LEASE: Duration = Duration::from_secs(3);

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn redis_conforms() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let store = redis.connect_store(RedisSettings::default()).await;
    let open = |limits| {
        let prefix = Uuid::new_v4().to_string();
        let settings = RedisSettings { limits, prefix, ..RedisSettings::default() };
        let connection = RedisConnection::new(Location::parse(&redis.url()).expect("a valid URL"), &settings);

        let mut script = RecordScript::new(connection, &settings, store.inner.script.secret());
        script.test_clock_start = store.inner.script.test_clock_start;
        cache_over(&RedisStore { inner: Arc::new(RedisInner::new(script, settings)) })
    };
    check_conformance(&open).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn redis_passes_the_public_conformance_tests() {
    let redis = TestRedis::start(&[]);
    crate::store::conformance::check_store(async |window| {
        let limits = CacheLimits { window, ..CacheLimits::default() };
        let settings =
            RedisSettings { limits, prefix: Uuid::new_v4().to_string(), ..RedisSettings::default() };
        RedisStore::connect(&redis.url(), settings).await.unwrap()
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_read_waits_for_no_replica() {
    let redis = TestRedis::start(&[]);
    let mut store = redis.connect_store(RedisSettings::default()).await;
    let settings = RedisSettings { replicas: 1, ..RedisSettings::default() };
    script_of(&mut store).connection =
        RedisConnection::new(Location::parse(&redis.url()).unwrap(), &settings);

    let claim = claim_for(&cache_over(&store), &keyed_call(1, b""));
    assert_eq!(store.read(&claim).await.unwrap(), crate::store::RecordState::Missing);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_read_writes_nothing() {
    let redis = TestRedis::start(&[]);
    let store = redis.connect_store(RedisSettings::default()).await;
    let changes = async || {
        let info: ::redis::InfoDict =
            ::redis::cmd("INFO").query_async(&mut connection_of(&store).await).await.unwrap();
        info.get::<u64>("rdb_changes_since_last_save").unwrap()
    };

    let before = changes().await;
    let claim = claim_for(&cache_over(&store), &keyed_call(1, b""));
    store.read(&claim).await.unwrap();
    assert_eq!(changes().await, before);
}

async fn connection_of(store: &RedisStore) -> ::redis::aio::MultiplexedConnection {
    store.inner.script.connection.primary().await.expect("Redis is available")
}

/// Sends a claim whose reply the server does not get.
async fn send_lost_claim(store: &RedisStore, claim: &Claim, token: Uuid) {
    store.inner.send_claim(claim, token, &mut false).await.expect("Redis is available");
}

/// Starts a single operation, and lets its batch close. The next poll sends its command.
async fn until_ready_to_send<F: Future>(operation: F) -> std::pin::Pin<Box<F>> {
    let mut operation = Box::pin(operation);
    assert!(
        operation.as_mut().poll(&mut std::task::Context::from_waker(std::task::Waker::noop())).is_pending()
    );

    for _ in 0..3 {
        tokio::task::yield_now().await;
    }
    operation
}

/// Waits until Redis has processed earlier commands.
async fn wait_for_pending_commands(store: &RedisStore) {
    for _ in 0..10 {
        store.inner.script.invoke("open", None, &[]).await.expect("Redis is available");
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn repeat_waits_for_a_request_that_runs_on_another_server() {
    let redis = TestRedis::start(&[]);
    let one = redis.connect_store(RedisSettings::default()).await;
    let other =
        RedisStore::connect(&redis.url(), RedisSettings::default()).await.expect("Redis is available");
    assert_eq!(one.secret(), other.secret(), "the second store uses the secret of the first");
    let lease = begin_execution(&cache_over(&one), &keyed_call(1, b"")).await;
    let other = cache_over(&other);
    let KeyedCallAction::ClaimFromStore(pending_claim) = other.begin(now(), &keyed_call(1, b"")) else {
        panic!("expected ClaimFromStore")
    };
    let mut waiting = std::pin::pin!(pending_claim.resolve());
    tokio::select! {
        // Poll the claim first, so that Redis receives it before the commands of the first store.
        biased;
        action = &mut waiting => panic!("the request is running on the other server: {action:?}"),
        () = wait_for_pending_commands(&one) => {}
    }
    lease.finish(&responded(3)).await;
    assert!(matches!(waiting.await, Err(Ok(replayed)) if replayed == response(3)));
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn request_is_unknown_after_its_lease_and_reruns_with_a_greater_fence() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let store = redis.connect_store(RedisSettings::default()).await;
    let (one, other) = (cache_over(&store), cache_over(&store));
    let first = claim_for(&one, &keyed_call(1, b""));
    let (first_fence, _) = claim_execution(&store, &first).await;
    tokio::time::advance(LEASE - Duration::from_millis(1)).await;
    let result = store.claim(&first).await.expect("Redis is available");
    assert_eq!(result, ClaimResult::InFlight { retry_after: Duration::from_millis(1) });
    tokio::time::advance(Duration::from_millis(1)).await;
    assert_eq!(replay(&other, &keyed_call(1, b"")).await, OUTCOME_UNKNOWN);
    let (second_fence, is_rerun) =
        claim_execution(&store, &Claim { rerun_on_unknown: true, ..first.clone() }).await;
    assert!(is_rerun && second_fence > first_fence, "{first_fence} {second_fence}");
    let error = store
        .finish(first.record, first_fence, &RequestOutcome::Unknown)
        .await
        .expect_err("the request was started again");
    assert!(matches!(error, StoreError::Fenced), "{error}");
    let error = store.renew(first.record, first_fence).await.expect_err("the request was started again");
    assert!(matches!(error, StoreError::Fenced), "{error}");
    store.renew(first.record, second_fence).await.expect("the lease is valid");
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn response_is_recorded_after_the_lease_has_expired() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let store = redis.connect_store(RedisSettings::default()).await;
    let (one, other) = (cache_over(&store), cache_over(&store));
    let lease = begin_execution(&one, &keyed_call(1, b"")).await;
    tokio::time::advance(LEASE).await;
    assert_eq!(replay(&other, &keyed_call(1, b"")).await, OUTCOME_UNKNOWN);
    lease.finish(&responded(3)).await;
    assert_eq!(replay(&other, &keyed_call(1, b"")).await, Ok(response(3)));
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn renewed_lease_does_not_expire() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let store = redis.connect_store(RedisSettings::default()).await;
    let first = claim_for(&cache_over(&store), &keyed_call(1, b""));
    let (fence, _) = claim_execution(&store, &first).await;
    for _ in 0..5 {
        tokio::time::advance(LEASE / 2).await;
        store.renew(first.record, fence).await.expect("the lease is valid");
        let other = store
            .claim(&Claim { rerun_on_unknown: true, ..first.clone() })
            .await
            .expect("Redis is available");
        assert!(matches!(other, ClaimResult::InFlight { .. }), "{other:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn expired_lease_that_no_other_server_has_taken_is_revived() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let store = redis.connect_store(RedisSettings::default()).await;
    let claim = Claim { rerun_on_unknown: true, ..claim_for(&cache_over(&store), &keyed_call(1, b"")) };
    let (fence, _) = claim_execution(&store, &claim).await;

    tokio::time::advance(LEASE).await;
    let deferred = store.claim(&Claim { defers_takeover: true, ..claim.clone() }).await;
    assert_eq!(deferred.expect("Redis is available"), ClaimResult::OutcomeUnknown);

    // The record must also outlast the window that began when its lease expired.
    for _ in 0..2 {
        store.renew(claim.record, fence).await.expect("the fence is unchanged");
        let result = store.claim(&claim).await.expect("Redis is available");
        assert!(matches!(result, ClaimResult::InFlight { .. }), "{result:?}");
        tokio::time::advance(CacheLimits::default().window).await;
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn next_claim_releases_a_claim_with_a_lost_response() {
    let redis = TestRedis::start(&[]);
    let store = redis.connect_store(RedisSettings::default()).await;
    let (claim, token) = (claim_for(&cache_over(&store), &keyed_call(1, b"")), Uuid::new_v4());

    send_lost_claim(&store, &claim, token).await;
    let result = store.claim(&claim).await.expect("Redis is available");
    assert!(matches!(result, ClaimResult::InFlight { .. }), "another claim waits: {result:?}");

    store.inner.lost_claims.release_later(&store.inner.script, claim.record, token);
    assert!(!claim_execution(&store, &claim).await.1, "the request has not run");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn claim_that_arrives_after_its_release_records_nothing() {
    let redis = TestRedis::start(&[]);
    let store = redis.connect_store(RedisSettings::default()).await;
    let (claim, token) = (claim_for(&cache_over(&store), &keyed_call(1, b"")), Uuid::new_v4());

    store.inner.lost_claims.release_later(&store.inner.script, claim.record, token);
    send_lost_claim(&store, &claim, token).await;
    claim_execution(&store, &claim).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn released_rerun_leaves_the_outcome_unknown() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let store = redis.connect_store(RedisSettings::default()).await;
    let (claim, token) = (claim_for(&cache_over(&store), &keyed_call(1, b"")), Uuid::new_v4());
    claim_execution(&store, &claim).await;
    tokio::time::advance(LEASE).await;

    send_lost_claim(&store, &Claim { rerun_on_unknown: true, ..claim.clone() }, token).await;
    store.inner.lost_claims.release_later(&store.inner.script, claim.record, token);
    assert_eq!(store.claim(&claim).await.expect("Redis is available"), ClaimResult::OutcomeUnknown);
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn each_record_stays_for_its_own_window() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let with_window = |seconds| RedisSettings {
        limits: CacheLimits { window: Duration::from_secs(seconds), ..CacheLimits::default() },
        ..RedisSettings::default()
    };
    let long = cache_over(&redis.connect_store(with_window(3_600)).await);
    let short = cache_over(&redis.connect_store(with_window(10)).await);

    begin_execution(&long, &keyed_call(1, b"")).await.finish(&responded(1)).await;
    begin_execution(&short, &keyed_call(2, b"")).await.finish(&responded(2)).await;

    tokio::time::advance(Duration::from_secs(3_599)).await;
    assert_eq!(replay(&short, &keyed_call(1, b"")).await, Ok(response(1)));
    simulate_crash(begin_execution(&long, &keyed_call(2, b"")).await);

    tokio::time::advance(Duration::from_secs(1)).await;
    simulate_crash(begin_execution(&short, &keyed_call(1, b"")).await);
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn limits_recover_after_any_key_was_evicted() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let limits =
        CacheLimits { entries_max: 8, bytes_max: 1_000, caller_percent: 50, ..CacheLimits::default() };

    for pattern in ["r:*", "meta", "ended", "ended:0", "running", "answers:0", "keepers", "callers"] {
        let prefix = Uuid::new_v4().to_string();
        let store = redis
            .connect_store(RedisSettings { limits, prefix: prefix.clone(), ..RedisSettings::default() })
            .await;
        let (cache, mut connection) = (cache_over(&store), connection_of(&store).await);

        for id in 1..=3 {
            begin_execution(&cache, &keyed_call(id, b"")).await.finish(&responded(150)).await;
        }
        simulate_crash(begin_execution(&cache, &keyed_call(4, b"")).await);

        let keys: Vec<String> = ::redis::cmd("KEYS")
            .arg(format!("{prefix}:{pattern}"))
            .query_async(&mut connection)
            .await
            .unwrap();
        ::redis::cmd("DEL").arg(keys).exec_async(&mut connection).await.unwrap();

        // The first round expires the lease, and the second one its record.
        for id in [5, 6] {
            tokio::time::advance(limits.window).await;
            begin_execution(&cache, &keyed_call(id, b"")).await.finish(&responded(150)).await;
        }
        for id in 7..=9 {
            tokio::time::advance(Duration::from_millis(1)).await;
            begin_execution(&cache, &keyed_call(id, b"")).await.finish(&responded(150)).await;
            assert_eq!(replay(&cache, &keyed_call(id, b"")).await, Ok(response(150)), "without {pattern}");
        }
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn unavailable_redis_rejects_requests_unless_configured_otherwise() {
    let mut redis = TestRedis::start(&[]);
    let strict = redis.connect_store(RedisSettings::default()).await;
    let lenient =
        RedisSettings { when_unavailable: WhenUnavailable::RunUnrecorded, ..RedisSettings::default() };
    let lenient = redis.connect_store(lenient).await;
    redis.stop();
    let unavailable = replay(&cache_over(&strict), &keyed_call(1, b"")).await;
    assert_eq!(unavailable, Err((Reason::StoreUnavailable, Executed::No)));
    let unavailable = replay(&cache_over(&strict), &retry_call(Duration::from_secs(1))).await;
    assert_eq!(
        unavailable,
        Err((Reason::StoreUnavailable, Executed::Unknown)),
        "an earlier attempt may have run"
    );
    let cache = cache_over(&lenient);
    begin_execution(&cache, &keyed_call(1, b"")).await.finish(&responded(1)).await;
    let forgotten = Err((Reason::DedupWindowExceeded, Executed::Unknown));
    assert_eq!(replay(&cache, &retry_call(Duration::from_secs(1))).await, forgotten);
    let error =
        RedisStore::connect(&redis.url(), RedisSettings::default()).await.expect_err("Redis is stopped");
    assert!(error.to_string().contains("socket"), "{error}");
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn flushed_redis_rejects_retries_and_claims_with_the_old_secret() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let store = redis.connect_store(RedisSettings::default()).await;
    let cache = cache_over(&store);
    begin_execution(&cache, &keyed_call(1, b"")).await.finish(&responded(1)).await;
    tokio::time::advance(Duration::from_secs(5)).await;
    let mut connection = connection_of(&store).await;
    let _: () = ::redis::cmd("FLUSHALL").query_async(&mut connection).await.expect("Redis is available");
    let forgotten = Err((Reason::DedupWindowExceeded, Executed::Unknown));
    assert_eq!(replay(&cache, &retry_call(Duration::from_secs(5))).await, forgotten);
    tokio::time::advance(Duration::from_secs(5)).await;
    simulate_crash(begin_execution(&cache, &retry_call(Duration::from_secs(1))).await);
    let _: () = ::redis::cmd("FLUSHALL").query_async(&mut connection).await.expect("Redis is available");
    let other = redis.connect_store(RedisSettings::default()).await;
    drop(begin_execution(&cache_over(&other), &keyed_call(2, b"")).await);
    let unavailable = replay(&cache, &keyed_call(3, b"")).await;
    assert_eq!(unavailable, Err((Reason::StoreUnavailable, Executed::No)), "its record ids differ");
    assert_eq!(store.secret(), other.secret());
    simulate_crash(begin_execution(&cache, &keyed_call(3, b"")).await);
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn retry_of_a_call_that_ran_after_the_backup_is_rejected() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let store = redis.connect_store(RedisSettings::default()).await;
    let cache = cache_over(&store);
    simulate_crash(begin_execution(&cache, &keyed_call(2, b"")).await);
    tokio::time::advance(Duration::from_secs(5)).await;
    // The backup was made before the first attempt of this call, so it has no record.
    let retry = retry_call(Duration::from_secs(2));
    store.mark_restored().await.expect("Redis is available");
    let forgotten = Err((Reason::DedupWindowExceeded, Executed::Unknown));
    assert_eq!(replay(&cache, &retry).await, forgotten);
    tokio::time::advance(Duration::from_secs(5)).await;
    drop(begin_execution(&cache, &retry_call(Duration::from_secs(2))).await);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn connect_fails_if_redis_can_evict_keys() {
    let evicting = ["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"];
    let redis = TestRedis::start(&evicting);
    let error =
        RedisStore::connect(&redis.url(), RedisSettings::default()).await.expect_err("Redis can evict keys");
    assert!(error.to_string().contains("allkeys-lru"), "{error}");
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn retry_older_than_the_clock_is_rejected() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let cache = cache_over(&redis.connect_store(RedisSettings::default()).await);
    drop(begin_execution(&cache, &keyed_call(7, b"")).await);
    let ancient =
        RetryHistory { first_attempt_at: now(), may_have_run_elsewhere: true, is_older_than_clock: true };
    let forgotten = Err((Reason::DedupWindowExceeded, Executed::Unknown));
    assert_eq!(replay(&cache, &KeyedCall { retry: Some(ancient), ..keyed_call(1, b"") }).await, forgotten);
    // The records are shared, so an attempt in another process does not cause a rejection.
    drop(begin_call(&cache, &retry_call(Duration::ZERO)).await);
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn claim_that_is_repeated_gets_a_full_lease() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let store = redis.connect_store(RedisSettings::default()).await;
    let claim = claim_for(&cache_over(&store), &KeyedCall { rerun_on_unknown: true, ..keyed_call(1, b"") });
    let token = Uuid::new_v4();
    for _ in 0..2 {
        send_lost_claim(&store, &claim, token).await;
        tokio::time::advance(LEASE - Duration::from_secs(1)).await;
    }
    let result = store.claim(&claim).await.expect("Redis is available");
    assert!(matches!(result, ClaimResult::InFlight { .. }), "{result:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn retry_of_a_call_that_may_have_run_unrecorded_is_rejected_while_redis_is_available() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let settings =
        RedisSettings { when_unavailable: WhenUnavailable::RunUnrecorded, ..RedisSettings::default() };
    let cache = cache_over(&redis.connect_store(settings).await);
    let retry = retry_call(Duration::from_secs(1));
    assert_eq!(replay(&cache, &retry).await, Err((Reason::DedupWindowExceeded, Executed::Unknown)));
    begin_execution(&cache, &keyed_call(1, b"")).await.finish(&responded(1)).await;
    assert_eq!(replay(&cache, &retry).await, Ok(response(1)), "a retry with a record gets its response");
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn transit_time_to_redis_does_not_make_a_retry_look_younger() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let store = redis.connect_store(RedisSettings::default()).await;
    store.mark_restored().await.expect("Redis is available");
    tokio::time::advance(Duration::from_millis(500)).await;
    let claim = claim_for(&cache_over(&store), &retry_call(Duration::from_millis(400)));
    // The clock of Redis is 500 ms past the restore when the command arrives, which can be up to 200 ms after it was sent.
    let claimed = until_ready_to_send(store.claim(&claim)).await;
    let (result, ()) = tokio::join!(claimed, tokio::time::advance(Duration::from_millis(200)));
    assert_eq!(result.expect("Redis is available"), ClaimResult::MaybeForgotten);
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn repeat_that_waits_for_another_server_does_not_run_if_redis_loses_the_record() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let store = redis.connect_store(RedisSettings::default()).await;
    let cache = cache_over(&store);
    let call = keyed_call(1, b"");
    claim_execution(&store, &claim_for(&cache, &call)).await;
    let flush = async {
        wait_for_pending_commands(&store).await;
        ::redis::cmd("FLUSHALL")
            .exec_async(&mut connection_of(&store).await)
            .await
            .expect("Redis is available");
        tokio::time::advance(Duration::from_millis(200)).await;
    };
    let (result, ()) = tokio::join!(replay(&cache, &call), flush);
    assert_eq!(result, Err((Reason::DedupWindowExceeded, Executed::Unknown)));
}

#[tokio::test(start_paused = true)]
#[ignore = "needs Redis"]
async fn connection_that_does_not_respond_is_replaced() {
    let redis = TestRedis::start(&[]);
    let _frozen_time = freeze_time();
    let store = redis.connect_store(RedisSettings::default()).await;
    let claim = claim_for(&cache_over(&store), &keyed_call(1, b""));
    // Redis processes no further commands of a connection while it waits for an element of a list.
    let block = async {
        ::redis::cmd("BLPOP").arg("empty").arg(0).exec_async(&mut connection_of(&store).await).await
    };
    let timeout = tokio::time::advance(2 * store.inner.settings.timeout);
    let claimed = until_ready_to_send(claim_execution(&store, &claim)).await;
    let (blocked, ..) = tokio::join!(block, claimed, timeout);
    assert!(blocked.is_err());
}
