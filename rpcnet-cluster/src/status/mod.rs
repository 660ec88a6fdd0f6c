//! The reports of a process about itself, and their diagnosis. The command `rpcnet` and the live page of
//! `rpcnet-http` use it. Not part of the API.
//!
//! The reports travel as JSON, so that a later release can add fields. A new field needs `#[serde(default)]`.

// `diagnosis` finds the problems that `rpcnet why`, the live page and the `problem_log` show. `survey` keeps the recent reports of workers, and
// `graph` follows their `calls` to the deepest cause. `same_name` finds different services with one name.

mod calls;
mod diagnosis;
mod graph;
mod problem_log;
mod same_name;
mod survey;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, net::SocketAddr, time::SystemTime};

use rpcnet::{
    CallOptions, KeyedCallStats, ServerHandle, ServerLoad,
    workspace::{ErrorSample, FullLimit, OpenSummary, ServiceVersion},
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(crate) use self::problem_log::{ProblemLog, log_server_problems};
pub use self::{
    calls::{CallCounts, CallSummary},
    diagnosis::{
        Evidence, PortKind, Probe, Problem, Severity, diagnose, failing_method, long_queue, rough_age,
    },
    graph::{ALL_METHODS, CallTree, Cause, MethodRow, MethodState, is_in},
    same_name::find_name_conflict,
    survey::{Reading, Survey},
};
pub use crate::base::Standing;
use crate::base::{
    DRAINING_TAG, Generation, Incarnation, MemberView, NOT_READY_TAG, Node, NodeId, NodeState, SERVICES_TAG,
    STARTING_VALUE, VERSION_TAG, split_services,
};

/// The method that returns a [`MemberPage`]. Its argument is the last id of the previous page, or `null`.
pub const MEMBERS_METHOD: &str = "rpcnet/members";

/// The method that returns a [`ClientView`]. Its argument is the id of a worker.
pub const CLIENT_METHOD: &str = "rpcnet/client";

/// The method that returns a [`ServerStatus`].
pub const STATUS_METHOD: &str = "rpcnet/status";

/// The metadata with the id of another worker, whose report the server then returns as [`Relayed`].
pub const RELAY_METADATA: &str = "relay-to";

/// The metadata with which a reader asks for the texts of errors in a [`ServerStatus`].
///
/// An HTTP port forwards requests for reports with the identity of its node. It drops headers with this prefix, so an HTTP client cannot
/// set this metadata.
pub(crate) const TEXTS_METADATA: &str = "proxy-rpcnet-error-texts";

/// Returns the options for a report with the texts of errors. The server decides whether the caller may read them.
pub fn asking_for_texts(options: CallOptions) -> CallOptions {
    let metadata = options.get_metadata().cloned().unwrap_or_default();
    metadata.with(TEXTS_METADATA, "1").into_iter().fold(options, CallOptions::metadata)
}

/// The report of another worker, or the reason why it denies access.
pub type Relayed = Result<bytes::Bytes, String>;

/// A part of the members of a node, ordered by id.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MemberPage {
    /// The node whose view this is.
    pub node: Uuid,
    /// The name of its cluster.
    pub cluster: Option<String>,
    /// False while the node has not reached any of its seeds.
    pub is_joined: bool,
    /// The members.
    pub members: Vec<Member>,
    /// Whether no page follows.
    pub is_last: bool,
}

/// A node, as another node sees it. [`Node`] describes the fields.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of `Node`")]
pub struct Member {
    pub id: Uuid,
    pub label: String,
    pub addr: SocketAddr,
    pub rpc_addr: Option<SocketAddr>,
    pub capacity: Option<u32>,
    pub tags: BTreeMap<String, String>,
    pub generation: u64,
    pub degraded: bool,
    pub state: MemberState,
    /// Whether the member is on the other side of a network partition.
    pub is_cut_off: bool,
}

/// The form of [`NodeState`] in a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the variants are those of `NodeState`")]
pub enum MemberState {
    Alive,
    Suspect,
    Failed,
    Left,
}

