//! Finishes the orders whose customers have given up. It runs in the caller of checkout, because request ids belong to their caller.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use rpcnet::prelude::*;
use rpcnet_cluster::ResilientClient;
use tokio::{sync::Mutex, task::JoinSet, time::sleep};

use crate::services::{CheckoutClient, ShopError};

/// Must be well within the window of checkout, which is 5 min by default.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct Outbox {
    pub(crate) checkout: CheckoutClient<ResilientClient>,
    /// The price and the time of each open order. In a real shop, this is a table, so that it survives a restart.
    pub(crate) orders: Arc<Mutex<BTreeMap<Uuid, (u64, SystemTime)>>>,
    pub(crate) started_at: SystemTime,
}

// ANCHOR: outbox
impl Outbox {
    pub(crate) async fn place(self, id: Uuid, cents: u64) -> Result<String, CallError<ShopError>> {
        let (cents, placed_at) = *self.orders.lock().await.entry(id).or_insert((cents, SystemTime::now()));

        // The client marks its own retries. Without a mark, an order from before a long downtime would count as a new one.
        let mut options = CallOptions::new();
        if placed_at < self.started_at {
            options = options.first_sent_at(Instant::now() - placed_at.elapsed().unwrap_or_default());
        }
        let result = self.checkout.with(options).place(id, cents).await;

        // Retries keep the journal alive, also while an order waits for a corrected release.
        if matches!(result, Ok(_) | Err(CallError::App(_))) {
            self.orders.lock().await.remove(&id);
        }
        result
    }

    pub(crate) async fn retry_periodically(self) {
        loop {
            sleep(RETRY_INTERVAL).await;

            let open = self.orders.lock().await.clone();
            JoinSet::from_iter(open.into_iter().map(|(id, (cents, _))| self.clone().place(id, cents)))
                .join_all()
                .await;
        }
    }
}
// ANCHOR_END: outbox
