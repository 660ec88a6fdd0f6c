//! A store for the records of keyed calls that the workers of a test share.

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rpcnet::{
    Context,
    store::{
        Claim, ClaimResult, ClaimedRecord, RecordId, RecordState, RecordStore, RequestOutcome, StoreError,
        StoreFuture, StoredResponse,
    },
    transport::memory::MemoryHost,
    workspace::{DurableStore, MemoryAccess, MemoryRecords, Ownership},
};
use serde::Serialize;
use tokio::time::sleep;
use uuid::Uuid;

use super::TestCluster;

/// The host of all stores. The nodes are in `10.0.0.0/16`.
const STORE_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 2));

/// That of PostgreSQL.
const WINDOW_DEFAULT: Duration = Duration::from_secs(24 * 60 * 60);

const LATENCY_DEFAULT: Duration = Duration::from_millis(2);

/// The time after which an operation of a host that is cut off fails, as with Redis.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(1);

/// A shared store in virtual time, which a test can stop and slow down. It takes the place of Redis or PostgreSQL, with their lease of
/// 3 s, and keeps records for 24 h, as PostgreSQL does. Clones refer to the same store.
///
/// ```
/// use rpcnet_cluster::testkit::TestCluster;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)] async fn main() {
/// let cluster = TestCluster::new(7);
/// let store = cluster.store(); // for `cluster.app("payments-1").store(&store)`
///
/// store.stop(); // new keyed calls fail with `StoreUnavailable`
/// store.start(); // the records are still there
/// # }
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TestStore {
    database: Arc<Mutex<Database>>,
    secret: Uuid,
    is_shared: bool,
    /// The process whose faults apply to the operations.
    host: Option<MemoryHost>,
    stated_owner: Option<String>,
}

#[derive(Debug)]
struct Database {
    table: MemoryRecords,
    latency: Duration,
    is_stopped: bool,
    owner: Option<String>,
}

impl TestStore {
    /// Creates a further store beside [`TestCluster::store`], for example for another service. Clients tell stores apart by their names.
    pub fn new(name: &str) -> Self {
        Self::with_lease(name, MemoryRecords::LEASE)
    }

    fn with_lease(name: &str, lease: Duration) -> Self {
        let mut table = MemoryRecords::new(lease);
        table.window = WINDOW_DEFAULT;

        let database = Database { table, latency: LATENCY_DEFAULT, is_stopped: false, owner: None };
        let secret = Uuid::new_v5(&Uuid::nil(), name.as_bytes());
        Self {
            database: Arc::new(Mutex::new(database)),
            secret,
            is_shared: true,
            host: None,
            stated_owner: None,
        }
    }

    /// Creates a store that belongs to one worker, as a file does. Not part of the API.
    #[doc(hidden)]
    pub fn of_one_worker(name: &str) -> Self {
        Self { is_shared: false, ..Self::with_lease(name, MemoryRecords::ENDLESS_LEASE) }
    }

    /// Returns the connection of the process with this label, for a wiring that takes its store as an argument.
    ///
    /// Its operations wait while the process is paused, and fail while it is cut off. It stops working when the process ends, so call
    /// this again for a restart.
    #[must_use]
    pub fn connect(&self, cluster: &TestCluster, label: &str) -> Self {
        Self { host: Some(cluster.network.host(cluster.host_of(label))), ..self.clone() }
    }

    /// Returns the same store for a cluster that means to use the records of `cluster`, as `owner=NAME` in the URL of a store does.
    #[must_use]
    pub fn with_owner(&self, cluster: &str) -> Self {
        Self { stated_owner: Some(cluster.to_owned()), ..self.clone() }
    }

    /// Makes all operations fail until [`start`](Self::start). The records stay.
    pub fn stop(&self) {
        self.database.lock().is_stopped = true;
    }

    /// Ends the outage of [`stop`](Self::stop).
    pub fn start(&self) {
        self.database.lock().is_stopped = false;
    }

    /// Sets the time that each operation takes. Default: 2 ms. A new request takes two operations.
    pub fn set_latency(&self, latency: Duration) {
        self.database.lock().latency = latency;
    }

    /// Sets the time for which all records are kept after their requests have ended. Default: 24 h.
    pub fn set_window(&self, window: Duration) {
        self.database.lock().table.window = window;
    }

    /// Sets whether the store rejects new requests for lack of room. It still replays the other ones, and accepts steps while
    /// it has an open durable request.
    pub fn set_full(&self, is_full: bool) {
        self.database.lock().table.is_full = is_full;
    }

