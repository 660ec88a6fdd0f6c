//! Tests of keyed calls at a server: the renewal of claims, and handovers with each store that belongs to one server.

use std::{
    sync::{Arc, mpsc},
    time::Duration,
};

use parking_lot::Mutex;

use super::{
    CacheLimits, HandoverQuery, IdempotencyCache, KeyedCall, KeyedCallAction, Turn, WhenFull,
    store::{
        Claim, ClaimResult, RecordId, RecordStore, RequestOutcome, StoreFuture,
        conformance::{
            OUTCOME_UNKNOWN, begin_call, begin_execution, keyed_call, now, replay, responded, response,
        },
    },
};
use crate::{base::HandoverNote, prelude::*};

/// A store that grants each claim, and reports its renewals.
#[derive(Debug)]
struct RenewedStore(mpsc::Sender<()>);

impl RecordStore for RenewedStore {
    fn secret(&self) -> [u8; 16] {
        [7; 16]
    }

    fn claim<'a>(&'a self, _: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        Box::pin(async {
            // The other threads go to sleep, as they do during the round trip to a database.
            tokio::time::sleep(Duration::from_millis(20)).await;
            Ok(ClaimResult::Run { fence: 1, is_rerun: false })
        })
    }

    fn finish<'a>(&'a self, _: RecordId, _: u64, _: &'a RequestOutcome) -> StoreFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn renew(&self, _: RecordId, _: u64) -> StoreFuture<'_, ()> {
        let _ = self.0.send(());
        Box::pin(async { Ok(()) })
    }

    fn renew_interval(&self) -> Option<Duration> {
        Some(Duration::from_millis(5))
    }
}

#[rpc_trait(crate = crate)]
trait Reports {
    /// Blocks its thread until its claim was renewed three times. Returns false if this does not happen.
    #[rpc(timeout = "2m")]
    async fn render(&self, request_id: Uuid, is_announced: bool) -> crate::Result<bool>;
}

struct BlockingReports(Mutex<mpsc::Receiver<()>>);

impl Reports for BlockingReports {
    async fn render(&self, _: Uuid, is_announced: bool) -> crate::Result<bool> {
        let is_renewed = |_| self.0.lock().recv_timeout(Duration::from_secs(30)).is_ok();
        let block = || {
            while self.0.lock().try_recv().is_ok() {}
            (0..3).all(is_renewed)
        };
        Ok(if is_announced { tokio::task::block_in_place(block) } else { block() })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_claim_of_a_handler_that_blocks_its_thread_is_renewed() {
    let (renewed, renewals) = mpsc::channel();
    let service = ReportsServer::new(BlockingReports(Mutex::new(renewals)));
    let server =
        Server::builder().service(service).store(RenewedStore(renewed)).bind("127.0.0.1:0").await.unwrap();

    let client = ReportsClient::new(crate::Channel::builder(server.local_addr()).connect_lazy());
    tokio::spawn(server.serve());
    for is_announced in [true, false] {
        assert!(client.render(Uuid::new_v4(), is_announced).await.unwrap(), "block_in_place: {is_announced}");
    }
}

fn query_of(id: u128, turn: u64) -> HandoverQuery<'static> {
    let timeout = Duration::from_secs(10);
    HandoverQuery {
        key: keyed_call(id, b"").key,
        turn,
        target: 9,
        is_note_optional: false,
        is_unverified: false,
        worker: None,
        timeout,
    }
}

async fn query(cache: &Arc<IdempotencyCache>, id: u128, turn: u64) -> HandoverNote {
    cache.handovers.handle_query(now(), query_of(id, turn)).await.unwrap()
}

fn call_in_turn(id: u128, number: u64) -> KeyedCall<'static> {
    KeyedCall { turn: Some(Turn { number, has_searched: false, is_remote: true }), ..keyed_call(id, b"5") }
}