impl Member {
    pub(crate) fn new(MemberView { node, state, .. }: &MemberView, is_cut_off: bool) -> Self {
        Self {
            id: *node.id.as_uuid(),
            label: node.label.to_string(),
            addr: node.addr,
            rpc_addr: node.rpc_addr,
            capacity: node.capacity,
            tags: (*node.tags).clone(),
            generation: node.generation.0,
            degraded: node.degraded,
            state: match state {
                NodeState::Alive => MemberState::Alive,
                NodeState::Suspect => MemberState::Suspect,
                NodeState::Failed => MemberState::Failed,
                NodeState::Left => MemberState::Left,
            },
            is_cut_off,
        }
    }

    /// Returns the node that this member describes.
    pub fn to_node(&self) -> Node {
        Node {
            id: NodeId::new(self.id),
            label: self.label.as_str().into(),
            addr: self.addr,
            rpc_addr: self.rpc_addr,
            capacity: self.capacity.filter(|capacity| *capacity > 0),
            tags: self.tags.clone().into(),
            generation: Generation(self.generation),
            incarnation: Incarnation::default(),
            degraded: self.degraded,
        }
    }

    /// Returns the label, or the start of the id if there is no label.
    pub fn name(&self) -> String {
        node_name(&self.label, &self.id)
    }

    /// Returns whether the member is alive or suspect.
    pub fn is_visible(&self) -> bool {
        self.state <= MemberState::Suspect
    }

    /// Returns the services that the member announces, or `None` if it does not announce them.
    pub fn services(&self) -> Option<Vec<&str>> {
        Some(split_services(self.tags.get(SERVICES_TAG)?).collect())
    }

    /// Returns the version of RpcNet that the member announces.
    pub fn version(&self) -> Option<&str> {
        self.tags.get(VERSION_TAG).map(String::as_str)
    }

    /// Returns the state in a word or two, including the states that tags announce.
    pub fn condition(&self) -> &'static str {
        let draining = self.tags.get(DRAINING_TAG).map(String::as_str);

        match self.state {
            MemberState::Left => "left",
            MemberState::Failed => "failed",
            MemberState::Suspect => "suspect",
            MemberState::Alive if draining == Some(STARTING_VALUE) => "starting",
            MemberState::Alive if draining.is_some() => "draining",
            MemberState::Alive if self.tags.contains_key(NOT_READY_TAG) => "not ready",
            MemberState::Alive if self.degraded => "degraded",
            MemberState::Alive => "alive",
        }
    }

    /// Returns whether `other` is the running successor of this failed or left member. Without a state file, a restarted process
    /// has a new id, but keeps its label or its address.
    pub fn is_replaced_by(&self, other: &Self) -> bool {
        let has_same_label = !self.label.is_empty() && self.label == other.label;
        let is_newer = other.generation > self.generation;

        !self.is_visible()
            && !self.is_cut_off
            && other.is_visible()
            && is_newer
            && (has_same_label || self.addr == other.addr)
    }
}

pub(crate) fn node_name(label: &str, id: &Uuid) -> String {
    if label.is_empty() { id.to_string().chars().take(8).collect() } else { label.to_owned() }
}

/// Removes the members that a restarted process has replaced, and returns them.
pub fn remove_replaced(members: &mut Vec<Member>) -> Vec<Member> {
    let (mut by_label, mut by_addr) = (BTreeMap::new(), BTreeMap::new());
    for member in members.iter().filter(|member| member.is_visible()) {
        let newest = by_label.entry(member.label.clone()).or_insert_with(|| member.clone());
        if member.generation > newest.generation {
            newest.clone_from(member);
        }
        by_addr.insert(member.addr, member.clone());
    }

    let is_replaced = |member: &mut Member| {
        let candidates = [by_label.get(&member.label), by_addr.get(&member.addr)];
        candidates.into_iter().flatten().any(|other| member.is_replaced_by(other))
    };
    members.extract_if(.., is_replaced).collect()
}

/// The experience of the clients in one process with one worker.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientView {
    /// The identity with which the process calls workers.
    pub identity: Option<String>,
    /// The worst standing of the worker. `None` if no registry has it.
    pub standing: Option<Standing>,
    /// Whether the process has an open connection to the worker.
    pub is_connected: bool,
    /// The error of the last connection, unless the worker has been reachable since.
    pub connect_error: Option<String>,
    /// The methods whose calls the worker has lost.
    pub ejections: Vec<MethodEjection>,
    /// The selectors of the process that match no worker at all.
    pub unmatched_selectors: Vec<String>,
}

