//! Lets the operations that arrive during the commit of an earlier one share the next transaction.

use std::{sync::Arc, time::Duration};

use rpcnet::{
    store::RecordId,
    workspace::{Batch, Batches},
};
use sqlx::postgres::PgRow;
use tokio::{sync::Semaphore, time::timeout};

use super::database::Database;
use crate::error::DatabaseError;

/// The longest wait for an earlier batch. A commit usually takes less. If it is stuck, later batches use other connections.
const BATCH_WAIT_MAX: Duration = Duration::from_millis(10);

/// The part of the store's timeout after which a batch is split: 100 ms by default. One of its operations can be waiting for a lock.
const BATCH_TIMEOUT_DIVISOR: u32 = 20;

pub(super) struct GroupCommit<T> {
    database: Database,
    batches: Batches<(RecordId, T), Outcome>,
    /// Each running batch holds a permit.
    running: Semaphore,
}

struct Outcome {
    /// `None` if the operation must be sent alone.
    row: Option<Result<PgRow, DatabaseError>>,
    may_have_run: bool,
}

impl<T: Send + 'static> GroupCommit<T> {
    /// A batch collects operations while `running_max` earlier ones run.
    pub(super) fn new(database: Database, running_max: usize) -> Arc<Self> {
        Arc::new(Self { database, batches: Batches::default(), running: Semaphore::new(running_max) })
    }

    /// Runs an operation on a record, and returns its row. Returns `None` if PostgreSQL has rejected its batch: send it alone then.
    ///
    /// `to_sql` returns the statements of a batch, whose last rows are one per operation. `may_have_run` is also set if the future is
    /// dropped.
    pub(super) async fn run(
        self: &Arc<Self>,
        record: RecordId,
        operation: T,
        to_sql: impl FnOnce(&[T]) -> String + Send + 'static,
        may_have_run: &mut bool,
    ) -> Result<Option<PgRow>, DatabaseError> {
        *may_have_run = true;
        let outcome =
            self.batches.add((record, operation), |batch| Arc::clone(self).run_batch(batch, to_sql));
        let outcome = outcome.await.map_err(|_| DatabaseError::NoConnection)?;

        *may_have_run = outcome.may_have_run;
        outcome.row.transpose()
    }

    async fn run_batch(
        self: Arc<Self>,
        batch: Batch<(RecordId, T), Outcome>,
        to_sql: impl FnOnce(&[T]) -> String,
    ) {
        let running = timeout(BATCH_WAIT_MAX, self.running.acquire()).await;
        let mut entries = batch.close().await;
        if entries.is_empty() {
            return;
        }

        // Two servers can write the same records. With the same order, their transactions cannot deadlock.
        entries.sort_by_key(|((record, _), _)| *record);
        let (operations, senders): (Vec<_>, Vec<_>) =
            entries.into_iter().map(|((_, operation), sender)| (operation, sender)).unzip();

        let is_shared = operations.len() > 1;
        let statements = to_sql(&operations);
        let statements = if is_shared { self.with_batch_timeout(&statements) } else { statements };

        let Database { connections, timeout, .. } = &self.database;
        let mut may_have_run = false;
        let mut rows = connections.run_tracked(&statements, *timeout, &mut may_have_run).await;
        drop(running);

        for sender in senders.into_iter().rev() {
            let row = match &mut rows {
                Ok(rows) => Some(rows.pop().ok_or(DatabaseError::Protocol)),
                // One operation can be the cause, for example with a lock on its row.
                Err(error) if is_shared && error.code().is_some() && !error.is_starting() => None,
                Err(error) => Some(Err(error.clone())),
            };
            // Sending fails if the operation was cancelled. A claim then counts as lost.
            let _ = sender.send(Outcome { row, may_have_run });
        }
    }

    fn with_batch_timeout(&self, statements: &str) -> String {
        let millis = (self.database.timeout / BATCH_TIMEOUT_DIVISOR).as_millis().max(1);

        // The last statement has no such timeout. If that expired just before the commit, it would end the wait for the standby.
        format!(
            "SET LOCAL statement_timeout = {millis}; {statements}; SET LOCAL statement_timeout TO DEFAULT; SELECT WHERE false"
        )
    }
}
