//! Finds the full limits that all callers of a server share, and the caller that holds most of each.
//!
//! Calls pay nothing for this. The search reads the connections when a limit is full.

use std::{cell::LazyCell, collections::BTreeMap, fmt::Debug, sync::Arc};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    admission::{Admission, Resource},
    routing::router::Router,
};
use crate::{base::MethodId, call::PeerInfo, wire::InboundUsage};

/// A limit that keeps calls from starting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FullLimit {
    /// The name of the setting.
    pub setting: String,
    /// Its used part.
    pub used: usize,
    /// Its value.
    pub max: usize,
    /// `None` if the reader may not see it.
    pub holder: Option<Holder>,
}

/// The caller that holds most of a limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Holder {
    /// Its identity and its IP address.
    pub caller: String,
    /// Its part of the limit.
    pub held: usize,
    /// The method of most of its calls.
    pub method: Option<String>,
}

/// A connection of a server.
pub(super) trait ReadUsage: Debug + Send + Sync {
    fn usage(&self) -> InboundUsage;
}

type OpenConnection = (Arc<PeerInfo>, Arc<dyn ReadUsage>);

/// The connections of a server, by their numbers.
#[derive(Debug)]
pub(crate) struct OpenConnections {
    max: usize,
    open: Mutex<BTreeMap<u64, OpenConnection>>,
}

/// The sum of the connections of one caller.
#[derive(Default)]
struct CallerUsage {
    connections: usize,
    bytes: usize,
    methods: BTreeMap<MethodId, MethodUsage>,
}

#[derive(Default)]
struct MethodUsage {
    running: usize,
    queued: usize,
    streams: usize,
}

impl OpenConnections {
    pub(super) fn new(max: usize) -> Self {
        Self { max, open: Mutex::default() }
    }

    pub(super) fn insert(&self, peer: &Arc<PeerInfo>, connection: Arc<dyn ReadUsage>) {
        self.open.lock().insert(peer.connection.1, (Arc::clone(peer), connection));
    }

    pub(super) fn remove(&self, peer: &PeerInfo) {
        self.open.lock().remove(&peer.connection.1);
    }

    fn usage_by_caller(&self, admission: &Admission) -> BTreeMap<String, CallerUsage> {
        let connections = self.open.lock().clone();
        let queued = admission.queued_by_connection();

        let mut callers = BTreeMap::<_, CallerUsage>::new();
        for (number, (peer, connection)) in connections {
            let usage = connection.usage();
            let caller = callers.entry(caller_name(&peer)).or_default();
            caller.connections += 1;
            caller.bytes += usage.bytes;

            for (method, calls) in usage.calls {
                let queued = queued.get(&(number, method)).copied().unwrap_or(0);
                let total = caller.methods.entry(method).or_default();
                total.running += calls.unanswered.saturating_sub(queued);
                total.queued += queued;
                total.streams += calls.streams;
            }
        }
        callers
    }
}

pub(super) fn find_full_limits(
    admission: &Admission,
    router: &Router,
    connections: &OpenConnections,
    with_holders: bool,
) -> Vec<FullLimit> {
    let callers = LazyCell::new(|| connections.usage_by_caller(admission));

    let describe = |(resource, used, max): (Resource, usize, usize)| FullLimit {
        setting: resource.to_string(),
        used,
        max,
        holder: with_holders.then(|| largest_holder(&callers, &resource, used, router)),
    };
    admission.full_resources(connections.max).into_iter().map(describe).collect()
}

fn largest_holder(
    callers: &BTreeMap<String, CallerUsage>,
    resource: &Resource,
    used: usize,
    router: &Router,
) -> Holder {
    let holders = Vec::from_iter(callers.iter().map(|(name, usage)| usage.as_holder(name, resource, router)));

    let rest = used.saturating_sub(holders.iter().map(|holder| holder.held).sum());
    let rest =
        Holder { caller: "HTTP clients, or callers that have given up".to_owned(), held: rest, method: None };

    holders
        .into_iter()
        .filter(|holder| holder.held >= rest.held)
        .max_by_key(|holder| holder.held)
        .unwrap_or(rest)
}

impl CallerUsage {
    fn as_holder(&self, name: &str, resource: &Resource, router: &Router) -> Holder {
        let calls = self.methods.iter().filter_map(|(id, MethodUsage { running, queued, streams })| {
            let route = router.find(*id)?;
            let index = route.admission_index.get()?;

            let count = match resource {
                Resource::RunningCalls => *running,
                Resource::QueuedCalls => *queued,
                Resource::Slots { methods, .. } => methods.contains(index).then_some(running + streams)?,
                Resource::RequestBytes | Resource::Connections => running + queued + streams,
            };
            Some((count, &*route.name))
        });

        let held = match resource {
            Resource::RequestBytes => self.bytes,
            Resource::Connections => self.connections,
            _ => calls.clone().map(|(count, _)| count).sum(),
        };
        Holder { caller: name.to_owned(), held, method: calls.max().map(|(_, method)| method.to_owned()) }
    }
}

fn caller_name(peer: &PeerInfo) -> String {
    let host = peer.address.map_or("this host".to_owned(), |address| address.ip().to_string());

    match peer.identity.as_ref().or(peer.subject.as_ref()) {
        Some(identity) => format!("{identity} at {host}"),
        None => host,
    }
}
