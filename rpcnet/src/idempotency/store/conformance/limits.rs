//! Tests of the stores that enforce [`CacheLimits`], including the table in memory. They need virtual time.

use super::*;
use crate::idempotency::WhenFull;

/// Opens an empty store with these limits, and returns a cache that uses it.
pub(crate) type OpenCache<'a> = &'a dyn Fn(CacheLimits) -> Arc<IdempotencyCache>;

async fn limits_are_enforced(open_cache: OpenCache<'_>) {
    let mut limits = CacheLimits::default();
    (limits.entries_max, limits.bytes_max, limits.response_bytes_max) = (3, 100, 60);
    limits.caller_percent = 100;
    let cache = open_cache(limits);
    let completed = Err((Reason::AlreadyCompleted, Executed::Yes));
    begin_execution(&cache, &keyed_call(1, b"")).await.finish(&responded(70)).await;
    assert_eq!(replay(&cache, &keyed_call(1, b"")).await, completed, "the response was too large");
    begin_execution(&cache, &keyed_call(2, b"")).await.finish(&responded(50)).await;
    tokio::time::advance(Duration::from_secs(1)).await;
    begin_execution(&cache, &keyed_call(3, b"")).await.finish(&responded(55)).await;
    assert_eq!(replay(&cache, &keyed_call(2, b"")).await, completed, "the oldest response was discarded");
    assert_eq!(replay(&cache, &keyed_call(3, b"")).await, Ok(response(55)));
    let full = Err((Reason::Overloaded, Executed::No));
    assert_eq!(replay(&cache, &keyed_call(4, b"")).await, full);
}

async fn each_caller_has_a_share_and_anonymous_callers_have_one_together(open_cache: OpenCache<'_>) {
    let cache = open_cache(CacheLimits { entries_max: 8, caller_percent: 25, ..CacheLimits::default() });
    let (alice, bob) = (Identity::new("alice"), Identity::new("bob"));
    for caller in [None, Some(&alice), Some(&bob)] {
        for id in 10..12 {
            begin_execution(&cache, &call_by(caller, id)).await.finish(&responded(1)).await;
        }
        let full = Err((Reason::Overloaded, Executed::No));
        assert_eq!(
            replay(&cache, &call_by(caller, 12)).await,
            full,
            "25% of eight records are used: {caller:?}"
        );
    }
}

async fn retry_after_the_window_is_rejected(open_cache: OpenCache<'_>) {
    let limits = CacheLimits { window: Duration::from_secs(10), ..CacheLimits::default() };
    let cache = open_cache(limits);
    tokio::time::advance(Duration::from_secs(5)).await;
    let first_attempt_at = now();
    tokio::time::advance(Duration::from_secs(1)).await;
    begin_execution(&cache, &keyed_call(1, b"")).await.finish(&responded(1)).await;
    tokio::time::advance(Duration::from_secs(9)).await;
    assert_eq!(replay(&cache, &keyed_call(1, b"")).await, Ok(response(1)));
    tokio::time::advance(Duration::from_secs(2)).await;
    // The next claim removes the expired record.
    drop(begin_execution(&cache, &keyed_call(2, b"")).await);
    let forgotten = Err((Reason::DedupWindowExceeded, Executed::Unknown));
    let retry =
        Some(RetryHistory { first_attempt_at, may_have_run_elsewhere: false, is_older_than_clock: false });
    assert_eq!(replay(&cache, &KeyedCall { retry, ..keyed_call(1, b"") }).await, forgotten);
    let retry = Some(RetryHistory {
        first_attempt_at: now(),
        may_have_run_elsewhere: false,
        is_older_than_clock: false,
    });
    drop(begin_execution(&cache, &KeyedCall { retry, ..keyed_call(3, b"") }).await);
}

