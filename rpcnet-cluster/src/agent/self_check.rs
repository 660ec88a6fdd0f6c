//! Warnings about settings with which a node joins, but gets no calls or fails them.
//!
//! They are not errors, because each of these settings has a rare legitimate use.

use std::net::SocketAddr;

use rpcnet::{
    Address, Identity,
    transport::Transport,
    workspace::{OpenPort, PortKind, text::trim},
};
use tracing::warn;

use crate::base::{IDENTITY_TAG, Node};

/// Logs a warning if selectors would not match the tag as it seems to be written.
pub(super) fn warn_about_tag(key: &str, value: &str) {
    if key != trim(key) || value != trim(value) {
        warn!(
            key,
            value,
            "the tag starts or ends with white space, so selectors do not match it; remove the white space"
        );
    }
}

/// Logs a warning if workers would reject all calls of this node.
pub(super) fn warn_about_certificate(transport: &dyn Transport) {
    if transport.lacks_client_auth() {
        warn!(
            "the certificate lacks the usage `client auth`, so this node cannot call workers, and its HTTP port cannot pass a keyed \
             call to the worker of its key; issue it with both usages, `server auth` and `client auth`, and restart"
        );
    }
}

/// Logs each problem of the address that a node advertises, or does not advertise. `transport` is its transport for calls.
pub(super) fn warn_about_server(node: &Node, transport: &dyn Transport) {
    let Some(rpc_addr) = node.rpc_addr else {
        return warn_about_missing_advertise(node);
    };

    if let Some(problem) = port_problem(node, rpc_addr) {
        warn!(%rpc_addr, "{problem}");
    }

    // With another identity in the tag, the server has a certificate of its own.
    let has_same_certificate = transport.identity().as_ref().map(Identity::as_str) == node.tag(IDENTITY_TAG);
    if has_same_certificate && let Err(cause) = transport.check_own_certificate(&Address::from(rpc_addr)) {
        warn!(
            %rpc_addr,
            cause,
            "clients with the security settings of this node reject its server; use the certificate of a worker instead of a \
             client's, or add its identity to `servers`"
        );
    }
}

fn warn_about_missing_advertise(node: &Node) {
    // Tags and a capacity are meant for clients. A node without them probably only calls.
    let has_own_tags = node.tags.keys().any(|key| !key.starts_with("rpcnet."));
    if !has_own_tags && node.capacity.is_none() {
        return;
    }

    let has_services = |port: &OpenPort| matches!(port.kind, PortKind::Rpc { has_services: true, .. });
    if let Some(server) = OpenPort::all().iter().find(|port| has_services(port) && !port.is_advertised()) {
        warn!(
            server = %server.addr,
            "this process has a server, but its node advertises no address, so the cluster sends it no calls; to make it a \
             worker, add `.advertise(server.local_addr())`"
        );
    }
}

/// Returns why clients cannot call the advertised address. Accepts an address outside of this process, such as a proxy.
fn port_problem(node: &Node, rpc_addr: SocketAddr) -> Option<String> {
    const FIX: &str =
        "so all calls to this worker fail; use `.advertise(server.local_addr())` with the RPC server";

    if rpc_addr == node.addr {
        return Some(format!("the advertised address is the gossip port, {FIX}"));
    }

    match (&OpenPort::advertise(rpc_addr)?.kind, node.tag(IDENTITY_TAG)) {
        (PortKind::Http, _) => Some(format!("the advertised address is the HTTP port, {FIX}")),
        (PortKind::Rpc { identity, .. }, announced) => identity_problem(identity.as_ref(), announced?),
    }
}

/// Returns why clients reject a server that has the identity `actual`.
fn identity_problem(actual: Option<&Identity>, announced: &str) -> Option<String> {
    match actual {
        None => Some(
            "this node uses TLS, but its server has no certificate: it serves plain text, and the calls of the cluster fail; \
             add `.transport(security.tls())` to `Server::builder()`"
                .to_owned(),
        ),
        Some(actual) if actual.as_str() != announced => Some(format!(
            "this node announces the identity {announced}, but its server has {actual}, so clients reject it; give both the \
             same certificate, or set the tag `{IDENTITY_TAG}`"
        )),
        Some(_) => None,
    }
}
