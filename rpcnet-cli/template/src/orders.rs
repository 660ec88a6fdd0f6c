//! The service `Orders`.

use api::{OrderError, Orders, OrdersServer, PaymentClient, Receipt};
use rpcnet_app::prelude::*;

use crate::{
    access::{CLIENTS, WORKERS},
    catalog::price_of,
};

pub(crate) async fn wire(app: App) -> rpcnet::Result<App> {
    let payment = PaymentClient::new(app.channel());

    let app = app.allow("Orders/*", [CLIENTS, WORKERS]);
    Ok(app.service(OrdersServer::new(OrdersService { payment })))
}

struct OrdersService {
    payment: PaymentClient<AnyChannel>,
}

impl Orders for OrdersService {
    // After a crash or a `?`, a worker runs this again, and each finished step returns its stored
    // value. So put each effect, and each value that can change, into a step, and keep its name.
    async fn place(&self, ctx: Context, _id: Uuid, item: String) -> Result<Receipt, OrderError> {
        let price = ctx.run_step("price", |_| price_of(&item)).await?;
        let cents = price.ok_or_else(|| ctx.final_error(OrderError::UnknownItem))?;

        let charge = ctx.run_call("charge", |id| self.payment.charge(id, cents)).await?;
        let receipt = charge.map_err(|error| OrderError::Unavailable(error.to_string()))?;

        receipt.ok_or_else(|| ctx.final_error(OrderError::Declined))
    }

    // Runs after a cancel, once each begun step has ended. It must first read or keep each of them.
    async fn undo_place(&self, ctx: Context, _id: Uuid, _item: String) -> Result<(), OrderError> {
        ctx.keep_steps(["price"]);

        if let Some(receipt) = ctx.step_value::<Option<Receipt>>("charge")?.flatten() {
            ctx.run_step("refund", |id| self.payment.refund(id, receipt.charge)).await?;
        }
        Ok(())
    }
}
