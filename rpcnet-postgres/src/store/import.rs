//! Copies a store in Redis or redb into an unused namespace, in one transaction.
//!
//! Journals get the rows that release 0.2.5 has written for them, so that `earlier` converts them like any other.

use std::time::Duration;

use rpcnet::{
    store::StoreError,
    workspace::{
        ExportError, ExportedFacts, ExportedJournal, ExportedRecord, ExportedState, StoreExport,
        text::unquote,
    },
};
use sqlx::{AssertSqlSafe, Executor, Postgres, Row, Transaction, postgres::PgRow};

use super::{PostgresSettings, PostgresStore, earlier::journal_entry_id, ownership::name_sql};
use crate::{
    error::{DatabaseError, within},
    sql::{NOW_MICROS, text},
};

/// The timeout of each statement. It is also the time after which PostgreSQL ends the transaction of an import that has stalled.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The maximum of [`PostgresSettings::window`].
const WINDOW_MAX: Duration = Duration::from_secs(36_525 * 24 * 3_600);

/// The numbers of an import.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Imported {
    /// All records.
    pub records: u64,
    /// The records that have a journal of steps.
    pub journals: u64,
    /// The journals that may lack entries, because the source has lost writes.
    pub journals_with_gap: u64,
}

/// The reason why an import has failed. No message contains a password.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The source cannot be exported.
    #[error(transparent)]
    Source(#[from] ExportError),
    /// The URL of the target names another kind of store.
    #[error("the URL of the target is invalid: write `postgres://HOST/DATABASE`")]
    NotPostgres,
    /// The target has failed. If that happened during the commit, a repeat shows whether it has the data.
    #[error("cannot write the target: {0}")]
    Target(#[from] StoreError),
    /// The target has records or requests, or had some.
    #[error(
        "workers have already used the target: add an unused namespace to its URL, as in `?namespace=orders`"
    )]
    Used,
    /// The target has the secret of the source.
    #[error(
        "an earlier import has already copied this source to the target: start the workers there; if they have used the source \
         since then, import it into another namespace"
    )]
    Repeated,
    /// The two stores belong to different clusters.
    #[error(
        "the target belongs to the cluster {target:?}, and the source to {of_source:?}: use another namespace"
    )]
    OtherOwner {
        /// The owner of the target.
        target: String,
        /// The owner of the source.
        of_source: String,
    },
}

impl From<DatabaseError> for ImportError {
    fn from(error: DatabaseError) -> Self {
        Self::Target(error.into())
    }
}

impl From<sqlx::Error> for ImportError {
    fn from(error: sqlx::Error) -> Self {
        DatabaseError::from(error).into()
    }
}

/// Copies the secret, the records, the journals and the times of losses. Both URLs have the form of `RPCNET_STORE`.
///
/// # Errors
///
/// Returns an error if workers use the source or have used the target, or if a store fails. The target then has all data or none.
pub async fn import(source_url: &str, target_url: &str) -> Result<Imported, ImportError> {
    if !matches!(unquote(target_url).split_once(':'), Some(("postgres" | "postgresql", _))) {
        return Err(ImportError::NotPostgres);
    }

    // The source reads its clock first. The ages then lead to times that are a little late, which is safe.
    let (mut source, facts) = StoreExport::open(source_url).await?;

    // This also records the timeline. A worker would otherwise take an earlier failover of the target for a loss of imported writes.
    let store = PostgresStore::connect(target_url, PostgresSettings::default()).await?;
    let mut import = Import::begin(&store, facts).await?;
    import.check_unused().await?;

    while let Some(records) = source.next_batch().await? {
        import.add_records(records).await?;
    }
    import.commit().await
}

/// The transaction of an import. Times are Unix microseconds by the clock of the database.
struct Import {
    transaction: Transaction<'static, Postgres>,
    schema: String,
    window_min: Duration,
    facts: ExportedFacts,
    started_at: i64,
    has_gaps: bool,
    imported: Imported,
}

impl Import {
    async fn begin(store: &PostgresStore, facts: ExportedFacts) -> Result<Self, ImportError> {
        let mut import = Self {
            transaction: within(TIMEOUT, store.pool.begin_with("BEGIN ISOLATION LEVEL READ COMMITTED"))
                .await?,
            schema: store.records.database.schema.clone(),
            window_min: store.records.settings.window,
            facts,
            started_at: 0,
            has_gaps: false,
            imported: Imported::default(),
        };

        // The lock keeps out other imports, and workers that have started too early. After the commit, their claims fail because of
        // the new secret.
        let (schema, timeout) = (&import.schema, TIMEOUT.as_millis());
        let statements = format!(
            "SET LOCAL idle_in_transaction_session_timeout = {timeout}; SET LOCAL statement_timeout = {timeout}; \
             LOCK TABLE {schema}.records, {schema}.record_store IN EXCLUSIVE MODE; SELECT {NOW_MICROS}"
        );
        import.started_at = import.fetch(statements).await?.try_get(0)?;
        Ok(import)
    }

