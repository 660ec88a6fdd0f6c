//! Verifies the caller that another node names: that of a call on behalf of it, that of a step, and the HTTP client of a keyed or
//! routed call.
//!
//! One idempotency key can reach a worker through the HTTP ports of many nodes. Its record must therefore belong to the HTTP
//! client, and not to the node that has sent the call. A node that can name any client can also read its responses, so the
//! server needs a reason to believe it. Without one it rejects the call: a second record would run the request twice.
//!
//! Another worker of the cluster needs no such trust. It runs the call itself, for the client that it has authenticated, and uses
//! this server only to find out whether there is a record. Such a lookup reaches no layer, and gets no response. It can keep the
//! request from running, so it needs a running member with the same service: the worker that could also get the call itself.

use std::{fmt, sync::Arc};

use crate::{
    base::{Code, Executed, Metadata, Reason, Sentence::RunsAtPort, Status},
    call::{Context, HttpCaller, KeyRoute, PeerInfo},
    descriptor::Idempotency,
    idempotency::{http_record_owner, step_record_owner},
    server::routing::{route::Route, router::Router},
    transport::{BoxFuture, Identity, IdentityPattern},
    wire::CallHead,
};

/// Returns the caller whose token is in the metadata, if the HTTP port of this server accepts its calls.
pub(super) type TokenCheck = Box<dyn Fn(&Metadata) -> Option<Identity> + Send + Sync>;

/// Returns whether the cluster has a worker with this identity that serves the method with this name.
type WorkerCheck = Box<dyn Fn(Identity, String) -> BoxFuture<'static, bool> + Send + Sync>;

/// The other workers of a cluster, which may send lookups.
pub struct OtherWorkers {
    certificates: Vec<IdentityPattern>,
    check: WorkerCheck,
}

impl OtherWorkers {
    /// The certificate of a worker must match one of `certificates`, and `check` must accept its identity for the name of the method.
    pub fn new(
        certificates: Vec<IdentityPattern>,
        check: impl Fn(Identity, String) -> BoxFuture<'static, bool> + Send + Sync + 'static,
    ) -> Self {
        Self { certificates, check: Box::new(check) }
    }

    /// Returns false if no certificate can match.
    pub(crate) fn can_exist(&self) -> bool {
        !self.certificates.is_empty()
    }
}

impl fmt::Debug for OtherWorkers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OtherWorkers").field("certificates", &self.certificates).finish_non_exhaustive()
    }
}

/// The nodes that may name other callers.
#[derive(Default)]
pub(crate) struct TrustedGateways {
    /// The identity of this server, which its replicas have too.
    pub(crate) own_identity: Option<Identity>,
    pub(crate) patterns: Vec<IdentityPattern>,
    pub(crate) workers: Option<OtherWorkers>,
    /// The clients that may call all methods on behalf of others, or `None` if the program has not set any.
    pub(crate) on_behalf: Option<Vec<IdentityPattern>>,
    /// The clients that may call steps, or `None` if the program has not set any.
    pub(crate) steps: Option<Vec<IdentityPattern>>,
    /// Whether clients without an identity count as listed in `on_behalf` and `steps`.
    pub(crate) trusts_anonymous: bool,
    /// Whether clients without an identity may name any HTTP client.
    pub(crate) trusts_anonymous_workers: bool,
    pub(crate) token_check: Option<TokenCheck>,
}

impl TrustedGateways {
    /// Returns the workers of the cluster, and the gateways that may name other callers.
    pub(crate) fn nodes(&self) -> Vec<IdentityPattern> {
        let mut nodes = self.patterns.clone();
        nodes.extend(self.on_behalf.iter().flatten().cloned());
        nodes.extend(self.workers.iter().flat_map(|workers| workers.certificates.clone()));
        nodes.extend(self.own_identity.clone().map(IdentityPattern::exact));
        nodes
    }

    /// Returns the peer of a call that names another caller than the client of its connection.
    #[inline]
    pub(crate) fn take_caller(
        &self,
        head: &mut CallHead,
        peer: &PeerInfo,
        router: &Router,
    ) -> Result<Option<Arc<PeerInfo>>, Status> {
        // The error for an unknown method sends the node to the next worker.
        let Some(caller) = head.on_behalf_of.clone().filter(|_| router.find(head.method).is_some()) else {
            return self.take_http_caller(head, peer, router);
        };
        let is_report = router.find(head.method).is_some_and(|route| route.name.is_report());
        if !(is_report && head.request_id.is_none() && self.trusts(peer.identity.as_ref())) {
            self.check_on_behalf(peer.identity.as_ref())?;
        }

        let peer = PeerInfo { identity: Some(Identity::new(caller.name())), subject: None, ..peer.clone() };
        Ok(Some(self.take_http_caller(head, &peer, router)?.unwrap_or_else(|| Arc::new(peer))))
    }

