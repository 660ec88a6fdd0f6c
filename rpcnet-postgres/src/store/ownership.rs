//! The owner of a namespace: the row `owner NAME` of the table `versions`, for the reasons that `history` gives.
//!
//! Up to release 0.2.5, each server that starts replaces the row `cluster NAME`. The records of a store without an owner belong to that one.

use sqlx::Row;

use super::database::Database;
use crate::{error::DatabaseError, sql::text};

/// The advisory lock that serializes the first claims: "rpcown" in ASCII.
const CLAIM_LOCK: i64 = 0x7270_636f_776e;

/// Returns the name in the row of `fact`, which is `owner` or `cluster`.
pub(super) async fn read(database: &Database, fact: &str) -> Result<Option<String>, DatabaseError> {
    let statement = format!("SELECT {}", name_sql(&database.schema, fact));
    Ok(database.run(&statement).await?.try_get(0)?)
}

/// See [`Ownership::claim_owner`](rpcnet::workspace::Ownership::claim_owner).
pub(super) async fn claim(
    database: &Database,
    cluster: &str,
    is_stated: bool,
) -> Result<String, DatabaseError> {
    // A later start needs neither the lock nor a standby.
    if let Some(owner) = read(database, "owner").await? {
        return Ok(owner);
    }

    let (schema, name) = (&database.schema, text(cluster));
    let (owner, last_cluster) = (name_sql(schema, "owner"), name_sql(schema, "cluster"));

    // Each statement has a new snapshot, so the second one sees the row of the process for which the first one has waited.
    let statements = format!(
        "SELECT 1 FROM pg_advisory_xact_lock({CLAIM_LOCK}); \
         INSERT INTO {schema}.versions SELECT 'owner ' || {name}, 0 \
             WHERE {owner} IS NULL AND ({is_stated} OR coalesce({last_cluster}, {name}) = {name}); \
         SELECT coalesce({owner}, {last_cluster})"
    );
    Ok(database.run(&statements).await?.try_get(0)?)
}

/// Returns the expression for the name in the row `FACT NAME`. It is NULL without one.
pub(super) fn name_sql(schema: &str, fact: &str) -> String {
    format!(
        "(SELECT max(substr(part, length('{fact} ') + 1)) FROM {schema}.versions WHERE part LIKE '{fact} %')"
    )
}
