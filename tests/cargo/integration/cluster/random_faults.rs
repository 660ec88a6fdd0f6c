//! Random calls that are cancelled at random times, while workers crash, hang, fail, disconnect and restart.
//!
//! The test checks the execution guarantees of the calls, and that nothing leaks.

use rpcnet_cluster::Hedge;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rpcnet::{CallOptions, Executed, prelude::*};
use rpcnet_cluster::{
    LoadBalancing, ResilientClient, Worker,
    testkit::{TestCluster, TestNode, for_each_seed},
};
use tokio::{task::JoinSet, time::Instant};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// One method per execution guarantee. The argument is the number of the call.
#[rpc_trait]
trait Chaos {
    #[rpc(idempotent)]
    async fn retryable(&self, call: u64) -> rpcnet::Result<u64>;

    async fn once(&self, call: u64) -> rpcnet::Result<u64>;

    async fn keyed(&self, request_id: Uuid, call: u64) -> rpcnet::Result<u64>;

    async fn many(&self, call: u64) -> rpcnet::Result<Streaming<u64>>;
}

/// The service of a worker. It counts the executions of each call and injects faults.
#[derive(Debug, Default, Clone)]
struct ChaosHandler {
    execution_counts: Arc<Mutex<BTreeMap<u64, u32>>>,
    running_calls: Arc<Mutex<i64>>,
    behavior: Arc<Mutex<ChaosBehavior>>,
}

#[derive(Debug, Default, Clone, Copy)]
enum ChaosBehavior {
    #[default]
    Normal,
    Slow(Duration),
    Panics,
}

struct RunningGuard(Arc<Mutex<i64>>);

impl Drop for RunningGuard {
    fn drop(&mut self) {
        *self.0.lock() -= 1;
    }
}

impl ChaosHandler {
    async fn work(&self, call: u64) -> rpcnet::Result<u64> {
        *self.execution_counts.lock().entry(call).or_default() += 1;
        *self.running_calls.lock() += 1;
        let _running = RunningGuard(Arc::clone(&self.running_calls));
        let behavior = *self.behavior.lock();
        match behavior {
            ChaosBehavior::Normal => tokio::time::sleep(ms(call % 30)).await,
            ChaosBehavior::Slow(by) => tokio::time::sleep(by).await,
            // `resume_unwind` skips the panic hook, which would print each panic.
            ChaosBehavior::Panics => std::panic::resume_unwind(Box::new("injected panic")),
        }
        Ok(call)
    }
}

impl Chaos for ChaosHandler {
    async fn retryable(&self, call: u64) -> rpcnet::Result<u64> {
        self.work(call).await
    }

    async fn once(&self, call: u64) -> rpcnet::Result<u64> {
        self.work(call).await
    }

    async fn keyed(&self, _request_id: Uuid, call: u64) -> rpcnet::Result<u64> {
        self.work(call).await
    }

    async fn many(&self, call: u64) -> rpcnet::Result<Streaming<u64>> {
        self.work(call).await?;
        let (items, stream) = Streaming::channel(4);
        tokio::spawn(async move {
            for item in 0..100 {
                if items.send(item).await.is_err() {
                    return;
                }
                tokio::time::sleep(ms(1)).await;
            }
            items.finish();
        });
        Ok(stream)
    }
}

/// Workers and the node that calls them.
struct ChaosCluster {
    cluster: TestCluster,
    gateway: TestNode,
    workers: Vec<(TestNode, ChaosHandler)>,
    /// All workers that the registry has returned.
    seen_workers: Vec<Worker>,
    rng: fastrand::Rng,
}

async fn start_worker(cluster: &TestCluster, label: &str, handler: &ChaosHandler) -> TestNode {
    let service = ChaosServer::new(handler.clone());
    let node = cluster.node(label).tag("role", "worker").capacity(40);
    node.serve(|server| server.service(service).concurrent_calls_max(30).queued_calls_max(10)).start().await
}

