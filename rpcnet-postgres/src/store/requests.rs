//! The open requests of durable methods. `requests_v1.sql` has their table, and explains the pins of their records.

use std::{
    sync::atomic::{AtomicI64, Ordering::Relaxed},
    time::Duration,
};

use rpcnet::{
    Identity,
    prelude::Uuid,
    store::RecordId,
    workspace::{
        DURABLE_RESULT_KEPT_MIN, Demand, DurableRequest, EndedRequest, Lane, NextRun, OpenRequest, RunHistory,
    },
};
use sqlx::{Row, postgres::PgRow};
use tokio::{sync::OnceCell, time::Instant};

use super::database::Database;
use crate::{
    error::DatabaseError,
    schema::Schema,
    sql::{bytea, interval, text, uuid},
};

/// A part of its own, which only a store with durable methods installs.
pub(super) const SCHEMA: Schema = Schema {
    part: "requests",
    steps: &[concat!(
        include_str!("requests_v1.sql"),
        include_str!("cancel_v1.sql"),
        "\n",
        include_str!("fast_path.sql")
    )],
};

/// The value of `check_at` that keeps a record. Infinity would be mistaken for an entry of a journal.
pub(super) const PIN: &str = "clock_timestamp() + interval '1000 years'";

/// The SQL condition for a pinned record. The longest window is 100 years.
pub(super) const IS_PINNED: &str = "check_at > now() + interval '900 years'";

/// The rows that one function looks at, which takes some milliseconds then.
const BATCH_ROWS: u32 = 500;

/// The part of a lease for which a query continues through ended requests. Those that it has taken must start within that lease.
const SEARCH_TIME_DIVISOR: u32 = 6;

/// The columns that [`parse_request`] reads of the request `q`, besides its arguments.
pub(super) const COLUMNS: &str = "q.cluster, q.method, q.method_id, uuid_send(q.request_id) AS request_id, q.owner, q.identity, q.trace, \
    q.failures, q.crashes, q.lane, (extract(epoch FROM clock_timestamp() - q.opened_at) * 1000000)::bigint AS age_micros, \
    (extract(epoch FROM q.run_at - clock_timestamp()) * 1000000)::bigint AS run_in_micros";

/// The columns that [`parse_fingerprints`] reads, of the record `r`.
const FINGERPRINTS: &str =
    "uuid_send(r.fingerprint) AS fingerprint, uuid_send(r.value_fingerprint) AS value_fingerprint";

pub(super) struct Requests {
    database: Database,
    lease: Duration,
    pub(super) installed: OnceCell<()>,
    /// The time of the pin after which the next sweep continues, in Unix microseconds.
    swept_until: AtomicI64,
}

impl Requests {
    pub(super) fn new(database: Database, lease: Duration) -> Self {
        Self { database, lease, installed: OnceCell::new(), swept_until: AtomicI64::new(0) }
    }

    /// Creates the table if it is missing. Each operation starts with this, because a program can add a service to a bound server.
    pub(super) async fn install(&self) -> Result<(), DatabaseError> {
        let Database { connections, schema, timeout } = &self.database;
        self.installed.get_or_try_init(|| SCHEMA.install_further_part(connections, schema, *timeout)).await?;
        Ok(())
    }

    /// Returns the part of a `WITH` that stores a request, if the query `held` has its record.
    pub(super) fn open_sql(&self, request: &DurableRequest) -> String {
        format!(
            ", opened AS (INSERT INTO {}.requests \
                 (id, opened_at, cluster, method, request_id, caller, arguments, trace, run_at, method_id, owner, identity) \
                 SELECT id, clock_timestamp(), {} FROM held ON CONFLICT (id) DO NOTHING)",
            self.database.schema,
            self.open_values_sql(request),
        )
    }

    /// Returns the values that [`open_sql`](Self::open_sql) stores, which are also the last arguments of the function `try_open`.
    pub(super) fn open_values_sql(&self, request: &DurableRequest) -> String {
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
        values.join(", ")
    }

    pub(super) async fn find_open(&self, record: RecordId) -> Result<Option<OpenRequest>, DatabaseError> {
        let schema = &self.database.schema;
        let query = format!(
            "SELECT {COLUMNS}, q.arguments, {FINGERPRINTS}, false AS has_new_crash FROM {schema}.requests q JOIN {schema}.records r USING (id) \
             WHERE id = {} AND r.state <> 'responded'",
            uuid(record.to_bits())
        );
        rows_with(&self.run(&query).await?, "method_id").next().map(parse_request).transpose()
    }

    pub(super) async fn find_ended(&self, record: RecordId) -> Result<Option<EndedRequest>, DatabaseError> {
        let schema = &self.database.schema;
        let query = format!(
            "SELECT coalesce(q.arguments, convert_from(a.response, 'UTF8')) AS arguments, {FINGERPRINTS} FROM {schema}.records r \
             LEFT JOIN {schema}.requests q ON q.id = r.id \
             LEFT JOIN {schema}.records a ON a.id = {schema}.arguments_id(r.id) AND a.fence = r.fence \
             WHERE r.id = {} AND r.state = 'responded' AND (q.id IS NOT NULL OR a.id IS NOT NULL)",
            uuid(record.to_bits())
        );

        let rows = self.run(&query).await?;
        let Some(row) = rows_with(&rows, "arguments").next() else { return Ok(None) };
        Ok(Some(EndedRequest {
            arguments: row.try_get("arguments")?,
            fingerprints: parse_fingerprints(row)?,
        }))
    }

