//! The settings of a server that is a worker of a cluster.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    call::gateways::OtherWorkers,
    keyed::node::{DurableHost, ServerNode},
    routing::{access::AnonymousCalls, method_limits::LimitOverride, router::Router},
    settings::ServerSettings,
};

/// The settings that `rpcnet-app` and `rpcnet-cluster` add. They depend on the node, which starts after the server is bound.
///
/// [`Server::worker_settings`](crate::Server::worker_settings) returns them. The defaults are those of a server without a cluster.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct WorkerSettings {
    /// The node of the server.
    pub node: Option<Arc<dyn ServerNode>>,
    /// The same node, also if it has no gossip.
    pub durable_host: Option<Arc<dyn DurableHost>>,
    /// The clusters of all nodes that announce the server.
    pub cluster_names: BTreeSet<String>,
    /// The name with which the errors of the server appear in the logs of its clients.
    pub name: Option<String>,
    /// The limits of the operator, which replace those of the program. `None` if the process ignores their variable.
    pub limit_overrides: Option<Vec<LimitOverride>>,
    /// How the access rules treat a call that arrives without an identity. An app without TLS changes it.
    pub anonymous_calls: AnonymousCalls,
    /// Whether clients without an identity count as listed in `allow_on_behalf` and `allow_steps`. Only for development.
    pub trusts_anonymous_on_behalf: bool,
    /// Whether clients without an identity may name the HTTP client of a keyed call. Only for development.
    pub trusts_anonymous_workers: bool,
    /// Whether a server without a service is intended, as in a process whose components only make calls.
    pub may_lack_methods: bool,
    /// The workers that may look for the records of their HTTP clients.
    pub other_workers: Option<OtherWorkers>,
}

impl WorkerSettings {
    /// Passes each setting to the part that uses it. The router must have all its methods.
    pub(super) fn apply(self, router: &mut Router, settings: &mut ServerSettings) {
        settings.cluster_name = select_cluster_name(settings.cluster_name.take(), self.cluster_names);
        settings.node = self.node;
        settings.durable_host = self.durable_host;
        router.worker = self.name;

        if let Some(entries) = &self.limit_overrides {
            settings.method_limits.override_limits(router, entries);
        }

        router.access_rules.anonymous_calls = match self.anonymous_calls {
            // Without layers, no later check would reject the call.
            AnonymousCalls::RejectedAfterLayers if !settings.has_outer_layers() => AnonymousCalls::Rejected,
            treatment => treatment,
        };

        settings.gateways.trusts_anonymous = self.trusts_anonymous_on_behalf;
        settings.gateways.trusts_anonymous_workers = self.trusts_anonymous_workers;
        settings.gateways.workers = self.other_workers.filter(OtherWorkers::can_exist);
    }
}

/// Returns the name for the hello. A server that the nodes of several clusters announce has none, because the clients of each call it.
fn select_cluster_name(own: Option<String>, mut of_nodes: BTreeSet<String>) -> Option<String> {
    let Some(own) = own else {
        return if of_nodes.len() == 1 { of_nodes.pop_first() } else { None };
    };

    if let Some(node) = of_nodes.iter().find(|name| **name != own) {
        tracing::error!(
            server = own,
            node,
            "the server and its node have different cluster names, so the clients of the node's cluster do not call it; pass the \
             same `cluster_name` to both builders"
        );
    }
    Some(own)
}
