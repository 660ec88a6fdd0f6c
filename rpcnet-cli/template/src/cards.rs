//! A simulated card provider. Replace it with the client of a real one.

use std::{collections::HashMap, sync::Arc, time::Duration};

use api::Receipt;
use rpcnet_app::prelude::*;
use tokio::{sync::Mutex, time::sleep};

const CARD_LIMIT_CENTS: u64 = 100_000;
const RESPONSE_TIME: Duration = Duration::from_millis(100);

/// Charges or refunds once per idempotency key, as real providers do. Clones share their data.
/// Separate processes do not, so only a real provider recognizes a key from a crashed process.
#[derive(Debug, Clone, Default)]
pub struct CardProvider {
    charges: Arc<Mutex<HashMap<Uuid, Uuid>>>,
    refunds: Arc<Mutex<HashMap<Uuid, Uuid>>>,
}

impl CardProvider {
    /// Returns `None` if the card is declined.
    pub async fn charge(&self, key: Uuid, cents: u64) -> rpcnet::Result<Option<Receipt>> {
        if cents > CARD_LIMIT_CENTS {
            return Ok(None);
        }

        let charge = *self.charges.lock().await.entry(key).or_insert_with(Uuid::new_v4);
        sleep(RESPONSE_TIME).await;
        Ok(Some(Receipt { charge, cents }))
    }

    /// Returns the money of a charge to its card.
    pub async fn refund(&self, key: Uuid, charge: Uuid) -> rpcnet::Result<()> {
        self.refunds.lock().await.insert(key, charge);
        sleep(RESPONSE_TIME).await;
        Ok(())
    }

    /// Returns the numbers of charges and of refunds.
    pub async fn counts(&self) -> (usize, usize) {
        (self.charges.lock().await.len(), self.refunds.lock().await.len())
    }
}