/// The number of a call, whether it may run twice, and its result, or `None` if it was cancelled.
type CallResult = (u64, bool, Option<Result<u64, Executed>>);

impl ChaosCluster {
    async fn start(seed: u64) -> Self {
        let strategies =
            [LoadBalancing::PeakEwma, LoadBalancing::LeastConnections, LoadBalancing::RoundRobin];
        let cluster = TestCluster::new(seed);
        let gateway = cluster.node("gateway").balancing(strategies[seed as usize % 3]).start().await;
        let mut workers = Vec::new();
        for label in ["a", "b", "c", "d"] {
            let handler = ChaosHandler::default();
            workers.push((start_worker(&cluster, label, &handler).await, handler));
        }
        cluster.converged().await;
        Self { cluster, gateway, workers, seen_workers: Vec::new(), rng: fastrand::Rng::with_seed(seed) }
    }

    /// Injects a random fault into a random worker.
    async fn inject_fault(&mut self) {
        self.seen_workers.extend(self.gateway.registry().workers());
        let (number, fault) = (self.rng.usize(0..4), self.rng.u8(0..9));
        let (node, handler) = self.workers[number].clone();
        match fault {
            0 => {
                node.kill();
                tokio::time::sleep(ms(self.rng.u64(0..40))).await;
                self.workers[number].0 = start_worker(&self.cluster, node.label(), &handler).await;
            }
            1 => node.pause(),
            2 => node.resume(),
            3 => self.cluster.disconnect(&self.gateway, &node),
            4 => self.cluster.heal(),
            5 => *handler.behavior.lock() = ChaosBehavior::Panics,
            6 => *handler.behavior.lock() = ChaosBehavior::Slow(ms(self.rng.u64(50..400))),
            7 => node.set_extra_latency(ms(self.rng.u64(0..100))),
            _ => *handler.behavior.lock() = ChaosBehavior::Normal,
        }
    }

    /// Removes all faults.
    async fn heal(&mut self) {
        self.cluster.heal();
        for (node, handler) in &self.workers {
            node.resume();
            node.set_extra_latency(Duration::ZERO);
            *handler.behavior.lock() = ChaosBehavior::Normal;
        }
        self.seen_workers.extend(self.gateway.registry().workers());
    }

    /// Starts a call with a random method, timeout and time of cancellation.
    fn start_call(&mut self, call: u64, client: &ResilientClient, calls: &mut JoinSet<CallResult>) {
        let (timeout, kind) = (ms(self.rng.u64(1..500)), self.rng.u8(0..5));
        let cancel_after = if self.rng.bool() { ms(self.rng.u64(0..600)) } else { ms(10_000) };
        let mut client = client.with(CallOptions::new().timeout(timeout));
        if self.rng.bool() {
            client = client.hedge(Hedge::After(ms(self.rng.u64(1..50))));
        }
        if self.rng.bool() {
            client = client.load_max(0.9);
        }
        let client = ChaosClient::new(client);
        calls.spawn(async move {
            let (start, may_run_twice) = (Instant::now(), kind < 2);
            let response = async {
                match kind {
                    0 | 1 => client.retryable(call).await,
                    2 => client.once(call).await,
                    3 => client.keyed(Uuid::from_u128(call.into()), call).await,
                    _ => read_items(client.many(call).await?, call).await,
                }
            };
            let result = tokio::time::timeout(cancel_after, response).await;
            assert!(start.elapsed() <= timeout + ms(3), "call {call}: {:?} of {timeout:?}", start.elapsed());
            (call, may_run_twice, result.ok().map(|result| result.map_err(|error| error.executed())))
        });
    }

    fn execution_count(&self, call: u64) -> u32 {
        self.workers
            .iter()
            .filter_map(|(_, handler)| handler.execution_counts.lock().get(&call).copied())
            .sum()
    }

