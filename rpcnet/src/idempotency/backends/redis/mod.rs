//! Stores the records of keyed calls in Redis, where several servers share them.

mod batch;
mod connection;
mod discovery;
mod durability;
#[cfg(feature = "redb")]
mod export;
mod location;
mod lost_claims;
mod ownership;
mod replication;
mod reply;
mod script;
mod sentinels;
mod settings;
#[cfg(test)]
pub(crate) mod tests;

use std::{fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use redis::Value;
use uuid::Uuid;

#[cfg(feature = "redb")]
pub(super) use self::export::RedisExport;
pub use self::settings::{RedisSettings, WhenUnavailable};
use self::{
    batch::ScriptBatches,
    connection::RedisConnection,
    durability::LossLog,
    location::Location,
    lost_claims::LostClaims,
    reply::{
        check_not_fenced, parse_claim_result, parse_record_state, parse_stats, reply_number, reply_secret,
        reply_text,
    },
    script::{Operation, RecordScript, hex},
    settings::millis,
};
use super::{url::warn_about_other_window, window::missing_window};
use crate::idempotency::{
    interface::{Claim, ClaimResult, Ownership, RecordState, RecordStore, StoreFuture},
    values::{HashSecret, KeyedCallStats, RecordId, RequestOutcome, StoreError, unknown_version_cause},
};
use crate::{base::MissingSetting, transport::BoxFuture};

/// Stores the records of keyed calls in Redis, where several servers share them.
///
/// A claim is atomic: if several servers receive the same request at the same time, one of them runs it, and the others wait
/// for its response. The claim is a *lease*, which the server renews while the handler runs.
///
/// If the lease expires because the process has stopped or stalls, the outcome is unknown: repeats get `OutcomeUnknown`, or
/// run the request again if the method has `#[rpc(on_unknown = "rerun")]`. A process that continues after its lease has
/// expired gets it back and can record its response, unless the request was started again. After a stall of Redis itself, the
/// servers wait for such renewals before they take a request over.
///
/// # What is not guaranteed
///
/// **An expired lease does not stop the first execution.** A method with `on_unknown = "rerun"` can therefore run twice at
/// the same time.
///
/// Redis can also lose records. The store detects each event that can cause this, logs it, and rejects the retries of earlier calls
/// that have no record with `DedupWindowExceeded`, unless the method has `on_unknown = "rerun"`. **A repeat that is not marked as
/// a retry runs again if its record was lost.** With [`RedisSettings::lossless`], restarts and failovers do not count as losses.
///
/// | event | consequence |
/// |---|---|
/// | Redis is not reachable, or has reached `maxmemory` | new requests are rejected, see [`WhenUnavailable`] |
/// | Redis is flushed, or restarts | it loses the records that are not on disk. `appendonly yes` and `appendfsync always` prevent this for a restart |
/// | failover to a replica | it can lack the last records. [`RedisSettings::replicas`] prevents this |
/// | Redis evicts keys without a TTL | it loses any records. [`connect`](Self::connect) returns an error if Redis has an `allkeys` policy |
/// | the clock of Redis is set back | leases and records last longer by the difference |
/// | the clock of Redis jumps ahead | leases and records expire too early. A request from before the jump can run twice after its record has expired |
///
/// A deployed server does not start if Redis shows settings that lose writes, unless it has [`RedisSettings::may_lose_writes`].
///
/// If this is not sufficient, store the request id together with the data that the handler changes, in one transaction.
/// [`RedbStore::complete`] is an example.
///
/// # Cost
///
/// A new request takes two round trips to Redis, and another one per third of a lease while it runs. A repeat takes one. With
/// [`RedisSettings::replicas`], each also waits for the replicas. Concurrent requests share their round trips.
///
/// A record takes up to about 1.5 KB of Redis memory, plus its response. With `hash-max-listpack-value 2048` in the configuration of Redis,
/// it takes about half as much. The page "Stores" in the reference of the book has the measurements.
///
/// # Requirements
///
/// Redis 5 or later: a single server, Sentinel or Redis Cluster. In a cluster, the records of one prefix are on one shard.
///
/// Clones share the connection and the records.
#[cfg_attr(not(feature = "redb"), doc = "")]
#[cfg_attr(not(feature = "redb"), doc = "[`RedbStore::complete`]: crate::store")]
#[cfg_attr(feature = "redb", doc = "")]
#[cfg_attr(feature = "redb", doc = "[`RedbStore::complete`]: crate::store::RedbStore::complete")]
#[derive(Clone)]
pub struct RedisStore {
    inner: Arc<RedisInner>,
}

struct RedisInner {
    script: Arc<RecordScript>,
    batches: ScriptBatches,
    settings: RedisSettings,
    lost_claims: Arc<LostClaims>,
    loss_log: LossLog,
    /// The numbers of the last health check.
    stats: Mutex<Option<KeyedCallStats>>,
    /// The replication history of the primary at the last health check.
    history: Mutex<String>,
    /// The line that accepts the ways in which this Redis loses writes, if the settings lack it.
    unaccepted_losses: Option<MissingSetting>,
}

impl RedisStore {
    /// Connects to Redis. Reconnects after errors, and follows failovers.
    ///
    /// | Redis | `url` |
    /// |---|---|
    /// | one server | `redis://user:password@host:6379/0` |
    /// | a Unix socket | `redis+unix:///run/redis.sock?user=name&pass=password` |
    /// | Sentinel | `redis+sentinel://user:password@host1:26379,host2:26379/primary-name/0` |
    /// | Redis Cluster | `redis://user:password@host1:6379,host2:6379` |
    ///
    /// For TLS, write `rediss` instead of `redis`. If the sentinels require a login too, append
    /// `?sentinel_user=name&sentinel_pass=password`.
    ///
    /// Parameters of the URL override the [settings](RedisSettings) of the same name, as in `?replicas=1&window=1h`.
    /// `namespace=shop` separates the records from those of other applications. An unknown parameter is an error.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::Open`] if the URL is invalid, if the connection or the login fails, if Redis is configured to evict
    /// keys without a TTL, or if the keys have a newer format version. The error contains no password.
    pub async fn connect(url: &str, settings: RedisSettings) -> Result<Self, StoreError> {
        // Boxed, so that the crates that await this future do not compile it again.
        fn boxed(url: &str, settings: RedisSettings) -> BoxFuture<'_, Result<RedisStore, StoreError>> {
            Box::pin(RedisStore::open(url, settings))
        }
        boxed(url, settings).await
    }

    async fn open(url: &str, mut settings: RedisSettings) -> Result<Self, StoreError> {
        let invalid = |cause| StoreError::Open { what: "in Redis".to_owned(), cause };

        let location = Location::parse_with_settings(url, &mut settings).map_err(invalid)?;
        let what = location.to_string();

        let inner = RedisInner::connect(location, settings)
            .await
            .map_err(|cause| StoreError::Open { what, cause })?;
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Rejects retries of calls that were first sent before now and have no record. **Call this once after you have restored
    /// keys into a running Redis**, before a server uses the store. The store itself detects a restart from a backup, except with
    /// [`RedisSettings::lossless`].
    ///
    /// The backup lacks the records of the calls that ran after it was made. Without this step, a retry of such a call would run
    /// again. With it, the retry gets [`DedupWindowExceeded`](crate::Reason::DedupWindowExceeded), unless the method has
    /// `#[rpc(on_unknown = "rerun")]`. A repeat that the client does not
    /// [mark as a retry](crate::CallOptions::first_sent_at) still runs.
    ///
    /// # Errors
    ///
    /// Returns an error if Redis is not available.
    pub async fn mark_restored(&self) -> Result<(), StoreError> {
        check_not_fenced(&self.inner.script.invoke("restored", None, &[]).await?)
    }
}

impl RedisInner {
    async fn connect(location: Location, mut settings: RedisSettings) -> Result<Self, String> {
        // A lease that expires before it is renewed would let a request run twice.
        settings.lease = settings.lease.max(RedisSettings::LEASE_MIN);

        // A server without TLS does not respond to the handshake.
        let tls_hint = if location.uses_tls() { "; check that this port offers TLS" } else { "" };
        let connection = RedisConnection::new(location, &settings);
        let mut primary = connection.primary().await.map_err(|error| match error.is_timeout() {
            true => format!("{error}{tls_hint}"),
            false => error.to_string(),
        })?;
        let unaccepted_losses = durability::check_configuration(&mut primary, &settings).await?;

        // Offers a random secret. If the store exists already, the script returns its secret instead.
        let offered = Uuid::new_v4().as_u128() ^ Uuid::new_v4().as_u128().rotate_left(64);
        let script = RecordScript::new(connection, &settings, offered);
        let inner = Self { unaccepted_losses, ..Self::new(script, settings) };

        inner.open().await?;
        inner.index_anonymous_records().await.map_err(|error| error.to_string())?;
        Ok(inner)
    }

    fn new(script: RecordScript, settings: RedisSettings) -> Self {
        Self {
            script: Arc::new(script),
            batches: ScriptBatches::default(),
            settings,
            lost_claims: Arc::default(),
            loss_log: LossLog::default(),
            stats: Mutex::default(),
            history: Mutex::default(),
            unaccepted_losses: None,
        }
    }

    async fn open(&self) -> Result<(), String> {
        let reply = self.script.invoke("open", None, &[]).await.map_err(|error| error.to_string())?;
        if let [Some("unknown_version"), Some(found), Some(supported)] =
            [0, 1, 2].map(|index| reply_text(&reply, index))
        {
            return Err(unknown_version_cause(found, supported));
        }

        let secret = reply_secret(&reply, 1);
        self.script.set_secret(
            secret
                .ok_or("the keys with this prefix do not belong to a request store: use another `prefix`")?,
        );

        if reply_text(&reply, 2) == Some("0") {
            tracing::warn!(
                "Redis does not allow `INFO` in scripts: lost records are not detected, and retries can then run twice"
            );
        }
        let previous_window = reply_number(&reply, 3).ok().map(Duration::from_millis);
        warn_about_other_window(Duration::from_millis(millis(self.settings.limits.window)), previous_window);
        self.loss_log.report(&reply, 4);
        Ok(())
    }

    /// Completes an index that the data of release 0.1 lacks. Works in batches, because a script blocks Redis. A complete index is
    /// recognized by its size, so later starts read no record.
    async fn index_anonymous_records(&self) -> Result<(), StoreError> {
        let mut cursor = 0;
        loop {
            let reply = self.script.invoke("index", None, &[cursor.to_string().as_bytes()]).await?;
            if reply_text(&reply, 0) != Some("indexed") {
                return Err(StoreError::UnknownFormat);
            }

            cursor = reply_number(&reply, 1)?;
            if cursor == 0 {
                return Ok(());
            }
        }
    }

    async fn check_health(&self) -> Result<(), StoreError> {
        let history = self.history.lock().clone();
        let owner = self.script.claimed_owner.lock().clone();
        let reply = self.script.invoke("check", None, &[history.as_bytes(), owner.as_bytes()]).await?;
        if reply_text(&reply, 0) != Some("checked") {
            return Err(StoreError::UnknownFormat);
        }

        self.loss_log.report(&reply, 4);
        self.loss_log.report_policy(reply_text(&reply, 7) == Some("1"));
        *self.history.lock() = reply_text(&reply, 6).unwrap_or_default().to_owned();
        *self.stats.lock() = Some(parse_stats(&reply, self.settings.limits)?);
        Ok(())
    }

    async fn claim(&self, claim: &Claim) -> Result<ClaimResult, StoreError> {
        let token = Uuid::new_v4();
        let mut may_be_recorded = false;
        let error = match self.send_claim(claim, token, &mut may_be_recorded).await {
            Ok(reply) => {
                let checked = self.check_claim_reply(claim, &reply);
                return checked
                    .inspect_err(|_| self.lost_claims.release_later(&self.script, claim.record, token));
            }
            Err(error) => error,
        };

        let fallback = self.settings.when_unavailable.fallback_claim(claim, error);
        if may_be_recorded && !matches!(fallback, Ok(ClaimResult::Run { .. })) {
            self.lost_claims.release_later(&self.script, claim.record, token);
        }
        fallback
    }

    /// Sends a claim. Sets `may_be_recorded` if Redis can have executed it despite an error.
    async fn send_claim(
        &self,
        claim: &Claim,
        token: Uuid,
        may_be_recorded: &mut bool,
    ) -> Result<Vec<Value>, StoreError> {
        // Another server can have run the first attempt on a new primary. The former one has no record of it, and detects no loss.
        if claim.first_attempt_age().is_some() {
            self.script.connection.follow_failovers_until(claim.received_at).await;
        }
        self.lost_claims.release(&self.script, claim.record).await?;

        let age = self.first_attempt_age(claim).map(|age| age.to_string()).unwrap_or_default();
        let reply = self.run_claim(claim, token, &age, may_be_recorded).await?;
        if reply_text(&reply, 0) != Some("needs_time") {
            return Ok(reply);
        }

        // The retry has no record, and Redis must check its exact age before it writes one. If this server stopped before it had
        // removed such a record, the request would count as interrupted, and run again.
        let age = self.first_attempt_age(claim).unwrap_or_default();
        let sent_at = reply_number(&reply, 1)?.saturating_sub(age);
        self.run_claim(claim, token, &format!("@{sent_at}"), may_be_recorded).await
    }

    async fn run_claim(
        &self,
        claim: &Claim,
        token: Uuid,
        first_attempt: &str,
        may_be_recorded: &mut bool,
    ) -> Result<Vec<Value>, StoreError> {
        let secret = self.secret_of(claim)?;
        let token = token.simple().to_string();
        let fingerprint = hex(claim.fingerprint.to_bits());
        let value_fingerprint = hex(claim.value_fingerprint.to_bits());
        let caller = script::caller_argument(claim.caller);
        let rerun: &[u8] = match (claim.rerun_on_unknown, claim.defers_takeover) {
            (false, _) => b"0",
            (true, false) => b"1",
            (true, true) => b"2",
        };
        let former_fingerprint =
            claim.former_fingerprint.map(|former| hex(former.to_bits())).unwrap_or_default();
        let former_records: Vec<_> =
            claim.former_records.iter().map(|former| hex(former.to_bits())).collect();

        let mut arguments = vec![
            caller.as_bytes(),
            fingerprint.as_bytes(),
            first_attempt.as_bytes(),
            rerun,
            token.as_bytes(),
            former_fingerprint.as_bytes(),
            value_fingerprint.as_bytes(),
        ];
        arguments.extend(former_records.iter().map(String::as_bytes));

        let operation =
            Operation { name: "claim", secret, record: Some(claim.record), arguments: &arguments };
        self.batches.run(&self.script, &operation, may_be_recorded).await
    }

    /// Returns the secret of the store, if the claim was made with it.
    fn secret_of(&self, claim: &Claim) -> Result<u128, StoreError> {
        let secret = self.script.secret();
        let is_current = claim.secret == HashSecret::from_store(secret.to_le_bytes());
        is_current.then_some(secret).ok_or_else(script::new_secret_error)
    }

    async fn read(&self, claim: &Claim) -> Result<RecordState, StoreError> {
        // A former primary lacks the newest records.
        self.script.connection.follow_failovers_until(claim.received_at).await;

        let fingerprints = [claim.fingerprint, claim.value_fingerprint].map(|hash| hex(hash.to_bits()));
        let arguments = &fingerprints.each_ref().map(String::as_bytes);
        let operation =
            Operation { name: "read", secret: self.secret_of(claim)?, record: Some(claim.record), arguments };

        match (self.script.run(&operation, &mut false).await, self.settings.when_unavailable) {
            (Err(_), WhenUnavailable::RunUnrecorded) => Ok(RecordState::Missing),
            (reply, _) => parse_record_state(claim, &reply?),
        }
    }

    /// Returns the age of a retry in milliseconds.
    fn first_attempt_age(&self, claim: &Claim) -> Option<u64> {
        let age = claim.first_attempt_age()?;
        Some(millis(match self.settings.when_unavailable {
            WhenUnavailable::Reject => age,
            // Any server may have run the first attempt without a record, so it counts as older than all records.
            WhenUnavailable::RunUnrecorded => Duration::MAX,
        }))
    }

    /// Returns the result of a claim. For a retry that may run again, the age that Redis got lacks the time that the command was in
    /// transit, so it is checked again.
    fn check_claim_reply(&self, claim: &Claim, reply: &[Value]) -> Result<ClaimResult, StoreError> {
        let result = parse_claim_result(claim, reply)?;
        if result == ClaimResult::MaybeForgotten {
            self.loss_log.report(reply, 1);
        }

        let ClaimResult::Run { fence, is_rerun: false } = result else { return Ok(result) };
        let complete_for = reply_number(reply, 3)?;
        let is_old = self.first_attempt_age(claim).is_some_and(|age| age >= complete_for);
        Ok(ClaimResult::Run { fence, is_rerun: is_old && claim.rerun_on_unknown })
    }

    async fn finish(&self, record: RecordId, fence: u64, outcome: &RequestOutcome) -> Result<(), StoreError> {
        if fence == WhenUnavailable::UNRECORDED_FENCE {
            return Ok(());
        }
        let (outcome_name, response_bytes): (&[u8], _) = match outcome {
            RequestOutcome::Responded(response) => (b"responded", response.to_bytes()),
            RequestOutcome::Unknown => (b"unknown", Vec::new()),
            RequestOutcome::NotExecuted => (b"not_executed", Vec::new()),
        };

        let fence = fence.to_string();
        let arguments = &[fence.as_bytes(), outcome_name, &response_bytes];
        let operation =
            Operation { name: "finish", secret: self.script.secret(), record: Some(record), arguments };
        check_not_fenced(&self.batches.run(&self.script, &operation, &mut false).await?)
    }

    async fn renew(&self, record: RecordId, fence: u64) -> Result<(), StoreError> {
        if fence == WhenUnavailable::UNRECORDED_FENCE {
            return Ok(());
        }
        let reply = self.script.invoke("renew", Some(record), &[fence.to_string().as_bytes()]).await?;
        check_not_fenced(&reply)
    }
}

impl RecordStore for RedisStore {
    fn secret(&self) -> [u8; 16] {
        self.inner.script.secret().to_le_bytes()
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        Box::pin(self.inner.claim(claim))
    }

    fn finish<'a>(
        &'a self,
        record: RecordId,
        fence: u64,
        outcome: &'a RequestOutcome,
    ) -> StoreFuture<'a, ()> {
        Box::pin(self.inner.finish(record, fence, outcome))
    }

    fn read<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, RecordState> {
        Box::pin(self.inner.read(claim))
    }

    fn renew(&self, record: RecordId, fence: u64) -> StoreFuture<'_, ()> {
        Box::pin(self.inner.renew(record, fence))
    }

    /// Returns a third of the lease duration, so that two renewals can fail before the lease expires.
    fn renew_interval(&self) -> Option<Duration> {
        Some(self.inner.settings.lease / 3)
    }

    fn finish_timeout(&self) -> Duration {
        self.inner.settings.finish_timeout
    }

    fn missing_settings(&self) -> Vec<MissingSetting> {
        let window = missing_window(&self.inner.settings.limits);
        window.into_iter().chain(self.inner.unaccepted_losses.clone()).collect()
    }

    fn ownership(&self) -> Option<&dyn Ownership> {
        Some(&*self.inner.script)
    }

    fn stats(&self) -> Option<KeyedCallStats> {
        *self.inner.stats.lock()
    }

    fn check_health(&self) -> StoreFuture<'_, ()> {
        Box::pin(self.inner.check_health())
    }

    fn kind(&self) -> &'static str {
        "redis"
    }
}

impl fmt::Debug for RedisStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisStore").field("settings", &self.inner.settings).finish_non_exhaustive()
    }
}
