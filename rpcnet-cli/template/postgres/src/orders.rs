//! The service `Orders`.

use api::{OrderError, Orders, OrdersServer, PaymentClient, Receipt};
use rpcnet_app::prelude::*;

use crate::{
    access::{CLIENTS, WORKERS},
    catalog::price_of,
};

pub(crate) async fn wire(app: App) -> rpcnet::Result<App> {
    let payment = PaymentClient::new(app.channel());
    let store = app.postgres_store()?;

    let app = app.allow("Orders/*", [CLIENTS, WORKERS]);
    Ok(app.service(OrdersServer::new(OrdersService { payment, store })))
}

struct OrdersService {
    payment: PaymentClient<AnyChannel>,
    store: PostgresStore,
}

impl Orders for OrdersService {
    // After a crash or a `?`, a worker runs this again, and each finished step returns its stored
    // value. So put each effect, and each value that can change, into a step, and keep its name.
    async fn place(&self, ctx: Context, id: Uuid, item: String) -> Result<Receipt, OrderError> {
        let price = ctx.run_step("price", |_| price_of(&item)).await?;
        let cents = price.ok_or_else(|| ctx.final_error(OrderError::UnknownItem))?;

        let charge = ctx.run_step("charge", |id| self.payment.charge(id, cents)).await?;
        let receipt = charge.ok_or_else(|| ctx.final_error(OrderError::Declined))?;

        // `complete` commits the transaction together with the result, so it is written once.
        let mut transaction = self.store.pool().begin().await.map_err(StepError::Failed)?;
        sqlx::query("INSERT INTO orders (request_id, item, cents, charge) VALUES ($1, $2, $3, $4)")
            .bind(id)
            .bind(&item)
            .bind(cents.cast_signed())
            .bind(receipt.charge)
            .execute(&mut *transaction)
            .await
            .map_err(StepError::Failed)?;

        self.store.complete(&ctx, transaction, Ok(receipt)).await
    }
}