    fn check_on_behalf(&self, client: Option<&Identity>) -> Result<(), Status> {
        let is_trusted = self.on_behalf.as_ref().is_some_and(|patterns| {
            client.map_or(self.trusts_anonymous, |client| {
                patterns.iter().any(|pattern| pattern.matches(client))
            })
        });
        if is_trusted {
            return Ok(());
        }

        let message = match client {
            Some(client) => format!(
                "{client} may not call on behalf of others: allow it on the server with `ServerBuilder::allow_on_behalf`"
            ),
            None => "a call on behalf of another caller requires a client certificate".to_owned(),
        };
        Err(Status::with_code(Code::FailedPrecondition, Reason::PermissionDenied, Executed::No, message))
    }

    /// Removes the HTTP client from the metadata of a call, and returns the peer of a call that has one.
    #[inline]
    fn take_http_caller(
        &self,
        head: &mut CallHead,
        peer: &PeerInfo,
        router: &Router,
    ) -> Result<Option<Arc<PeerInfo>>, Status> {
        let (Some(caller), Some(metadata)) = (HttpCaller::take_from(head), &head.metadata) else {
            return Ok(None);
        };

        // The error for an unknown method sends the node to the next worker.
        let Some(route) = router.find(head.method) else { return Ok(None) };

        // Other nodes are trusted only with the methods whose calls they must pass on.
        let is_routed = route.method.is_some_and(|method| method.descriptor.route.is_some());
        if !is_routed && head.request_id.is_none() {
            let message = "the method has no `route` on the server";
            return Err(Status::new(Reason::IncompatibleMethod, Executed::No, message));
        }

        let mut peer = peer.clone();
        if caller.route == KeyRoute::Worker {
            if self.may_act_as(caller.identity.as_ref(), &peer, metadata) {
                peer.identity.clone_from(&caller.identity);
                peer.subject = None;
            } else if is_routed && !head.is_query() {
                return Err(untrusted_route_error(peer.identity.as_ref()));
            } else if route.idempotency == Idempotency::Keyed && self.may_be_worker(peer.identity.as_ref()) {
                peer.is_lookup_only = true;
            } else {
                return Err(untrusted_error(peer.identity.as_ref()));
            }
        }

        peer.http_caller = Some(caller);
        Ok(Some(Arc::new(peer)))
    }

    fn may_act_as(&self, caller: Option<&Identity>, peer: &PeerInfo, metadata: &Metadata) -> bool {
        let is_caller = peer.identity.as_ref() == caller && (caller.is_some() || peer.subject.is_none());
        let token_owner = || self.token_check.as_ref().and_then(|check| check(metadata));

        is_caller
            || self.trusts_anonymous_workers && peer.identity.is_none() && peer.subject.is_none()
            || self.trusts(peer.identity.as_ref())
            || caller.is_some() && token_owner().as_ref() == caller
    }

    /// Returns the caller to which the record of a keyed call belongs, after the layers have run.
    pub(crate) fn record_owner(&self, context: &Context) -> Result<Option<Identity>, Status> {
        let Some(caller) = context.http_caller() else { return self.rpc_record_owner(context) };

        let by_layer = context.layer_identity();
        let is_trusted = self.trusts(context.connection_identity());
        let owner = match (caller.route, by_layer) {
            _ if context.is_lookup_only() => caller.identity.as_ref(),
            (KeyRoute::Worker, _) => context.identity(),
            (_, Some(_)) if self.trusts(by_layer) => caller.identity.as_ref(),
            // The layer has authenticated the token of the HTTP client.
            (KeyRoute::Gateway, Some(_)) => by_layer,
            // Anonymous RPC clients cannot be told apart, so they always share their records.
            _ if is_trusted || context.request_id_owner().is_none() => caller.identity.as_ref(),
            _ => return Err(untrusted_error(context.identity())),
        };

        Ok(owner.map(http_record_owner))
    }

