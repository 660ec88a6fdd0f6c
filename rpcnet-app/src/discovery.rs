//! How processes find workers: the list that workers serve to callers, lists from other sources, and the senders of lookups.

use std::{sync::Arc, time::Duration};

use rpcnet::{
    Channel, Code, Codec, Identity, Server, ServerBuilder,
    transport::Transport,
    workspace::{OtherWorkers, service_of, task},
};
use rpcnet_cluster::{
    Balancer, ClusterMembership, Node, Security, WorkerRegistry,
    membership::{DRAINING_TAG, IDENTITY_TAG},
    status::{MEMBERS_METHOD, MemberPage},
};
use sync_wrapper::SyncWrapper;

use crate::{
    access::{FEED_METHOD, Rule},
    error::StartError,
};

/// The value of [`DRAINING_TAG`] until a worker serves.
const STARTING: &str = "starting";

/// The time for which a lookup waits for the announcement of its sender. Gossip needs one second.
const ANNOUNCEMENT_TIME: Duration = Duration::from_secs(2);

/// The interval of the check for a load balancer. DNS lists a new worker within this time.
const PEER_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Creates the registry of an app without gossip.
pub(crate) type Source = SyncWrapper<Box<dyn FnOnce(Arc<dyn Transport>, Balancer) -> WorkerRegistry + Send>>;

pub(crate) fn static_source(names: String) -> Source {
    SyncWrapper::new(Box::new(|transport, balancer| {
        let cluster_name = balancer.configured_cluster_name().map(str::to_owned);
        let list = WorkerRegistry::static_list([names]).share_request_ids();
        let registry = list.transport(Arc::clone(&transport)).balancing(balancer).build();

        task::spawn(warn_about_unlisted_peers(registry.clone(), transport, cluster_name));
        registry
    }))
}

/// Warns once. A load balancer looks like a single worker, so request ids would reach any of its workers.
async fn warn_about_unlisted_peers(
    registry: WorkerRegistry,
    transport: Arc<dyn Transport>,
    cluster_name: Option<String>,
) -> Option<()> {
    registry.wait_until_fresh().await;
    let listed = registry.weak_workers();
    drop(registry);

    // After the start, the list may lack a new worker for one interval.
    let mut was_complete = false;
    loop {
        let addrs = Vec::from_iter(listed()?.iter().map(|worker| worker.addr));
        if let Some(&addr) = addrs.first()
            && let Ok(channel) = Channel::builder(addr)
                .transport(Arc::clone(&transport))
                .optional_cluster_name(cluster_name.as_deref())
                .skip_starting_server()
                .connect()
                .await
        {
            let workers = count_replicas(channel).await?;
            let is_complete = workers <= addrs.len();
            if !is_complete && !was_complete {
                tracing::warn!(
                    listed = addrs.len(),
                    workers,
                    "a worker in RPCNET_WORKERS has peers that the list lacks; if the address is a load balancer, a repeated request id \
                     can run again on another worker: list all workers, use RPCNET_SEEDS, or give them a shared RPCNET_STORE"
                );
                return None;
            }
            was_complete = is_complete;
        }
        tokio::time::sleep(PEER_CHECK_INTERVAL).await;
    }
}

/// Returns the number of workers with the services of this one, or 0 if it is unavailable. Returns `None` if asking again is useless.
async fn count_replicas(channel: Channel) -> Option<usize> {
    let id = channel.server_records().filter(|records| !records.is_shared)?.terms?.node?;

    let page = channel.call(MEMBERS_METHOD, Codec::Json.encode(&()).ok()?).await;
    if page.as_ref().is_err_and(|error| error.code() == Some(Code::Unavailable)) {
        return Some(0);
    }
    let MemberPage { members, .. } = Codec::Json.decode(&page.ok()?).ok()?;

    // In a large cluster, the first page can lack the worker itself.
    let worker = members.iter().find(|member| member.id == id);
    let peers = members.iter().filter(|member| member.rpc_addr.is_some() && member.condition() == "alive");
    Some(peers.filter(|peer| worker.is_none_or(|worker| worker.services() == peer.services())).count())
}

/// Gives a server the name of its node's cluster. With another name, the worker would be ready, and get no call.
pub(crate) fn announce_cluster(server: ServerBuilder, name: &str) -> Result<ServerBuilder, StartError> {
    if let Some(other) = server.configured_cluster_name().filter(|other| *other != name) {
        let problem = format!(
            "the app belongs to the cluster `{name}`, but `with_server` names `{other}`; remove `cluster_name` there, and set \
             RPCNET_CLUSTER={other}"
        );
        return Err(StartError::Variable { name: "RPCNET_CLUSTER", problem });
    }
    Ok(server.cluster_name(name))
}

/// Adds the registry feed to a worker. Without a rule of its own, it gets the callers of `rpcnet/members`, which has the same data.
/// Layers always see that name, so that a layer that guards it guards both methods.
pub(crate) fn serve_feed(server: &mut Server, node: &ClusterMembership, rules: &mut Vec<Rule>) {
    if !node.has_gossip() {
        return;
    }

    // This fails if the program serves the feed itself, with its own rules.
    if server.add_built_in(FEED_METHOD, MEMBERS_METHOD, WorkerRegistry::feed_service(node)).is_err() {
        return;
    }

    if rules.iter().all(|rule| rule.methods != FEED_METHOD) {
        let of_members = rules.iter().filter(|rule| rule.methods == MEMBERS_METHOD);
        let copies =
            Vec::from_iter(of_members.map(|rule| Rule { methods: FEED_METHOD.to_owned(), ..rule.clone() }));
        rules.extend(copies);
    }
}

/// Lets the other workers of a service ask whether a keyed HTTP call has a record here.
pub(crate) fn accept_lookups(server: &Server, node: &ClusterMembership, security: &Security) {
    let node = node.clone();

    let workers = OtherWorkers::new(security.tls().worker_identities(), move |sender, method| {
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
    server.worker_settings().other_workers = Some(workers);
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
