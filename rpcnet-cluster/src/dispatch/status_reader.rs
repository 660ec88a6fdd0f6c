//! Reads the reports of the workers of a registry.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rpcnet::{CallInvoker, CallOptions, Channel, Codec, Reason, Request};

use crate::{
    base::{Instance, Node},
    registry::{Worker, WorkerRegistry},
    status::{RELAY_METADATA, Reading, Relayed, STATUS_METHOD, Survey, asking_for_texts},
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
        Self {
            registry,
            options: asking_for_texts(options).timeout(Survey::INTERVAL),
            channels: Mutex::default(),
        }
    }

    /// Returns the reports of the workers that respond.
    pub async fn read(&self) -> Vec<Reading> {
        let snapshot = self.registry.snapshot();
        let workers = || snapshot.workers.iter().take(WORKERS_MAX);

        self.channels.lock().retain(|instance, _| workers().any(|worker| worker.instance() == *instance));
        if let Some(relay) = snapshot.workers.iter().find(|worker| Some(worker.id) == snapshot.relay) {
            let others = snapshot
                .nodes
                .iter()
                .filter(|node| node.id != relay.id && node.services().is_some())
                .take(WORKERS_MAX);
            let relayed = join_all(others.map(|node| self.read_through(relay, node))).await;
            return relayed.into_iter().flatten().chain(self.read_worker(relay).await).collect();
        }
        join_all(workers().map(|worker| self.read_worker(worker))).await.into_iter().flatten().collect()
    }

    async fn read_worker(&self, worker: &Worker) -> Option<Reading> {
        let report = self.call(worker, self.options.clone()).await?;
        let name = if worker.label.is_empty() { worker.addr.to_string() } else { worker.label.to_string() };
        Some((*worker.id.as_uuid(), name, Codec::Json.decode(&report).ok()?))
    }

    async fn read_through(&self, relay: &Worker, node: &Node) -> Option<Reading> {
        let mut metadata = self.options.get_metadata().cloned().unwrap_or_default();
        metadata.insert(RELAY_METADATA, &node.id.to_string()).ok()?;

        let response = self.call(relay, self.options.clone().metadata(metadata)).await?;
        let report = Codec::Json.decode::<Relayed>(&response).ok()?.ok()?;
        let name = if node.label.is_empty() { node.addr.to_string() } else { node.label.to_string() };
        Some((*node.id.as_uuid(), name, Codec::Json.decode(&report).ok()?))
    }

    async fn call(&self, worker: &Worker, options: CallOptions) -> Option<Bytes> {
        let connect = || Some(worker.endpoint().channel().with_own_connection());
        let channel = self.channels.lock().entry(worker.instance()).or_insert_with(connect).clone()?;

        let request = Request::untyped(STATUS_METHOD, Codec::Json.encode(&()).ok()?, options);
        let result = channel.invoke(Request { measure: false, ..request }).await;
        if result.as_ref().is_err_and(|status| status.reason() == Reason::UnknownMethod) {
            self.channels.lock().insert(worker.instance(), None);
        }

        result.ok()?.into_result().ok()
    }
}
