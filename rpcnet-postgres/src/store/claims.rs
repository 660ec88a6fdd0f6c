//! Sends claims. Those that arrive during the commit of an earlier one share the next transaction, as in a group commit.

use std::{sync::Arc, time::Duration};

use rpcnet::{
    store::{Claim, RecordId},
    workspace::{Batch, Batches},
};
use sqlx::postgres::PgRow;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout, timeout_at},
};

use super::{PostgresSettings, database::Database, requests::PIN};
use crate::{
    connections::last_row,
    error::DatabaseError,
    sql::{NOW_MICROS, interval, uuid},
};

/// The longest wait for the previous batch. A commit usually takes less. If it is stuck, later claims use other connections.
const BATCH_WAIT_MAX: Duration = Duration::from_millis(10);

/// The part of the store's timeout after which a batch is split: 100 ms by default. One of its claims can be waiting for a lock.
const BATCH_TIMEOUT_DIVISOR: u32 = 20;

pub(super) struct Claims {
    database: Database,
    settings: PostgresSettings,
    secret: u128,
    batches: Batches<ClaimArguments, Outcome>,
    /// Held while a batch runs.
    running: Mutex<()>,
}

/// The arguments of the function `claim` that differ between requests.
#[derive(Clone, Copy)]
pub(super) struct ClaimArguments {
    record: RecordId,
    fingerprints: [u128; 2],
    token: i64,
    takes_over: bool,
    permits_rerun: bool,
    is_durable: bool,
}

/// Selects whether the transaction of a retry keeps a record that it has created.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NewRecord {
    Keep,
    Remove,
    /// Keeps it if the store has all records since this time, in Unix microseconds by the clock of the database.
    KeepIfCompleteSince(i64),
}

struct Outcome {
    /// `None` if the claim must be sent alone.
    row: Option<Result<PgRow, DatabaseError>>,
    may_have_run: bool,
}

impl ClaimArguments {
    pub(super) fn new(claim: &Claim, token: i64) -> Self {
        Self {
            record: claim.record,
            fingerprints: [claim.fingerprint.to_bits(), claim.value_fingerprint.to_bits()],
            token,
            takes_over: claim.rerun_on_unknown && !claim.defers_takeover,
            permits_rerun: claim.rerun_on_unknown,
            is_durable: claim.is_durable,
        }
    }

    fn to_sql(self) -> String {
        let Self { record, fingerprints: [message, value], token, takes_over, .. } = self;
        let [id, message, value] = [record.to_bits(), message, value].map(uuid);
        format!("{id}::uuid, {message}::uuid, {value}::uuid, {token}, {takes_over}")
    }
}

impl Claims {
    pub(super) fn new(database: Database, settings: PostgresSettings, secret: u128) -> Arc<Self> {
        Arc::new(Self { database, settings, secret, batches: Batches::default(), running: Mutex::new(()) })
    }

    /// Sends the claim of a retry in its own transaction. Its row also has `is_kept` for a new record, the clock of the database in
    /// `now_micros`, and the value of the condition `has_failed_over`.
    pub(super) async fn send_retry(
        &self,
        claim: ClaimArguments,
        has_failed_over: &str,
        new_record: NewRecord,
        may_have_run: &mut bool,
    ) -> Result<PgRow, DatabaseError> {
        let Database { connections, schema, timeout } = &self.database;
        let is_kept = match new_record {
            NewRecord::Keep => "true".to_owned(),
            NewRecord::Remove => "false".to_owned(),
            NewRecord::KeepIfCompleteSince(micros) => {
                format!("NOT has_failed_over AND now_micros - complete_for_micros < {micros}")
            }
        };

        let query = format!(
            "WITH claimed AS ({}), \
             timed AS (SELECT *, {NOW_MICROS} AS now_micros FROM claimed) \
             SELECT *, {is_kept} AS is_kept, CASE WHEN result = 'run' AND NOT ({is_kept}) \
                 THEN {schema}.release(ARRAY[{}]::uuid[], ARRAY[{}]::bigint[]) IS NULL END FROM timed{}",
            self.query(&[claim], has_failed_over),
            uuid(claim.record.to_bits()),
            claim.token,
            self.pin_sql(&[claim]),
        );
        connections.run_tracked(&query, *timeout, may_have_run).await.and_then(last_row)
    }

