//! The operations on the records. Each one that writes calls a function of `v1.sql`.

use std::{sync::Arc, time::Duration};

use rpcnet::{
    store::{Claim, ClaimResult, RecordId, RecordState, RequestOutcome, StoreError, StoredResponse},
    workspace::{MissingSetting, warn_about_other_window},
};
use sqlx::{AssertSqlSafe, Connection, Executor, Row, postgres::PgRow};

use super::{
    PostgresSettings,
    claims::{ClaimArguments, Claims, NewRecord},
    database::Database,
    durability,
    durable::Requests,
    earlier,
    function_calls::FunctionCalls,
    history::{self, Timeline},
    lost_claims::LostClaims,
    renewals::Renewals,
};
use crate::{
    connections::{Connections, Target, check_writable},
    error::{DatabaseError, within},
    requirements::check_bytea_output,
    schema::{INSTALL_TIMEOUT, READ_AND_WRITE, Schema},
    sql::{bytea, uuid},
};

pub(super) const SCHEMA: Schema = Schema {
    part: "records",
    steps: &[include_str!("v1.sql")],
    rights: &[("record_store", "SELECT, UPDATE"), ("records", READ_AND_WRITE), ("renewals", READ_AND_WRITE)],
};

/// The time between two claims of a request that is running in another process.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The rows per transaction of the expiry, which takes some milliseconds then.
const EXPIRY_BATCH: i32 = 500;

pub(super) struct Records {
    pub(super) settings: PostgresSettings,
    pub(super) secret: u128,
    pub(super) database: Database,
    pub(super) renewals: Renewals,
    pub(super) requests: Requests,
    pub(super) flushed: FunctionCalls,
    /// The line that accepts that this PostgreSQL loses writes, if the settings lack it.
    pub(super) unaccepted_losses: Option<MissingSetting>,
    claims: Arc<Claims>,
    timeline: Option<Timeline>,
    lost_claims: LostClaims,
}

impl Records {
    /// Returns an error unless the store can record requests.
    pub(super) async fn open(
        target: Target,
        schema: String,
        settings: PostgresSettings,
    ) -> Result<Self, DatabaseError> {
        let timeout = settings.timeout;
        let mut connection = target.connect(timeout).await?;
        within(timeout, check_writable(&mut connection)).await?;
        within(timeout, check_bytea_output(&mut connection)).await?;
        within(INSTALL_TIMEOUT, SCHEMA.install(&mut connection, &schema)).await?;

        let query = format!("SELECT uuid_send(secret) FROM {schema}.record_store");
        let row = within(timeout, connection.fetch_one(AssertSqlSafe(query))).await?;
        let _ = within(timeout, connection.close()).await;

        let connections = Connections::new(target, settings.connections as usize, timeout);
        let database = Database { connections, schema, timeout };
        let unaccepted_losses = durability::check_configuration(&database, &settings).await?;

        let secret = u128::from_be_bytes(row.try_get(0)?);
        let mut records = Self {
            settings,
            secret,
            claims: Claims::new(database.clone(), settings, secret),
            renewals: Renewals::start(database.clone(), settings.lease),
            requests: Requests::new(database.clone()),
            flushed: FunctionCalls::flushed(database.clone()),
            unaccepted_losses,
            timeline: None,
            database,
            lost_claims: LostClaims::default(),
        };

        records.claims.rehearse().await?;
        records.timeline = Timeline::open(&records.database).await?;
        records.check_health().await?;

        warn_about_other_window(
            settings.window,
            history::replace_window(&records.database, settings.window).await,
        );
        Ok(records)
    }

    pub(super) async fn claim(&self, claim: &Claim) -> Result<ClaimResult, StoreError> {
        self.lost_claims.release(&self.database, Some(claim.record)).await?;

        let mut sent = self.lost_claims.track(claim.record);
        let arguments = ClaimArguments::new(claim, sent.token);

        let result = match claim.first_attempt_age() {
            Some(_) => self.claim_retry(claim, arguments, &mut sent.is_in_doubt).await,
            None => {
                let row = self.claims.send_in_batch(arguments, &mut sent.is_in_doubt).await;
                row.map(|row| parse_claim(&row).map(|(result, _)| result))
            }
        };
        let result = match result {
            Ok(result) => result.ok_or(StoreError::UnknownFormat)?,
            Err(error) if error.is_lock_timeout() => {
                return Ok(ClaimResult::InFlight { retry_after: POLL_INTERVAL });
            }
            Err(error) => return Err(error.into()),
        };

        sent.is_in_doubt = false;
        Ok(result)
    }

