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

impl FieldSearch {
    /// The number of workers that can refuse a call whose error the client has no room to remember.
    pub(super) const UNREMEMBERED_REFUSALS_MAX: usize = 3;
}

/// The processes that have recently refused the calls of a method.
///
/// A client cannot see which calls have the field, so each call gets its first refusal. It then skips the processes that have returned
/// the same error before. Otherwise a client that sends a removed field would send each call to all workers.
#[derive(Debug, Default)]
pub(super) struct UnknownFields {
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
    /// A further error is not remembered, and its call gets no search. Otherwise each misspelled name would go to all workers.
    const ERRORS_MAX: usize = 16;

    pub(super) fn insert(&mut self, now: Instant, method: &str, error: &Status, worker: &Endpoint) {
        let error = hash_refusal(method, error);
        self.errors.retain(|known| now < known.expires_at);

        if self.errors.len() < Self::ERRORS_MAX && self.errors.iter().all(|known| known.error != error) {
            let expires_at = now + Self::DURATION;
            self.errors.push(RefusingProcesses { error, processes: BTreeSet::new(), expires_at });
        }
        if let Some(known) = self.errors.iter_mut().find(|known| known.error == error) {
            known.processes.extend(worker.connected_process());
        }
    }

    /// Returns the ids of the processes that have returned this error, or `None` if it is not remembered.
    pub(super) fn refusing_processes(&self, method: &str, error: &Status) -> Option<BTreeSet<Uuid>> {
        let error = hash_refusal(method, error);
        let known = self.errors.iter().find(|known| known.error == error);
        known.map(|known| known.processes.clone())
    }
}

/// Leaves out the address of the worker and the path to the field, which has the indexes of lists and the keys of maps.
fn hash_refusal(method: &str, error: &Status) -> u64 {
    let message = Sentence::own_rejection(error, method).unwrap_or(error.message());
    hash_key(message.split_once(" at `").map_or(message, |(field, _)| field).as_bytes())
}
