//! The open orders. This example keeps them in memory, so that it runs without a database.

use std::{collections::BTreeMap, sync::Arc, time::SystemTime};

use rpcnet::prelude::Uuid;
use tokio::sync::Mutex;

/// The price and the time of each open order. A real shop needs a database table, because the orders must survive a restart.
#[derive(Clone, Default)]
pub(crate) struct OrderTable(Arc<Mutex<BTreeMap<Uuid, (u64, SystemTime)>>>);

impl OrderTable {
    /// Returns the price and the time of the first insertion.
    pub(crate) async fn insert_if_new(&self, id: Uuid, cents: u64, now: SystemTime) -> (u64, SystemTime) {
        *self.0.lock().await.entry(id).or_insert((cents, now))
    }

    pub(crate) async fn delete(&self, id: Uuid) {
        self.0.lock().await.remove(&id);
    }

    /// Returns the id and the price of each order.
    pub(crate) async fn select_all(&self) -> Vec<(Uuid, u64)> {
        self.0.lock().await.iter().map(|(&id, &(cents, _))| (id, cents)).collect()
    }
}