impl ClientView {
    /// Removes the texts of errors unless the reader may read them.
    #[must_use]
    pub fn for_reader(mut self, may_read_texts: bool) -> Self {
        if !may_read_texts {
            self.ejections.iter_mut().for_each(|ejection| ejection.error = None);
        }
        self
    }
}

/// A method whose calls a worker has lost at a client.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MethodEjection {
    /// The full name of the method.
    pub method: String,
    /// The kind of the error, such as `APP_ERROR`.
    pub code: String,
    /// The text of the error. `None` if the reader may not read it.
    pub error: Option<String>,
}

/// The state of a server.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ServerStatus {
    /// The methods of the application, each with the identity patterns that may call it, or with `None` if it is open to all.
    pub methods: BTreeMap<String, Option<Vec<String>>>,
    /// The typed services by name.
    pub services: BTreeMap<String, ServiceVersion>,
    /// The calls that the process has served.
    pub calls: CallCounts,
    /// The part of `calls` that got the response of an earlier call with the same request id.
    pub replayed: CallCounts,
    /// The calls that the process has made, by the method whose handler made them. The name is empty for other calls.
    pub sent: BTreeMap<String, CallCounts>,
    /// The workers that the clients of the process have ejected, by name, without the texts of the errors.
    pub ejected: Vec<(String, MethodEjection)>,
    /// The number of running calls.
    pub running: usize,
    /// The number of queued calls.
    pub queued: usize,
    /// The queues of the methods.
    pub queues: BTreeMap<String, QueueStatus>,
    /// The patterns that set the limit of each of these methods in `RPCNET_METHOD_LIMITS`. Empty if the worker ignores that variable.
    pub limit_patterns: BTreeMap<String, String>,
    /// The time in which any call was waiting, in seconds.
    pub saturated_seconds: Option<f64>,
    /// Whether the store of keyed calls has failed its last check. Its error is only in the log, because it can name hosts.
    pub is_store_failing: bool,
    /// `Some` if the records of keyed calls have almost reached a limit.
    pub full_store: Option<FullStore>,
    /// The open durable requests of its cluster in its store, by method.
    pub open_requests: Vec<OpenSummary>,
    /// The last errors by method. `None` if the reader may not read them.
    pub errors: Option<BTreeMap<String, Vec<ErrorSample>>>,
    /// The limits that keep calls from starting.
    pub full_limits: Vec<FullLimit>,
    /// `Some` if its node reaches too few nodes.
    pub lost_quorum: Option<LostQuorum>,
    /// `Some` if its node has lacked the quorum for long, for another reason.
    pub stalled_quorum: Option<StalledQuorum>,
    /// `Some` if its node reaches more nodes than its fixed size.
    pub surplus_nodes: Option<SurplusNodes>,
    /// The time until the first certificate of the process expires. Negative if it has expired.
    pub certificate_seconds_left: Option<i64>,
    /// Whether a certificate is in the last part of its lifetime. `None` without a certificate.
    pub is_renewal_overdue: Option<bool>,
    /// The problems of its certificates and revocation lists, each with its fix.
    pub tls_problems: BTreeMap<String, String>,
}

/// A quorum with too few reachable nodes. [`Quorum`](crate::Quorum) describes the fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostQuorum {
    pub(crate) visible: usize,
    pub(crate) needed: usize,
    pub(crate) total: usize,
    pub(crate) has_fixed_size: bool,
}

/// A quorum that a node does not get, although it misses no nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StalledQuorum {
    /// Whether the node counts any members for the quorum.
    pub(crate) has_joined: bool,
}

/// More reachable nodes than the fixed size of their cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurplusNodes {
    pub(crate) visible: usize,
    pub(crate) size: usize,
}

/// A limit that the records of keyed calls have almost reached.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FullStore {
    /// The name of the limit.
    pub setting: String,
    /// Its used part.
    pub fill: f64,
    /// The age of the response that is discarded next.
    pub oldest_response_seconds: u64,
    /// The time for which the store should keep it.
    pub window_seconds: u64,
}

impl FullStore {
    fn of(stats: KeyedCallStats) -> Option<Self> {
        let (setting, fill) = stats.full_limit()?;
        Some(Self {
            setting: setting.to_owned(),
            fill,
            oldest_response_seconds: stats.oldest_response_age.unwrap_or_default().as_secs(),
            window_seconds: stats.limits()?.window.as_secs(),
        })
    }
}

