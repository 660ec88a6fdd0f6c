//! Finds the reasons why a worker gets no calls or fails them. Each caller passes the evidence that it has.

mod connection;
mod requests;
mod server;
pub(super) mod states;

use std::collections::BTreeMap;

use serde::Serialize;

pub(super) use self::{
    requests::open_requests,
    server::{STORE_FIX, TIMEOUT_FIX, store_problem},
};
pub use self::{
    requests::rough_age,
    server::{failing_method, long_queue},
};
use super::{CallSummary, ClientView, Member, MemberState, MethodEjection, ServerStatus};
use crate::{
    base::{DRAINING_TAG, LEAVING_TAG, NOT_READY_TAG},
    health::EjectedMethod,
};

/// The known facts about one worker.
#[derive(Debug, Clone, Default)]
pub struct Evidence {
    /// The worker's entry in the view of a node.
    pub member: Option<Member>,
    /// Whether a registry lists the worker as failed. It counts only without a member.
    pub has_failed: bool,
    /// Whether the node is known or expected to serve calls. Otherwise it can be a client.
    pub should_serve: bool,
    /// The views of clients, each with the client's name.
    pub clients: Vec<(String, ClientView)>,
    /// The result of contacting the worker.
    pub probe: Option<Probe>,
    /// The identity with which the worker was contacted.
    pub probe_identity: Option<String>,
    /// The worker's report about itself.
    pub server: Option<ServerStatus>,
    /// The calls that the worker has served in the last seconds, by method.
    pub recent_calls: BTreeMap<String, CallSummary>,
}

/// Why contacting a worker has failed.
#[derive(Debug, Clone, PartialEq)]
pub enum Probe {
    /// No connection could be opened.
    ConnectFailed {
        /// The error of the connection.
        error: String,
        /// The protocol at the address, if it is known.
        port: Option<PortKind>,
    },
    /// The server has accepted the connection, but the call for its status has failed with this error.
    CallFailed(String),
    /// The server has denied access to its status, with this error.
    Denied(String),
    /// The server has no method that the caller may call.
    NoCallableMethod,
}

/// A protocol at the address of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortKind {
    /// RpcNet without TLS.
    Plaintext,
    /// HTTP.
    Http,
}

/// How a problem affects calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The worker gets no calls, or fails them.
    Error,
    /// The worker gets fewer calls, or will fail later.
    Warning,
}

/// A finding of the diagnosis. Its texts can contain any characters from other processes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// How the problem affects calls.
    pub severity: Severity,
    /// A stable name for scripts, such as `plaintext`.
    pub kind: &'static str,
    /// The finding. The worker is the subject of the sentence, but is not named.
    pub text: String,
    /// The advice.
    pub fix: String,
}

impl Problem {
    /// Returns the position of the problem in a report. A store that fails explains many other errors, so it comes first.
    pub fn rank(&self) -> (Severity, bool) {
        (self.severity, self.kind != "store")
    }

    pub(super) fn error(kind: &'static str, text: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { severity: Severity::Error, kind, text: text.into(), fix: fix.into() }
    }

    fn warning(kind: &'static str, text: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, ..Self::error(kind, text, fix) }
    }
}

/// Returns the problems of a worker, errors first.
pub fn diagnose(evidence: &Evidence) -> Vec<Problem> {
    let mut problems = Vec::new();

    if let Some(member) = &evidence.member {
        problems.extend(state_problem(member));
        if !member.is_visible() || member.condition() == "starting" {
            // All other findings would be consequences.
            return problems;
        }

        problems.extend(announcement_problem(member, evidence));
        problems.extend(tag_problems(member, evidence));
    } else if evidence.has_failed {
        return vec![failed()];
    }

    // A worker that is shutting down accepts only connections for repeats of keyed calls.
    let is_leaving = evidence.member.as_ref().is_some_and(|member| member.tags.contains_key(LEAVING_TAG));
    problems.extend(connection::problem(evidence).filter(|_| !is_leaving));
    problems.extend(server::problems(evidence));
    problems.extend(ejection_problems(evidence));

    problems.sort_by_key(Problem::rank);
    problems
}

