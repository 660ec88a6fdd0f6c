//! The operations on the records. Each calls one function of `v1.sql`.

use std::time::Duration;

use rpcnet::store::{Claim, ClaimResult, RecordId, RequestOutcome, StoreError, StoredResponse};
use sqlx::{
    ConnectOptions, Connection, Executor, Row,
    postgres::{PgConnectOptions, PgRow},
};

use super::{
    PostgresSettings,
    connections::{Connections, bytea, interval, own_options, uuid, within},
    lost_claims::LostClaims,
};
use crate::{error::DatabaseError, schema::Schema};

pub(super) const SCHEMA: Schema = Schema { part: "records", steps: &[include_str!("v1.sql")] };

/// Other processes can be creating the schema at the same time.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The time between two claims of a request that is running in another process.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The rows per transaction of the expiry, which takes some milliseconds then.
const EXPIRY_BATCH: i32 = 500;
/// The SQLSTATE of `lock_timeout`.
const LOCK_NOT_AVAILABLE: &str = "55P03";

pub(super) struct Records {
    pub(super) settings: PostgresSettings,
    pub(super) secret: u128,
    connections: Connections,
    /// Separate, so that a burst of claims cannot delay a renewal.
    renewals: Connections,
    lost_claims: LostClaims,
}

impl Records {
    pub(super) async fn open(
        options: &PgConnectOptions,
        settings: PostgresSettings,
    ) -> Result<Self, DatabaseError> {
        // Not from the pool, which would report a refused connection as a timeout.
        let mut connection = within(settings.timeout, own_options(options).connect()).await?;
        within(INSTALL_TIMEOUT, SCHEMA.install(&mut connection)).await?;

        let query = "SELECT uuid_send(secret), current_setting('fsync') = 'off' OR current_setting('synchronous_commit') = 'off' \
                     FROM rpcnet.record_store";
        let row = within(settings.timeout, connection.fetch_one(query)).await?;
        let _ = within(settings.timeout, connection.close()).await;

        if row.try_get(1)? {
            tracing::warn!(
                "PostgreSQL can lose records of keyed calls in a crash: turn on `fsync` and `synchronous_commit`"
            );
        }

        Ok(Self {
            settings,
            secret: u128::from_be_bytes(row.try_get(0)?),
            connections: Connections::new(options, settings.connections, settings.timeout),
            renewals: Connections::new(options, 1, settings.timeout),
            lost_claims: LostClaims::default(),
        })
    }

    pub(super) fn set_options(&self, options: &PgConnectOptions) {
        self.connections.set_options(options);
        self.renewals.set_options(options);
    }

    pub(super) async fn claim(&self, claim: &Claim) -> Result<ClaimResult, StoreError> {
        self.lost_claims.release(&self.connections, Some(claim.record)).await?;

        // The commit of the handler flushes its claim too, which is earlier in the log of PostgreSQL.
        let skips_flush = claim.rerun_on_unknown && !self.settings.flush_claims;
        let set_flush = if skips_flush { ", set_config('synchronous_commit', 'off', true)" } else { "" };

        let sent = self.lost_claims.track(claim.record);
        let query = format!(
            "*{set_flush} FROM rpcnet.claim({}, {}, {}, {}, {}, {}, {}, {})",
            uuid(self.secret),
            uuid(claim.record.to_bits()),
            uuid(claim.fingerprint.to_bits()),
            uuid(claim.value_fingerprint.to_bits()),
            sent.token,
            claim.rerun_on_unknown,
            interval(self.settings.lease),
            interval(self.settings.window),
        );

        let result = match self.connections.select(&query).await {
            Ok(row) => self.check_age(claim, &row).await?,
            Err(error) if error.code() == Some(LOCK_NOT_AVAILABLE) => {
                // Stays unconfirmed: the lock can belong to an earlier attempt of this claim.
                return Ok(ClaimResult::InFlight { retry_after: POLL_INTERVAL });
            }
            Err(error) => return Err(error.into()),
        };

        sent.confirm();
        Ok(result)
    }

