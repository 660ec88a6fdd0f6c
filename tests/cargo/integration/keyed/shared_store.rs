//! Retries of keyed calls in a cluster whose workers share a record store.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rpcnet::{
    CallOptions, Reason,
    prelude::*,
    store::{Claim, ClaimResult, Fingerprint, RecordId, RecordStore, RequestOutcome, StoreFuture},
};
use rpcnet_cluster::{
    ResilientClient,
    testkit::{TestCluster, TestNode},
};
use tokio::time::Instant;

const ID: Uuid = Uuid::from_u128(7);

/// A user's store that all workers share. Unlike `TestStore`, it has only the required methods.
#[derive(Debug, Default)]
pub(crate) struct SharedStore(Mutex<BTreeMap<RecordId, StoredRequest>>);

impl SharedStore {
    pub(crate) fn record_count(&self) -> usize {
        self.0.lock().len()
    }
}

#[derive(Debug)]
struct StoredRequest {
    fingerprint: Fingerprint,
    /// The claim expires at this time, unless the worker has finished the call.
    lease_until: Instant,
    outcome: Option<RequestOutcome>,
}

const LEASE_DURATION: Duration = Duration::from_secs(1);
/// The time span for which the store has all records.
const STORE_AGE: Duration = Duration::from_secs(86_400);

impl RecordStore for SharedStore {
    fn secret(&self) -> [u8; 16] {
        [7; 16]
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        let (mut records, now) = (self.0.lock(), Instant::now());
        let claimed = match records.get(&claim.record) {
            Some(record) if record.fingerprint != claim.fingerprint => ClaimResult::ArgumentsMismatch,
            Some(StoredRequest { outcome: Some(RequestOutcome::Responded(response)), .. }) => {
                ClaimResult::Responded(response.clone())
            }
            Some(StoredRequest { outcome: None, lease_until, .. }) if *lease_until > now => {
                ClaimResult::InFlight { retry_after: *lease_until - now }
            }
            Some(_) if claim.rerun_on_unknown => ClaimResult::Run { fence: 2, is_rerun: true },
            Some(_) => ClaimResult::OutcomeUnknown,
            None if claim.first_attempt_age().is_some_and(|age| age > STORE_AGE) => {
                ClaimResult::MaybeForgotten
            }
            None => {
                let record = StoredRequest {
                    fingerprint: claim.fingerprint,
                    lease_until: now + LEASE_DURATION,
                    outcome: None,
                };
                records.insert(claim.record, record);
                ClaimResult::Run { fence: 1, is_rerun: false }
            }
        };
        Box::pin(std::future::ready(Ok(claimed)))
    }

    fn finish<'a>(
        &'a self,
        record: RecordId,
        _fence: u64,
        outcome: &'a RequestOutcome,
    ) -> StoreFuture<'a, ()> {
        if let Some(record) = self.0.lock().get_mut(&record) {
            record.outcome = Some(outcome.clone());
        }
        Box::pin(std::future::ready(Ok(())))
    }
}

/// A payment service.
#[rpc_trait]
trait Payments {
    async fn charge(&self, request_id: Uuid, millis: u64) -> rpcnet::Result<usize>;
}

/// The worker number of each execution, in order.
type ExecutionLog = Arc<Mutex<Vec<usize>>>;

struct PaymentsHandler {
    worker_number: usize,
    execution_log: ExecutionLog,
}

impl Payments for PaymentsHandler {
    async fn charge(&self, _request_id: Uuid, millis: u64) -> rpcnet::Result<usize> {
        self.execution_log.lock().push(self.worker_number);
        tokio::time::sleep(Duration::from_millis(millis)).await;
        Ok(self.worker_number)
    }
}

struct PaymentsCluster {
    workers: Vec<TestNode>,
    client: PaymentsClient<ResilientClient>,
    execution_log: ExecutionLog,
    /// `None` if each worker has its own records in memory.
    store: Option<Arc<SharedStore>>,
    cluster: TestCluster,
    _caller: TestNode,
}

impl PaymentsCluster {
    async fn new() -> Self {
        Self::with_store(Some(Arc::default())).await
    }

    async fn with_store(store: Option<Arc<SharedStore>>) -> Self {
        let (cluster, execution_log) = (TestCluster::new(7), ExecutionLog::default());
        let caller = cluster.node("caller").start().await;
        let client = PaymentsClient::new(ResilientClient::new(caller.registry()));
        let mut payments =
            Self { workers: Vec::new(), client, execution_log, store, cluster, _caller: caller };
        for number in 0..3 {
            let worker = payments.start_worker(number).await;
            payments.workers.push(worker);
        }
        payments.cluster.converged().await;
        payments
    }

