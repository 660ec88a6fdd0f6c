//! The service of the simulated workers. Its handler takes a random time and sometimes panics.

use std::time::Duration;

use rpcnet::{CacheLimits, ServerBuilder, WhenFull, prelude::*, store::RedbStore};
use rpcnet_cluster::testkit::{TestCluster, TestNode};
use tempfile::TempDir;

use super::{
    StoreKind,
    execution_recorder::{ExecutionRecorder, ProcessId},
};

#[rpc_trait]
pub(crate) trait Counter {
    /// Adds an amount, once per request id. Returns the amount and a payload of `bytes` bytes.
    async fn add(&self, request_id: Uuid, amount: u64, bytes: u32) -> rpcnet::Result<(u64, Vec<u8>)>;
}

#[derive(Debug, Clone)]
struct RecordingCounter {
    executions: ExecutionRecorder,
    process: ProcessId,
}

impl Counter for RecordingCounter {
    async fn add(&self, request_id: Uuid, amount: u64, bytes: u32) -> rpcnet::Result<(u64, Vec<u8>)> {
        self.executions.record_start(self.process, request_id, amount);
        tokio::time::sleep(Duration::from_millis(fastrand::u64(1..60))).await;
        if fastrand::u32(0..2000) == 0 {
            // Unlike `panic!`, this prints no message.
            std::panic::resume_unwind(Box::new("simulated panic"));
        }
        self.executions.record_end(request_id);
        Ok((amount, vec![7; bytes as usize]))
    }
}

/// A worker with its current process.
pub(crate) struct RunningWorker {
    pub(crate) node: TestNode,
    pub(crate) process: ProcessId,
}

/// Starts or restarts a worker.
pub(crate) async fn start_worker(
    cluster: &TestCluster,
    number: usize,
    executions: &ExecutionRecorder,
    stores: &WorkerStores,
    limits: CacheLimits,
) -> RunningWorker {
    let process = executions.start_process();
    let service = CounterServer::new(RecordingCounter { executions: executions.clone(), process });
    let store = stores.open_store(number, limits).await;
    let serve = move |server: ServerBuilder| {
        let server = server.service(service).cache_limits(limits);
        match store {
            Some(store) => server.store(store),
            None => server,
        }
    };
    let node = cluster.node(&format!("worker-{number}")).tag("role", "worker").serve(serve);
    RunningWorker { node: node.start().await, process }
}

/// The directory with the stores of the workers, or `None` if the records are only in memory.
pub(crate) struct WorkerStores(Option<TempDir>);

impl WorkerStores {
    pub(crate) fn new(kind: StoreKind) -> Self {
        let create = || TempDir::new().expect("cannot create a temporary directory");
        Self((kind == StoreKind::Redb).then(create))
    }

    async fn open_store(&self, number: usize, limits: CacheLimits) -> Option<RedbStore> {
        let file = self.0.as_ref()?.path().join(format!("worker-{number}"));
        loop {
            match RedbStore::open(&file, limits) {
                Ok(store) => return Some(store),
                // The previous process of the worker still finishes a write.
                Err(error) if error.to_string().contains("already open") => {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                Err(error) => panic!("cannot open {}: {error}", file.display()),
            }
        }
    }
}

/// Returns limits that are too low for the load.
///
/// The cache often drops responses. With even seeds it also rejects calls, and with odd seeds it drops records too early.
pub(crate) fn cache_limits(seed: u64) -> CacheLimits {
    let mut limits = CacheLimits::default();
    limits.window = Duration::from_secs(20);
    (limits.bytes_max, limits.response_bytes_max, limits.caller_percent) = (64 << 10, 4 << 10, 100);
    (limits.entries_max, limits.when_full) =
        if seed.is_multiple_of(2) { (200, WhenFull::Strict) } else { (100, WhenFull::BestEffort) };
    limits
}
