//! The services of the shop: checkout calls payment and shipping, and shipping calls currency.

use std::{
    collections::{HashMap, HashSet},
    fmt::Display,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use rpcnet_app::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

// ANCHOR: error
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum ShopError {
    #[error("the card was declined")]
    Declined,
    #[error("{0}")]
    Unavailable(String),
}

impl<E: Display> From<StepError<E>> for ShopError {
    fn from(error: StepError<E>) -> Self {
        Self::Unavailable(error.to_string())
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
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<String, ShopError>;
}

impl Checkout for Till {
    async fn place(&self, ctx: Context, _request_id: Uuid, cents: u64) -> Result<String, ShopError> {
        let charge = ctx.run_call("charge", |id| self.payment.charge(id, cents)).await?;
        let charge = charge.map_err(|refusal| ctx.final_error(refusal))?;

        let parcel = ctx.run_step("ship", |id| self.shipping.ship(id, cents)).await?;
        Ok(format!("charge {charge}, {parcel}"))
    }
}
// ANCHOR_END: checkout

#[rpc_trait]
pub(crate) trait Payment {
    /// Returns the number of the charge. Can run again, because it charges once per request id.
    #[rpc(on_unknown = "rerun")]
    async fn charge(&self, request_id: Uuid, cents: u64) -> Result<usize, ShopError>;

    #[rpc(read)]
    async fn count(&self) -> rpcnet::Result<usize>;
}

#[derive(Default)]
pub(crate) struct Cards {
    charges: Mutex<HashMap<Uuid, usize>>,
}

impl Payment for Cards {
    async fn charge(&self, request_id: Uuid, cents: u64) -> Result<usize, ShopError> {
        if cents > 100_000 {
            return Err(ShopError::Declined);
        }

        let mut charges = self.charges.lock().await;
        let number = charges.len() + 1;
        Ok(*charges.entry(request_id).or_insert(number))
    }

    async fn count(&self) -> rpcnet::Result<usize> {
        Ok(self.charges.lock().await.len())
    }
}

#[rpc_trait]
pub(crate) trait Shipping {
    /// Can run again, because it sends one parcel per request id.
    #[rpc(on_unknown = "rerun")]
    async fn ship(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<String, ShopError>;

    #[rpc(read)]
    async fn count(&self) -> rpcnet::Result<usize>;
}

pub(crate) struct Warehouse {
    pub(crate) currency: CurrencyClient<ResilientClient>,
    pub(crate) parcels: Mutex<HashSet<Uuid>>,
}

impl Shipping for Warehouse {
    async fn ship(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<String, ShopError> {
        // Nothing is shipped yet. With this mark, the error does not become the recorded result of `ship`.
        let pence = self.currency.convert(cents).await;
        let pence = pence.map_err(|error| ctx.not_executed(ShopError::Unavailable(error.to_string())))?;

        self.parcels.lock().await.insert(request_id);
        Ok(format!("a parcel worth {pence} pence"))
    }

    async fn count(&self) -> rpcnet::Result<usize> {
        Ok(self.parcels.lock().await.len())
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
