//! The writes that steps need.

use rpcnet::{
    InProcessChannel,
    store::{
        Claim, ClaimResult, JournalEntry, JournalStore, RecordId, RecordStore, RequestOutcome, StoreFuture,
    },
};

use super::*;

#[derive(Debug, Default, Clone, Copy)]
struct Costs {
    writes: usize,
    journal_bytes: usize,
    index_max: u16,
}

#[derive(Debug)]
struct MeteredStore(TestStore, Mutex<Costs>);

impl RecordStore for MeteredStore {
    fn secret(&self) -> [u8; 16] {
        self.0.secret()
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        self.1.lock().writes += 1;
        self.0.claim(claim)
    }

    fn finish<'a>(
        &'a self,
        record: RecordId,
        fence: u64,
        outcome: &'a RequestOutcome,
    ) -> StoreFuture<'a, ()> {
        self.1.lock().writes += 1;
        self.0.finish(record, fence, outcome)
    }

    fn journals(&self) -> Option<&dyn JournalStore> {
        Some(self)
    }
}

impl JournalStore for MeteredStore {
    fn write_journal<'a>(&'a self, entry: &'a JournalEntry) -> StoreFuture<'a, ()> {
        let mut costs = self.1.lock();
        costs.writes += 1;
        costs.journal_bytes += entry.bytes.len();
        costs.index_max = costs.index_max.max(entry.index);
        self.0.write_journal(entry)
    }

    fn read_journal(&self, record: RecordId) -> StoreFuture<'_, Vec<Vec<u8>>> {
        self.0.read_journal(record)
    }
}

/// Returns a checkout whose last step ships, and the store of all tiers.
fn checkout(steps: usize, can_ship: bool) -> (CheckoutClient<InProcessChannel>, Arc<MeteredStore>) {
    discard_other_logs();
    let store = Arc::new(MeteredStore(TestStore::new("shop"), Mutex::default()));
    let server = || Server::builder().store(Arc::clone(&store));

    let services = Services(Arc::new(Mutex::new(Books { can_ship, ..Books::default() })));
    let tiers = BackendClient::new(server().service(BackendServer::new(services)).in_process().unwrap());
    let script = Script(Box::new(move |ctx| {
        let tiers = tiers.clone();
        Box::pin(async move {
            for number in 1..steps {
                ctx.step(&format!("item {number}"), |id| tiers.charge(id, 5)).await?;
            }
            Ok(ctx.step("ship", |id| tiers.ship(id)).await.and(Ok(0))?)
        })
    }));
    (CheckoutClient::new(server().service(CheckoutServer::new(script)).in_process().unwrap()), store)
}

async fn costs_of(steps: usize) -> Costs {
    let (checkout, store) = checkout(steps, true);
    checkout.place(ID).await.unwrap();
    *store.1.lock()
}

#[tokio::test(start_paused = true)]
async fn two_steps_need_eight_writes_and_the_costs_grow_with_the_steps() {
    let [two, few, many] = [costs_of(2).await, costs_of(20).await, costs_of(200).await];

    assert_eq!([two.writes, few.writes, many.writes], [8, 62, 602]);
    assert!(many.journal_bytes < 11 * few.journal_bytes, "{few:?} {many:?}");
}

#[tokio::test(start_paused = true)]
async fn retries_do_not_grow_a_journal() {
    let (checkout, store) = checkout(2, false);
    let index_after = async |retries| {
        for _ in 0..retries {
            checkout.place(ID).await.unwrap_err();
        }
        store.1.lock().index_max
    };
    assert_eq!(index_after(3).await, index_after(30).await);
}
