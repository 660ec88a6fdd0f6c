//! The open requests of durable methods. `requests_v1.sql` has their table, and explains the pins of their records.

use std::{
    sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed},
    time::Duration,
};

use rpcnet::{
    Identity,
    prelude::Uuid,
    store::RecordId,
    workspace::{DURABLE_RESULT_KEPT_MIN, Demand, DurableRequest, NextRun, OpenRequest, RunHistory},
};
use sqlx::{Row, postgres::PgRow};
use tokio::sync::OnceCell;

use super::database::Database;
use crate::{
    error::DatabaseError,
    schema::Schema,
    sql::{bytea, interval, text, uuid},
};

/// A part of its own, because a new version of the records would lock out earlier releases.
pub(super) const SCHEMA: Schema = Schema { part: "requests", steps: &[include_str!("requests_v1.sql")] };

/// The value of `check_at` that keeps a record. Infinity would be mistaken for an entry of a journal.
pub(super) const PIN: &str = "clock_timestamp() + interval '1000 years'";

/// The SQL condition for a pinned record. The longest window is 100 years.
pub(super) const IS_PINNED: &str = "check_at > now() + interval '900 years'";

/// The rows that one function looks at, which takes some milliseconds then.
const BATCH_ROWS: u32 = 500;

/// The further batches of pins per query of a runner, while they contain ended requests. They bound the delay of its runs.
const FURTHER_SWEEPS_MAX: usize = 20;

/// The columns that [`parse_request`] reads, of the request `q` and of its record `r`.
const COLUMNS: &str = "q.cluster, q.method, q.method_id, uuid_send(q.request_id) AS request_id, q.owner, q.identity, q.trace, \
    q.arguments, q.failures, q.crashes, q.is_lasting, \
    (extract(epoch FROM q.run_at - clock_timestamp()) * 1000000)::bigint AS run_in_micros, \
    uuid_send(r.fingerprint) AS fingerprint, uuid_send(r.value_fingerprint) AS value_fingerprint";

pub(super) struct Requests {
    database: Database,
    lease: Duration,
    installed: OnceCell<()>,
    /// The time of the pin after which the next sweep continues, in Unix microseconds.
    swept_until: AtomicI64,
    /// Whether the last sweep has found ended requests, and more pins follow.
    has_ended_backlog: AtomicBool,
}

impl Requests {
    pub(super) fn new(database: Database, lease: Duration) -> Self {
        Self {
            database,
            lease,
            installed: OnceCell::new(),
            swept_until: AtomicI64::new(0),
            has_ended_backlog: AtomicBool::new(false),
        }
    }

    /// Creates the table if it is missing. Each operation starts with this, because a program can add a service to a bound server.
    pub(super) async fn install(&self) -> Result<(), DatabaseError> {
        let Database { connections, schema, timeout } = &self.database;
        self.installed.get_or_try_init(|| SCHEMA.install_further_part(connections, schema, *timeout)).await?;
        Ok(())
    }

    /// Returns the part of a `WITH` that stores a request, if the query `held` has its record.
    pub(super) fn open_sql(&self, request: &DurableRequest) -> String {
        let schema = &self.database.schema;
        let name =
            |identity: &Option<Identity>| bytea(identity.as_ref().map(|name| name.as_str().as_bytes()));

        let values = [
            text(&request.cluster),
            text(&request.method),
            format!("{}::uuid", uuid(request.request_id.as_u128())),
            text_for_operators(request.caller()),
            text(&request.arguments),
            text_for_operators(request.trace.map(|trace| trace.to_string()).as_deref()),
            format!("clock_timestamp() + interval {}", interval(self.lease)),
            method_id(request.method_id),
            name(&request.owner),
            name(&request.identity),
        ];
        format!(
            ", opened AS (INSERT INTO {schema}.requests \
                 (id, opened_at, cluster, method, request_id, caller, arguments, trace, run_at, method_id, owner, identity) \
                 SELECT id, clock_timestamp(), {} FROM held ON CONFLICT (id) DO NOTHING)",
            values.join(", ")
        )
    }

    pub(super) async fn find_open(&self, record: RecordId) -> Result<Option<OpenRequest>, DatabaseError> {
        let schema = &self.database.schema;
        let query = format!(
            "SELECT {COLUMNS}, false AS has_new_crash FROM {schema}.requests q JOIN {schema}.records r USING (id) \
             WHERE id = {} AND r.state <> 'responded'",
            uuid(record.to_bits())
        );
        Ok(parse_requests(&self.run(&query).await?)?.pop())
    }

