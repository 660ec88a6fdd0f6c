//! Checkout and payment with steps, each with and without the attribute `durable`.

use rpcnet::{Result, prelude::*};
use tokio::time::sleep;

use super::{
    ledger::{Event, Hold, ON_HOLD},
    services::{CheckoutService, PROVIDER_LATENCY, PaymentService},
};

pub(super) mod durable {
    use rpcnet::{Result, prelude::*};

    use super::{CheckoutService, PaymentService};

    #[rpc_trait]
    pub(crate) trait Checkout {
        #[rpc(durable, timeout = "60s")]
        async fn place(&self, ctx: Context, request_id: Uuid) -> Result<(Uuid, Uuid)>;
    }

    impl Checkout for CheckoutService {
        async fn place(&self, ctx: Context, order: Uuid) -> Result<(Uuid, Uuid)> {
            self.place_in_steps(&ctx, order).await
        }
    }

    #[rpc_trait]
    pub(crate) trait Payment {
        #[rpc(durable, timeout = "60s")]
        async fn charge(&self, ctx: Context, request_id: Uuid, order: Uuid) -> Result<Uuid>;
    }

    impl Payment for PaymentService {
        async fn charge(&self, ctx: Context, _: Uuid, order: Uuid) -> Result<Uuid> {
            self.charge_in_a_step(&ctx, order).await
        }
    }
}

/// Only the release runs steps without `durable`. It keeps them in a journal.
pub(super) mod journal {
    use rpcnet::{Result, prelude::*};

    use super::{CheckoutService, PaymentService};

    #[rpc_trait]
    pub(crate) trait Checkout {
        #[rpc(on_unknown = "rerun", timeout = "60s")]
        async fn place(&self, ctx: Context, request_id: Uuid) -> Result<(Uuid, Uuid)>;
    }

    impl Checkout for CheckoutService {
        async fn place(&self, ctx: Context, order: Uuid) -> Result<(Uuid, Uuid)> {
            self.place_in_steps(&ctx, order).await
        }
    }

    #[rpc_trait]
    pub(crate) trait Payment {
        #[rpc(on_unknown = "rerun", timeout = "60s")]
        async fn charge(&self, ctx: Context, request_id: Uuid, order: Uuid) -> Result<Uuid>;
    }

    impl Payment for PaymentService {
        async fn charge(&self, ctx: Context, _: Uuid, order: Uuid) -> Result<Uuid> {
            self.charge_in_a_step(&ctx, order).await
        }
    }
}

impl CheckoutService {
    async fn place_in_steps(&self, ctx: &Context, order: Uuid) -> Result<(Uuid, Uuid)> {
        self.ledger.append(order, Event::Started { version: self.version.clone() })?;

        let charge = ctx.run_step("charge", |id| self.charge(id, order)).await?;
        ctx.run_step("mail", |_| async { self.mail(order) }).await?;
        let parcel = ctx.run_step("ship", |id| self.shipping.ship(id, order)).await?;
        Ok((charge, parcel))
    }

    /// Gives up on the call of a held order once the card is charged. A timeout could end it earlier on a busy machine.
    async fn charge(&self, id: Uuid, order: Uuid) -> Result<Uuid> {
        let held_charge = async {
            sleep(PROVIDER_LATENCY).await;
            while !(self.ledger.is_held(order, Hold::Charge) && self.ledger.is_charged(order)) {
                sleep(PROVIDER_LATENCY).await;
            }
        };

        tokio::select! {
            charge = self.payment.charge(id, order) => Ok(charge?),
            () = held_charge => Err(AppError::msg(ON_HOLD)),
        }
    }

    fn mail(&self, order: Uuid) -> Result<()> {
        self.ledger.check_hold(order, Hold::Mail)?;
        self.ledger.append(order, Event::Mailed)
    }
}

impl PaymentService {
    /// Passes the id of its step to the provider, as the templates of release 0.2.5 do. A hold loses the provider's response.
    async fn charge_in_a_step(&self, ctx: &Context, order: Uuid) -> Result<Uuid> {
        let charge = |key| async move {
            let charge = self.0.charge(order, key)?;

            sleep(PROVIDER_LATENCY).await;
            self.0.check_hold(order, Hold::Provider).map(|()| charge)
        };
        Ok(ctx.run_step("card", charge).await?)
    }
}
