//! Commits the transaction of a handler together with its record.

use std::time::Duration;

use rpcnet::store::{ClaimedRecord, RequestOutcome, StoreError, StoredResponse};
use sqlx::{AssertSqlSafe, Connection, Postgres, Transaction};
use tokio::time::{Instant, sleep};

use super::records::Records;
use crate::{
    error::{DatabaseError, within},
    sql::limit_lock_waits,
};

/// The pause between two attempts to learn the result of a commit.
const RESOLVE_INTERVAL: Duration = Duration::from_millis(100);

/// An error of [`PostgresStore::commit`](crate::PostgresStore::commit). Its message contains no secrets, addresses or stored values.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CommitError {
    /// The transaction was rolled back. The handler can try a new one. If it returns an error instead, that error counts as
    /// [not executed](rpcnet::Context::not_executed), so a retry runs the method again.
    #[error("the transaction was rolled back: {cause}")]
    #[non_exhaustive]
    RolledBack {
        /// The description of the cause.
        cause: String,
        /// The error code of PostgreSQL, such as `40001` for a serialization failure.
        sqlstate: Option<String>,
    },
    /// The result could not be learned in time, or another execution of the request has taken over. Return from the handler: its
    /// result is ignored, and the caller gets `StoreUnavailable` and can retry with the same request id.
    #[error("it is not known whether the request was committed: retry with the same request id")]
    OutcomeUnknown,
    /// The context does not belong to this store, or the response cannot be encoded. The transaction was rolled back.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The step at which a commit has failed.
enum Failure {
    /// `COMMIT` was not sent. Without an error, the record had another fence or a response.
    BeforeCommit(Option<DatabaseError>),
    /// The transaction held the lock of the record, and may have committed.
    AtCommit(DatabaseError),
}

/// Commits, and reports the outcome to the server.
pub(super) async fn commit(
    records: &Records,
    claimed: &ClaimedRecord,
    transaction: Transaction<'static, Postgres>,
    response: StoredResponse,
) -> Result<(), CommitError> {
    // This stays if the handler cancels the future.
    claimed.report(RequestOutcome::Unknown);

    let result = match complete_and_commit(records, claimed, transaction, &response).await {
        Ok(()) => Ok(()),
        Err(failure) => resolve(records, claimed, failure).await,
    };

    match &result {
        Ok(()) => claimed.report(RequestOutcome::Responded(response)),
        Err(CommitError::RolledBack { .. }) => claimed.report(RequestOutcome::NotExecuted),
        Err(error) if let Some(due) = rpcnet::workspace::error_due("failed commit", "", error) => {
            tracing::warn!(%error, suppressed = due.suppressed, "cannot commit a keyed call");
        }
        Err(_) => {}
    }
    result
}

async fn complete_and_commit(
    records: &Records,
    claimed: &ClaimedRecord,
    mut transaction: Transaction<'static, Postgres>,
    response: &StoredResponse,
) -> Result<(), Failure> {
    let settings = &records.settings;
    let bytes =
        if claimed.is_durable() { Some(response.to_bytes()) } else { records.bytes_to_store(response) };

    // A named statement saves a round trip. PgBouncer does not always support one, so the connection must have one already.
    let is_named = transaction.cached_statements_size() > 0;

    // With literals, the log of the handler's pool could get the response, so the statement cannot share a message with `COMMIT`.
    let (schema, limit) = (&records.database.schema, limit_lock_waits(settings.timeout));
    let complete = format!("SELECT {schema}.complete($1::uuid, $2, $3, $4) FROM {limit}");
    let complete = sqlx::query_scalar(AssertSqlSafe(complete))
        .persistent(is_named)
        .bind(format!("{:032x}", claimed.record.to_bits()))
        .bind(claimed.fence.cast_signed())
        .bind(bytes)
        .bind(settings.lease.as_millis() as i32);

    // This also fails if an earlier statement has failed. `COMMIT` would then roll back without an error.
    match within(settings.timeout, complete.fetch_one(&mut *transaction)).await {
        Ok(true) => within(settings.timeout, transaction.commit()).await.map_err(Failure::AtCommit),
        Ok(false) => Err(Failure::BeforeCommit(None)),
        Err(error) => Err(Failure::BeforeCommit(Some(error))),
    }
}

/// Reads from the record what has become of the transaction.
async fn resolve(records: &Records, claimed: &ClaimedRecord, failure: Failure) -> Result<(), CommitError> {
    // PostgreSQL ends a transaction whose connection is silently lost after one lease.
    let deadline = Instant::now() + records.settings.lease + 2 * records.settings.timeout;

    loop {
        match (records.is_committed(claimed.record, claimed.fence).await, &failure) {
            (Ok(Some(true)), Failure::AtCommit(_)) => return Ok(()),
            (Ok(Some(false)), Failure::AtCommit(error)) => return Err(rolled_back(Some(error))),
            (Ok(Some(false)) | Err(_), Failure::BeforeCommit(Some(error))) => {
                return Err(rolled_back(Some(error)));
            }
            (Ok(Some(false)), Failure::BeforeCommit(None)) => return Err(rolled_back(None)),
            (Err(_), Failure::AtCommit(_)) if Instant::now() < deadline => sleep(RESOLVE_INTERVAL).await,
            _ => return Err(CommitError::OutcomeUnknown),
        }
    }
}

fn rolled_back(error: Option<&DatabaseError>) -> CommitError {
    let record_missing =
        "it does not see the record of the call: begin it in the handler, and in the database of the store";

    CommitError::RolledBack {
        cause: error.map_or_else(|| record_missing.to_owned(), ToString::to_string),
        sqlstate: error.and_then(DatabaseError::code).map(str::to_owned),
    }
}