    /// Also sweeps the ended requests of all methods and clusters, so that an idle worker needs one query for both.
    pub(super) async fn take_due(
        &self,
        cluster: &str,
        demands: &[Demand],
    ) -> Result<Vec<OpenRequest>, DatabaseError> {
        let schema = &self.database.schema;
        let [lease, kept_min] = [self.lease, DURABLE_RESULT_KEPT_MIN].map(interval);

        // These sweeps come first, because the requests that a query has taken must start within their lease.
        for _ in 0..FURTHER_SWEEPS_MAX {
            if !self.has_ended_backlog.load(Relaxed) {
                break;
            }
            self.handle_sweep(&self.run(&self.sweep_sql()).await?)?;
        }

        // The sweep can wait for the rows of another worker, so it comes before this transaction locks any.
        let mut statements = self.sweep_sql();
        for Demand { method_id: id, is_lasting, room } in demands.iter().filter(|demand| demand.room > 0) {
            statements += &format!(
                "; SELECT {COLUMNS}, r.has_new_crash \
                 FROM {schema}.take_requests({}, {}, {is_lasting}, {room}, {BATCH_ROWS}, {lease}, {kept_min}) r, \
                 LATERAL (SELECT (r.request).*) q",
                text(cluster),
                method_id(*id),
            );
        }

        let rows = self.run(&statements).await?;
        self.handle_sweep(&rows)?;
        parse_requests(&rows)
    }

    pub(super) async fn schedule(&self, record: RecordId, next: &NextRun) -> Result<(), DatabaseError> {
        let schema = &self.database.schema;
        let RunHistory { failures, crashes, is_lasting } = next.history;
        let run_at = next.run_in.map_or_else(
            || "NULL".to_owned(),
            |delay| format!("clock_timestamp() + interval {}", interval(delay)),
        );

        let statement = format!(
            "UPDATE {schema}.requests SET run_at = {run_at}, failures = {failures}, crashes = {crashes}, is_lasting = {is_lasting}, \
             step = {}, error = {} WHERE id = {} AND run_at IS NOT NULL",
            text_for_operators(next.step.as_deref()),
            text_for_operators(Some(&next.error)),
            uuid(record.to_bits()),
        );
        self.run(&statement).await?;
        Ok(())
    }

    fn sweep_sql(&self) -> String {
        let schema = &self.database.schema;
        let after = self.swept_until.load(Relaxed);
        format!(
            "SELECT * FROM {schema}.sweep_pins({after}, {BATCH_ROWS}, {})",
            interval(DURABLE_RESULT_KEPT_MIN)
        )
    }

    fn handle_sweep(&self, rows: &[PgRow]) -> Result<(), DatabaseError> {
        let row =
            rows.iter().find(|row| row.try_column("next_after").is_ok()).ok_or(DatabaseError::Protocol)?;
        let next_after: i64 = row.try_get("next_after")?;
        let unpinned: i32 = row.try_get("unpinned")?;

        self.swept_until.store(next_after, Relaxed);
        self.has_ended_backlog.store(next_after != 0 && unpinned > 0, Relaxed);
        Ok(())
    }

    async fn run(&self, statements: &str) -> Result<Vec<PgRow>, DatabaseError> {
        self.install().await?;
        self.database.connections.run_tracked(statements, self.database.timeout, &mut false).await
    }
}

/// Returns an expression of the type `bigint`. Without the quotes, the smallest number would overflow before its sign applies.
fn method_id(bits: u64) -> String {
    format!("'{}'::bigint", bits.cast_signed())
}

/// Returns an expression of the type `text`, which cannot contain NUL.
fn text_for_operators(value: Option<&str>) -> String {
    value.map_or_else(|| "NULL".to_owned(), |value| text(&value.replace('\0', " ")))
}

/// Returns the requests among the rows of a transaction.
fn parse_requests(rows: &[PgRow]) -> Result<Vec<OpenRequest>, DatabaseError> {
    rows.iter().filter(|row| row.try_column("method_id").is_ok()).map(parse_request).collect()
}

fn parse_request(row: &PgRow) -> Result<OpenRequest, DatabaseError> {
    let bits = |column: &str| row.try_get(column).map(u128::from_be_bytes);
    let count = |column: &str| row.try_get(column).map(|count: i64| count.clamp(0, u32::MAX.into()) as u32);
    let name = |column: &str| {
        let bytes: Option<Vec<u8>> = row.try_get(column)?;
        let name = bytes.map(String::from_utf8).transpose().map_err(|_| DatabaseError::Protocol)?;
        Ok::<_, DatabaseError>(name.map(Identity::new))
    };

    let request = DurableRequest {
        cluster: row.try_get("cluster")?,
        method: row.try_get("method")?,
        method_id: row.try_get::<i64, _>("method_id")?.cast_unsigned(),
        request_id: Uuid::from_u128(bits("request_id")?),
        owner: name("owner")?,
        identity: name("identity")?,
        trace: row.try_get::<Option<&str>, _>("trace")?.and_then(|trace| trace.parse().ok()),
        arguments: row.try_get("arguments")?,
    };
    let run_in_micros: Option<i64> = row.try_get("run_in_micros")?;

    Ok(OpenRequest {
        request,
        fingerprints: [bits("fingerprint")?, bits("value_fingerprint")?],
        run_in: run_in_micros.map(|micros| Duration::from_micros(micros.try_into().unwrap_or(0))),
        history: RunHistory {
            failures: count("failures")?,
            crashes: count("crashes")?,
            is_lasting: row.try_get("is_lasting")?,
        },
        has_new_crash: row.try_get("has_new_crash")?,
    })
}
