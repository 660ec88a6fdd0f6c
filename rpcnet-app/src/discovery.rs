//! How processes find workers without gossip: the list that workers serve to callers, and lists from other sources.

use std::sync::Arc;

use rpcnet::{Server, transport::Transport};
use rpcnet_cluster::{Balancer, ClusterMembership, WorkerRegistry, status::MEMBERS_METHOD};

/// The name of the registry feed in access rules.
const FEED_METHOD: &str = "rpcnet/feed";

/// Creates the registry of an app without gossip.
pub(crate) type Source = Box<dyn FnOnce(Arc<dyn Transport>, Balancer) -> WorkerRegistry + Send>;

pub(crate) fn static_source(names: String) -> Source {
    Box::new(|transport, balancer| {
        WorkerRegistry::static_list([names]).transport(transport).balancing(balancer).build()
    })
}

/// Adds the registry feed to a worker. Without a rule of its own, it gets the callers of `rpcnet/members`, which has the same data.
pub(crate) fn serve_feed(
    server: &mut Server,
    node: &ClusterMembership,
    rules: &mut Vec<(String, Vec<String>)>,
) {
    // Such a node serves neither method, but the same program must run with and without gossip.
    if !node.has_gossip() {
        return rules.retain(|(method, _)| method != FEED_METHOD && method != MEMBERS_METHOD);
    }

    // This fails if the program serves the feed itself, with its own rules.
    if server.add_built_in(FEED_METHOD, WorkerRegistry::feed_service(node)).is_err() {
        return;
    }

    if rules.iter().all(|(method, _)| method != FEED_METHOD) {
        let of_members = rules.iter().filter(|(method, _)| method == MEMBERS_METHOD);
        let copies = Vec::from_iter(of_members.map(|(_, callers)| (FEED_METHOD.to_owned(), callers.clone())));
        rules.extend(copies);
    }
}
