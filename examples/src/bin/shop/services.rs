//! The services of the shop: checkout calls payment and shipping, and shipping calls currency.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use rpcnet::prelude::*;
use rpcnet_cluster::ResilientClient;
use serde::{Deserialize, Serialize};

// ANCHOR: error
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum ShopError {
    #[error("the card was declined")]
    Declined,
    #[error("{0}")]
    Unavailable(String),
}

impl From<CallError<Self>> for ShopError {
    fn from(error: CallError<Self>) -> Self {
        match error {
            CallError::App(error) => error,
            other => Self::Unavailable(other.to_string()),
        }
    }
}
// ANCHOR_END: error

pub(crate) struct Till {
    pub(crate) payment: PaymentClient<ResilientClient>,
    pub(crate) shipping: ShippingClient<ResilientClient>,
}

// ANCHOR: checkout
#[rpc_trait]
pub(crate) trait Checkout {
    #[rpc(on_unknown = "rerun")]
    async fn place(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<String, ShopError>;
}

impl Checkout for Till {
    async fn place(&self, ctx: Context, _request_id: Uuid, cents: u64) -> Result<String, ShopError> {
        let charge = ctx.step("charge", |id| self.payment.charge(id, cents)).await?;
        let parcel = ctx.step("ship", |id| self.shipping.ship(id, cents)).await?;
        Ok(format!("charge {charge}, {parcel}"))
    }
}
// ANCHOR_END: checkout

#[rpc_trait]
pub(crate) trait Payment {
    /// Returns the number of the charge.
    async fn charge(&self, request_id: Uuid, cents: u64) -> Result<u64, ShopError>;

    #[rpc(read)]
    async fn count(&self) -> rpcnet::Result<u64>;
}

#[derive(Default)]
pub(crate) struct Cards {
    charges: AtomicU64,
}

impl Payment for Cards {
    async fn charge(&self, _request_id: Uuid, cents: u64) -> Result<u64, ShopError> {
        if cents > 100_000 { Err(ShopError::Declined) } else { Ok(self.charges.fetch_add(1, Relaxed) + 1) }
    }

    async fn count(&self) -> rpcnet::Result<u64> {
        Ok(self.charges.load(Relaxed))
    }
}

#[rpc_trait]
pub(crate) trait Shipping {
    #[rpc(on_unknown = "rerun")]
    async fn ship(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<String, ShopError>;
}

pub(crate) struct Warehouse(pub(crate) CurrencyClient<ResilientClient>);

impl Shipping for Warehouse {
    async fn ship(&self, ctx: Context, _request_id: Uuid, cents: u64) -> Result<String, ShopError> {
        // A read needs no id. As a step, its failure does not become the recorded result of `ship`.
        let pence = ctx.step("customs", |_| self.0.convert(cents)).await?;
        Ok(format!("a parcel worth {pence} pence"))
    }
}

#[rpc_trait]
pub(crate) trait Currency {
    #[rpc(read)]
    async fn convert(&self, ctx: Context, cents: u64) -> Result<u64, ShopError>;

    /// Simulates an outage of the exchange rates.
    async fn set_broken(&self, is_broken: bool) -> rpcnet::Result<()>;
}

#[derive(Default)]
pub(crate) struct Rates {
    is_broken: AtomicBool,
}

impl Currency for Rates {
    async fn convert(&self, ctx: Context, cents: u64) -> Result<u64, ShopError> {
        if self.is_broken.load(Relaxed) {
            return Err(ctx.not_executed(ShopError::Unavailable("cannot read the exchange rates".into())));
        }
        Ok(cents / 5 * 4)
    }

    async fn set_broken(&self, is_broken: bool) -> rpcnet::Result<()> {
        self.is_broken.store(is_broken, Relaxed);
        Ok(())
    }
}