    /// Also sweeps the ended requests of all methods and clusters, so that an idle worker needs one query for both.
    ///
    /// Each request that succeeds leaves a row that becomes due. Under load, one batch can have only such rows, so further ones follow.
    pub(super) async fn take_due(
        &self,
        cluster: &str,
        demands: &[Demand],
    ) -> Result<Vec<OpenRequest>, DatabaseError> {
        let stop_at = Instant::now() + self.lease / SEARCH_TIME_DIVISOR;
        let mut taken = Vec::new();

        loop {
            match self.take_batch(cluster, demands, &mut taken).await {
                Ok(true) if Instant::now() < stop_at => {}
                Err(error) if taken.is_empty() => return Err(error),
                _ => return Ok(taken),
            }
        }
    }

    /// Adds to `taken`, as far as the demands have room. Returns whether more requests can be due or ended.
    async fn take_batch(
        &self,
        cluster: &str,
        demands: &[Demand],
        taken: &mut Vec<OpenRequest>,
    ) -> Result<bool, DatabaseError> {
        let schema = &self.database.schema;
        let [lease, kept_min] = [self.lease, DURABLE_RESULT_KEPT_MIN].map(interval);

        // The sweep can wait for the rows of another worker, so it comes before this transaction locks any.
        let after = self.swept_until.load(Relaxed);
        let mut statements = format!("SELECT * FROM {schema}.sweep_pins({after}, {BATCH_ROWS}, {kept_min})");

        for demand in demands {
            let room = demand.room.saturating_sub(taken.iter().filter(|open| demand.includes(open)).count());
            if room > 0 {
                statements += &format!(
                    "; SELECT {COLUMNS}, q.arguments, {FINGERPRINTS}, r.has_new_crash \
                     FROM {schema}.take_requests({}, {}, {}, {room}, {BATCH_ROWS}, {lease}, {kept_min}) r, \
                     LATERAL (SELECT (r.request).*) q",
                    text(cluster),
                    method_id(demand.method_id),
                    demand.lane as u8,
                );
            }
        }
        let rows = self.run(&statements).await?;

        let sweep = rows_with(&rows, "next_after").next().ok_or(DatabaseError::Protocol)?;
        let next_after: i64 = sweep.try_get("next_after")?;
        self.swept_until.store(next_after, Relaxed);
        let mut has_more = next_after != 0 && sweep.try_get::<i32, _>("unpinned")? > 0;

        for row in rows_with(&rows, "method_id") {
            match row.try_get::<Option<i64>, _>("method_id")? {
                Some(_) => taken.push(parse_request(row)?),
                None => has_more = true,
            }
        }
        Ok(has_more)
    }

    pub(super) async fn schedule(&self, record: RecordId, next: &NextRun) -> Result<(), DatabaseError> {
        let schema = &self.database.schema;
        let RunHistory { failures, crashes, lane, .. } = next.history;
        let lane = lane as u8;
        let run_at = next.run_in.map_or_else(
            || "NULL".to_owned(),
            |delay| format!("clock_timestamp() + interval {}", interval(delay)),
        );

        let statement = format!(
            "UPDATE {schema}.requests SET run_at = {run_at}, failures = {failures}, crashes = {crashes}, lane = {lane}, \
             step = {}, error = {}, is_refused = {} WHERE id = {} AND run_at IS NOT NULL",
            text_for_operators(next.stop.step.as_deref()),
            text_for_operators(next.stop.error.as_deref()),
            next.stop.is_refused,
            uuid(record.to_bits()),
        );
        self.run(&statement).await?;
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
pub(super) fn text_for_operators(value: Option<&str>) -> String {
    value.map_or_else(|| "NULL".to_owned(), |value| text(&value.replace('\0', " ")))
}

/// Returns the rows of one statement among those of its transaction.
pub(super) fn rows_with<'a>(rows: &'a [PgRow], column: &'a str) -> impl Iterator<Item = &'a PgRow> {
    rows.iter().filter(move |row| row.try_column(column).is_ok())
}

fn parse_fingerprints(row: &PgRow) -> Result<[u128; 2], DatabaseError> {
    Ok([row.try_get("fingerprint")?, row.try_get("value_fingerprint")?].map(u128::from_be_bytes))
}

pub(super) fn parse_request(row: &PgRow) -> Result<OpenRequest, DatabaseError> {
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
        request_id: Uuid::from_bytes(row.try_get("request_id")?),
        owner: name("owner")?,
        identity: name("identity")?,
        trace: row.try_get::<Option<&str>, _>("trace")?.and_then(|trace| trace.parse().ok()),
        arguments: row.try_get("arguments")?,
    };

    // A time is negative if it has passed, or if the clock of the database was set back.
    let duration = |micros: i64| Duration::from_micros(micros.try_into().unwrap_or(0));
    let lane: i16 = row.try_get("lane")?;
    let history = RunHistory {
        failures: count("failures")?,
        crashes: count("crashes")?,
        age: duration(row.try_get("age_micros")?),
        lane: Lane::ALL.into_iter().find(|known| *known as i16 == lane).ok_or(DatabaseError::Protocol)?,
    };

    Ok(OpenRequest {
        request,
        fingerprints: parse_fingerprints(row)?,
        run_in: row.try_get::<Option<i64>, _>("run_in_micros")?.map(duration),
        history,
        has_new_crash: row.try_get("has_new_crash")?,
    })
}
