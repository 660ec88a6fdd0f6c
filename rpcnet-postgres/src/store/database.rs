//! The schema of a store, and the connections to it.

use std::time::Duration;

use sqlx::postgres::PgRow;

use crate::{connections::Connections, error::DatabaseError};

#[derive(Clone)]
pub(super) struct Database {
    pub(super) connections: Connections,
    /// The name of the schema. It needs no quotes.
    pub(super) schema: String,
    pub(super) timeout: Duration,
}

impl Database {
    /// Runs statements in one transaction, and returns the row of the last one.
    pub(super) async fn run(&self, statements: &str) -> Result<PgRow, DatabaseError> {
        self.connections.run(statements, self.timeout).await
    }

    /// Calls a function of the schema, such as `expire(500)`.
    pub(super) async fn call(&self, function: &str) -> Result<PgRow, DatabaseError> {
        self.run(&format!("SELECT {}.{function}", self.schema)).await
    }
}
