//! The workers that a registry has had and lost. The notes of a handover can still name them.

use std::{net::SocketAddr, sync::Arc};

use super::{static_list::listed_node_id, worker::Worker};
use crate::base::NodeId;

#[derive(Debug, Clone)]
pub(crate) struct DepartedWorker {
    pub(crate) id: NodeId,
    pub(crate) addr: SocketAddr,
    pub(crate) aliases: Arc<[NodeId]>,
}

impl From<&Worker> for DepartedWorker {
    fn from(worker: &Worker) -> Self {
        Self { id: worker.id, addr: worker.addr, aliases: aliases_of(worker).collect() }
    }
}

/// Returns the ids that other clients have for the processes at the address of a worker: that of a list, and those of their nodes.
pub(crate) fn aliases_of(worker: &Worker) -> impl Iterator<Item = NodeId> {
    worker.endpoint().announced.nodes().into_iter().chain([listed_node_id(worker.addr)])
}
