//! The operations that orders cost their store.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use rpcnet::{
    store::{Claim, ClaimResult, RecordId, RecordStore, RequestOutcome, StoreError, StoreFuture},
    workspace::{DurableStore, MemoryAccess, MemoryRecords},
};
use tokio::{task::JoinSet, time::timeout};

use super::*;

#[derive(Debug, Clone)]
struct MeteredStore {
    store: TestStore,
    operations: Arc<AtomicUsize>,
}

impl MeteredStore {
    fn new() -> Self {
        discard_other_logs();
        Self { store: TestStore::new("checkout"), operations: Arc::default() }
    }

    async fn operations_during(&self, work: impl Future) -> usize {
        let before = self.operations.load(Relaxed);
        work.await;
        self.operations.load(Relaxed) - before
    }
}

impl MemoryAccess for MeteredStore {
    fn run<'a, T: Send + 'a>(
        &'a self,
        operation: impl FnOnce(&mut MemoryRecords) -> Result<T, StoreError> + Send + 'a,
    ) -> StoreFuture<'a, T> {
        self.operations.fetch_add(1, Relaxed);
        self.store.run(operation)
    }

    fn may_be_in_other_store(&self, _: &Claim) -> bool {
        false
    }
}

impl RecordStore for MeteredStore {
    fn secret(&self) -> [u8; 16] {
        self.store.secret()
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        self.run(|records| Ok(records.claim(claim, false)))
    }

    fn finish<'a>(
        &'a self,
        record: RecordId,
        fence: u64,
        outcome: &'a RequestOutcome,
    ) -> StoreFuture<'a, ()> {
        self.run(move |records| records.finish(record, fence, outcome))
    }

    fn durable_requests(&self) -> Option<&dyn DurableStore> {
        Some(self)
    }
}

#[tokio::test(start_paused = true)]
async fn an_order_takes_one_operation_per_step_and_two_more() {
    let store = MeteredStore::new();
    let checkout = local_checkout(store.clone(), |ctx, steps| async move {
        for step in 0..steps {
            ctx.run_infallible_step(&format!("item {step}"), async |_| ()).await?;
        }
        Ok(steps)
    });

    // The orders run between two polls of the runner.
    checkout.place(ID, 0).await.unwrap();
    sleep(SECOND * 3 / 2).await;

    for steps in [3, 30] {
        let place = async { checkout.place(Uuid::from_u128(steps.into()), steps).await.unwrap() };
        assert_eq!(store.operations_during(place).await as u64, steps + 2);
    }
}

#[tokio::test(start_paused = true)]
async fn forty_callers_that_retry_once_and_leave_cause_no_further_operations() {
    let store = MeteredStore::new();
    let checkout = local_checkout(store.clone(), |ctx, _| async move {
        Ok(ctx.run_step("label", |_| std::future::pending::<Outcome>()).await?)
    });
    let checkout = checkout.with(CallOptions::new().timeout(HOUR));

    let call_and_leave = async || {
        let mut callers = JoinSet::new();
        for id in 1..=40 {
            let checkout = checkout.clone();
            callers.spawn(async move {
                timeout(SECOND, checkout.place(Uuid::from_u128(id), 5)).await.unwrap_err()
            });
        }
        callers.join_all().await;
    };

    call_and_leave().await;
    let without_retries = store.operations_during(sleep(MINUTE)).await;

    call_and_leave().await;
    let after_retries = store.operations_during(sleep(MINUTE)).await;

    // Each caller can have a last look under way.
    assert!(after_retries <= without_retries + 40, "{without_retries}, then {after_retries}");
}

#[tokio::test(start_paused = true)]
async fn a_thousand_callers_that_wait_in_status_again_and_again_share_a_few_operations_per_second() {
    let store = MeteredStore::new();
    let checkout = local_checkout(store.clone(), |ctx, _| async move {
        Ok(ctx.run_step("label", |_| std::future::pending::<Outcome>()).await?)
    });
    let idle = store.operations_during(sleep(MINUTE)).await;
    store.store.set_latency(Duration::from_millis(30));

    let mut callers = JoinSet::<()>::new();
    for id in (1..=1000).map(Uuid::from_u128) {
        checkout.start().place(id, 5).await.unwrap();
        sleep(Duration::from_millis(7)).await;

        let checkout = checkout.clone();
        callers.spawn(async move {
            loop {
                checkout.status_within(7 * SECOND).place(id).await.unwrap();
            }
        });
    }
    sleep(5 * SECOND).await;

    let waiting = store.operations_during(sleep(MINUTE)).await;
    assert!(waiting <= idle + 4 * 60 && callers.try_join_next().is_none(), "{idle}, then {waiting}");
}
