//! Reads the reports of the workers of a registry.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rpcnet::{CallInvoker, CallOptions, Channel, Codec, Reason, Request};

use crate::{
    base::Instance,
    registry::{Worker, WorkerRegistry},
    status::{Reading, STATUS_METHOD, Survey},
};

/// The maximum number of workers that are read. Their ids are random, so the first ones are a sample of a larger cluster.
const WORKERS_MAX: usize = 128;

/// Has its own connections, so that reading changes neither the health of a worker nor the selection.
#[derive(Debug)]
pub struct StatusReader {
    registry: WorkerRegistry,
    options: CallOptions,
    /// `None` for a worker without reports, which would count each request as a failed call.
    channels: Mutex<BTreeMap<Instance, Option<Channel>>>,
}

impl StatusReader {
    pub(super) fn new(registry: WorkerRegistry, options: CallOptions) -> Self {
        Self { registry, options: options.timeout(Survey::INTERVAL), channels: Mutex::default() }
    }

    /// Returns the reports of the workers that respond.
    pub async fn read(&self) -> Vec<Reading> {
        let snapshot = self.registry.snapshot();
        let workers = || snapshot.workers.iter().take(WORKERS_MAX);

        self.channels.lock().retain(|instance, _| workers().any(|worker| worker.instance() == *instance));
        join_all(workers().map(|worker| self.read_worker(worker))).await.into_iter().flatten().collect()
    }

    async fn read_worker(&self, worker: &Worker) -> Option<Reading> {
        let connect = || Some(worker.endpoint().channel().with_own_connection());
        let channel = self.channels.lock().entry(worker.instance()).or_insert_with(connect).clone()?;

        let request = Request::untyped(STATUS_METHOD, Codec::Json.encode(&()).ok()?, self.options.clone());
        let result = channel.invoke(Request { measure: false, ..request }).await;
        if result.as_ref().is_err_and(|status| status.reason() == Reason::UnknownMethod) {
            self.channels.lock().insert(worker.instance(), None);
        }

        let report = result.ok()?.into_result().ok()?;
        let name = if worker.label.is_empty() { worker.addr.to_string() } else { worker.label.to_string() };
        Some((*worker.id.as_uuid(), name, Codec::Json.decode(&report).ok()?))
    }
}
