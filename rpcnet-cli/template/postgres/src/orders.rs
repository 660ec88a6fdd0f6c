//! The service `Orders`.

use std::time::Duration;

use api::{OrderError, Orders, OrdersServer, PaymentClient, Receipt};
use rpcnet_app::prelude::*;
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

const ITEM_BYTES_MAX: usize = 200;

type Outcome = Result<Receipt, OrderError>;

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
        // PostgreSQL rejects a NUL in a text, so the step `claim` would never succeed.
        if item.len() > ITEM_BYTES_MAX || item.contains('\0') {
            return Err(ctx.final_error(OrderError::UnknownItem));
        }

        // RpcNet recognizes a repeat only from the same caller, and within the store's `window`.
        // The table recognizes each one.
        let token = ctx.run_infallible_step("token", async |_| Uuid::new_v4()).await?;
        let claim = |_| self.claim(id, token, &item);
        if let Some(earlier) = ctx.run_step_within("claim", QUERY_TIMEOUT, claim).await? {
            return earlier.map_err(|error| ctx.final_error(error));
        }

        // From here on, end the order only through `finish`: other requests wait for its row.
        let Some(cents) = ctx.run_step("price", |_| price_of(&item)).await? else {
            return self.finish(&ctx, id, Err(OrderError::UnknownItem)).await;
        };

        let charge = ctx.run_step("charge", |id| self.payment.charge(id, cents)).await?;
        self.finish(&ctx, id, charge.ok_or(OrderError::Declined)).await
    }
}

impl OrdersService {
    /// Inserts the order, or returns the outcome of an earlier one with this id. Fails while that
    /// one is open, so that the workers try again.
    async fn claim(&self, id: Uuid, token: Uuid, item: &str) -> rpcnet::Result<Option<Outcome>> {
        let mut transaction = self.store.pool().begin_with(BEGIN).await?;
        let insert = sqlx::query(
            "INSERT INTO orders (id, claimed_by, item) VALUES ($1, $2, $3)
             ON CONFLICT (id) DO NOTHING",
        );
        insert.bind(id).bind(token).bind(item).execute(&mut *transaction).await?;

        let select = sqlx::query_as("SELECT * FROM orders WHERE id = $1").bind(id);
        let order: Order = select.fetch_one(&mut *transaction).await?;
        transaction.commit().await?;

        match (order.charge.zip(order.cents), order.error) {
            _ if order.claimed_by == token => Ok(None),
            _ if order.item != item => Ok(Some(Err(OrderError::IdReused))),
            (Some((charge, cents)), _) => {
                Ok(Some(Ok(Receipt { charge, cents: cents.try_into()? })))
            }
            (None, Some(error)) => Ok(Some(Err(serde_json::from_str(&error)?))),
            (None, None) => Err("an earlier request with this id is still open".into()),
        }
    }

    /// Ends a claimed order. `complete` commits the transaction together with the result.
    async fn finish(&self, ctx: &Context, id: Uuid, outcome: Outcome) -> Outcome {
        let charge = outcome.as_ref().ok().map(|receipt| receipt.charge);
        let cents = outcome.as_ref().ok().map(|receipt| receipt.cents.cast_signed());
        let error = outcome.as_ref().err().map(|error| serde_json::json!(error).to_string());

        let write = timeout(QUERY_TIMEOUT, async {
            let mut transaction = self.store.pool().begin_with(BEGIN).await?;

            let update = "UPDATE orders SET charge = $2, cents = $3, error = $4 WHERE id = $1";
            let update = sqlx::query(update).bind(id).bind(charge).bind(cents).bind(error);
            update.execute(&mut *transaction).await?;
            Ok::<_, sqlx::Error>(transaction)
        });
        let transaction = write.await.map_err(StepError::Failed)?.map_err(StepError::Failed)?;

        self.store.complete(ctx, transaction, outcome).await
    }
}

#[derive(sqlx::FromRow)]
struct Order {
    claimed_by: Uuid,
    item: String,
    charge: Option<Uuid>,
    cents: Option<i64>,
    error: Option<String>,
}