    fn rpc_record_owner(&self, context: &Context) -> Result<Option<Identity>, Status> {
        let client = context.request_id_owner();
        let Some(caller) = &context.head().step_of else { return Ok(client.cloned()) };

        let is_listed = |name: &Identity| self.steps.iter().flatten().any(|pattern| pattern.matches(name));
        // `take_caller` has verified a client that calls on behalf of others. It could name a listed one.
        let is_trusted = context.head().on_behalf_of.is_some()
            || context.is_in_process()
            || context.connection_identity().is_some_and(is_listed)
            || client.map_or(self.trusts_anonymous, is_listed);

        // Anonymous clients share all their records, but must not select a share.
        if is_trusted || client.is_none() && self.steps.is_none() && self.on_behalf.is_none() {
            return Ok(Some(step_record_owner(if is_trusted { caller.name() } else { "" })));
        }

        let client = client.map_or("a client without an identity", Identity::as_str);
        let message =
            format!("{client} may not call steps: list all its replicas in `ServerBuilder::allow_steps`");
        Err(Status::with_code(Code::FailedPrecondition, Reason::PermissionDenied, Executed::No, message))
    }

    fn may_be_worker(&self, node: Option<&Identity>) -> bool {
        let patterns = self.workers.iter().flat_map(|workers| &workers.certificates);
        node.is_some_and(|node| patterns.into_iter().any(|pattern| pattern.matches(node)))
    }

    /// Returns an error unless the sender of a lookup is a worker of its method, and its HTTP client may call that method.
    pub(crate) async fn check_lookup(&self, route: &Route, context: &Context) -> Result<(), Status> {
        let is_worker = match (&self.workers, context.identity()) {
            (Some(workers), Some(sender)) => (workers.check)(sender.clone(), route.name.to_string()).await,
            _ => false,
        };
        if !is_worker {
            return Err(untrusted_error(context.identity()));
        }

        route.check_access(context.http_caller().and_then(|caller| caller.identity.as_ref()))
    }

    fn trusts(&self, node: Option<&Identity>) -> bool {
        node.is_some_and(|node| {
            self.own_identity.as_ref() == Some(node)
                || self.patterns.iter().any(|pattern| pattern.matches(node))
        })
    }
}

/// Returns the error for a lookup that finds no record.
pub(crate) fn runs_at_port_error() -> Status {
    let message = format!(
        "call rejected: the worker of this idempotency key cannot verify the HTTP client, and {RunsAtPort}; add that worker \
         to `ServerBuilder::trust_gateways`"
    );
    Status::with_code(Code::FailedPrecondition, Reason::PermissionDenied, Executed::No, message)
}

/// Returns the error for a repeat whose first attempt has gone to the port of another worker.
pub(crate) fn hidden_record_error() -> Status {
    let message = "this idempotency key was already sent to another worker, and the workers may not read each other's results; it \
                   was not run again: repeat the request at the port of its first attempt, or add the workers to \
                   `ServerBuilder::trust_gateways`";
    Status::new(Reason::OutcomeUnknown, Executed::Unknown, message)
}

/// Unlike another keyed call, a routed one cannot return to the worker of its port.
fn untrusted_route_error(node: Option<&Identity>) -> Status {
    let node = node.map_or("a node without an identity", Identity::as_str);
    let message = format!(
        "call rejected: {node} may not pass on the routed calls of HTTP clients; list all workers in `ServerBuilder::trust_gateways`"
    );
    Status::with_code(Code::FailedPrecondition, Reason::PermissionDenied, Executed::No, message)
}

fn untrusted_error(node: Option<&Identity>) -> Status {
    let problem = match node {
        Some(node) => format!(
            "it does not trust {node}; if that is a worker of the same service, check that both are alive in `rpcnet members`; \
             otherwise add this identity to `ServerBuilder::trust_gateways`"
        ),
        None => "the sending node has no identity; give the nodes certificates with a URI or DNS name, or give the HTTP ports \
                 of all workers the same `bearer_tokens`, or use a shared store"
            .to_owned(),
    };
    let message =
        format!("call rejected: the worker of this idempotency key cannot verify the HTTP client: {problem}");

    // After `Code::PermissionDenied`, the node would try other workers, and each node would find another one that trusts it.
    Status::with_code(Code::FailedPrecondition, Reason::PermissionDenied, Executed::No, message)
}

impl fmt::Debug for TrustedGateways {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TrustedGateways").field("patterns", &self.patterns).finish_non_exhaustive()
    }
}
