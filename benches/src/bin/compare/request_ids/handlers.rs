//! Handlers that echo a message: behind plain, keyed and durable methods, and behind the check of a request id that a user would write.

use redis::aio::MultiplexedConnection;
use rpcnet::{AppError, prelude::*};
use rpcnet_postgres::{
    PostgresStore,
    sqlx::{self, PgPool, Postgres, Transaction},
};

use crate::services::messages::Message;

#[rpc_trait]
pub(super) trait Lines {
    async fn plain(&self, message: Message) -> rpcnet::Result<Message>;

    #[rpc(keyed)]
    async fn generated(&self, message: Message) -> rpcnet::Result<Message>;

    async fn supplied(&self, request_id: Uuid, message: Message) -> rpcnet::Result<Message>;
}

#[rpc_trait]
pub(super) trait Committed {
    #[rpc(on_unknown = "rerun")]
    async fn book(&self, ctx: Context, request_id: Uuid, message: Message) -> rpcnet::Result<Message>;
}

#[rpc_trait]
pub(super) trait Orders {
    /// Finishes after one step.
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid, message: Message) -> rpcnet::Result<Message>;

    /// Stays open after one step, until it is cancelled.
    #[rpc(durable, undo)]
    async fn hold(&self, ctx: Context, request_id: Uuid, message: Message) -> rpcnet::Result<()>;
}

#[rpc_trait]
pub(super) trait ByHand {
    /// A plain call. The benchmark repeats no key, so the handlers only detect a repeat.
    async fn book(&self, key: u128, message: Message) -> rpcnet::Result<Message>;
}

#[rpc_trait]
pub(super) trait Results {
    /// Returns the message that `book` has stored.
    #[rpc(read)]
    async fn find(&self, key: u128) -> rpcnet::Result<Message>;
}

pub(super) struct Echo;

impl Lines for Echo {
    async fn plain(&self, message: Message) -> rpcnet::Result<Message> {
        Ok(message)
    }

    async fn generated(&self, message: Message) -> rpcnet::Result<Message> {
        Ok(message)
    }

    async fn supplied(&self, _request_id: Uuid, message: Message) -> rpcnet::Result<Message> {
        Ok(message)
    }
}

impl Orders for Echo {
    async fn place(&self, ctx: Context, _request_id: Uuid, message: Message) -> rpcnet::Result<Message> {
        ctx.run_step("charge", async |_| Ok::<_, AppError>(1)).await?;
        Ok(message)
    }

    async fn hold(&self, ctx: Context, _request_id: Uuid, _message: Message) -> rpcnet::Result<()> {
        ctx.run_step("charge", async |_| Ok::<_, AppError>(1)).await?;
        Err(AppError::msg("shipping is unavailable"))
    }

    async fn undo_hold(&self, ctx: Context, _request_id: Uuid, _message: Message) -> rpcnet::Result<()> {
        if ctx.step_value::<i32>("charge")?.is_some() {
            ctx.run_step("refund", async |_| Ok::<_, AppError>(1)).await?;
        }
        Ok(())
    }
}

impl Committed for PostgresStore {
    async fn book(&self, ctx: Context, _request_id: Uuid, message: Message) -> rpcnet::Result<Message> {
        self.commit(&ctx, begin_booking(self.pool()).await?, Ok(message)).await?
    }
}

/// Stores the key in the transaction of the booking.
pub(super) struct CommitByHand(pub(super) PgPool);

impl ByHand for CommitByHand {
    async fn book(&self, key: u128, message: Message) -> rpcnet::Result<Message> {
        let mut transaction = begin_booking(&self.0).await?;

        let insert = sqlx::query("INSERT INTO requests VALUES ($1::uuid, $2) ON CONFLICT DO NOTHING");
        let insert = insert.bind(format!("{key:032x}")).bind(serde_json::to_vec(&message)?);
        require_new(insert.execute(&mut *transaction).await?.rows_affected() == 1)?;

        transaction.commit().await?;
        Ok(message)
    }
}

/// Stores the key before the work, and the response after it.
pub(super) struct RecordByHand(pub(super) PgPool);

impl ByHand for RecordByHand {
    async fn book(&self, key: u128, message: Message) -> rpcnet::Result<Message> {
        let key = format!("{key:032x}");

        let insert = sqlx::query("INSERT INTO requests VALUES ($1::uuid, '') ON CONFLICT DO NOTHING");
        require_new(insert.bind(&key).execute(&self.0).await?.rows_affected() == 1)?;

        let update = sqlx::query("UPDATE requests SET response = $2 WHERE id = $1::uuid");
        update.bind(&key).bind(serde_json::to_vec(&message)?).execute(&self.0).await?;
        Ok(message)
    }
}

impl Results for RecordByHand {
    async fn find(&self, key: u128) -> rpcnet::Result<Message> {
        let select = sqlx::query_scalar("SELECT response FROM requests WHERE id = $1::uuid");
        let response: Vec<u8> = select.bind(format!("{key:032x}")).fetch_one(&self.0).await?;
        Ok(serde_json::from_slice(&response)?)
    }
}

impl ByHand for MultiplexedConnection {
    async fn book(&self, key: u128, message: Message) -> rpcnet::Result<Message> {
        let (key, mut connection) = (format!("request:{key:032x}"), self.clone());

        require_new(redis::cmd("SET").arg((&key, "", "NX", "EX", 30)).query_async(&mut connection).await?)?;

        let response = serde_json::to_vec(&message)?;
        redis::cmd("SET").arg((&key, response, "EX", 3600)).exec_async(&mut connection).await?;
        Ok(message)
    }
}

fn require_new(is_new: bool) -> std::io::Result<()> {
    if is_new { Ok(()) } else { Err(std::io::Error::other("the key was repeated")) }
}

async fn begin_booking(pool: &PgPool) -> sqlx::Result<Transaction<'static, Postgres>> {
    let (mut transaction, account) = (pool.begin().await?, fastrand::i64(0..1000));

    for statement in [
        "UPDATE accounts SET cents = cents + 5 WHERE id = $1",
        "INSERT INTO ledger (account, cents) VALUES ($1, 5)",
    ] {
        sqlx::query(statement).bind(account).execute(&mut *transaction).await?;
    }
    Ok(transaction)
}
