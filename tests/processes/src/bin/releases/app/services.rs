//! The services of the shop: checkout calls payment, mails a receipt, and calls shipping.

use std::time::Duration;

use rpcnet::{Result, prelude::*};
use rpcnet_cluster::ResilientClient;

use super::ledger::{Event, Ledger};

/// The time that a charge takes, so that orders are running when a worker stops.
const PROVIDER_LATENCY: Duration = Duration::from_millis(200);

#[rpc_trait]
pub(super) trait Checkout {
    /// Returns the ids of the charge and of the parcel.
    #[rpc(on_unknown = "rerun", timeout = "60s")]
    async fn place(&self, ctx: Context, request_id: Uuid) -> Result<(Uuid, Uuid)>;
}

pub(crate) struct CheckoutService {
    pub(crate) payment: PaymentClient<ResilientClient>,
    pub(crate) shipping: ShippingClient<ResilientClient>,
    pub(crate) version: String,
    pub(crate) ledger: Ledger,
}

impl Checkout for CheckoutService {
    async fn place(&self, ctx: Context, order: Uuid) -> Result<(Uuid, Uuid)> {
        self.ledger.append(order, Event::Started { version: self.version.clone() })?;

        let charge = ctx.run_step("charge", |id| self.payment.charge(id, order)).await?;
        ctx.run_step("mail", |_| async { self.ledger.append(order, Event::Mailed) }).await?;
        let parcel = ctx.run_step("ship", |id| self.shipping.ship(id, order)).await?;
        Ok((charge, parcel))
    }
}

#[rpc_trait]
pub(crate) trait Payment {
    #[rpc(timeout = "60s")]
    async fn charge(&self, request_id: Uuid, order: Uuid) -> Result<Uuid>;
}

pub(super) struct PaymentService(pub(super) Ledger);

impl Payment for PaymentService {
    async fn charge(&self, _: Uuid, order: Uuid) -> Result<Uuid> {
        let charge = Uuid::new_v4();
        self.0.append(order, Event::Charged(charge))?;

        tokio::time::sleep(PROVIDER_LATENCY).await;
        Ok(charge)
    }
}

#[rpc_trait]
pub(crate) trait Shipping {
    #[rpc(timeout = "60s")]
    async fn ship(&self, ctx: Context, request_id: Uuid, order: Uuid) -> Result<Uuid>;
}

pub(super) struct ShippingService(pub(super) Ledger);

impl Shipping for ShippingService {
    async fn ship(&self, ctx: Context, _: Uuid, order: Uuid) -> Result<Uuid> {
        if self.0.hold_file(order).exists() {
            return Err(ctx.not_executed(AppError::msg("the order is on hold")));
        }

        let parcel = Uuid::new_v4();
        self.0.append(order, Event::Shipped(parcel))?;
        Ok(parcel)
    }
}