    /// Returns the result of a claim, unless a new record belongs to a retry that is older than the records.
    async fn check_age(&self, claim: &Claim, row: &PgRow) -> Result<ClaimResult, StoreError> {
        let (result, complete_for) = parse_claim(row).ok_or(StoreError::UnknownFormat)?;

        let ClaimResult::Run { fence, is_rerun: false } = result else { return Ok(result) };
        if claim.first_attempt_age().is_none_or(|age| age < complete_for) {
            return Ok(result);
        }
        if claim.rerun_on_unknown {
            return Ok(ClaimResult::Run { fence, is_rerun: true });
        }

        self.finish(claim.record, fence, &RequestOutcome::NotExecuted).await?;
        Ok(ClaimResult::MaybeForgotten)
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

        let query = format!(
            "rpcnet.finish({}, {fence}, '{state}', {})",
            uuid(record.to_bits()),
            bytea(response.as_deref())
        );
        check_not_fenced(&self.connections.select(&query).await?)
    }

    pub(super) async fn renew(&self, record: RecordId, fence: u64) -> Result<(), StoreError> {
        let query =
            format!("rpcnet.renew({}, {fence}, {})", uuid(record.to_bits()), interval(self.settings.lease));
        check_not_fenced(&self.renewals.select(&query).await?)
    }

    /// Returns whether the execution with this fence has committed, or `None` if another one has taken over.
    pub(super) async fn is_committed(
        &self,
        record: RecordId,
        fence: u64,
    ) -> Result<Option<bool>, DatabaseError> {
        let query = format!("rpcnet.is_committed({}, {fence})", uuid(record.to_bits()));
        Ok(self.connections.select(&query).await?.try_get(0)?)
    }

    /// Returns the content of the column `response`.
    pub(super) fn bytes_to_store(&self, response: &StoredResponse) -> Option<Vec<u8>> {
        (response.len() <= self.settings.response_bytes_max).then(|| response.to_bytes())
    }

    /// Fails where a claim would: it needs the same rights, a primary, and the same store. Writes nothing.
    pub(super) async fn check_health(&self) -> Result<(), DatabaseError> {
        let query = format!(
            "rpcnet.release('{{}}', '{{}}'), (SELECT secret = {} FROM rpcnet.record_store)",
            uuid(self.secret)
        );

        match self.connections.select(&query).await?.try_get(1)? {
            Some(true) => Ok(()),
            _ => Err(DatabaseError::Rejected { code: "RN001".to_owned() }),
        }
    }

    pub(super) async fn mark_restored(&self) -> Result<(), DatabaseError> {
        self.connections.select("rpcnet.mark_restored()").await.map(drop)
    }

    /// Releases lost claims, and removes the records whose window has passed.
    pub(super) async fn clean_up(&self) -> Result<(), DatabaseError> {
        loop {
            self.lost_claims.release(&self.connections, None).await?;

            let row = self.connections.select(&format!("rpcnet.expire({EXPIRY_BATCH})")).await?;
            if row.try_get::<i32, _>(0)? < EXPIRY_BATCH {
                return Ok(());
            }
        }
    }
}

/// Returns the result, and the time span for which the records are complete.
fn parse_claim(row: &PgRow) -> Option<(ClaimResult, Duration)> {
    let fence = row.try_get::<i64, _>("new_fence").ok()?.cast_unsigned();
    let response: Option<Vec<u8>> = row.try_get("stored_response").ok()?;
    // Negative if the clock of the database was set back.
    let complete_for = row.try_get::<i64, _>("complete_for_micros").ok()?.try_into().unwrap_or(0);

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

fn check_not_fenced(row: &PgRow) -> Result<(), StoreError> {
    match row.try_get(0) {
        Ok(true) => Ok(()),
        Ok(false) => Err(StoreError::Fenced),
        Err(_) => Err(StoreError::UnknownFormat),
    }
}

impl From<DatabaseError> for StoreError {
    fn from(error: DatabaseError) -> Self {
        Self::unavailable(error)
    }
}