    /// Sends the claim of a first attempt. `may_have_run` is also set if the future is dropped.
    pub(super) async fn send_in_batch(
        self: &Arc<Self>,
        claim: ClaimArguments,
        may_have_run: &mut bool,
    ) -> Result<PgRow, DatabaseError> {
        let deadline = Instant::now() + self.database.timeout;

        *may_have_run = true;
        let outcome = self.batches.add(claim, |batch| Arc::clone(self).run_batch(batch)).await;
        let outcome = outcome.map_err(|_| DatabaseError::NoConnection)?;
        *may_have_run = outcome.may_have_run;

        if let Some(row) = outcome.row {
            return row;
        }
        let alone = timeout_at(deadline, self.send(&[claim], may_have_run)).await;
        alone.unwrap_or(Err(DatabaseError::Timeout(self.database.timeout))).and_then(last_row)
    }

    async fn run_batch(self: Arc<Self>, batch: Batch<ClaimArguments, Outcome>) {
        let running = timeout(BATCH_WAIT_MAX, self.running.lock()).await;
        let mut entries = batch.close().await;
        if entries.is_empty() {
            return;
        }

        // Two servers can claim the same requests. With the same order, their transactions cannot deadlock.
        entries.sort_by_key(|(claim, _)| claim.record);
        let (claims, senders): (Vec<_>, Vec<_>) = entries.into_iter().unzip();

        let mut may_have_run = false;
        let mut rows = self.send(&claims, &mut may_have_run).await;
        drop(running);

        for sender in senders.into_iter().rev() {
            let row = match &mut rows {
                Ok(rows) => Some(rows.pop().ok_or(DatabaseError::Protocol)),
                // One claim can be the cause, for example with a lock on its row.
                Err(error) if claims.len() > 1 && error.code().is_some() && !error.is_starting() => None,
                Err(error) => Some(Err(error.clone())),
            };
            // Sending fails if the claim was cancelled. It then counts as lost.
            let _ = sender.send(Outcome { row, may_have_run });
        }
    }

    /// Runs the claims of first attempts in one transaction. Its last rows are their results.
    async fn send(
        &self,
        claims: &[ClaimArguments],
        may_have_run: &mut bool,
    ) -> Result<Vec<PgRow>, DatabaseError> {
        let Database { connections, timeout, .. } = &self.database;

        let mut query = self.query(claims, "false") + &self.pin_sql(claims);
        if claims.len() > 1 {
            // The last statement has no such timeout. If that expired just before the commit, it would end the wait for the standby.
            let millis = (*timeout / BATCH_TIMEOUT_DIVISOR).as_millis().max(1);
            query = format!(
                "SET LOCAL statement_timeout = {millis}; {query}; SET LOCAL statement_timeout TO DEFAULT; SELECT WHERE false"
            );
        }
        connections.run_tracked(&query, *timeout, may_have_run).await
    }

    /// Returns the further statement that pins the records which the claims of durable requests have got. It has no rows.
    ///
    /// A later update of the record would fail the commit of a handler whose transaction has begun under REPEATABLE READ.
    fn pin_sql(&self, claims: &[ClaimArguments]) -> String {
        let durable = claims.iter().filter(|claim| claim.is_durable);
        let ids = Vec::from_iter(durable.clone().map(|claim| uuid(claim.record.to_bits())));
        if ids.is_empty() {
            return String::new();
        }

        let tokens = Vec::from_iter(durable.map(|claim| claim.token));
        format!(
            "; UPDATE {}.records SET check_at = {PIN} \
             WHERE id = ANY (ARRAY[{}]::uuid[]) AND token = ANY (ARRAY{tokens:?}::bigint[]) AND state = 'running'",
            self.database.schema,
            ids.join(", "),
        )
    }

    /// Returns the query that has one row per claim.
    fn query(&self, claims: &[ClaimArguments], has_failed_over: &str) -> String {
        let schema = &self.database.schema;
        let (secret, [lease, window]) =
            (uuid(self.secret), [self.settings.lease, self.settings.window].map(interval));
        let call =
            |arguments: &str| format!("{schema}.claim({secret}, {arguments}, {lease}, {window}) AS claimed");

        let source = if let [only] = claims {
            call(&only.to_sql())
        } else {
            const COLUMNS: &str = "id, fingerprint, value_fingerprint, token, takes_over";
            let rows: Vec<_> =
                (0..).zip(claims).map(|(number, claim)| format!("({number}, {})", claim.to_sql())).collect();
            format!(
                "(VALUES {}) AS batch (number, {COLUMNS}), {} ORDER BY number",
                rows.join(", "),
                call(COLUMNS)
            )
        };

        // The commit of the handler flushes its claim too, which is earlier in the log of PostgreSQL.
        let skips_flush = !self.settings.flush_claims && claims.iter().all(|claim| claim.permits_rerun);
        let set_flush = if skips_flush { ", set_config('synchronous_commit', 'off', true)" } else { "" };

        format!("SELECT claimed.*, {has_failed_over} AS has_failed_over{set_flush} FROM {source}")
    }
}
