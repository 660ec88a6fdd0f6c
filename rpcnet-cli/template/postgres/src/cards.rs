//! A simulated card provider. Replace it with the client of a real one.

use std::time::Duration;

use api::Receipt;
use rpcnet_app::prelude::*;
use sqlx::PgPool;
use tokio::time::sleep;

const CARD_LIMIT_CENTS: u64 = 100_000;
const RESPONSE_TIME: Duration = Duration::from_millis(100);

/// Charges or refunds once per idempotency key, as real providers do. Its tables outlive a crash.
pub(crate) struct CardProvider {
    pub(crate) pool: PgPool,
}

impl CardProvider {
    /// Returns `None` if the card is declined.
    pub(crate) async fn charge(&self, key: Uuid, cents: u64) -> rpcnet::Result<Option<Receipt>> {
        if cents > CARD_LIMIT_CENTS {
            return Ok(None);
        }

        // The update changes nothing, and makes a repeat return the first charge.
        let insert = sqlx::query_scalar(
            "INSERT INTO simulated_charges (idempotency_key, cents) VALUES ($1, $2)
             ON CONFLICT (idempotency_key) DO UPDATE SET idempotency_key = $1 RETURNING charge",
        );
        let charge = insert.bind(key).bind(cents.cast_signed()).fetch_one(&self.pool).await?;

        sleep(RESPONSE_TIME).await;
        Ok(Some(Receipt { charge, cents }))
    }

    pub(crate) async fn refund(&self, key: Uuid, charge: Uuid) -> rpcnet::Result<()> {
        let insert = sqlx::query(
            "INSERT INTO simulated_refunds (idempotency_key, charge) VALUES ($1, $2)
             ON CONFLICT DO NOTHING",
        );
        insert.bind(key).bind(charge).execute(&self.pool).await?;
        Ok(())
    }
}
