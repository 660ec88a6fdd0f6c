//! The callers. They retry calls and record the reported outcomes.

use std::{sync::Arc, time::Duration};

use fastrand::Rng;
use parking_lot::Mutex;
use rpcnet::{CallError, CallOptions, Executed, Reason};
use rpcnet_cluster::ResilientClient;
use rpcnet_simulators::tally::CallTally;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use uuid::Uuid;

use super::{
    StoreKind,
    execution_recorder::{Execution, ExecutionRecorder},
    faults::FaultyCluster,
    service::CounterClient,
};

/// The number of concurrent callers. Each makes one call after the other.
const CONCURRENT_CALLERS: u64 = 40;

/// The number of retries of a call with an unknown outcome. They take several seconds, in which the cluster can recover.
const RETRIES_MAX: u32 = 6;

#[derive(Clone)]
struct TestCaller {
    client: CounterClient<ResilientClient>,
    /// The client of another node, for duplicate calls.
    other_client: CounterClient<ResilientClient>,
    executions: ExecutionRecorder,
    tally: Arc<Mutex<CallTally>>,
}

/// A call with its request id.
#[derive(Debug, Clone, Copy)]
struct KeyedRequest {
    id: Uuid,
    amount: u64,
    response_bytes: u32,
    first_sent_at: Instant,
    /// Whether another caller sends the same request at the same time.
    has_concurrent_duplicate: bool,
}

/// Runs one seed.
pub(crate) async fn run_seed(duration: Duration, seed: u64, store: StoreKind) -> CallTally {
    let mut cluster = FaultyCluster::new(seed, store).await;
    let client = |number: usize| {
        let client = ResilientClient::new(cluster.callers[number].registry())
            .select("role=worker")
            .expect("a valid selector");
        CounterClient::new(client.with(CallOptions::new().timeout(Duration::from_millis(1_500))))
    };
    let tally = Arc::new(Mutex::new(CallTally::default()));
    let caller = TestCaller {
        client: client(0),
        other_client: client(1),
        executions: cluster.executions.clone(),
        tally,
    };
    let end = Instant::now() + duration;
    let mut callers = JoinSet::new();
    for number in 0..CONCURRENT_CALLERS {
        callers.spawn(caller.clone().call_until(end, Rng::with_seed(seed << 8 | number)));
    }
    cluster.inject_faults(end, Rng::with_seed(seed ^ 0x5eed)).await;
    while callers.join_next().await.is_some() {}
    let mut tally = caller.tally.lock().clone();
    tally.duplicate_executions += cluster.executions.duplicate_executions();
    tally
}

/// Returns a random id, or a time-ordered one from a clock that is up to an hour off. Workers must treat both alike.
fn new_request_id(end: Instant, random: u128) -> Uuid {
    const HOUR_MILLIS: u64 = 3_600_000;
    let now_millis = 1000 * HOUR_MILLIS - end.saturating_duration_since(Instant::now()).as_millis() as u64;

    let [kind, counter @ .., _, _, _, _, _] = random.to_le_bytes();
    let millis = match kind % 6 {
        0 => now_millis - HOUR_MILLIS,
        1 => now_millis,
        2 => now_millis + HOUR_MILLIS,
        _ => return Uuid::from_u128(random),
    };
    uuid::Builder::from_unix_timestamp_millis(millis, &counter).into_uuid()
}

impl TestCaller {
    async fn call_until(self, end: Instant, mut rng: Rng) {
        while Instant::now() < end {
            let response_bytes = [8, 8, 200, 3_000, 8_000][rng.usize(0..5)];
            let (id, amount) = (new_request_id(end, rng.u128(..)), rng.u64(1..1000));
            let request = KeyedRequest {
                id,
                amount,
                response_bytes,
                first_sent_at: Instant::now(),
                has_concurrent_duplicate: false,
            };
            match rng.u32(0..10) {
                // Duplicates from two clients (0), or from one client (4), as if the network delivered a call twice.
                kind @ (0 | 4) => {
                    let delay = Duration::from_millis(rng.u64(0..80));
                    Box::pin(self.send_duplicates(request, delay, kind == 0)).await;
                }
                1 => {
                    self.call_until_settled(request, false).await;
                    self.reuse_id_with_changed_arguments(request).await;
                }
                2 | 3 => {
                    self.call_until_settled(request, false).await;
                    sleep(Duration::from_millis(rng.u64(0..3_000))).await;
                    self.call_until_settled(request, false).await;
                }
                _ => self.call_until_settled(request, false).await,
            }
        }
    }