    async fn start_worker(&self, number: usize) -> TestNode {
        let (store, execution_log) = (self.store.clone(), Arc::clone(&self.execution_log));
        let serve = move |server: rpcnet::ServerBuilder| {
            let handler = PaymentsHandler { worker_number: number, execution_log };
            let server = server.service(PaymentsServer::new(handler));
            match store {
                Some(store) => server.store(store),
                None => server,
            }
        };
        self.cluster.node(&format!("payments-{number}")).tag("role", "worker").serve(serve).start().await
    }
}

#[tokio::test(start_paused = true)]
async fn with_a_shared_store_another_worker_returns_the_response() {
    let cluster = PaymentsCluster::new().await;
    let worker = cluster.client.charge(ID, 5).await.unwrap();
    cluster.workers[worker].kill();
    assert_eq!(
        cluster.client.charge(ID, 5).await.unwrap(),
        worker,
        "another worker returns the stored response"
    );
    assert_eq!(*cluster.execution_log.lock(), [worker]);
}

/// Makes 40 calls, starts and restarts workers, and repeats the calls with another client. Returns the first worker of each call
/// whose repeat has run again or failed.
async fn workers_of_lost_results(payments: PaymentsCluster) -> BTreeSet<usize> {
    let ids = (1..=40).map(Uuid::from_u128);
    for id in ids.clone() {
        payments.client.charge(id, 0).await.unwrap();
    }
    payments.start_worker(3).await;
    payments.workers[0].drain(Duration::from_secs(1)).await;
    payments.start_worker(0).await;
    let other_node = payments.cluster.node("other caller").start().await;
    payments.cluster.converged().await;
    let other_client = PaymentsClient::new(ResilientClient::new(other_node.registry()));

    let mut lost = BTreeSet::new();
    for (index, id) in ids.enumerate() {
        let executions = payments.execution_log.lock().len();
        if other_client.charge(id, 0).await.is_err() || payments.execution_log.lock().len() > executions {
            lost.insert(payments.execution_log.lock()[index]);
        }
    }
    lost
}

#[tokio::test(start_paused = true)]
async fn only_a_shared_store_keeps_the_results_of_a_worker_that_restarts() {
    assert_eq!(workers_of_lost_results(PaymentsCluster::new().await).await, BTreeSet::new());
    assert_eq!(workers_of_lost_results(PaymentsCluster::with_store(None).await).await, BTreeSet::from([0]));
}

#[tokio::test(start_paused = true)]
async fn an_unfinished_call_of_a_crashed_worker_never_runs_again() {
    let cluster = PaymentsCluster::new().await;
    let client = cluster.client.clone();
    let call = tokio::spawn(async move { client.charge(ID, 60_000).await });
    while cluster.execution_log.lock().is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let worker = cluster.execution_log.lock()[0];
    cluster.workers[worker].kill();
    let error = call.await.unwrap().unwrap_err();
    assert_eq!(error.reason(), Some(Reason::OutcomeUnknown), "{error}");
    let client = cluster.client.with(CallOptions::new().timeout(Duration::from_secs(30)));
    let error = client.charge(ID, 60_000).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::OutcomeUnknown), "{error}");
    assert_eq!(*cluster.execution_log.lock(), [worker]);
}

#[tokio::test(start_paused = true)]
async fn a_worker_with_a_shared_store_rejects_the_retry_of_a_call_that_was_recorded_in_memory() {
    let mut payments = PaymentsCluster::with_store(None).await;
    payments.client.charge(ID, 0).await.unwrap();
    payments.store = Some(Arc::default());
    let _upgraded = payments.start_worker(3).await;
    for worker in &payments.workers {
        worker.drain(Duration::from_secs(1)).await;
    }
    payments.cluster.converged().await;
    let error = payments.client.charge(ID, 0).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::DedupWindowExceeded), "{error}");
}

/// The next version of the payment service.
#[rpc_trait(name = "Payments")]
trait RenamedPayments {
    #[rpc(alias = "charge")]
    async fn debit(&self, request_id: Uuid, millis: u64) -> rpcnet::Result<usize>;
}

impl RenamedPayments for PaymentsHandler {
    async fn debit(&self, request_id: Uuid, millis: u64) -> rpcnet::Result<usize> {
        self.charge(request_id, millis).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_renamed_method_finds_the_records_of_its_former_name() {
    let store = Arc::new(SharedStore::default());
    let builder = || rpcnet::Server::builder().store(Arc::clone(&store));
    let handler = |worker_number| PaymentsHandler { worker_number, execution_log: Arc::default() };
    let old = builder().service(PaymentsServer::new(handler(1))).in_process().unwrap();
    let new = builder().service(RenamedPaymentsServer::new(handler(2))).in_process().unwrap();
    assert_eq!(PaymentsClient::new(old).charge(ID, 0).await.unwrap(), 1);
    assert_eq!(PaymentsClient::new(new.clone()).charge(ID, 0).await.unwrap(), 1);
    assert_eq!(RenamedPaymentsClient::new(new).debit(ID, 0).await.unwrap(), 1);
}
