//! Detects a caller behind a port-forward, a published port or NAT, for which the announced addresses lead nowhere or to other servers.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use rpcnet::{Channel, transport::Transport};

use super::{access::SNAPSHOT_TIMEOUT, client::WORKERS_PER_ROUND};
use crate::{
    balance::Balancer,
    base::{Node, NodeId},
    registry::WorkerRegistry,
};

impl WorkerRegistry {
    /// Returns the worker behind `entry` and the address at which it was dialled, if neither it nor some others of its `nodes` respond
    /// at their announced addresses. For the command `rpcnet`.
    #[doc(hidden)]
    pub async fn find_forwarded(
        entry: &Channel,
        mut nodes: Vec<Node>,
        transport: &Arc<dyn Transport>,
    ) -> Option<(NodeId, SocketAddr)> {
        let id = node_behind(entry)?;
        let announced = nodes.iter().find(|node| node.id == id)?.rpc_addr?;
        let dialled = entry.address().resolve().await.ok().filter(|addrs| !addrs.contains(&announced))?;

        // A load balancer often provides only the first contact. One slow worker must not hide all others then.
        nodes.sort_by_key(|node| node.id != id);
        let workers = nodes.iter().filter_map(|node| Some((node.rpc_addr?, Some(node.id))));
        if first_responding(
            workers.take(WORKERS_PER_ROUND).collect(),
            Balancer::CONNECT_TIMEOUT_DEFAULT,
            transport,
        )
        .await
        .is_some()
        {
            return None;
        }

        let dialled = dialled.into_iter().map(|addr| (addr, None)).collect();
        Some((id, first_responding(dialled, SNAPSHOT_TIMEOUT, transport).await?))
    }
}

/// Returns the first address at which a server responds, which must belong to the given node if there is one.
async fn first_responding(
    targets: Vec<(SocketAddr, Option<NodeId>)>,
    timeout: Duration,
    transport: &Arc<dyn Transport>,
) -> Option<SocketAddr> {
    let mut probes = FuturesUnordered::new();
    for (addr, node) in targets {
        let builder = Channel::builder(addr).transport(Arc::clone(transport));
        probes.push(async move {
            let channel = builder.connect_timeout(timeout).connect().await.ok()?;
            (node.is_none() || node_behind(&channel) == node).then_some(addr)
        });
    }

    loop {
        if let Some(addr) = probes.next().await? {
            return Some(addr);
        }
    }
}

fn node_behind(channel: &Channel) -> Option<NodeId> {
    channel.server_records()?.terms?.node.map(NodeId::new)
}