/// The queue of one method. [`rpcnet::MethodLoad`] describes the fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of `MethodLoad`")]
pub struct QueueStatus {
    pub limit: Option<usize>,
    pub running: usize,
    pub queued: usize,
    pub shed: u64,
    pub waits: u64,
    pub wait_micros: u64,
}

impl QueueStatus {
    /// Returns the queues of the methods that have a limit, or whose calls have ever waited or been rejected.
    pub fn of(load: &ServerLoad) -> BTreeMap<String, Self> {
        let used = load
            .methods()
            .into_iter()
            .filter(|load| load.limit.is_some() || load.queued > 0 || load.shed > 0 || load.waits > 0);

        let queues = used.map(
            |rpcnet::MethodLoad { method, limit, running, queued, shed, waits, wait_time, .. }| {
                let wait_micros = u64::try_from(wait_time.as_micros()).unwrap_or(u64::MAX);
                (method.to_string(), Self { limit, running, queued, shed, waits, wait_micros })
            },
        );
        queues.collect()
    }
}

impl ServerStatus {
    /// Reads the current state of a server in this process, without the texts of errors.
    pub fn of(server: &ServerHandle) -> Self {
        Self::for_reader(server, false)
    }

    /// Like [`of`](Self::of). A reader that may read the texts of errors also gets the holders of full limits.
    pub fn for_reader(server: &ServerHandle, may_read_texts: bool) -> Self {
        let methods = server.method_callers().filter(|(name, _)| !name.starts_with("rpcnet/"));
        let methods = methods.map(|(name, callers)| {
            (name.clone(), callers.as_ref().map(|callers| callers.iter().map(ToString::to_string).collect()))
        });

        let (calls, replayed) = CallCounts::served();
        let queues = QueueStatus::of(server.load());
        let patterns = |method: &String| Some((method.clone(), server.limit_patterns(method)?));

        let mut open_requests = server.keyed_gauge().open_requests();
        if !may_read_texts {
            open_requests.iter_mut().for_each(|summary| summary.error = None);
        }

        Self {
            methods: methods.collect(),
            services: server.service_versions(),
            calls,
            replayed,
            running: server.load().running(),
            queued: server.load().queued(),
            limit_patterns: queues.keys().filter_map(patterns).collect(),
            queues,
            saturated_seconds: Some(server.load().saturated_time().as_secs_f64()),
            is_store_failing: server
                .keyed_gauge()
                .store_health()
                .is_some_and(|health| health.error.is_some()),
            full_store: server.keyed_gauge().stats().and_then(FullStore::of),
            open_requests,
            errors: may_read_texts.then(|| server.recent_errors()),
            full_limits: server.full_limits(may_read_texts),
            ..Self::without_server()
        }
    }

    /// Reads the part of the state that a process without a server has too.
    pub fn without_server() -> Self {
        let (expires_at, renew_by) = first_certificate_expiry().unzip();
        Self {
            sent: CallCounts::sent(),
            certificate_seconds_left: expires_at.map(seconds_until),
            is_renewal_overdue: renew_by.map(|time| time <= SystemTime::now()),
            #[cfg(feature = "tls")]
            tls_problems: rpcnet::transport::tls::problems_in_use()
                .into_iter()
                .map(|problem| (problem.text.to_owned(), problem.fix.to_owned()))
                .collect(),
            ..Self::default()
        }
    }
}

/// Returns the earliest expiry, and the earliest time at which a renewal is overdue.
fn first_certificate_expiry() -> Option<(SystemTime, SystemTime)> {
    #[cfg(feature = "tls")]
    return rpcnet::transport::tls::certificates_in_use()
        .into_values()
        .reduce(rpcnet::transport::tls::Expiry::earliest)
        .map(|expiry| (expiry.expires_at, expiry.renew_by));
    #[cfg(not(feature = "tls"))]
    None
}

fn seconds_until(time: SystemTime) -> i64 {
    match time.duration_since(SystemTime::now()) {
        Ok(remaining) => remaining.as_secs().cast_signed(),
        Err(passed) => -1 - passed.duration().as_secs().cast_signed(),
    }
}
