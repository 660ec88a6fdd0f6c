//! The service `Orders`.

use std::time::Duration;

use api::{OrderError, Orders, OrdersServer, PaymentClient, Receipt};
use rpcnet_app::prelude::*;
use sqlx::PgTransaction;
use tokio::time::timeout;

use crate::{
    access::{CLIENTS, WORKERS},
    catalog::price_of,
};

/// Without it, a query would wait forever for a database that has stopped responding.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// PostgreSQL must also give up. It would otherwise keep the locks and the connection of a worker
/// that has stopped waiting.
const BEGIN: &str = "BEGIN; SET LOCAL statement_timeout = '9s';
    SET LOCAL idle_in_transaction_session_timeout = '10s'";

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

        // RpcNet recognizes a repeat only from the same caller, and within the store's `window`.
        // The table keeps each other one from a second charge.
        let token = ctx.run_infallible_step("token", async |_| Uuid::new_v4()).await?;
        let claim = |_| self.claim(id, token, &item, cents);
        if !ctx.run_step_within("claim", QUERY_TIMEOUT, claim).await? {
            return Err(ctx.final_error(OrderError::IdReused));
        }

        let charge = ctx.run_call("charge", |id| self.payment.charge(id, cents)).await?;
        let receipt = charge.map_err(|error| OrderError::Unavailable(error.to_string()))?;

        // `complete` commits the transaction together with the result.
        let state = if receipt.is_some() { "paid" } else { "declined" };
        let transaction = self.update(id, state, receipt.as_ref()).await?;
        self.store.complete(&ctx, transaction, receipt.ok_or(OrderError::Declined)).await
    }

    // Runs after a cancel, once each begun step has ended. It must first read or keep each of them.
    async fn undo_place(&self, ctx: Context, id: Uuid, _item: String) -> Result<(), OrderError> {
        ctx.keep_steps(["price", "token"]);
        if ctx.step_value("claim")? != Some(true) {
            return Ok(());
        }

        let receipt = ctx.step_value::<Option<Receipt>>("charge")?.flatten();
        if let Some(receipt) = &receipt {
            ctx.run_step("refund", |id| self.payment.refund(id, receipt.charge)).await?;
        }

        let transaction = self.update(id, "cancelled", receipt.as_ref()).await?;
        self.store.complete(&ctx, transaction, Ok(())).await
    }
}

impl OrdersService {
    /// Inserts the order. Returns false if another request has inserted its id.
    async fn claim(&self, id: Uuid, token: Uuid, item: &str, cents: u64) -> sqlx::Result<bool> {
        let mut transaction = self.store.pool().begin_with(BEGIN).await?;
        let insert = sqlx::query(
            "INSERT INTO orders (id, claimed_by, item, cents) VALUES ($1, $2, $3, $4)
             ON CONFLICT (id) DO NOTHING",
        );
        let insert = insert.bind(id).bind(token).bind(item).bind(cents.cast_signed());
        insert.execute(&mut *transaction).await?;

        let select = sqlx::query_scalar("SELECT claimed_by FROM orders WHERE id = $1").bind(id);
        let claimed_by: Uuid = select.fetch_one(&mut *transaction).await?;
        transaction.commit().await?;
        Ok(claimed_by == token)
    }

    /// Returns an open transaction that sets the last state of an order.
    async fn update(
        &self,
        id: Uuid,
        state: &str,
        receipt: Option<&Receipt>,
    ) -> Result<PgTransaction<'static>, OrderError> {
        let update = sqlx::query("UPDATE orders SET state = $2, charge = $3 WHERE id = $1");
        let update = update.bind(id).bind(state).bind(receipt.map(|receipt| receipt.charge));

        let write = timeout(QUERY_TIMEOUT, async {
            let mut transaction = self.store.pool().begin_with(BEGIN).await?;
            update.execute(&mut *transaction).await?;
            Ok::<_, sqlx::Error>(transaction)
        });
        Ok(write.await.map_err(StepError::Failed)?.map_err(StepError::Failed)?)
    }
}
