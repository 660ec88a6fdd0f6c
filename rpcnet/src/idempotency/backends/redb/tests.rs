//! Tests of `RedbStore`: conformance, restarts, unusable files, and records that a handler writes in its own
//! transaction.

mod damaged_files;
mod full_disk;

use std::{sync::Arc, time::Duration};

use redb::{ReadableDatabase as _, ReadableTable as _, TableDefinition};
use tempfile::TempDir;
use uuid::Uuid;

use super::{RedbStore, StoreError};
use crate::{
    base::{Executed, Reason, ResponseKind, Status},
    call::{Context, Response, RetryHistory},
    codec::Codec,
    idempotency::{
        CacheLimits, ExecutionLease, IdempotencyCache, KeyedCall, KeyedCallAction, RunEnd,
        store::{
            ClaimResult, RecordStore as _, RequestOutcome, StoredResponse,
            conformance::{
                OUTCOME_UNKNOWN, REQUEST_ID_REUSED, begin_call, begin_execution, check_conformance,
                keyed_call, now, replay, responded, response, retry_from_another_process_is_rejected,
            },
        },
    },
    wire::CallHead,
};

fn temp_dir() -> TempDir {
    TempDir::new().expect("cannot create a temporary directory")
}

fn open_store(folder: &TempDir) -> Result<RedbStore, StoreError> {
    RedbStore::open(folder.path().join("records.redb"), CacheLimits::default())
}

fn cache_over(store: &RedbStore) -> Arc<IdempotencyCache> {
    IdempotencyCache::new(CacheLimits::default(), Some(Arc::new(store.clone())), now())
}

#[tokio::test(start_paused = true)]
async fn redb_conforms() {
    let folder = temp_dir();
    let open = |limits| {
        let store = RedbStore::open(folder.path().join(Uuid::new_v4().to_string()), limits);
        cache_over(&store.expect("a new file"))
    };
    check_conformance(&open).await;
    retry_from_another_process_is_rejected(&open).await;
}

#[tokio::test(start_paused = true)]
async fn redb_passes_the_exported_checks() {
    let folder = temp_dir();
    let open = async |window| {
        let limits = CacheLimits { window, ..CacheLimits::default() };
        RedbStore::open(folder.path().join(Uuid::new_v4().to_string()), limits).expect("a new file")
    };
    crate::store::conformance::check_store(open).await;
}

#[tokio::test(start_paused = true)]
async fn restart_keeps_responses_and_makes_running_requests_unknown() {
    let folder = temp_dir();
    let cache = cache_over(&open_store(&folder).expect("a new file"));
    begin_execution(&cache, &keyed_call(1, b"5")).await.finish(&responded(3)).await;
    simulate_crash(begin_execution(&cache, &keyed_call(2, b"5")).await);
    drop(cache);
    let cache = cache_over(&open_store(&folder).expect("the same file"));
    assert_eq!(replay(&cache, &keyed_call(1, b"5")).await, Ok(response(3)));
    assert_eq!(replay(&cache, &keyed_call(1, b"6")).await, REQUEST_ID_REUSED);
    assert_eq!(replay(&cache, &keyed_call(2, b"5")).await, OUTCOME_UNKNOWN);
    drop(begin_execution(&cache, &keyed_call(3, b"5")).await);
}

/// Simulates a crash of the process: the store is not notified.
fn simulate_crash(running: ExecutionLease) {
    running.simulate_crash();
}

#[tokio::test(start_paused = true)]
async fn retry_of_a_call_that_ran_after_the_backup_is_rejected() {
    let folder = temp_dir();
    let store = open_store(&folder).expect("a new file");
    begin_execution(&cache_over(&store), &keyed_call(1, b"")).await.finish(&responded(1)).await;
    tokio::time::advance(Duration::from_secs(5)).await;
    begin_execution(&cache_over(&store), &keyed_call(2, b"")).await.finish(&responded(2)).await;
    drop(store);
    std::fs::copy(folder.path().join("records.redb"), folder.path().join("backup"))
        .expect("cannot copy the file");
    let store = open_store(&folder).expect("the same file");
    let first_attempt_at = now();
    begin_execution(&cache_over(&store), &keyed_call(3, b"")).await.finish(&responded(3)).await;
    drop(store);
    std::fs::copy(folder.path().join("backup"), folder.path().join("records.redb"))
        .expect("cannot copy the file");
    // Shorter than the store had been open at the backup, so that the retry is not rejected for its age alone.
    tokio::time::advance(Duration::from_secs(1)).await;

    let store = open_store(&folder).expect("the restored file");
    store.mark_restored().expect("the disk is writable");
    let cache = cache_over(&store);
    let retry_since = |time| {
        Some(RetryHistory {
            first_attempt_at: time,
            may_have_run_elsewhere: false,
            is_older_than_clock: false,
        })
    };
    let retry = KeyedCall { retry: retry_since(first_attempt_at), ..keyed_call(3, b"") };
    assert_eq!(replay(&cache, &retry).await, Err((Reason::DedupWindowExceeded, Executed::Unknown)));
    assert_eq!(replay(&cache, &keyed_call(2, b"")).await, Ok(response(2)), "the backup has this record");
    tokio::time::advance(Duration::from_secs(1)).await;
    let later = KeyedCall { retry: retry_since(now()), ..keyed_call(4, b"") };
    drop(begin_execution(&cache, &later).await);
}