    async fn check_unused(&mut self) -> Result<(), ImportError> {
        let schema = self.schema.clone();

        // The note `expired` shows records that are gone. The import would set `forgotten` back to before their end.
        let statement = format!(
            "SELECT uuid_send(secret) AS secret, to_regclass('{schema}.requests') IS NOT NULL AS can_have_requests, \
             EXISTS (TABLE {schema}.records) OR EXISTS (SELECT FROM {schema}.versions WHERE part LIKE 'expired %') AS is_used, \
             coalesce({}, {}) AS owner FROM {schema}.record_store",
            name_sql(&schema, "owner"),
            name_sql(&schema, "cluster"),
        );
        let row = self.fetch(statement).await?;

        if row.try_get::<[u8; 16], _>("secret")? == self.facts.secret {
            return Err(ImportError::Repeated);
        }

        let has_requests = row.try_get("can_have_requests")?
            && self.fetch(format!("SELECT EXISTS (TABLE {schema}.requests)")).await?.try_get(0)?;
        if has_requests || row.try_get("is_used")? {
            return Err(ImportError::Used);
        }

        let of_source = self.facts.owner.clone().or(self.facts.last_cluster.clone());
        match (row.try_get::<Option<String>, _>("owner")?, of_source) {
            (Some(target), Some(of_source)) if target != of_source => {
                Err(ImportError::OtherOwner { target, of_source })
            }
            _ => Ok(()),
        }
    }

    async fn add_records(&mut self, records: Vec<ExportedRecord>) -> Result<(), DatabaseError> {
        let mut rows = Vec::new();
        for record in records {
            self.add_rows(record, &mut rows);
        }
        within(TIMEOUT, insert_rows(&mut self.transaction, &self.schema, &rows)).await
    }

    fn add_rows(&mut self, record: ExportedRecord, rows: &mut Vec<RecordRow>) {
        let (state, response, journal) = match record.state {
            ExportedState::Responded(response) => ("responded", Some(response), None),
            ExportedState::ResponseDiscarded => ("responded", None, None),
            ExportedState::Unfinished(journal) => ("unknown", None, Some(journal)),
        };

        // A fence contains the time of its claim, and counts as a write to the journal.
        let ended_at = self.time_of(record.age);
        let written_at = journal.as_ref().map_or(ended_at, |journal| self.last_write_of(journal, ended_at));

        // With a window of minutes, the records could otherwise expire before the workers have started again.
        let kept_for = record.window.clamp(self.window_min, WINDOW_MAX).as_micros() as i64;
        let id = record.id.to_bits();
        let row = RecordRow {
            hashes: [id, record.fingerprint, record.value_fingerprint],
            fence: written_at * 1024,
            token: 0,
            ended_at,
            kept_for,
            is_rerun: record.is_rerun,
            state,
            response,
        };

        self.has_gaps |= journal.as_ref().is_some_and(|journal| journal.has_gap);
        if let Some(journal) = journal.filter(|journal| !journal.entries.is_empty()) {
            self.imported.journals += 1;
            self.imported.journals_with_gap += u64::from(journal.has_gap);

            rows.extend(journal.entries.into_iter().map(|(index, entry)| RecordRow {
                hashes: [journal_entry_id(record.id, index), id, record.fingerprint],
                token: written_at,
                is_rerun: false,
                state: "journal",
                response: Some(entry),
                ..row
            }));
        }

        self.imported.records += 1;
        rows.push(row);
    }

    /// A journal has a gap unless its last write is after the last loss. The source has already decided that, and the clock of a worker
    /// must not change the result.
    fn last_write_of(&self, journal: &ExportedJournal, ended_at: i64) -> i64 {
        let written_at = journal.written_at_micros.and_then(|time| time.try_into().ok());
        let written_at = written_at.unwrap_or(ended_at).min(self.started_at);

        if journal.has_gap { written_at.min(self.lost_at()) } else { written_at.max(self.lost_at() + 1) }
    }

    /// Returns 0 if the source has lost nothing.
    fn lost_at(&self) -> i64 {
        self.facts.loss_age.map_or(0, |age| self.time_of(age))
    }

