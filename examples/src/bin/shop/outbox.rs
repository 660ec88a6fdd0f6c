//! Finishes the orders whose customers have given up. It runs in the caller of checkout, because request ids belong to their caller.

use std::time::{Duration, Instant, SystemTime};

use rpcnet::prelude::*;
use rpcnet_cluster::ResilientClient;
use tokio::{task::JoinSet, time::sleep};

use crate::{
    order_table::OrderTable,
    services::{CheckoutClient, ShopError},
};

// ANCHOR: outbox
/// Must be well within the window of checkout, which is 5 min by default.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct Outbox {
    pub(crate) checkout: CheckoutClient<ResilientClient>,
    /// A table in your database, with the id, the price and the time of each open order.
    pub(crate) orders: OrderTable,
    /// The start of this process.
    pub(crate) started_at: SystemTime,
}

impl Outbox {
    pub(crate) async fn place(self, id: Uuid, cents: u64) -> Result<String, CallError<ShopError>> {
        let (cents, placed_at) = self.orders.insert_if_new(id, cents, SystemTime::now()).await;

        // The client marks its own retries. Without a mark, an order from before a long downtime would count as a new one.
        let mut options = CallOptions::new();
        if placed_at < self.started_at {
            options = options.first_sent_at(Instant::now() - placed_at.elapsed().unwrap_or_default());
        }
        let result = self.checkout.with(options).place(id, cents).await;

        // Retries keep the journal alive, also while an order waits for a corrected release.
        if matches!(result, Ok(_) | Err(CallError::App(_))) {
            self.orders.delete(id).await;
        }
        result
    }

    pub(crate) async fn retry_periodically(self) {
        loop {
            sleep(RETRY_INTERVAL).await;

            let open = self.orders.select_all().await;
            JoinSet::from_iter(open.into_iter().map(|(id, cents)| self.clone().place(id, cents)))
                .join_all()
                .await;
        }
    }
}
// ANCHOR_END: outbox