    /// Claims a retry, which can be older than the records. Returns `None` for an unknown reply.
    ///
    /// It joins no batch: it can arrive before the health check has recorded a failover, and most retries only read.
    async fn claim_retry(
        &self,
        claim: &Claim,
        arguments: ClaimArguments,
        may_have_run: &mut bool,
    ) -> Result<Option<ClaimResult>, DatabaseError> {
        let has_failed_over = self.has_failed_over_sql();

        // A new record must not be committed before its age is checked. If this server stopped before it had removed the record, the
        // request would count as interrupted, and run again. The first reply has the clock of the database for that check.
        let mut new_record = if claim.rerun_on_unknown { NewRecord::Keep } else { NewRecord::Remove };
        loop {
            let row = self.claims.send_retry(arguments, &has_failed_over, new_record, may_have_run).await?;
            let Some((result, complete_for)) = parse_claim(&row) else { return Ok(None) };
            let ClaimResult::Run { fence, is_rerun: false } = result else { return Ok(Some(result)) };

            let age = claim.first_attempt_age().unwrap_or_default();
            if row.try_get("is_kept")? {
                return Ok(Some(ClaimResult::Run {
                    fence,
                    is_rerun: claim.rerun_on_unknown && age >= complete_for,
                }));
            }
            if age >= complete_for || new_record != NewRecord::Remove {
                return Ok(Some(ClaimResult::MaybeForgotten));
            }

            let now_micros: i64 = row.try_get("now_micros")?;
            new_record = NewRecord::KeepIfCompleteSince(now_micros - age.as_micros() as i64 - 1);
        }
    }

    pub(super) async fn read(&self, claim: &Claim) -> Result<RecordState, StoreError> {
        let schema = &self.database.schema;
        let statement = format!(
            "SELECT CASE WHEN s.secret <> {} THEN 'other_store' WHEN r.id IS NULL THEN 'missing' \
             WHEN r.fingerprint <> {} AND r.value_fingerprint <> {} THEN 'other_arguments' \
             WHEN r.state = 'running' AND {schema}.end_of(r) <= clock_timestamp() THEN 'unknown' ELSE r.state END, r.response \
             FROM {schema}.record_store s LEFT JOIN {schema}.records r ON r.id = {} WHERE s.id",
            uuid(self.secret),
            uuid(claim.fingerprint.to_bits()),
            uuid(claim.value_fingerprint.to_bits()),
            uuid(claim.record.to_bits()),
        );

        let row = self.database.run(&statement).await?;
        let response: Option<Vec<u8>> = row.try_get(1).map_err(DatabaseError::from)?;
        match (row.try_get(0).map_err(DatabaseError::from)?, response) {
            ("missing", _) => Ok(RecordState::Missing),
            ("other_arguments", _) => Ok(RecordState::OtherArguments),
            ("running", _) => Ok(RecordState::Running),
            ("unknown", _) => Ok(RecordState::OutcomeUnknown),
            ("responded", None) => Ok(RecordState::ResponseDiscarded),
            ("responded", Some(bytes)) => StoredResponse::from_bytes(&bytes)
                .map(RecordState::Responded)
                .ok_or(StoreError::UnknownFormat),
            ("other_store", _) => Err(other_store_error().into()),
            _ => Err(StoreError::UnknownFormat),
        }
    }

    pub(super) async fn finish(
        &self,
        record: RecordId,
        fence: u64,
        outcome: &RequestOutcome,
    ) -> Result<(), StoreError> {
        let (state, response) = match outcome {
            RequestOutcome::Responded(response) => ("responded", self.bytes_to_store(response)),
            RequestOutcome::Unknown => ("unknown", None),
            RequestOutcome::NotExecuted => ("not_executed", None),
        };

        let finish =
            format!("finish({}, {fence}, '{state}', {})", uuid(record.to_bits()), bytea(response.as_deref()));

        let write = async {
            if let Some(shared) = self.shared_finish(&finish, outcome)
                && self.flushed.call(record, &shared, &mut false).await? == "true"
            {
                return Ok(Some(true));
            }
            self.database.call(&finish).await.map(|row| row.try_get(0).ok())
        };
        match within(self.database.timeout, write).await? {
            Some(true) => Ok(()),
            Some(false) => Err(StoreError::Fenced),
            None => Err(StoreError::UnknownFormat),
        }
    }

    /// Returns the form of a call of `finish` that can share its transaction. A locked record would delay the whole batch.
    fn shared_finish(&self, finish: &str, outcome: &RequestOutcome) -> Option<String> {
        // This function skips a locked record, but only the schema of durable methods has it.
        if self.requests.is_installed() {
            return Some(format!("try_{finish}"));
        }

        // After the other outcomes, the transaction of the handler often still has the lock.
        matches!(outcome, RequestOutcome::Responded(_)).then(|| finish.to_owned())
    }

    /// Returns whether the execution with this fence has committed, or `None` if another one has taken over.
    pub(super) async fn is_committed(
        &self,
        record: RecordId,
        fence: u64,
    ) -> Result<Option<bool>, DatabaseError> {
        let is_committed = format!("is_committed({}, {fence})", uuid(record.to_bits()));
        Ok(self.database.call(&is_committed).await?.try_get(0)?)
    }