    fn time_of(&self, age: Duration) -> i64 {
        self.started_at.saturating_sub(age.as_micros().try_into().unwrap_or(i64::MAX)).max(0)
    }

    async fn commit(mut self) -> Result<Imported, ImportError> {
        let schema = &self.schema;

        // As a parameter, the secret is in no log of slow statements.
        let update = format!(
            "UPDATE {schema}.record_store SET secret = encode($1, 'hex')::uuid, \
             forgotten = timestamptz 'epoch' + $2 * interval '1 microsecond'"
        );
        let update = sqlx::query(AssertSqlSafe(update)).persistent(false);
        let update = update.bind(self.facts.secret).bind(self.time_of(self.facts.complete_for));
        within(TIMEOUT, update.execute(&mut *self.transaction)).await?;

        let notes = self.notes_sql();
        within(TIMEOUT, self.transaction.execute(AssertSqlSafe(notes))).await?;
        within(TIMEOUT, self.transaction.commit()).await?;
        Ok(self.imported)
    }

    /// Returns the statements for the rows of `versions`. Without the note `expired`, the new value of `forgotten` would count as a loss.
    fn notes_sql(&self) -> String {
        let mut notes = Vec::new();
        if self.facts.loss_age.is_some() || self.has_gaps {
            notes.push(format!("lost {}", self.lost_at()));
        }
        notes.extend(self.facts.owner.as_ref().map(|name| format!("owner {name}")));
        notes.extend(self.facts.last_cluster.as_ref().map(|name| format!("cluster {name}")));

        let schema = &self.schema;
        let mut statements = format!(
            "DELETE FROM {schema}.versions WHERE part LIKE 'lost %'; \
             INSERT INTO {schema}.versions SELECT 'expired ' || (extract(epoch FROM forgotten) * 1000000)::bigint, 0 \
             FROM {schema}.record_store;"
        );
        for note in notes {
            statements +=
                &format!("INSERT INTO {schema}.versions VALUES ({}, 0) ON CONFLICT DO NOTHING;", text(&note));
        }
        statements
    }

    /// Runs statements, of which only one returns a row.
    async fn fetch(&mut self, statements: String) -> Result<PgRow, DatabaseError> {
        within(TIMEOUT, self.transaction.fetch_one(AssertSqlSafe(statements))).await
    }
}

/// A row of `records`, with times in microseconds.
struct RecordRow {
    /// The columns `id`, `fingerprint` and `value_fingerprint`.
    hashes: [u128; 3],
    fence: i64,
    token: i64,
    ended_at: i64,
    kept_for: i64,
    is_rerun: bool,
    state: &'static str,
    response: Option<Vec<u8>>,
}

async fn insert_rows(
    transaction: &mut Transaction<'static, Postgres>,
    schema: &str,
    rows: &[RecordRow],
) -> Result<(), sqlx::Error> {
    // The entries of a journal never end, so that the function `expire` keeps them while their record exists.
    let statement = format!(
        "INSERT INTO {schema}.records \
             (id, fingerprint, value_fingerprint, fence, token, ends_at, check_at, kept_for, is_rerun, state, response) \
         SELECT id::uuid, fingerprint::uuid, value_fingerprint::uuid, fence, token, \
             CASE WHEN state = 'journal' THEN 'infinity' ELSE ended_at END, ended_at + kept_for, kept_for, is_rerun, state, response \
         FROM unnest($1, $2, $3, $4, $5, $6, $7, $8, $9, $10) \
             AS imported (id, fingerprint, value_fingerprint, fence, token, ended_micros, kept_micros, is_rerun, state, response), \
         LATERAL (SELECT timestamptz 'epoch' + ended_micros * interval '1 microsecond' AS ended_at, \
             kept_micros * interval '1 microsecond' AS kept_for) AS times"
    );

    // PgBouncer does not always support named statements.
    let mut insert = sqlx::query(AssertSqlSafe(statement)).persistent(false);
    for index in 0..3 {
        insert = insert.bind(column(rows, |row| format!("{:032x}", row.hashes[index])));
    }

    let insert = insert
        .bind(column(rows, |row| row.fence))
        .bind(column(rows, |row| row.token))
        .bind(column(rows, |row| row.ended_at))
        .bind(column(rows, |row| row.kept_for))
        .bind(column(rows, |row| row.is_rerun))
        .bind(column(rows, |row| row.state))
        .bind(column(rows, |row| row.response.as_deref()));
    insert.execute(&mut **transaction).await.map(drop)
}

fn column<'a, T>(rows: &'a [RecordRow], value: impl Fn(&'a RecordRow) -> T) -> Vec<T> {
    rows.iter().map(value).collect()
}
