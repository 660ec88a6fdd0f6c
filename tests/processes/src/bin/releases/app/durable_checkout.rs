//! The checkout of `services` after it has become durable, with the same names of its steps.

use rpcnet::{Result, prelude::*};

use super::{ledger::Event, services::CheckoutService};

#[rpc_trait]
pub(super) trait Checkout {
    #[rpc(durable, timeout = "60s")]
    async fn place(&self, ctx: Context, request_id: Uuid) -> Result<(Uuid, Uuid)>;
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
