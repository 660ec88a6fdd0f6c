//! Test utilities for the registry and the modules that use it.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use parking_lot::Mutex;
use rpcnet::transport::memory::MemoryNetwork;
use tokio::sync::mpsc;
use uuid::Uuid;

use super::source::{EventSource, SourceEvent};
use crate::{
    base::{ClusterEvent, Generation, Incarnation, Instance, Node, NodeId},
    endpoint::EndpointFactory,
};

pub(crate) fn instance(number: u128, generation: u64) -> Instance {
    Instance { id: NodeId::new(Uuid::from_u128(number)), generation: Generation(generation) }
}

/// Creates a node with the tag `role=worker` that serves calls at `10.0.0.<number>:80`.
pub(crate) fn node(number: u8, generation: u64) -> Node {
    let at = |port| SocketAddr::from((Ipv4Addr::new(10, 0, 0, number), port));
    let instance = instance(number.into(), generation);
    Node {
        id: instance.id,
        label: format!("worker-{number}").into(),
        addr: at(7946),
        rpc_addr: Some(at(80)),
        capacity: None,
        tags: Arc::new(BTreeMap::from([("role".to_owned(), "worker".to_owned())])),
        generation: instance.generation,
        incarnation: Incarnation::default(),
        degraded: false,
    }
}

/// Creates endpoints in a network without servers.
pub(crate) fn endpoint_factory() -> EndpointFactory {
    EndpointFactory::new(Arc::new(MemoryNetwork::new(1).host([10, 0, 0, 250])), mpsc::channel(1).0)
}

/// A source whose events come from the test.
#[derive(Debug)]
pub(crate) struct TestSource {
    events: mpsc::UnboundedReceiver<ClusterEvent>,
    reported_failures: Arc<Mutex<Vec<NodeId>>>,
}

/// Sends the events of a [`TestSource`].
#[derive(Debug)]
pub(crate) struct TestSourceHandle {
    pub(crate) events: mpsc::UnboundedSender<ClusterEvent>,
    /// The nodes that the registry reported, in order.
    pub(crate) reported_failures: Arc<Mutex<Vec<NodeId>>>,
}

impl TestSource {
    pub(crate) fn new() -> (Self, TestSourceHandle) {
        let (sender, events) = mpsc::unbounded_channel();
        let reported_failures = Arc::new(Mutex::new(Vec::new()));
        (
            Self { events, reported_failures: Arc::clone(&reported_failures) },
            TestSourceHandle { events: sender, reported_failures },
        )
    }
}

impl EventSource for TestSource {
    async fn recv(&mut self) -> Option<SourceEvent> {
        self.events.recv().await.map(SourceEvent::Cluster)
    }

    fn report_failure(&mut self, node: NodeId) {
        self.reported_failures.lock().push(node);
    }
}

impl TestSourceHandle {
    pub(crate) fn send(&self, event: ClusterEvent) {
        self.events.send(event).expect("the registry is running");
    }
}
