//! The services of the shop, without steps: checkout calls payment, has a receipt mailed, and calls shipping.

use std::time::Duration;

use rpcnet::{Result, prelude::*};
use rpcnet_cluster::ResilientClient;
use tokio::time::sleep;

use super::ledger::{Event, Hold, Ledger};

/// The time that a charge takes, so that orders are running when a worker stops.
pub(super) const PROVIDER_LATENCY: Duration = Duration::from_millis(200);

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

        let charge = self.payment.charge(order, order).await?;
        self.shipping.mail(order, order).await?;

        // The release would record an unmarked error. A retry is safe, because all three calls are keyed.
        let parcel =
            self.shipping.ship(order, order).await.map_err(|error| ctx.not_executed_if_rejected(error))?;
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
        // With a new key in each run, only the record of the request prevents a second charge.
        let charge = self.0.charge(order, Uuid::new_v4())?;

        sleep(PROVIDER_LATENCY).await;
        while self.0.is_held(order, Hold::Charge) {
            sleep(PROVIDER_LATENCY).await;
        }
        Ok(charge)
    }
}

#[rpc_trait]
pub(crate) trait Shipping {
    #[rpc(timeout = "60s")]
    async fn mail(&self, request_id: Uuid, order: Uuid) -> Result<()>;

    #[rpc(timeout = "60s")]
    async fn ship(&self, ctx: Context, request_id: Uuid, order: Uuid) -> Result<Uuid>;
}

pub(super) struct ShippingService(pub(super) Ledger);

impl Shipping for ShippingService {
    async fn mail(&self, _: Uuid, order: Uuid) -> Result<()> {
        self.0.append(order, Event::Mailed)
    }

    async fn ship(&self, ctx: Context, _: Uuid, order: Uuid) -> Result<Uuid> {
        self.0.check_hold(order, Hold::Shipping).map_err(|error| ctx.not_executed(error))?;

        let parcel = Uuid::new_v4();
        self.0.append(order, Event::Shipped(parcel))?;
        Ok(parcel)
    }
}
