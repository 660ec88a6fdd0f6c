//! The state that a client keeps between calls: one record per method and set of workers, so that the trouble of one does not
//! affect the others.

use std::{collections::BTreeMap, sync::Once, time::Instant};

use parking_lot::Mutex;
use rpcnet::MethodId;

use super::{
    hedge::HedgeController, pressure::Pressure, refusals::CommonRefusals, retry::Budget,
    settings::Resilience, unknown_fields::UnknownFields,
};
use crate::balance::MethodSpeed;

/// The records of a client, and of all clients that `select` has derived from it.
#[derive(Debug)]
pub(crate) struct Methods {
    pub(super) settings: Resilience,
    records: Mutex<BTreeMap<MethodKey, Box<MethodRecord>>>,
    /// The last workers of each selector, as hashes. A client that `select` creates for one call sees no change itself. Locked
    /// before `records`.
    selectors: Mutex<BTreeMap<u64, u64>>,
    affinity_warning: Once,
}

/// Identifies the calls that share a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MethodKey {
    /// A hash of the workers that match the selector. With a hash of the selector, each new spelling would get a fresh budget.
    pub(super) workers: u64,
    pub(super) method: MethodId,
}

/// The recent calls of one method.
#[derive(Debug)]
pub(super) struct MethodRecord {
    pub(super) pressure: Pressure,
    pub(super) budget: Budget,
    pub(super) hedging: HedgeController,
    pub(super) refusals: CommonRefusals,
    pub(super) unknown_fields: UnknownFields,
    pub(super) speed: MethodSpeed,
    /// Whether an attempt has reached a worker that has the method.
    pub(super) exists: bool,
    used_at: Instant,
}

impl Methods {
    /// The maximum number of records, at about 400 bytes each, and 13 KiB more for a method that is hedged after its 95th
    /// percentile. Untyped calls and gateways can have any number of names.
    pub(super) const RECORDS_MAX: usize = 4_096;

    pub(super) fn new(settings: Resilience) -> Self {
        Self {
            settings,
            records: Mutex::default(),
            selectors: Mutex::default(),
            affinity_warning: Once::new(),
        }
    }

    pub(super) fn warn_of_ignored_affinity(&self, cause: &str) {
        self.affinity_warning.call_once(|| {
            tracing::warn!("`affinity` is ignored, because {cause}; replace it with `#[rpc(route)]`");
        });
    }

    /// Runs `update` on the record of a method, while the records are locked.
    #[inline]
    pub(super) fn update<T>(
        &self,
        now: Instant,
        key: MethodKey,
        update: impl FnOnce(&mut MethodRecord) -> T,
    ) -> T {
        let mut records = self.records.lock();
        if let Some(record) = records.get_mut(&key) {
            record.used_at = now;
            return update(record);
        }

        if records.len() >= Self::RECORDS_MAX {
            remove_half(&mut records);
        }
        update(records.entry(key).or_insert(Box::new(MethodRecord::new(now, self.settings))))
    }

    /// Records the workers that match a selector, and moves its records if they have changed. Keeps a record that the new workers
    /// already have.
    pub(super) fn set_workers(&self, selector: u64, after: u64) {
        let mut selectors = self.selectors.lock();
        if selectors.len() >= Self::RECORDS_MAX && !selectors.contains_key(&selector) {
            selectors.clear();
        }
        let Some(before) = selectors.insert(selector, after).filter(|before| *before != after) else {
            return;
        };

        let mut records = self.records.lock();
        let moved: Vec<_> = records.extract_if(.., |key, _| key.workers == before).collect();

        for (key, record) in moved {
            records.entry(MethodKey { workers: after, ..key }).or_insert(record);
        }
    }
}

/// Removes the names that no worker has, and then the methods that were unused for the longest time.
#[cold]
fn remove_half(records: &mut BTreeMap<MethodKey, Box<MethodRecord>>) {
    let mut keys: Vec<_> =
        records.iter().map(|(key, record)| (record.exists, record.used_at, *key)).collect();
    keys.sort_unstable();

    for (_, _, key) in &keys[..keys.len() / 2] {
        records.remove(key);
    }
}

impl MethodRecord {
    fn new(now: Instant, settings: Resilience) -> Self {
        Self {
            pressure: Pressure::new(now),
            budget: Budget::new(now, settings.retry_ratio, settings.retries_per_second_min),
            hedging: HedgeController::new(),
            refusals: CommonRefusals::default(),
            unknown_fields: UnknownFields::default(),
            speed: MethodSpeed::new(now),
            exists: false,
            used_at: now,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_records_is_limited() {
        let (now, methods) = (Instant::now(), Methods::new(Resilience::default()));
        for number in 0..2 * Methods::RECORDS_MAX {
            let key = MethodKey { workers: number as u64, method: MethodId::from_name("Orders/get") };
            methods.update(now, key, |record| record.exists = true);
            assert!(methods.records.lock().len() <= Methods::RECORDS_MAX);
        }
    }
}