fn state_problem(member: &Member) -> Option<Problem> {
    let tag = |key| member.tags.get(key).map_or("", String::as_str);

    Some(match member.condition() {
        _ if member.is_cut_off && member.state != MemberState::Left => Problem::error(
            "partition",
            "is on the other side of a network partition",
            "check the network between the sides, for UDP and TCP",
        ),
        "failed" => failed(),
        // A node that goes silent after it has announced its shutdown has the same record as one that has completed it.
        "left" => Problem::warning(
            "left",
            "has left the cluster after a graceful shutdown, or was killed during one",
            "start it again",
        ),
        "suspect" => Problem::warning(
            "suspect",
            "is suspect: it has missed probes, so clients prefer other workers",
            "check its processor load, and that UDP reaches its gossip port",
        ),
        "starting" if member.tags.contains_key(NOT_READY_TAG) => Problem::warning(
            "starting",
            format!("is starting, and gets no calls until its check passes: {}", tag(NOT_READY_TAG)),
            "if this lasts, remove this cause",
        ),
        "starting" => Problem::warning(
            "starting",
            "is starting, and gets no calls yet",
            "if this lasts, check what its program waits for before `App::run`",
        ),
        "draining" if member.tags.contains_key(LEAVING_TAG) => {
            Problem::warning("draining", "is draining, and gets no new calls", "wait for its shutdown")
        }
        "draining" => Problem::warning(
            "draining",
            "is draining, and gets no new calls",
            format!("if it is not shutting down, remove its tag `{DRAINING_TAG}`"),
        ),
        "not ready" => Problem::error(
            "not_ready",
            format!("reports itself as not ready: {}", tag(NOT_READY_TAG)),
            "remove this cause; if the program has reported it with `set_not_ready`, it must then call `set_ready`",
        ),
        "degraded" => Problem::warning(
            "degraded",
            "is degraded: it was paused or disconnected repeatedly, so clients prefer other workers",
            "check its processor limit, and whether handlers block their threads",
        ),
        _ => return None,
    })
}

fn failed() -> Problem {
    Problem::error(
        "failed",
        "has failed: it stopped responding without leaving the cluster",
        "restart it; if it runs, check that UDP and TCP reach its gossip port",
    )
}

fn announcement_problem(member: &Member, evidence: &Evidence) -> Option<Problem> {
    (evidence.should_serve && member.rpc_addr.is_none()).then(|| {
        Problem::error(
            "no_rpc_address",
            "advertises no RPC address, so clients do not see it as a worker",
            "unless it is only a client, add `.advertise(server.local_addr())` to its `ClusterMembership::builder()`",
        )
    })
}

fn tag_problems(member: &Member, evidence: &Evidence) -> Vec<Problem> {
    let own_tags = || member.tags.iter().filter(|(key, _)| !key.starts_with("rpcnet."));
    let padded = own_tags().filter(|(key, value)| key.trim() != *key || value.trim() != *value);

    let mut problems = Vec::from_iter(padded.map(|(key, value)| {
        Problem::error(
            "tag_whitespace",
            format!(
                "has the tag {key:?}={value:?}, which `{}={}` does not match because of its white space",
                key.trim(),
                value.trim()
            ),
            format!("set it as `.tag({:?}, {:?})`", key.trim(), value.trim()),
        )
    }));
    if !problems.is_empty() || member.rpc_addr.is_none() {
        return problems;
    }

    let tags = Vec::from_iter(own_tags().map(|(key, value)| format!("{key}={value}")));
    let tags = if tags.is_empty() { "no tags".to_owned() } else { format!("the tags {}", tags.join(", ")) };
    for (selector, clients) in group_clients(evidence, |view| view.unmatched_selectors.clone()) {
        problems.push(Problem::warning(
            "selector",
            format!("does not match the selector `{selector}` of {clients}, and neither does another worker; it has {tags}"),
            "correct the selector or the tags",
        ));
    }
    problems
}

fn ejection_problems(evidence: &Evidence) -> impl Iterator<Item = Problem> {
    let methods = |view: &ClientView| view.ejections.iter().map(|ejection| ejection.method.clone()).collect();

    group_clients(evidence, methods).into_iter().filter_map(|(method, clients)| {
        let ejections = evidence.clients.iter().flat_map(|(_, view)| &view.ejections);
        let ejection =
            ejections.filter(|found| found.method == method).max_by_key(|found| found.error.is_some())?;
        Some(ejected(ejection, &clients))
    })
}

pub(super) fn ejected(MethodEjection { method, code, error }: &MethodEjection, clients: &str) -> Problem {
    // A handler that hangs logs no error.
    let advice = match code.as_str() {
        EjectedMethod::NO_RESPONSE | "DEADLINE_EXCEEDED" => "find out what its handler waits for",
        _ => "read the error in its log, or with `rpcnet call --worker`",
    };

    Problem::error(
        "ejected",
        format!("is ejected for {method} by {clients}: {}", error.as_ref().unwrap_or(code)),
        format!("{advice}; it gets calls again when it has recovered"),
    )
}

/// The maximum number of nodes that a problem names.
const NAMED_NODES_MAX: usize = 3;

/// Returns each finding with the names of the clients that report it.
fn group_clients(
    evidence: &Evidence,
    findings: impl Fn(&ClientView) -> Vec<String>,
) -> Vec<(String, String)> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (name, view) in &evidence.clients {
        for finding in findings(view) {
            groups.entry(finding).or_default().push(name.clone());
        }
    }

    groups.into_iter().map(|(finding, names)| (finding, list_names(&names))).collect()
}

pub(super) fn list_names(names: &[String]) -> String {
    match names.split_at_checked(NAMED_NODES_MAX) {
        Some((first, more)) if !more.is_empty() => format!("{} and {} more", first.join(", "), more.len()),
        _ => names.join(", "),
    }
}
