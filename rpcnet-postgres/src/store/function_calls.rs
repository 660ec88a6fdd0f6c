//! Calls the functions that write running requests, in shared transactions. Unlike a plain statement, a function keeps its plans.

use std::sync::Arc;

use rpcnet::store::RecordId;
use sqlx::Row;

use super::{database::Database, group_commit::GroupCommit};
use crate::{connections::last_row, error::DatabaseError};

/// The longest call in a batch, so that a large value delays no other request. With hexadecimal digits, it has about 8 KiB of data.
const CALL_BYTES_MAX: usize = 16 << 10;

/// The length of a call for which it gets the timeout of the store once more.
const BYTES_PER_TIMEOUT: usize = 4 << 20;

/// The flushed transactions that run at once: half of the default connections. With one, each write of a request would first wait for
/// the commit of another request, which can take a round trip to a standby.
const FLUSHED_MAX: usize = 4;

pub(super) struct FunctionCalls {
    database: Database,
    /// The statement before the calls of a transaction.
    setup: &'static str,
    batches: Arc<GroupCommit<String>>,
}

impl FunctionCalls {
    /// Its calls return when their writes are on the disk.
    pub(super) fn flushed(database: Database) -> Self {
        Self { batches: GroupCommit::new(database.clone(), FLUSHED_MAX), database, setup: "" }
    }

    /// A crash of the database can lose its writes until a later one is flushed.
    pub(super) fn unflushed(database: Database) -> Self {
        let setup = "SET LOCAL synchronous_commit = off;";
        Self { batches: GroupCommit::new(database.clone(), 1), database, setup }
    }

    /// Calls a function, such as `finish(…)`, and returns its result as text. Sets `may_have_run` once it can commit.
    pub(super) async fn call(
        &self,
        record: RecordId,
        call: &str,
        may_have_run: &mut bool,
    ) -> Result<String, DatabaseError> {
        let Database { connections, schema, timeout } = &self.database;
        let (setup, statement) = (self.setup, format!("SELECT {schema}.{call}::text"));

        if call.len() <= CALL_BYTES_MAX {
            // In one statement, each mix of functions would be an entry of `pg_stat_statements`.
            let to_sql = move |statements: &[String]| format!("{setup} {}", statements.join("; "));
            if let Some(row) = self.batches.run(record, statement.clone(), to_sql, may_have_run).await? {
                return Ok(row.try_get(0)?);
            }
        }

        let timeout = *timeout * (1 + call.len() / BYTES_PER_TIMEOUT) as u32;
        let statements = format!("{setup} {statement}");
        Ok(last_row(connections.run_tracked(&statements, timeout, may_have_run).await?)?.try_get(0)?)
    }
}
