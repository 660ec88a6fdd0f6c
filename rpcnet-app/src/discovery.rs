//! How processes find workers: the list that workers serve to callers, lists from other sources, and the senders of lookups.

use std::{sync::Arc, time::Duration};

use rpcnet::{Identity, Server, private::service_of, transport::Transport};
use rpcnet_cluster::{
    Balancer, ClusterMembership, Node, Security, WorkerRegistry,
    membership::{DRAINING_TAG, IDENTITY_TAG},
    status::MEMBERS_METHOD,
};

/// The value of [`DRAINING_TAG`] until a worker serves.
const STARTING: &str = "starting";

/// The time for which a lookup waits for the announcement of its sender. Gossip needs one second.
const ANNOUNCEMENT_TIME: Duration = Duration::from_secs(2);

/// The name of the registry feed in access rules.
const FEED_METHOD: &str = "rpcnet/feed";

/// Creates the registry of an app without gossip.
pub(crate) type Source = Box<dyn FnOnce(Arc<dyn Transport>, Balancer) -> WorkerRegistry + Send>;

pub(crate) fn static_source(names: String) -> Source {
    Box::new(|transport, balancer| {
        WorkerRegistry::static_list([names])
            .share_request_ids()
            .transport(transport)
            .balancing(balancer)
            .build()
    })
}

/// Adds the registry feed to a worker. Without a rule of its own, it gets the callers of `rpcnet/members`, which has the same data.
/// Layers always see that name, so that those of earlier releases guard both methods.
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
    if server.add_built_in(FEED_METHOD, MEMBERS_METHOD, WorkerRegistry::feed_service(node)).is_err() {
        return;
    }

    if rules.iter().all(|(method, _)| method != FEED_METHOD) {
        let of_members = rules.iter().filter(|(method, _)| method == MEMBERS_METHOD);
        let copies = Vec::from_iter(of_members.map(|(_, callers)| (FEED_METHOD.to_owned(), callers.clone())));
        rules.extend(copies);
    }
}

/// Lets the other workers of a service ask whether a keyed HTTP call has a record here.
pub(crate) fn accept_lookups(server: &mut Server, node: &ClusterMembership, security: &Security) {
    let node = node.clone();

    server.set_workers(security.tls().worker_identities(), move |sender, method| {
        let node = node.clone();
        Box::pin(async move {
            let is_known = || node.visible_nodes().iter().any(|member| serves(member, &sender, &method));
            let announced = async {
                while !is_known() {
                    tokio::time::sleep(ANNOUNCEMENT_TIME / 20).await;
                }
            };
            tokio::time::timeout(ANNOUNCEMENT_TIME, announced).await.is_ok()
        })
    });
}

/// Returns whether a member has this identity, and can get calls of this method.
fn serves(member: &Node, identity: &Identity, method: &str) -> bool {
    if member.rpc_addr.is_none() || member.tag(IDENTITY_TAG) != Some(identity.as_str()) {
        return false;
    }

    match member.services() {
        Some(services) => service_of(method).is_none_or(|service| services.contains(&service)),
        None => member.tag(DRAINING_TAG) != Some(STARTING),
    }
}
