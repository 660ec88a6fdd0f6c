//! The resources that all callers of a server share, and the rules for when they are full.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use super::{Admission, now, scheduler::Ceilings};
use crate::base::MethodId;

/// The time after a rejection in which used slots count as full. Without rejections, they are normal at a high load.
const REJECTION_MEMORY: Duration = Duration::from_secs(60);

pub(crate) enum Resource {
    RunningCalls,
    QueuedCalls,
    Slots { name: Arc<str>, methods: Vec<usize> },
    RequestBytes,
    Connections,
}

impl Admission {
    /// Returns each full resource with its used part and its limit.
    pub(crate) fn full_resources(&self, connections_max: usize) -> Vec<(Resource, usize, usize)> {
        let mut resources = self.ceilings();
        resources.extend(self.contested_slots());
        resources.push((Resource::Connections, self.connections.load(Relaxed), connections_max));
        resources.retain(|(_, used, max)| *used > 0 && used >= max);

        let memory = &self.memory;
        resources
            .extend(memory.is_almost_full().then(|| (Resource::RequestBytes, memory.used(), memory.max())));
        resources
    }

    /// Returns the number of queued calls by the number of their connection and by method.
    pub(crate) fn queued_by_connection(&self) -> BTreeMap<(u64, MethodId), usize> {
        let mut counts = BTreeMap::new();
        for (_, source) in self.lock().waiters.values() {
            *counts.entry(*source).or_default() += 1;
        }
        counts
    }

    fn ceilings(&self) -> Vec<(Resource, usize, usize)> {
        let scheduler = &self.lock().scheduler;
        let Ceilings { running_max, queued_max, is_queue_elastic, .. } = scheduler.ceilings;

        let mut ceilings = vec![(Resource::RunningCalls, scheduler.running, running_max)];
        if !is_queue_elastic || scheduler.is_at_ceiling() {
            ceilings.push((Resource::QueuedCalls, scheduler.queued, queued_max));
        }
        ceilings
    }

    fn contested_slots(&self) -> Vec<(Resource, usize, usize)> {
        let (now, state) = (now(), self.lock());
        let all_methods = || self.methods.get().into_iter().flatten().enumerate();

        let contested = state.slots_rejected_at.iter().filter(|(_, at)| now - **at < REJECTION_MEMORY);
        let resources = contested.filter_map(|(name, _)| {
            let members = all_methods().filter(|(_, method)| method.slots.as_ref() == Some(name));
            let methods = Vec::from_iter(members.map(|(index, _)| index));

            let loads = || methods.iter().map(|index| state.scheduler.method_load(now, *index));
            let used = loads().map(|(counts, ..)| counts.running).sum();
            let max = loads().find_map(|(.., limit)| limit)?;
            Some((Resource::Slots { name: Arc::clone(name), methods }, used, max))
        });
        resources.collect()
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RunningCalls => f.write_str("concurrent_calls_max"),
            Self::QueuedCalls => f.write_str("queued_calls_max"),
            Self::Slots { name, .. } => write!(f, "slots({name:?})"),
            Self::RequestBytes => f.write_str("request_bytes_max"),
            Self::Connections => f.write_str("connections_max"),
        }
    }
}