#[tokio::test]
async fn open_fails_if_the_file_is_damaged_or_in_use() {
    let folder = temp_dir();
    let store = open_store(&folder).expect("a new file");
    let error = open_store(&folder).expect_err("the file is already open");
    assert!(error.to_string().contains("records.redb"), "{error}");
    drop(store);
    std::fs::write(folder.path().join("records.redb"), vec![7; 10_000]).expect("cannot write the file");
    let error = open_store(&folder).expect_err("not a database");
    assert!(matches!(error, StoreError::Open { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn error_for_a_full_store_names_the_limits_of_the_store() {
    let folder = temp_dir();
    let mut limits = CacheLimits { entries_max: 2, caller_percent: 50, ..CacheLimits::default() };
    for (file, setting) in [("share", "`caller_percent`"), ("total", "`entries_max`")] {
        let store = RedbStore::open(folder.path().join(file), limits).expect("a new file");
        let cache = cache_over(&store);
        let mut next_id = 1;
        let error = loop {
            match begin_call(&cache, &keyed_call(next_id, b"")).await {
                KeyedCallAction::Run(lease) => lease.finish(&responded(1)).await,
                KeyedCallAction::Return(Err(status)) => break status.to_string(),
                other => panic!("expected Run or an error, got {other:?}"),
            }
            next_id += 1;
        };
        assert!(error.contains(setting) && error.contains("limits of the store"), "{error}");
        limits.caller_percent = 100;
    }
}

#[tokio::test(start_paused = true)]
async fn a_rerun_stays_in_the_share_of_its_first_run() {
    let folder = temp_dir();
    let limits = CacheLimits { entries_max: 4, caller_percent: 25, ..CacheLimits::default() };
    let store = RedbStore::open(folder.path().join("records"), limits).expect("a new file");
    let cache = cache_over(&store);

    let mut claim =
        cache.records.store_claim(now(), &KeyedCall { rerun_on_unknown: true, ..keyed_call(1, b"") });
    store.claim(&claim).await.expect("the first run");

    claim.caller = cache.records.secret().caller_id(Some(&crate::Identity::new("shop")));
    let Ok(ClaimResult::Run { fence, .. }) = store.claim(&claim).await else { panic!("expected a rerun") };
    store.finish(claim.record, fence, &RequestOutcome::NotExecuted).await.expect("the record is removed");

    assert!(matches!(begin_call(&cache, &keyed_call(2, b"")).await, KeyedCallAction::Run(_)));
}

#[tokio::test(start_paused = true)]
async fn stats_count_records_and_bytes() {
    let folder = temp_dir();
    let store = open_store(&folder).expect("a new file");
    begin_execution(&cache_over(&store), &keyed_call(1, b"")).await.finish(&responded(3)).await;
    let stats = crate::store::RecordStore::stats(&store).expect("the store has statistics");
    assert_eq!((stats.entries, stats.response_bytes), (1, 4), "three bytes and the kind of the response");
}

const BALANCES: TableDefinition<'_, &str, u64> = TableDefinition::new("balances");

/// Returns the context of the handler that runs with this lease.
fn handler_context(lease: &ExecutionLease) -> Context {
    let context = Context::new(CallHead::plain("Bank/pay"), None, &Default::default());
    context.set_running_request(lease.running_request());
    context
}

fn balance(store: &RedbStore) -> Option<u64> {
    let transaction = store.database().begin_read().expect("a transaction");
    let balances = transaction.open_table(BALANCES).ok()?;
    balances.get("alice").expect("a row").map(|row| row.value())
}

/// Simulates a handler that adds 5 to the balance and records its response. Drops the transaction if `commit` is false.
fn pay(store: &RedbStore, context: &Context, commit: bool) -> Result<(), StoreError> {
    let transaction = store.database().begin_write().expect("a transaction");
    {
        let mut balances = transaction.open_table(BALANCES).expect("cannot open the table");
        let old_balance = balances.get("alice").expect("a row").map_or(0, |row| row.value());
        balances.insert("alice", old_balance + 5).expect("a row");
    }
    store.complete(context, &transaction, &5_u64)?;
    match commit {
        true => transaction.commit().expect("a commit"),
        false => drop(transaction),
    }
    Ok(())
}

fn payment_response() -> StoredResponse {
    let encoded = Codec::Json.encode(&5_u64).expect("a number");
    StoredResponse::new(&Response::new(ResponseKind::Ok, encoded))
}

#[tokio::test(start_paused = true)]
async fn record_and_changes_of_a_handler_are_committed_together() {
    let folder = temp_dir();
    let store = open_store(&folder).expect("a new file");
    let rerun = KeyedCall { rerun_on_unknown: true, ..keyed_call(1, b"") };
    let first = begin_execution(&cache_over(&store), &rerun).await;
    pay(&store, &handler_context(&first), false).expect("the record belongs to this execution");
    simulate_crash(first);
    drop(store);
    let store = open_store(&folder).expect("the same file");
    assert_eq!(balance(&store), None, "neither the change nor the record was written");
    let second = begin_execution(&cache_over(&store), &rerun).await;
    assert!(second.is_rerun);
    pay(&store, &handler_context(&second), true).expect("the record belongs to this execution");
    simulate_crash(second);
    drop(store);
    let store = open_store(&folder).expect("the same file");
    assert_eq!(balance(&store), Some(5), "both were written");
    assert_eq!(replay(&cache_over(&store), &rerun).await, Ok(payment_response()));
}

#[tokio::test(start_paused = true)]
async fn response_recorded_by_the_handler_is_not_overwritten() {
    let folder = temp_dir();
    let store = open_store(&folder).expect("a new file");
    let cache = cache_over(&store);
    let lease = begin_execution(&cache, &keyed_call(1, b"")).await;
    pay(&store, &handler_context(&lease), true).expect("the record belongs to this execution");
    lease.finish(&responded(3)).await;
    assert_eq!(
        replay(&cache, &keyed_call(1, b"")).await,
        Ok(payment_response()),
        "the response of the handler"
    );
}

#[tokio::test(start_paused = true)]
async fn complete_replaces_an_unknown_outcome() {
    let folder = temp_dir();
    let store = open_store(&folder).expect("a new file");
    let cache = cache_over(&store);
    let rerun = KeyedCall { rerun_on_unknown: true, ..keyed_call(1, b"") };
    let lease = begin_execution(&cache, &rerun).await;
    let context = handler_context(&lease);
    let panicked = Status::new(Reason::Panicked, Executed::Yes, "");
    lease.finish(&RunEnd::of_status(panicked.clone(), false)).await;
    pay(&store, &context, true).expect("the record belongs to this execution");
    assert_eq!(replay(&cache, &rerun).await, Ok(payment_response()), "the request does not run again");
    let stats = crate::store::RecordStore::stats(&store).expect("the store has statistics");
    assert_eq!(stats.entries, 1);
}

#[tokio::test(start_paused = true)]
async fn complete_rejects_the_context_of_another_call_or_store() {
    let folder = temp_dir();
    let store = open_store(&folder).expect("a new file");
    let transaction = store.database().begin_write().expect("a transaction");
    let unkeyed = Context::new(CallHead::plain("Bank/pay"), None, &Default::default());
    let error = store.complete(&unkeyed, &transaction, &5_u64).expect_err("the context has no record");
    assert!(matches!(error, StoreError::ForeignContext), "{error}");
    drop(transaction);
    let other = temp_dir();
    let lease =
        begin_execution(&cache_over(&open_store(&other).expect("a new file")), &keyed_call(1, b"")).await;
    let error = pay(&store, &handler_context(&lease), true).expect_err("the record is in another store");
    assert!(matches!(error, StoreError::ForeignContext), "{error}");
    assert_eq!(balance(&store), None);
}

#[tokio::test(start_paused = true)]
async fn complete_fails_if_the_request_was_started_again() {
    let folder = temp_dir();
    let store = open_store(&folder).expect("a new file");
    let rerun = KeyedCall { rerun_on_unknown: true, ..keyed_call(1, b"") };
    let first = begin_execution(&cache_over(&store), &rerun).await;
    let old_context = handler_context(&first);
    simulate_crash(first);
    // Another server in this process considers the request interrupted, and runs it again.
    let second = begin_execution(&cache_over(&store), &rerun).await;
    let error = pay(&store, &old_context, true).expect_err("the record belongs to the later execution");
    assert!(matches!(error, StoreError::Fenced), "{error}");
    assert_eq!(balance(&store), None);
    pay(&store, &handler_context(&second), true).expect("the record belongs to this execution");
}