    /// Sends a request twice, the second time after `delay`, through the same or the other client.
    async fn send_duplicates(&self, request: KeyedRequest, delay: Duration, through_other_client: bool) {
        let request = KeyedRequest { has_concurrent_duplicate: true, ..request };
        let second = async {
            sleep(delay).await;
            self.call_until_settled(request, through_other_client).await;
        };
        tokio::join!(self.call_until_settled(request, false), second);
    }

    /// Retries a call until its outcome is known, and records it.
    async fn call_until_settled(&self, request: KeyedRequest, through_other_client: bool) {
        let (mut executed, started_before) =
            (Executed::No, self.executions.execution(request.id).started_count);
        for attempt in 0..=RETRIES_MAX {
            let before = self.executions.execution(request.id);
            match self.send_request(request, through_other_client).await {
                Ok((amount, _)) => return self.record_response(request, before, amount == request.amount),
                Err(error) if error.reason() == Some(Reason::AlreadyCompleted) => {
                    return self.record_response(request, before, true);
                }
                Err(error) => {
                    if error.executed() != Executed::No {
                        executed = Executed::Unknown;
                    }
                    if attempt == RETRIES_MAX || is_final(&error) {
                        return self.record_failure(request, executed, started_before, &error);
                    }
                }
            }
            sleep(Duration::from_millis(200 << attempt)).await;
        }
    }

    async fn send_request(
        &self,
        request: KeyedRequest,
        through_other_client: bool,
    ) -> Result<(u64, Vec<u8>), CallError<rpcnet::AppError>> {
        let KeyedRequest { id, amount, response_bytes, first_sent_at, .. } = request;
        if through_other_client {
            // This client does not know the attempts of the first one, so the time of the first attempt must be set.
            let options = CallOptions::new().first_sent_at(first_sent_at.into_std());
            return self.other_client.with(options).add(id, amount, response_bytes).await;
        }
        self.client.add(id, amount, response_bytes).await
    }

    /// Repeats a request id with other arguments. The call must be rejected, or its outcome must be unknown.
    async fn reuse_id_with_changed_arguments(&self, request: KeyedRequest) {
        let changed = KeyedRequest { amount: request.amount + 1, ..request };
        let result = self.send_request(changed, false).await;
        let has_run = self.executions.execution(request.id).amount == changed.amount;
        let mut tally = self.tally.lock();
        tally.calls += 1;
        match result {
            Ok(_) if self.executions.execution(request.id).started_count > 1 => {
                tally.duplicate_executions += 1;
            }
            Ok(_) => tally.executed_once += 1,
            Err(error) if error.reason() == Some(Reason::RequestIdReused) => {
                tally.rejected_id_reuses += 1;
                tally.contradicted_results += u64::from(has_run);
            }
            Err(error) if error.executed() == Executed::No => tally.not_executed += 1,
            Err(error) => {
                *tally
                    .unknown
                    .entry((reason(&error), Some(self.executions.actual_outcome(request.id))))
                    .or_default() += 1;
            }
        }
    }

    fn record_response(&self, request: KeyedRequest, before: Execution, is_correct: bool) {
        let mut tally = self.tally.lock();
        tally.calls += 1;
        match before {
            Execution { started_count: 0, .. } => tally.executed_once += 1,
            Execution { completed: true, .. } => tally.replayed += 1,
            Execution { .. } => tally.attached += 1,
        }
        let has_completed = self.executions.execution(request.id).completed;
        tally.contradicted_results += u64::from(!has_completed || !is_correct);
    }

    fn record_failure(
        &self,
        request: KeyedRequest,
        executed: Executed,
        started_before: u32,
        error: &CallError<rpcnet::AppError>,
    ) {
        // "Not executed" only refers to the attempts of this caller. A concurrent duplicate may have run.
        let has_run = !request.has_concurrent_duplicate
            && self.executions.execution(request.id).started_count > started_before;
        let mut tally = self.tally.lock();
        tally.calls += 1;
        match executed {
            Executed::No if has_run => tally.contradicted_results += 1,
            Executed::No => tally.not_executed += 1,
            _ => {
                *tally
                    .unknown
                    .entry((reason(error), Some(self.executions.actual_outcome(request.id))))
                    .or_default() += 1;
            }
        }
    }
}

fn reason(error: &CallError<rpcnet::AppError>) -> Reason {
    error.reason().unwrap_or(Reason::Unspecified)
}

/// Returns whether every further attempt would have the same outcome.
fn is_final(error: &CallError<rpcnet::AppError>) -> bool {
    matches!(error.reason(), Some(Reason::OutcomeUnknown | Reason::Panicked | Reason::RequestIdReused))
}
