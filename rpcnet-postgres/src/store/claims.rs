//! Sends claims. Those of concurrent first attempts share a transaction.

use std::sync::Arc;

use rpcnet::{
    prelude::Uuid,
    store::{Claim, RecordId},
};
use sqlx::postgres::PgRow;
use tokio::time::{Instant, timeout_at};

use super::{PostgresSettings, database::Database, group_commit::GroupCommit};
use crate::{
    connections::last_row,
    error::DatabaseError,
    sql::{NOW_MICROS, array, interval, random_bigint, uuid, uuids},
};

pub(super) struct Claims {
    database: Database,
    settings: PostgresSettings,
    secret: u128,
    first_attempts: Arc<GroupCommit<ClaimArguments>>,
}

/// The arguments of the function `claim` that differ between requests.
#[derive(Clone, Copy)]
pub(super) struct ClaimArguments {
    record: RecordId,
    fingerprints: [u128; 2],
    token: i64,
    takes_over: bool,
    permits_rerun: bool,
}

/// Selects whether the transaction of a retry keeps a record that it has created.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NewRecord {
    Keep,
    Remove,
    /// Keeps it if the store has all records since this time, in Unix microseconds by the clock of the database.
    KeepIfCompleteSince(i64),
}

impl ClaimArguments {
    pub(super) fn new(claim: &Claim, token: i64) -> Self {
        Self {
            record: claim.record,
            fingerprints: [claim.fingerprint.to_bits(), claim.value_fingerprint.to_bits()],
            token,
            takes_over: claim.rerun_on_unknown && !claim.defers_takeover,
            permits_rerun: claim.rerun_on_unknown,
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
        Arc::new(Self { first_attempts: GroupCommit::new(database.clone(), 1), database, settings, secret })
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
                 THEN {schema}.release(ARRAY[{}]::uuid[], ARRAY[{}]::bigint[]) IS NULL END FROM timed",
            self.query(&[claim], has_failed_over),
            uuid(claim.record.to_bits()),
            claim.token,
        );
        connections.run_tracked(&query, *timeout, may_have_run).await.and_then(last_row)
    }

    /// Sends the claim of a first attempt. `may_have_run` is also set if the future is dropped.
    pub(super) async fn send_in_batch(
        self: &Arc<Self>,
        claim: ClaimArguments,
        may_have_run: &mut bool,
    ) -> Result<PgRow, DatabaseError> {
        let Database { connections, timeout, .. } = &self.database;
        let deadline = Instant::now() + *timeout;

        let this = Arc::clone(self);
        let to_sql = move |claims: &[ClaimArguments]| this.query(claims, "false");
        if let Some(row) = self.first_attempts.run(claim.record, claim, to_sql, may_have_run).await? {
            return Ok(row);
        }

        let statements = self.query(&[claim], "false");
        let alone = timeout_at(deadline, connections.run_tracked(&statements, *timeout, may_have_run)).await;
        alone.unwrap_or(Err(DatabaseError::Timeout(*timeout))).and_then(last_row)
    }

    /// Runs each function of a keyed call, in a transaction that leaves no row and does not wait for a standby.
    pub(super) async fn rehearse(&self) -> Result<(), DatabaseError> {
        let claims = [(); 2].map(|()| ClaimArguments {
            record: RecordId::from_bits(Uuid::new_v4().as_u128()),
            fingerprints: [0; 2],
            token: random_bigint(),
            takes_over: false,
            permits_rerun: false,
        });
        let (schema, lease) = (&self.database.schema, interval(self.settings.lease));
        let ids = uuids(claims.map(|claim| claim.record.to_bits()));

        let statements = format!(
            "SET LOCAL synchronous_commit = off; {}; \
             SELECT {schema}.renew(id, fence, {lease}), {schema}.is_committed(id, fence), {schema}.finish(id, fence, 'unknown', NULL), \
                 {schema}.complete(id, fence, NULL) FROM {schema}.records WHERE id = ANY ({ids}); \
             DELETE FROM {schema}.renewals WHERE id = ANY ({ids}); DELETE FROM {schema}.records WHERE id = ANY ({ids}); \
             SELECT {schema}.expire(0)",
            self.query(&claims, "false"),
        );
        self.database.run(&statements).await.map(drop)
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
            let columns = [
                uuids(claims.iter().map(|claim| claim.record.to_bits())),
                uuids(claims.iter().map(|claim| claim.fingerprints[0])),
                uuids(claims.iter().map(|claim| claim.fingerprints[1])),
                array(claims.iter().map(|claim| claim.token), "bigint"),
                array(claims.iter().map(|claim| claim.takes_over), "boolean"),
            ];
            format!(
                "unnest({}) WITH ORDINALITY AS batch ({COLUMNS}, number), {} ORDER BY number",
                columns.join(", "),
                call(COLUMNS)
            )
        };

        // The commit of the handler flushes its claim too, which is earlier in the log of PostgreSQL.
        let skips_flush = !self.settings.flush_claims && claims.iter().all(|claim| claim.permits_rerun);
        let set_flush = if skips_flush { ", set_config('synchronous_commit', 'off', true)" } else { "" };

        format!("SELECT claimed.*, {has_failed_over} AS has_failed_over{set_flush} FROM {source}")
    }
}
