//! Reads and removes the rows that releases up to 0.2.5 have written for steps.

mod journal;
mod losses;

use rpcnet::workspace::DURABLE_RESULT_KEPT_MIN;
use sqlx::Row;

#[cfg(feature = "__import")]
pub(super) use self::journal::entry_id as journal_entry_id;
pub(super) use self::{
    journal::{clean_up as clean_up_journals, read as read_journal},
    losses::expire,
};
use super::database::Database;
use crate::{error::DatabaseError, sql::interval};

/// The pins that one transaction looks at, which takes some milliseconds then.
const PINS_BATCH: u32 = 500;

/// Returns the expression for the arguments that release 0.2.5 has kept for the ended request of the record `r`.
pub(super) fn ended_arguments_sql(schema: &str) -> String {
    format!(
        "(SELECT convert_from(a.response, 'UTF8') FROM {schema}.records a WHERE a.id = {schema}.arguments_id(r.id) AND a.fence = r.fence)"
    )
}

/// Lets the records expire that release 0.2.5 has pinned, if their requests have ended. `requests_v1.sql` explains these pins.
pub(super) async fn sweep_pins(database: &Database) -> Result<(), DatabaseError> {
    let (schema, kept_min) = (&database.schema, interval(DURABLE_RESULT_KEPT_MIN));
    let mut after = 0_i64;

    loop {
        let sweep = format!("SELECT next_after FROM {schema}.sweep_pins({after}, {PINS_BATCH}, {kept_min})");
        after = database.run(&sweep).await?.try_get(0)?;
        if after == 0 {
            return Ok(());
        }
    }
}
