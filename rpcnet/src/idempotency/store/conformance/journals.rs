//! Tests of the stores that keep journals.

use super::*;
use crate::idempotency::interface::JournalEntry;

pub(super) fn entry_of(claim: &Claim, fence: u64, index: u16, bytes: &[u8]) -> JournalEntry {
    JournalEntry { record: claim.record, fence, index, bytes: bytes.to_vec(), rollback_record: None }
}

pub(super) async fn journal_lasts_until_the_response_and_needs_the_current_fence(
    cache: Arc<IdempotencyCache>,
) {
    let (store, claim) = store_and_claim(&cache, 1, b"");
    let Some(journals) = store.journals() else { return };
    let write = async |fence, index, entry: &[u8]| {
        journals.write_journal(&entry_of(&claim, fence, index, entry)).await
    };
    let read = async || journals.read_journal(claim.record).await.expect("the store is available");
    let finish = async |fence, outcome| {
        store.finish(claim.record, fence, &outcome).await.expect("the fence is current");
    };

    let removed_fence = start_run(&store, &claim).await;
    write(removed_fence, 0, b"removed").await.expect("the fence is current");
    finish(removed_fence, RequestOutcome::NotExecuted).await;
    assert!(matches!(write(removed_fence, 1, b"late").await, Err(StoreError::Fenced)));

    let old_fence = start_run(&store, &claim).await;
    assert!(read().await.is_empty(), "a journal ends with its record");

    // More than ten, so that an order by text fails.
    let mut entries = Vec::from_iter((0..12).map(|length| vec![255; length]));
    for (index, entry) in (0..).zip(&entries).chain([(0, &entries[0])]) {
        write(old_fence, index, entry).await.expect("the fence is current");
    }
    finish(old_fence, RequestOutcome::Unknown).await;

    let fence = start_run(&store, &claim).await;
    write(fence, 12, b"rerun").await.expect("the fence is current");
    assert!(matches!(write(old_fence, 12, b"late").await, Err(StoreError::Fenced)));
    entries.push(b"rerun".to_vec());

    entries[3] = b"replaced".to_vec();
    write(fence, 3, &entries[3]).await.expect("the fence is current");
    assert_eq!(read().await, entries);

    finish(fence, RequestOutcome::Responded(response(1))).await;
    assert!(matches!(write(fence, 13, b"late").await, Err(StoreError::Fenced)));
    assert!(read().await.is_empty(), "a journal ends with the response");
}

pub(super) async fn journal_lasts_while_its_request_is_retried(cache: Arc<IdempotencyCache>) {
    let (store, claim) = store_and_claim(&cache, 1, b"");
    let Some(journals) = store.journals() else { return };
    let mut fence = start_run(&store, &claim).await;
    let written_at = now();
    journals.write_journal(&entry_of(&claim, fence, 0, b"paid")).await.expect("the fence is current");

    for other_id in 2..8 {
        tokio::time::sleep(SHORT_WINDOW / 2).await;
        // Some stores remove old records during claims.
        begin_execution(&cache, &keyed_call(other_id, b"")).await.finish(Ok(response(1))).await;

        let ended_at = now();
        store.finish(claim.record, fence, &RequestOutcome::Unknown).await.expect("the fence is current");
        fence = start_run(&store, &claim).await;
        if now() - ended_at >= SHORT_WINDOW {
            // The machine has stalled, so the record may rightly have expired.
            return;
        }
    }
    assert_eq!(journals.read_journal(claim.record).await.expect("the store is available"), [b"paid"]);

    let journal_age = now() - written_at;
    let loss_age = journals.time_since_loss().await.expect("the store is available");
    assert!(loss_age.is_none_or(|age| age >= journal_age), "the expiry of other records counts as a loss");
}

pub(super) async fn rollback_record_is_created_and_replaced(cache: Arc<IdempotencyCache>) {
    let (store, claim) = store_and_claim(&cache, 1, b"");
    let Some(journals) = store.journals() else { return };
    let (fence, (_, further)) = (start_run(&store, &claim).await, store_and_claim(&cache, 2, b""));

    for length in [1, 2] {
        let rollback_record = Some((further.clone(), response(length)));
        let entry = JournalEntry { rollback_record, ..entry_of(&claim, fence, 0, b"paid") };
        journals.write_journal(&entry).await.expect("the fence is current");

        assert_eq!(replay(&cache, &keyed_call(2, b"")).await, Ok(response(length)));
    }
}