async fn waiting_for_the_store_does_not_make_a_retry_look_younger(open_cache: OpenCache<'_>) {
    let cache = open_cache(CacheLimits::default());
    let retry = Some(RetryHistory {
        first_attempt_at: now(),
        may_have_run_elsewhere: false,
        is_older_than_clock: false,
    });
    begin_execution(&cache, &keyed_call(1, b"")).await.finish(&responded(1)).await;
    tokio::time::advance(2 * CacheLimits::default().window).await;
    // The next claim removes the expired record.
    begin_execution(&cache, &keyed_call(2, b"")).await.finish(&responded(1)).await;
    let mut action = cache.begin(now(), &KeyedCall { retry, ..keyed_call(1, b"") });
    if let KeyedCallAction::ClaimFromStore(pending_claim) = action {
        tokio::time::advance(Duration::from_millis(5)).await;
        action = pending_claim.resolve().await.map_or_else(KeyedCallAction::Return, KeyedCallAction::Run);
    }
    let is_forgotten = |status: &crate::Status| status.reason() == Reason::DedupWindowExceeded;
    assert!(matches!(&action, KeyedCallAction::Return(Err(status)) if is_forgotten(status)), "{action:?}");
}

async fn best_effort_removes_the_callers_own_oldest_record(open_cache: OpenCache<'_>) {
    let limits = CacheLimits {
        entries_max: 8,
        caller_percent: 25,
        when_full: WhenFull::BestEffort,
        ..CacheLimits::default()
    };
    let cache = open_cache(limits);
    let alice = Identity::new("alice");
    let call_by_alice = |id| call_by(Some(&alice), id);
    begin_execution(&cache, &keyed_call(1, b"")).await.finish(&responded(1)).await;
    for id in 10..13 {
        tokio::time::advance(Duration::from_secs(1)).await;
        begin_execution(&cache, &call_by_alice(id)).await.finish(&responded(1)).await;
    }
    assert_eq!(
        replay(&cache, &keyed_call(1, b"")).await,
        Ok(response(1)),
        "the oldest record belongs to another caller"
    );
    assert_eq!(replay(&cache, &call_by_alice(11)).await, Ok(response(1)));
    drop(begin_execution(&cache, &call_by_alice(10)).await);
}

async fn caller_with_the_most_bytes_loses_responses_first(open_cache: OpenCache<'_>) {
    let limits =
        CacheLimits { bytes_max: 100, response_bytes_max: 60, caller_percent: 90, ..CacheLimits::default() };
    let cache = open_cache(limits);
    let alice = Identity::new("alice");
    let call_by_alice = |id| call_by(Some(&alice), id);
    begin_execution(&cache, &call_by_alice(1)).await.finish(&responded(20)).await;
    for id in 2..5 {
        tokio::time::advance(Duration::from_secs(1)).await;
        begin_execution(&cache, &keyed_call(id, b"")).await.finish(&responded(30)).await;
    }
    let completed = Err((Reason::AlreadyCompleted, Executed::Yes));
    assert_eq!(
        replay(&cache, &call_by_alice(1)).await,
        Ok(response(20)),
        "the oldest response, but of the caller with fewer bytes"
    );
    assert_eq!(replay(&cache, &keyed_call(2, b"")).await, completed);
    assert_eq!(replay(&cache, &keyed_call(4, b"")).await, Ok(response(30)));
}

/// Makes new calls, and returns the number of those that were accepted.
async fn make_calls(
    cache: &Arc<IdempotencyCache>,
    caller: &str,
    ids: std::ops::Range<u128>,
    bytes: usize,
) -> usize {
    let (caller, mut accepted) = (Identity::new(caller), 0);
    for id in ids {
        let KeyedCallAction::Run(lease) = begin_call(cache, &call_by(Some(&caller), id)).await else { break };
        lease.finish(&responded(bytes)).await;
        tokio::time::advance(Duration::from_secs(1)).await;
        accepted += 1;
    }
    accepted
}

async fn stats_of(cache: &IdempotencyCache) -> crate::KeyedCallStats {
    if let Some(store) = &cache.records.store {
        store.check_health().await.unwrap();
    }
    cache.records.stats(now()).unwrap()
}

async fn three_greedy_callers_leave_room_for_a_fourth(open_cache: OpenCache<'_>) {
    let cache = open_cache(CacheLimits { entries_max: 50, ..CacheLimits::default() });
    assert_eq!(make_calls(&cache, "first", 0..99, 1).await, 40);
    assert_eq!(stats_of(&cache).await.full_limit(), Some(("entries_max", 1.0)));

    for (caller, accepted) in [("second", 8), ("third", 1), ("fourth", 1), ("fifth", 0)] {
        assert_eq!(make_calls(&cache, caller, 0..99, 1).await, accepted, "{caller}");
    }
    assert_eq!(replay(&cache, &call_by(Some(&Identity::new("first")), 0)).await, Ok(response(1)));

    let refused = begin_call(&cache, &call_by(Some(&Identity::new("second")), 99)).await;
    let until_first_expiry = Some(Duration::from_secs(250));
    assert!(
        matches!(&refused, KeyedCallAction::Return(Err(status)) if status.retry_after() == until_first_expiry),
        "{refused:?}"
    );

    tokio::time::advance(2 * CacheLimits::default().window).await;
    assert_eq!(stats_of(&cache).await.full_limit(), None, "the records have expired");
}

