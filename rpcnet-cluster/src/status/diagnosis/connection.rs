//! Explains why a worker accepts no connections.

use rpcnet::workspace::Sentence;

use super::{Evidence, PortKind, Probe, Problem, group_clients};

const ADVERTISE_FIX: &str = "advertise the address of its RPC server: `.advertise(server.local_addr())`";
const TRANSPORT_FIX: &str = "add `.transport(security.tls())` to its `Server::builder()`; `.security()` of the node does not secure the server";

/// Prefers the result of the probe, which has tried further protocols, to the errors of clients.
pub(super) fn problem(evidence: &Evidence) -> Option<Problem> {
    let member = evidence.member.as_ref();
    if member.is_some_and(|member| member.rpc_addr == Some(member.addr)) {
        return Some(Problem::error(
            "gossip_port",
            "advertises its gossip port as its RPC address",
            ADVERTISE_FIX,
        ));
    }

    if let Some(Probe::ConnectFailed { error, port }) = &evidence.probe {
        return Some(explain(error, *port));
    }

    let errors = group_clients(evidence, |view| Vec::from_iter(view.connect_error.clone()));
    let (error, clients) = errors.first()?;
    let problem = explain(error, None);
    Some(Problem { text: format!("{} (seen by {clients})", problem.text), ..problem })
}

/// Recognizes errors by a [`Sentence`], because those of other processes arrive as text. The tests of `rpcnet why` produce each of
/// them with a real server.
fn explain(error: &str, port: Option<PortKind>) -> Problem {
    let has = |sentence: Sentence| sentence.is_in_text(error);
    let with_error = |kind, text: &str, fix: &str| Problem::error(kind, format!("{text}: {error}"), fix);

    match port {
        Some(PortKind::Plaintext) => Problem::error(
            "plaintext",
            "serves calls in plain text, but clients connect with TLS",
            TRANSPORT_FIX,
        ),
        Some(PortKind::Http) => {
            Problem::error("http_port", "advertises an HTTP port as its RPC address", ADVERTISE_FIX)
        }
        None if has(Sentence::OtherCluster) => with_error(
            "other_cluster",
            "has an address at which a server of another cluster responds",
            "correct the address, or give the worker and its clients the same RPCNET_CLUSTER or `cluster_name`",
        ),
        None if has(Sentence::AlpnRejected) || has(Sentence::AlpnMissing) => with_error(
            "http_port",
            "advertises a port with another protocol, such as its HTTPS port",
            ADVERTISE_FIX,
        ),
        None if has(Sentence::WrongServerIdentity) => with_error(
            "wrong_certificate",
            "has a certificate that clients do not accept for a server, such as that of a client",
            "give it a worker's certificate (`rpcnet secrets issue FOLDER --worker NAME`), or add its identity to `servers` in the security files",
        ),
        // A server without TLS closes the connection, and an HTTP server responds with an error.
        None if has(Sentence::TlsHandshakeClosed) || has(Sentence::NotTls) => with_error(
            "not_tls",
            "does not complete the TLS handshake, so its port probably has no TLS",
            &format!("{TRANSPORT_FIX}. If this is its HTTP port, {ADVERTISE_FIX}"),
        ),
        None if has(Sentence::NotThisProtocol) => with_error(
            "other_protocol",
            "advertises a port with TLS or another protocol",
            &format!("give it and its clients the same security settings, and {ADVERTISE_FIX}"),
        ),
        None if has(Sentence::Certificate) => with_error(
            "certificate",
            "fails the TLS handshake",
            "give it and its clients valid certificates of the same authority",
        ),
        None => with_error(
            "unreachable",
            "accepts no connections",
            "check that its server runs (`server.serve()`) at the advertised address, and that no firewall blocks it",
        ),
    }
}