async fn check_handover(store: Option<Arc<dyn RecordStore>>) {
    let cache = IdempotencyCache::new(CacheLimits::default(), store, now());

    // A request with a record stays.
    let lease = begin_execution(&cache, &call_in_turn(1, 1)).await;
    assert!(query(&cache, 1, 2).await.has_record);
    lease.finish(&responded(3)).await;
    assert!(query(&cache, 1, 3).await.has_record);
    assert_eq!(replay(&cache, &call_in_turn(1, 4)).await, Ok(response(3)));

    // A request without one runs only in the turn of its note.
    assert!(!query(&cache, 2, 5).await.has_record);
    let KeyedCallAction::Return(Err(status)) = begin_call(&cache, &call_in_turn(2, 4)).await else {
        panic!("expected a note")
    };
    assert_eq!(HandoverNote::of(&status).map(|note| &note.targets[..]), Some(&[9][..]));
    assert_eq!(replay(&cache, &keyed_call(2, b"5")).await.unwrap_err().0, crate::Reason::DedupWindowExceeded);
    drop(begin_execution(&cache, &call_in_turn(2, 5)).await);

    // The note does not change the rules for an unknown outcome.
    assert_eq!(replay(&cache, &call_in_turn(2, 6)).await, OUTCOME_UNKNOWN);
    let rerun = begin_execution(&cache, &KeyedCall { rerun_on_unknown: true, ..call_in_turn(2, 6) }).await;
    assert!(rerun.running_request().is_rerun);

    // A server that was missed returns its records, and runs a new request only after a search.
    cache.handovers.handle_missed(now(), None);
    assert_eq!(replay(&cache, &call_in_turn(1, 7)).await, Ok(response(3)));
    let KeyedCallAction::Return(Err(status)) = begin_call(&cache, &call_in_turn(3, 1)).await else {
        panic!("expected a note")
    };
    assert!(HandoverNote::of(&status).unwrap().was_missed);
    let turn = Some(Turn { number: 2, has_searched: true, is_remote: true });
    drop(begin_execution(&cache, &KeyedCall { turn, ..keyed_call(3, b"5") }).await);
}

#[tokio::test]
async fn unverified_queries_have_their_own_share_and_a_short_lifetime() {
    let when_full = WhenFull::Strict;
    let limits = CacheLimits { entries_max: 4, caller_percent: 25, when_full, ..CacheLimits::default() };
    let cache = IdempotencyCache::new(limits, None, now());
    let unverified = |id| HandoverQuery { is_unverified: true, timeout: Duration::MAX, ..query_of(id, 1) };

    assert_eq!(cache.handovers.handle_query(now(), unverified(1)).await.unwrap().targets, [9]);
    cache.handovers.handle_query(now(), unverified(2)).await.unwrap_err();
    assert_eq!(query(&cache, 3, 1).await.targets, [9]);

    let later = now() + Duration::from_secs(600);
    assert_eq!(cache.handovers.handle_query(later, unverified(2)).await.unwrap().targets, [9]);
}

#[tokio::test]
async fn a_lookup_leaves_no_note() {
    let cache = IdempotencyCache::new(CacheLimits::default(), None, now());
    assert_eq!(query(&cache, 1, 0).await, HandoverNote::default());

    let _lease = begin_execution(&cache, &call_in_turn(1, 1)).await;
    assert!(query(&cache, 1, 0).await.has_record);
}

#[tokio::test]
async fn a_server_without_room_for_a_note_keeps_the_request_id() {
    for when_full in [WhenFull::Strict, WhenFull::BestEffort] {
        let limits = CacheLimits { entries_max: 1, caller_percent: 100, when_full, ..CacheLimits::default() };
        let cache = IdempotencyCache::new(limits, None, now());
        let _lease = begin_execution(&cache, &call_in_turn(1, 1)).await;
        query(&cache, 2, 1).await;

        let refusal = cache.handovers.handle_query(now(), query_of(3, 1)).await.err();
        assert_eq!(refusal.is_some(), when_full == WhenFull::Strict);
        assert!(refusal.is_none_or(|status| status.message().contains("entries_max")));

        let optional = HandoverQuery { is_note_optional: true, ..query_of(3, 7) };
        assert_eq!(cache.handovers.handle_query(now(), optional).await.unwrap().turn, 7);
        assert!(query(&cache, 1, 2).await.has_record);
    }
}

#[tokio::test]
async fn records_in_memory_take_part_in_handovers() {
    check_handover(None).await;
}

#[cfg(feature = "redb")]
#[tokio::test]
async fn records_in_redb_take_part_in_handovers() {
    let folder = tempfile::tempdir().unwrap();
    let store = super::store::RedbStore::open(folder.path().join("records"), CacheLimits::default()).unwrap();
    check_handover(Some(Arc::new(store))).await;
}