    pub(super) async fn committed_outcome(
        &self,
        record: RecordId,
        fence: u64,
    ) -> Result<Option<RequestOutcome>, StoreError> {
        // The first statement waits for the transaction of the handler, and the second one sees its result.
        let (schema, id) = (&self.database.schema, uuid(record.to_bits()));
        let statements = format!(
            "SELECT {schema}.is_committed({id}, {fence}); SELECT state = 'responded', response \
             FROM (SELECT) AS one LEFT JOIN {schema}.records ON id = {id} AND fence = {fence}"
        );

        let row = self.database.run(&statements).await?;
        let response: Option<Vec<u8>> = row.try_get(1).map_err(DatabaseError::from)?;
        let response = response.as_deref().and_then(StoredResponse::from_bytes);

        match row.try_get(0).map_err(DatabaseError::from)? {
            Some(true) => Ok(Some(response.map_or(RequestOutcome::Unknown, RequestOutcome::Responded))),
            Some(false) => Ok(None),
            None => Err(StoreError::Fenced),
        }
    }

    /// Returns the content of the column `response`.
    pub(super) fn bytes_to_store(&self, response: &StoredResponse) -> Option<Vec<u8>> {
        (response.len() <= self.settings.response_bytes_max).then(|| response.to_bytes())
    }

    /// Fails where a claim would: it needs the same rights, a primary, and the same store. Writes only after a failover.
    pub(super) async fn check_health(&self) -> Result<(), DatabaseError> {
        let schema = &self.database.schema;
        let statements = format!(
            "INSERT INTO {schema}.records SELECT * FROM {schema}.records WHERE false; \
             SELECT {schema}.release('{{}}', '{{}}'), (SELECT secret = {} FROM {schema}.record_store), {}",
            uuid(self.secret),
            self.has_new_timeline_sql()
        );

        let row = self.database.run(&statements).await?;
        if row.try_get::<Option<bool>, _>(1)? != Some(true) {
            return Err(other_store_error());
        }

        match (&self.timeline, row.try_get(2)?) {
            (Some(timeline), true) => timeline.record_change(&self.database, self.settings.lossless).await,
            _ => Ok(()),
        }
    }

    /// Releases lost claims, and removes the records whose window has passed.
    pub(super) async fn clean_up(&self) -> Result<(), DatabaseError> {
        loop {
            // A lock on one of these must not stop the expiry.
            let released = self.lost_claims.release(&self.database, None).await;

            // A user that can track the timeline may write the table `versions`.
            let row = match self.timeline {
                Some(_) => earlier::expire(&self.database, EXPIRY_BATCH).await?,
                None => self.database.call(&format!("expire({EXPIRY_BATCH})")).await?,
            };
            let has_due_entries = earlier::clean_up_journals(&self.database).await?;
            if row.try_get::<i32, _>(0)? < EXPIRY_BATCH && !has_due_entries {
                return released;
            }
        }
    }

    /// Returns the SQL condition for a failover that may have lost writes, and that is not recorded yet.
    pub(super) fn has_failed_over_sql(&self) -> String {
        if self.settings.lossless { "false".to_owned() } else { self.has_new_timeline_sql() }
    }

    fn has_new_timeline_sql(&self) -> String {
        let timeline = self.timeline.as_ref();
        timeline
            .map_or_else(|| "false".to_owned(), |timeline| timeline.has_changed_sql(&self.database.schema))
    }
}

/// Returns the error that `claim` raises if the store was created anew.
fn other_store_error() -> DatabaseError {
    DatabaseError::Rejected { code: "RN001".to_owned() }
}

/// Returns the result, and the time span for which the records are complete.
fn parse_claim(row: &PgRow) -> Option<(ClaimResult, Duration)> {
    let fence = row.try_get::<i64, _>("new_fence").ok()?.cast_unsigned();
    let response: Option<Vec<u8>> = row.try_get("stored_response").ok()?;
    // Negative if the clock of the database was set back.
    let complete_for = row.try_get::<i64, _>("complete_for_micros").ok()?.try_into().unwrap_or(0);
    let complete_for = if row.try_get("has_failed_over").ok()? { 0 } else { complete_for };

    let result = match (row.try_get("result").ok()?, response) {
        ("run", _) => ClaimResult::Run { fence, is_rerun: false },
        ("rerun", _) => ClaimResult::Run { fence, is_rerun: true },
        ("in_flight", _) => ClaimResult::InFlight { retry_after: POLL_INTERVAL },
        ("responded", Some(bytes)) => ClaimResult::Responded(StoredResponse::from_bytes(&bytes)?),
        ("responded", None) => ClaimResult::ResponseDiscarded,
        ("outcome_unknown", _) => ClaimResult::OutcomeUnknown,
        ("arguments_mismatch", _) => ClaimResult::ArgumentsMismatch,
        _ => return None,
    };
    Some((result, Duration::from_micros(complete_for)))
}

impl From<DatabaseError> for StoreError {
    fn from(error: DatabaseError) -> Self {
        Self::unavailable(error)
    }
}
