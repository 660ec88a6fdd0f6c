//! Finds the workers that know a field, after one has refused a call because of it.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use rpcnet::{Status, workspace::Sentence};
use uuid::Uuid;

use crate::{balance::hash_key, base::Instance, endpoint::Endpoint};

/// The workers that have refused one call.
#[derive(Debug)]
pub(super) struct FieldSearch {
    pub(super) refusing: BTreeSet<Instance>,
    /// The last refusal.
    pub(super) error: Status,
}

/// The processes that have recently refused the calls of a method.
///
/// A client cannot see which calls have the field, so each call gets its first refusal. It then skips the processes that have returned
/// the same error before. Otherwise a client that sends a removed field would send each call to all workers.
#[derive(Debug, Default)]
pub(super) struct UnknownFields {
    /// The newest is the first.
    errors: Vec<RefusingProcesses>,
}

#[derive(Debug)]
struct RefusingProcesses {
    /// The hash of the message, which names the field.
    error: u64,
    processes: BTreeSet<Uuid>,
    expires_at: Instant,
}

impl UnknownFields {
    /// The types of a process never change. The limit only removes the processes that have ended.
    const DURATION: Duration = Duration::from_secs(10);
    /// A further error replaces the oldest one.
    const ERRORS_MAX: usize = 16;

    pub(super) fn insert(&mut self, now: Instant, method: &str, error: &Status, worker: &Endpoint) {
        let error = hash_refusal(method, error);
        self.errors.retain(|known| now < known.expires_at);

        if self.errors.iter().all(|known| known.error != error) {
            self.errors.truncate(Self::ERRORS_MAX - 1);
            let expires_at = now + Self::DURATION;
            self.errors.insert(0, RefusingProcesses { error, processes: BTreeSet::new(), expires_at });
        }
        if let Some(known) = self.errors.iter_mut().find(|known| known.error == error) {
            known.processes.extend(worker.connected_process());
        }
    }

    /// Returns the ids of the processes that have returned this error.
    pub(super) fn refusing_processes(&self, method: &str, error: &Status) -> BTreeSet<Uuid> {
        let error = hash_refusal(method, error);
        let known = self.errors.iter().find(|known| known.error == error);
        known.map(|known| known.processes.clone()).unwrap_or_default()
    }
}

/// Leaves out the address of the worker, so that the workers of one version have the same hash.
fn hash_refusal(method: &str, error: &Status) -> u64 {
    hash_key(Sentence::own_rejection(error, method).unwrap_or(error.message()).as_bytes())
}
