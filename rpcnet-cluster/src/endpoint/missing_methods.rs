//! The methods that the server of a worker has rejected as unknown.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicBool, Ordering},
};

use parking_lot::Mutex;
use rpcnet::MethodId;
use uuid::Uuid;

/// The missing methods of a worker, each with the id of the server process that rejected it.
#[derive(Debug, Default)]
pub(super) struct MissingMethods {
    /// Lets calls skip the lock. Most workers have all methods.
    has_entries: AtomicBool,
    entries: Mutex<VecDeque<(MethodId, Uuid)>>,
}

impl MissingMethods {
    /// The maximum number of methods; a further one replaces the oldest. Untyped calls can have any number of names.
    const METHODS_MAX: usize = 64;

    pub(super) fn insert(&self, method: MethodId, process_id: Uuid) {
        let mut entries = self.entries.lock();
        entries.retain(|(other, _)| *other != method);
        entries.truncate(Self::METHODS_MAX - 1);
        entries.push_front((method, process_id));
        self.has_entries.store(true, Ordering::Relaxed);
    }

    /// Returns the id of the server process that has rejected the method.
    pub(super) fn rejected_by(&self, method: MethodId) -> Option<Uuid> {
        if !self.has_entries.load(Ordering::Relaxed) {
            return None;
        }
        self.entries.lock().iter().find(|(other, _)| *other == method).map(|(_, process_id)| *process_id)
    }
}