    /// Compares the results of the calls with the executions that the handlers counted.
    fn check_results(&self, results: &[CallResult]) {
        for (call, may_run_twice, result) in results {
            let executions = self.execution_count(*call);
            assert!(*may_run_twice || executions <= 1, "call {call} ran {executions} times");
            match result {
                Some(Ok(response)) => {
                    assert!(
                        response == call && executions > 0,
                        "call {call} returned {response} after {executions} executions"
                    );
                }
                Some(Err(Executed::No)) => {
                    assert_eq!(executions, 0, "call {call} ran, but its error says that it did not");
                }
                Some(Err(_)) | None => {}
            }
        }
    }

    fn assert_idle(&self) {
        for worker in &self.seen_workers {
            assert_eq!(worker.in_flight(), 0, "{worker}");
        }
        for (node, handler) in &self.workers {
            assert_eq!(*handler.running_calls.lock(), 0, "{}", node.label());
        }
    }
}

/// Reads the first `call % 150` items of a stream.
async fn read_items(mut stream: Streaming<u64>, call: u64) -> Result<u64, CallError<rpcnet::AppError>> {
    for _ in 0..call % 150 {
        match stream.next().await {
            Some(Ok(_)) => {}
            Some(Err(error)) => return Err(CallError::OutcomeUnknown(error)),
            None => break,
        }
    }
    Ok(call)
}

#[test]
fn cancelled_calls_and_failing_workers_violate_no_guarantee_and_leak_nothing() {
    let seeds = if std::env::var_os("RPCNET_LONG_TESTS").is_some() { 20 } else { 2 };
    let counts = &Mutex::new(Vec::new());
    for_each_seed(0..seeds, |seed| async move {
        let mut chaos = ChaosCluster::start(seed).await;
        let client = ResilientClient::new(chaos.gateway.registry()).select("role=worker").unwrap();
        let (mut calls, mut results) = (JoinSet::new(), Vec::new());
        for call in 0..1_200 {
            chaos.start_call(call, &client, &mut calls);
            tokio::time::sleep(ms(chaos.rng.u64(0..8))).await;
            if call % 20 == 0 {
                chaos.inject_fault().await;
            }
        }
        chaos.heal().await;
        while let Some(ended) = calls.join_next().await {
            results.push(ended.unwrap());
        }
        tokio::time::sleep(ms(2_000)).await;
        chaos.assert_idle();
        chaos.check_results(&results);
        let succeeded = results.iter().filter(|(_, _, result)| matches!(result, Some(Ok(_)))).count();
        let cancelled = results.iter().filter(|(_, _, result)| result.is_none()).count();
        let failed = results.len() - succeeded - cancelled;
        counts.lock().push([succeeded, cancelled, failed]);

        // No circuit breaker is stuck after a cancelled probe, so every worker receives calls.
        chaos.cluster.converged().await;
        let before: Vec<_> =
            chaos.workers.iter().map(|(_, handler)| handler.execution_counts.lock().len()).collect();
        let client = ChaosClient::new(client);
        for call in 10_000..10_800 {
            assert_eq!(client.retryable(call).await.unwrap(), call);
            tokio::time::sleep(ms(120)).await;
        }
        let registry = chaos.gateway.registry();
        assert!(registry.worker_count() == 4 && registry.workers().iter().all(Worker::is_healthy));
        for ((node, handler), before) in chaos.workers.iter().zip(before) {
            assert!(
                handler.execution_counts.lock().len() > before + 20,
                "{} receives no calls",
                node.label()
            );
        }
    });

    // The checks have seen each kind of result. In a single run, the faults can leave no usable worker for most of the time.
    let counts = counts.lock();
    let means = [0, 1, 2].map(|kind| counts.iter().map(|run| run[kind]).sum::<usize>() / counts.len());
    let [succeeded, cancelled, failed] = means;
    assert!(succeeded > 200 && cancelled > 50 && failed > 50, "{counts:?}");
}
