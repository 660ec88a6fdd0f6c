//! The services and their types. A program that only calls them needs no other crate from here.

use std::fmt::Display;

use rpcnet::prelude::*;
use serde::{Deserialize, Serialize};

/// Takes the orders of customers.
#[rpc_trait]
pub trait Orders {
    /// Buys an item. The workers finish the order, even if the caller gives up. A call with the
    /// same request id gets its result. A cancelled order is refunded.
    #[rpc(durable, undo)]
    async fn place(
        &self,
        ctx: Context,
        request_id: Uuid,
        item: String,
    ) -> Result<Receipt, OrderError>;
}

/// The reason why an order has no receipt.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub enum OrderError {
    /// The item is not for sale.
    #[error("the item is not for sale")]
    UnknownItem,
    /// The card was declined.
    #[error("the card was declined")]
    Declined,
    /// An earlier order has this id.
    #[error("an earlier order has this id")]
    IdReused,
    /// A step has failed. The order stays open, and the workers run it again.
    #[error("{0}")]
    Unavailable(String),
}

/// Lets a handler use `?` for each step.
impl<E: Display> From<StepError<E>> for OrderError {
    fn from(error: StepError<E>) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// Charges cards.
#[rpc_trait]
pub trait Payment {
    /// Charges an amount once per request id. Returns `None` if the card is declined.
    #[rpc(on_unknown = "rerun")]
    async fn charge(&self, request_id: Uuid, cents: u64) -> rpcnet::Result<Option<Receipt>>;

    /// Refunds a charge once per request id.
    #[rpc(on_unknown = "rerun")]
    async fn refund(&self, request_id: Uuid, charge: Uuid) -> rpcnet::Result<()>;
}

/// The proof of a charge.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Receipt {
    /// The id of the charge at the card provider.
    pub charge: Uuid,
    /// The amount.
    pub cents: u64,
}

#[cfg(test)]
mod tests {
    use std::{env, fs, io};

    use rpcnet::schema::Schema;

    use super::*;

    /// Old and new versions run side by side during a deployment, so each change needs a review.
    #[test]
    fn the_schema_file_is_current() -> io::Result<()> {
        let schema = Schema::of::<OrdersClient>().and::<PaymentClient>().to_detailed_json();
        if env::var_os("BLESS").is_some() {
            fs::write("schema.json", &schema)?;
        }

        assert!(
            fs::read_to_string("schema.json")?.lines().eq(schema.lines()),
            "the API has changed: run `BLESS=1 cargo test` in `api/`, and compare with the deployed \
             version: `rpcnet schema check DEPLOYED.json api/schema.json`"
        );
        Ok(())
    }
}