async fn greedy_callers_take_no_record_of_a_modest_one_with_best_effort(open_cache: OpenCache<'_>) {
    let cache = open_cache(CacheLimits {
        entries_max: 20,
        when_full: WhenFull::BestEffort,
        ..CacheLimits::default()
    });
    make_calls(&cache, "modest", 0..1, 1).await;
    for caller in ["first", "second", "third"] {
        assert_eq!(make_calls(&cache, caller, 0..20, 1).await, 20);
    }

    make_calls(&cache, "modest", 1..5, 1).await;
    assert_eq!(replay(&cache, &call_by(Some(&Identity::new("modest")), 0)).await, Ok(response(1)));
}

async fn stats_show_the_fill_and_the_discarded_responses(open_cache: OpenCache<'_>) {
    let cache = open_cache(CacheLimits { entries_max: 100, bytes_max: 10_200, ..CacheLimits::default() });
    make_calls(&cache, "small", 0..1, 1).await;
    make_calls(&cache, "large", 0..20, 1000).await;

    let stats = stats_of(&cache).await;
    assert_eq!(stats.oldest_response_age, Some(Duration::from_secs(10)));
    assert_eq!(stats.effective_window, Duration::from_secs(11));
    assert_eq!((stats.entries_fill(), stats.full_limit().unwrap().0), (Some(0.26), "bytes_max"));

    let room = stats.room.unwrap();
    assert_eq!((room.entries.added, room.bytes.added / 1000), (21, 20));
}

/// For stores that are not shared between processes.
pub(crate) async fn retry_from_another_process_is_rejected(open_cache: OpenCache<'_>) {
    let cache = open_cache(CacheLimits::default());
    let forgotten = Err((Reason::DedupWindowExceeded, Executed::Unknown));
    let retry = Some(RetryHistory {
        first_attempt_at: now(),
        may_have_run_elsewhere: true,
        is_older_than_clock: false,
    });
    assert_eq!(replay(&cache, &KeyedCall { retry, ..keyed_call(3, b"") }).await, forgotten);
}

/// Runs the tests that apply to every store with [`CacheLimits`].
pub(crate) async fn check_conformance(open_cache: OpenCache<'_>) {
    check_records(async || open_cache(CacheLimits::default())).await;
    limits_are_enforced(open_cache).await;
    three_greedy_callers_leave_room_for_a_fourth(open_cache).await;
    greedy_callers_take_no_record_of_a_modest_one_with_best_effort(open_cache).await;
    stats_show_the_fill_and_the_discarded_responses(open_cache).await;
    each_caller_has_a_share_and_anonymous_callers_have_one_together(open_cache).await;
    best_effort_removes_the_callers_own_oldest_record(open_cache).await;
    caller_with_the_most_bytes_loses_responses_first(open_cache).await;
    retry_after_the_window_is_rejected(open_cache).await;
    waiting_for_the_store_does_not_make_a_retry_look_younger(open_cache).await;
}

mod memory {
    use super::*;

    fn open_cache(limits: CacheLimits) -> Arc<IdempotencyCache> {
        IdempotencyCache::new(limits, None, now())
    }

    #[tokio::test(start_paused = true)]
    async fn memory_conforms() {
        check_conformance(&open_cache).await;
        retry_from_another_process_is_rejected(&open_cache).await;
    }

    #[tokio::test(start_paused = true)]
    async fn default_limits_keep_a_whole_window_of_one_busy_caller() {
        for (per_second, bytes) in [(100, 2048), (1000, 100)] {
            let (cache, response) = (open_cache(CacheLimits::default()), response(bytes));
            for id in 0..300 * per_second {
                begin_execution(&cache, &keyed_call(id, b""))
                    .await
                    .complete(now(), &RunEnd::Responded(response.to_response()));
            }
            assert_eq!(replay(&cache, &keyed_call(0, b"")).await, Ok(response));
        }
    }
}