    /// Interrupts each run of a durable method after each step that it stores, as a crash would. The next run starts at once.
    ///
    /// So each call replays its handler once per step. A handler that cannot be replayed fails in the first test, as with a loop in an
    /// unstable order, or with an effect outside of a step.
    pub fn interrupt_after_each_step(&self) {
        self.database.lock().table.interrupts_runs = true;
    }

    /// Removes all records, as a restart of Redis without persistence does. The store then rejects marked retries of earlier calls.
    pub fn lose_records(&self) {
        self.database.lock().table.lose_records();
    }

    /// Returns the number of records, including those of running requests.
    pub fn record_count(&self) -> usize {
        self.database.lock().table.count()
    }

    /// Returns the number of requests of durable methods that have no result yet.
    pub fn open_requests(&self) -> usize {
        self.database.lock().table.open_count()
    }

    /// Records the response `Ok(response)` of the current call, as `PostgresStore::commit` does in the transaction of a handler. Change the
    /// data of your test next, without an `await`, so that both are one transaction.
    ///
    /// # Errors
    ///
    /// Returns an error if the record of the call is not in this store, if the store is unavailable, or if a rerun has taken over.
    pub async fn commit<T: Serialize>(&self, context: &Context, response: &T) -> Result<(), StoreError> {
        let claimed = ClaimedRecord::from_context(context, self)?;
        let response = claimed.response_for(StoredResponse::from_result(Ok::<_, &()>(response))?)?;
        let outcome = RequestOutcome::Responded(response);

        claimed.report(RequestOutcome::Unknown);
        self.finish(claimed.record, claimed.fence, &outcome).await?;
        claimed.report(outcome);
        Ok(())
    }
}

impl MemoryAccess for TestStore {
    fn may_be_in_other_store(&self, claim: &Claim) -> bool {
        claim.may_have_run_elsewhere && !self.is_shared
    }

    /// Runs an operation after the latency, unless a fault prevents it.
    fn run<'a, T: Send + 'a>(
        &'a self,
        operation: impl FnOnce(&mut MemoryRecords) -> Result<T, StoreError> + Send + 'a,
    ) -> StoreFuture<'a, T> {
        let unavailable = |cause| Err(StoreError::unavailable(io::Error::other(cause)));

        Box::pin(async move {
            let latency = self.database.lock().latency;
            if !latency.is_zero() {
                sleep(latency).await;
            }

            if let Some(host) = &self.host
                && !host.reaches(STORE_IP).await.map_err(StoreError::unavailable)?
            {
                sleep(UNREACHABLE_TIMEOUT).await;
                return unavailable("this host is cut off from the test store");
            }

            let mut database = self.database.lock();
            if database.is_stopped {
                unavailable("the test has stopped the store")
            } else {
                operation(&mut database.table)
            }
        })
    }
}

impl RecordStore for TestStore {
    fn secret(&self) -> [u8; 16] {
        self.secret.into_bytes()
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        self.run(|table| Ok(table.claim(claim, self.may_be_in_other_store(claim))))
    }

    fn finish<'a>(
        &'a self,
        record: RecordId,
        fence: u64,
        outcome: &'a RequestOutcome,
    ) -> StoreFuture<'a, ()> {
        self.run(move |table| table.finish(record, fence, outcome))
    }

    fn read<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, RecordState> {
        self.run(|table| Ok(table.read(claim)))
    }

    fn durable_requests(&self) -> Option<&dyn DurableStore> {
        Some(self)
    }

    fn renew(&self, record: RecordId, fence: u64) -> StoreFuture<'_, ()> {
        self.run(move |table| table.renew(record, fence))
    }

    fn renew_interval(&self) -> Option<Duration> {
        self.is_shared.then_some(MemoryRecords::LEASE / 3)
    }

    fn ownership(&self) -> Option<&dyn Ownership> {
        if self.is_shared { Some(self) } else { None }
    }

    fn check_health(&self) -> StoreFuture<'_, ()> {
        self.run(|_| Ok(()))
    }

    fn kind(&self) -> &'static str {
        "test"
    }

    fn may_have_former_records(&self) -> bool {
        false
    }
}

/// The faults of a test do not apply here, so that it can start a worker during an outage of the store.
impl Ownership for TestStore {
    fn stated_owner(&self) -> Option<&str> {
        self.stated_owner.as_deref()
    }

    fn owner(&self) -> StoreFuture<'_, Option<String>> {
        Box::pin(async { Ok(self.database.lock().owner.clone()) })
    }

    fn claim_owner<'a>(&'a self, cluster: &'a str) -> StoreFuture<'a, String> {
        Box::pin(async { Ok(self.database.lock().owner.get_or_insert_with(|| cluster.to_owned()).clone()) })
    }
}
