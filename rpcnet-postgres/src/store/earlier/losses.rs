//! Tells a loss of writes from the expiry of records. Only a loss can make a journal incomplete.
//!
//! Both raise the time `forgotten`, and so does the SQL function `mark_restored`. Each expiry therefore notes the
//! value that it has set, and any other value counts as a loss. The notes are the rows `expired N` and `lost N` of `versions`, with
//! Unix microseconds, for the reasons that `history` gives.

use sqlx::postgres::PgRow;

use crate::{error::DatabaseError, store::database::Database};

const FORGOTTEN: &str = "(extract(epoch FROM forgotten) * 1000000)::bigint";

/// Calls the function `expire`, and returns its result. An idle store takes no lock.
pub(in crate::store) async fn expire(database: &Database, rows_max: i32) -> Result<PgRow, DatabaseError> {
    let schema = &database.schema;
    let is_due =
        format!("(SELECT min(check_at) <= now() FROM {schema}.records) OR EXISTS (TABLE {schema}.renewals)");
    let is_locked = "current_setting('rpcnet.is_locked') = '1'";

    // The lock keeps a loss from happening between the two notes, where it would count as an expiry.
    let statements = format!(
        "SET LOCAL lock_timeout = '500ms'; \
         SELECT set_config('rpcnet.is_locked', count(*)::text, true) \
             FROM (SELECT FROM {schema}.record_store WHERE {is_due} FOR UPDATE SKIP LOCKED) locked; \
         {}; \
         SELECT set_config('rpcnet.expired', {schema}.expire(CASE WHEN {is_locked} THEN {rows_max} ELSE 0 END)::text, true); \
         {}; \
         SELECT current_setting('rpcnet.expired')::integer",
        note_sql(schema, "lost", is_locked),
        note_sql(schema, "expired", is_locked),
    );
    database.run(&statements).await
}

/// Returns the expression for the time of the last loss that has raised `forgotten`, in Unix microseconds. It is NULL without one.
pub(super) fn last_loss_sql(schema: &str) -> String {
    format!(
        "(SELECT CASE WHEN {} THEN (SELECT max(split_part(part, ' ', 2)::bigint) FROM {schema}.versions WHERE part LIKE 'lost %') \
         ELSE {FORGOTTEN} END FROM {schema}.record_store)",
        is_noted_sql(schema),
    )
}

/// Returns the statement that replaces a note with `forgotten`, unless that value has a note.
fn note_sql(schema: &str, name: &str, condition: &str) -> String {
    format!(
        "WITH added AS (INSERT INTO {schema}.versions SELECT '{name} ' || {FORGOTTEN}, 0 FROM {schema}.record_store \
             WHERE {condition} AND NOT {} RETURNING part) \
         DELETE FROM {schema}.versions WHERE part LIKE '{name} %' AND EXISTS (TABLE added)",
        is_noted_sql(schema),
    )
}

fn is_noted_sql(schema: &str) -> String {
    format!(
        "EXISTS (SELECT FROM {schema}.versions WHERE part IN ('expired ' || {FORGOTTEN}, 'lost ' || {FORGOTTEN}))"
    )
}
