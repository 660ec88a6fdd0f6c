//! Connects a registry to the command `rpcnet`: its report about a worker, and a registry of the members that the command has read.

use std::{collections::VecDeque, sync::Arc};

use futures_util::{Stream, StreamExt, stream};
use parking_lot::Mutex;
use rpcnet::{transport::Transport, workspace::watch};
use tokio::time::Instant;

use super::{
    Selector, Snapshot, WorkerRegistry,
    source::{EventSource, SourceEvent},
};
use crate::{
    agent::ClientStatus,
    balance::Balancer,
    base::{ClusterEvent, Node, NodeId},
    status::{ClientView, MethodEjection, node_name},
};

/// The maximum number of selectors in a report, and of ejected methods per worker.
const ENTRIES_MAX: usize = 16;

/// The maximum number of characters of a text in a report.
const TEXT_CHARS_MAX: usize = 512;

#[derive(Debug)]
pub(crate) struct RegistryStatus {
    snapshots: watch::Receiver<Arc<Snapshot>>,
    /// The selectors of the latest clients.
    selectors: Mutex<VecDeque<Selector>>,
}

impl RegistryStatus {
    pub(super) fn new(snapshots: watch::Receiver<Arc<Snapshot>>) -> Self {
        Self { snapshots, selectors: Mutex::default() }
    }

    pub(crate) fn record_selector(&self, selector: &Selector) {
        let mut selectors = self.selectors.lock();
        if selectors.iter().all(|known| known.as_str() != selector.as_str()) {
            selectors.truncate(ENTRIES_MAX - 1);
            selectors.push_front(selector.clone());
        }
    }
}

impl ClientStatus for RegistryStatus {
    fn describe_worker(&self, worker: NodeId, view: &mut ClientView) {
        let snapshot = Arc::clone(&self.snapshots.borrow());

        let selectors = self.selectors.lock().clone();
        let is_unmatched =
            |selector: &&Selector| !snapshot.workers.iter().any(|worker| selector.matches(&worker.tags));
        view.unmatched_selectors
            .extend(selectors.iter().filter(is_unmatched).map(|selector| shorten(selector.as_str())));
        view.unmatched_selectors.sort();
        view.unmatched_selectors.dedup();
        view.unmatched_selectors.truncate(ENTRIES_MAX);

        let Ok(index) = snapshot.workers.binary_search_by_key(&worker, |worker| worker.id) else { return };
        let endpoint = snapshot.workers[index].endpoint();
        view.standing = view.standing.max(Some(snapshot.workers[index].standing(Instant::now().into_std())));
        view.is_connected |= endpoint.channel().is_connected();
        if let Some(error) = endpoint.last_connect_error() {
            view.connect_error = Some(shorten(&error.to_string()));
        }

        for (ejected, _) in endpoint.health().ejected_methods(Instant::now().into_std()) {
            let method = shorten(&ejected.method);
            if view.ejections.len() < ENTRIES_MAX && view.ejections.iter().all(|known| known.method != method)
            {
                let error = Some(ejected.error.to_string());
                view.ejections.push(MethodEjection { method, code: ejected.error_code.to_owned(), error });
            }
        }
    }

    fn ejected_workers(&self) -> Vec<(String, MethodEjection)> {
        let snapshot = Arc::clone(&self.snapshots.borrow());

        let ejections = snapshot.workers.iter().flat_map(|worker| {
            let methods = worker.endpoint().health().ejected_methods(Instant::now().into_std());
            methods.into_iter().take(ENTRIES_MAX).map(|(ejected, _)| {
                let method = shorten(&ejected.method);
                let ejection = MethodEjection { method, code: ejected.error_code.to_owned(), error: None };
                (node_name(&worker.label, worker.id.as_uuid()), ejection)
            })
        });
        ejections.take(ENTRIES_MAX * ENTRIES_MAX).collect()
    }
}

fn shorten(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

impl WorkerRegistry {
    /// Returns the experience of this registry with a worker. For `rpcnet-http`.
    #[doc(hidden)]
    pub fn client_view(&self, worker: NodeId) -> ClientView {
        let mut view = ClientView::default();
        self.status().describe_worker(worker, &mut view);
        view
    }

    /// Creates a registry of these nodes, which never changes.
    #[doc(hidden)]
    pub fn of_nodes(nodes: Vec<Node>, transport: Arc<dyn Transport>) -> Self {
        Self::of_views(nodes, stream::empty(), transport, Balancer::default())
    }

    /// Creates a registry of these nodes, which each of the later `views` replaces. For the command `rpcnet`.
    #[doc(hidden)]
    pub fn of_views(
        nodes: Vec<Node>,
        views: impl Stream<Item = Vec<Node>> + Send + 'static,
        transport: Arc<dyn Transport>,
        balancer: Balancer,
    ) -> Self {
        let joins = |nodes: Vec<Node>| stream::iter(nodes).map(ClusterEvent::NodeJoined);
        let changes = views
            .flat_map(move |nodes| stream::iter([ClusterEvent::Lagged { dropped: 0 }]).chain(joins(nodes)));

        let events = joins(nodes).chain(changes).chain(stream::pending());
        Self::from_source(Views(events.boxed()), transport, balancer)
    }
}

struct Views(stream::BoxStream<'static, ClusterEvent>);

impl EventSource for Views {
    async fn recv(&mut self) -> Option<SourceEvent> {
        self.0.next().await.map(SourceEvent::Cluster)
    }
}
