//! Sends the usual writes of running requests to the functions of `fast_path.sql`, in shared transactions.
//!
//! These functions belong to the schema of durable methods, so a store uses them only after it has installed that.

use std::sync::Arc;

use rpcnet::store::RecordId;
use sqlx::Row;

use super::{database::Database, group_commit::GroupCommit};
use crate::error::DatabaseError;

/// The longest call in a batch, so that a large value delays no other request. With hexadecimal digits, it has about 8 KiB of data.
const CALL_BYTES_MAX: usize = 16 << 10;

/// The transactions that run at once: half of the default connections. With one, each write of a request would first wait for the
/// commit of another request, which can take a round trip to a standby.
const TRANSACTIONS_MAX: usize = 4;

pub(super) struct FastPath {
    schema: String,
    calls: Arc<GroupCommit<String>>,
}

impl FastPath {
    pub(super) fn new(database: Database) -> Self {
        Self { schema: database.schema.clone(), calls: GroupCommit::new(database, TRANSACTIONS_MAX) }
    }

    /// Calls a function, such as `try_finish(…)`. Returns false if the caller must send the general statement instead.
    pub(super) async fn try_call(&self, record: RecordId, call: &str) -> Result<bool, DatabaseError> {
        if call.len() > CALL_BYTES_MAX {
            return Ok(false);
        }

        let row = format!("({}.{call})", self.schema);
        let to_sql = |rows: &[String]| format!("VALUES {}", rows.join(", "));

        match self.calls.run(record, row, to_sql, &mut false).await? {
            Some(row) => Ok(row.try_get(0)?),
            None => Ok(false),
        }
    }
}
