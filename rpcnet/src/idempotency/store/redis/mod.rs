//! Stores the records of keyed calls in Redis, where several servers share them.

mod connection;
mod lost_claims;
mod settings;
#[cfg(test)]
pub(super) mod tests;

use std::{fmt, sync::Arc, time::Duration};

use redis::{Script, Value, aio::ConnectionManager};
use uuid::Uuid;

pub use self::settings::{RedisSettings, WhenUnavailable};
use self::{connection::RedisConnection, lost_claims::LostClaims};
use super::{
    Claim, ClaimResult, RecordId, RecordStore, RequestOutcome, StoreError, StoreFuture, unknown_version_cause,
};
use crate::idempotency::outcome::StoredResponse;

/// Stores the records of keyed calls in Redis, where several servers share them.
///
/// A claim is atomic: if several servers receive the same request at the same time, one of them runs it, and the others wait
/// for its response. The claim is a *lease*, which the server renews while the handler runs.
///
/// If the lease expires because the process has stopped or stalls, the outcome is unknown: repeats get `OutcomeUnknown`, or
/// run the request again if the method has `#[rpc(on_unknown = "rerun")]`. A process that continues after its lease has
/// expired can still record its response, unless the request was started again.
///
/// # What is not guaranteed
///
/// **An expired lease does not stop the first execution.** A method with `on_unknown = "rerun"` can therefore run twice at
/// the same time.
///
/// Redis can also lose records:
///
/// | event | consequence |
/// |---|---|
/// | Redis is not reachable | new requests are rejected, see [`WhenUnavailable`] |
/// | Redis loses all data: it is flushed, or restarts without persistence | retries of earlier requests are rejected with `DedupWindowExceeded`, unless the method has `on_unknown = "rerun"`. **A repeat that is not marked as a retry runs again.** If a new server connects before the others have sent a command, they reject all keyed calls until they restart |
/// | Redis crashes and loses its last writes (`appendfsync everysec`: about one second) | requests of that time can run twice. `appendfsync always` prevents this |
/// | Redis is restored from a backup | requests that ran after the backup can run twice. [`mark_restored`](Self::mark_restored) prevents this for retries |
/// | failover to a replica that lacks the last writes | requests of that time can run twice, without an error. Redis confirms a write *before* it copies it: `min-replicas-to-write` makes this less likely, but not impossible |
/// | the clock of Redis is set back | leases and records last longer by the difference |
/// | the clock of Redis jumps ahead | leases and records expire too early. A request from before the jump can run twice after its record has expired |
/// | Redis can evict keys (`maxmemory` is set, and the policy is not `noeviction`) | [`connect`](Self::connect) returns an error |
///
/// If this is not sufficient, store the request id together with the data that the handler changes, in one transaction.
/// [`RedbStore::complete`] is an example.
///
/// # Cost
///
/// A new request takes two round trips to Redis, and another one per third of a lease while it runs. A repeat takes one. A
/// record takes about 600 bytes of Redis memory, plus the response.
///
/// # Requirements
///
/// Redis 5 or later. Redis Cluster and Sentinel are not supported.
///
/// Clones share the connection and the records.
#[cfg_attr(not(feature = "redb"), doc = "")]
#[cfg_attr(not(feature = "redb"), doc = "[`RedbStore::complete`]: crate::store")]
#[cfg_attr(feature = "redb", doc = "")]
#[cfg_attr(feature = "redb", doc = "[`RedbStore::complete`]: super::RedbStore::complete")]
#[derive(Clone)]
pub struct RedisStore {
    inner: Arc<RedisInner>,
}

struct RedisInner {
    connection: RedisConnection,
    script: Script,
    settings: RedisSettings,
    secret: u128,
    lost_claims: LostClaims,
    /// Replaces the clock of Redis in tests, which cannot advance it.
    #[cfg(test)]
    test_clock_start: Option<tokio::time::Instant>,
}

impl RedisStore {
    /// Connects to Redis at `redis://user:password@host:6379/0`, or `redis+unix:///run/redis.sock` for a Unix socket.
    /// Reconnects automatically if the connection breaks later.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::Open`] if the connection or the login fails, if Redis is configured to evict keys, or if the
    /// keys have a newer format version.
    pub async fn connect(url: &str, settings: RedisSettings) -> Result<Self, StoreError> {
        let inner = RedisInner::connect(url, settings).await.map_err(|cause| StoreError::Open {
            // Removes the credentials of the URL.
            what: url.rsplit('@').next().unwrap_or_default().to_owned(),
            cause,
        })?;
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Rejects retries of calls that were first sent before now and have no record. **Call this once after you have restored
    /// Redis from a backup**, before a server uses the store. Also call it after a failover that may have lost writes.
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
        check_not_fenced(&self.inner.invoke("restored", None, &[]).await?)
    }
}

impl RedisInner {
    async fn connect(url: &str, mut settings: RedisSettings) -> Result<Self, String> {
        // A lease that expires before it is renewed would let a request run twice.
        settings.lease = settings.lease.max(RedisSettings::LEASE_MIN);
        let connection = RedisConnection::new(url, &settings).map_err(|error| error.to_string())?;
        check_no_eviction(&mut connection.current()).await?;
        let mut inner = Self {
            connection,
            script: Script::new(include_str!("records.lua")),
            settings,
            secret: 0,
            lost_claims: LostClaims::default(),
            #[cfg(test)]
            test_clock_start: None,
        };
        // Offers a random secret. If the store exists already, the script returns its secret instead.
        inner.secret = Uuid::new_v4().as_u128() ^ Uuid::new_v4().as_u128().rotate_left(64);
        let reply = inner.invoke("open", None, &[]).await.map_err(|error| error.to_string())?;
        if let [Some("unknown_version"), Some(found), Some(supported)] =
            [0, 1, 2].map(|index| reply_text(&reply, index))
        {
            return Err(unknown_version_cause(found, supported));
        }

        let secret = reply_text(&reply, 1).and_then(|secret| u128::from_str_radix(secret, 16).ok());
        inner.secret = secret
            .ok_or("the keys with this prefix do not belong to a request store: use another `prefix`")?;
        inner.index_anonymous_records().await.map_err(|error| error.to_string())?;
        Ok(inner)
    }

    /// Completes an index that release `2b7d8f3` does not write. Works in batches, because a script blocks Redis.
    async fn index_anonymous_records(&self) -> Result<(), StoreError> {
        let mut cursor = 0;
        loop {
            let reply = self.invoke("index", None, &[cursor.to_string().as_bytes()]).await?;
            if reply_text(&reply, 0) != Some("indexed") {
                return Err(StoreError::UnknownFormat);
            }

            cursor = reply_number(&reply, 1)?;
            if cursor == 0 {
                return Ok(());
            }
        }
    }

    /// Runs the script. The connection can repeat it, so all operations must be safe to run twice.
    async fn invoke(
        &self,
        operation: &str,
        record: Option<RecordId>,
        arguments: &[&[u8]],
    ) -> Result<Vec<Value>, StoreError> {
        let limits = &self.settings.limits;
        let record = record.map(|record| format!("{:032x}", record.to_bits())).unwrap_or_default();
        // For `open`, this is the secret that is offered.
        let secret = format!("{:032x}", self.secret);
        let mut script = self.script.key(&self.settings.prefix);
        script.arg(operation).arg(secret).arg(self.now());
        script.arg(millis(limits.window)).arg(millis(self.settings.lease));
        script.arg(limits.entries_max).arg(limits.caller_share(limits.entries_max));
        script.arg(limits.bytes_max).arg(limits.caller_share(limits.bytes_max));
        script
            .arg(limits.stored_response_bytes_max())
            .arg(u8::from(limits.when_full == super::super::WhenFull::BestEffort));
        script.arg(record);
        for argument in arguments {
            script.arg(*argument);
        }
        let reply = self.connection.invoke(&script).await.map_err(StoreError::unavailable)?;
        match reply_text(&reply, 0) {
            Some("secret_mismatch") => Err(unavailable_error(
                "the records in Redis were deleted, and another server has created a new store: restart this process",
            )),
            _ => Ok(reply),
        }
    }

    /// Returns an empty string: the script uses the clock of Redis.
    #[cfg(not(test))]
    fn now(&self) -> String {
        String::new()
    }

    #[cfg(test)]
    fn now(&self) -> String {
        // In the year 2096, so that the time does not go back after the store was opened by the clock of Redis.
        const TEST_EPOCH_MILLIS: u128 = 4_000_000_000_000;
        self.test_clock_start
            .map(|start| (TEST_EPOCH_MILLIS + start.elapsed().as_millis()).to_string())
            .unwrap_or_default()
    }

    async fn claim(&self, claim: &Claim) -> Result<ClaimResult, StoreError> {
        let token = self.lost_claims.take_or_create_token(claim.record);
        let fingerprint = format!("{:032x}", claim.fingerprint.to_bits());
        let value_fingerprint = format!("{:032x}", claim.value_fingerprint.to_bits());
        let caller = claim.caller.to_bits().map_or(0, |caller| caller.max(1)).to_string();
        let age = self.first_attempt_age(claim).map(|age| age.to_string()).unwrap_or_default();
        let rerun_on_unknown: &[u8] = if claim.rerun_on_unknown { b"1" } else { b"0" };
        let former_fingerprint =
            claim.former_fingerprint.map(|former| format!("{:032x}", former.to_bits())).unwrap_or_default();
        let former_records: Vec<_> =
            claim.former_records.iter().map(|former| format!("{:032x}", former.to_bits())).collect();

        let mut arguments = vec![
            caller.as_bytes(),
            fingerprint.as_bytes(),
            age.as_bytes(),
            rerun_on_unknown,
            token.as_bytes(),
            former_fingerprint.as_bytes(),
            value_fingerprint.as_bytes(),
        ];
        arguments.extend(former_records.iter().map(String::as_bytes));
        match self.invoke("claim", Some(claim.record), &arguments).await {
            Ok(reply) => self.check_claim_reply(claim, &reply).await,
            Err(error) => {
                let fallback = self.settings.when_unavailable.fallback_claim(claim, error);
                if !matches!(fallback, Ok(ClaimResult::Run { .. })) {
                    // Redis may have recorded the request as running. The next claim uses the same token, and can take
                    // it over.
                    self.lost_claims.remember_token(claim.record, token);
                }
                fallback
            }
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

    /// Checks the age of a retry that Redis has accepted as new. The age that Redis got lacks the time that the command
    /// was in transit.
    async fn check_claim_reply(&self, claim: &Claim, reply: &[Value]) -> Result<ClaimResult, StoreError> {
        let result = parse_claim_result(claim, reply)?;
        let ClaimResult::Run { fence, is_rerun: false } = result else { return Ok(result) };
        let complete_for = reply_number(reply, 3)?;
        if self.first_attempt_age(claim).is_none_or(|age| age < complete_for) {
            return Ok(result);
        }
        if claim.rerun_on_unknown {
            return Ok(ClaimResult::Run { fence, is_rerun: true });
        }
        self.finish(claim.record, fence, &RequestOutcome::NotExecuted).await?;
        Ok(ClaimResult::MaybeForgotten)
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
        let reply = self
            .invoke("finish", Some(record), &[fence.to_string().as_bytes(), outcome_name, &response_bytes])
            .await?;
        check_not_fenced(&reply)
    }

    async fn renew(&self, record: RecordId, fence: u64) -> Result<(), StoreError> {
        if fence == WhenUnavailable::UNRECORDED_FENCE {
            return Ok(());
        }
        let reply = self.invoke("renew", Some(record), &[fence.to_string().as_bytes()]).await?;
        check_not_fenced(&reply)
    }
}

/// Returns an error if Redis can evict keys when its memory is full: it would remove records without notice.
async fn check_no_eviction(connection: &mut ConnectionManager) -> Result<(), String> {
    let info: Result<String, _> = redis::cmd("INFO").arg("memory").query_async(connection).await;
    let info = info.map_err(|error| error.to_string())?;
    let setting = |name: &str| info.lines().find_map(|line| line.trim().strip_prefix(name));
    match (setting("maxmemory:"), setting("maxmemory_policy:")) {
        (Some("0"), _) | (_, Some("noeviction")) => Ok(()),
        (_, policy) => Err(format!(
            "it can evict records: `maxmemory-policy` is {}, and must be noeviction",
            policy.unwrap_or("unknown")
        )),
    }
}

fn parse_claim_result(claim: &Claim, reply: &[Value]) -> Result<ClaimResult, StoreError> {
    /// The longest time between two polls for a request that is running in another process.
    const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);
    let number = |index| reply_number(reply, index);
    Ok(match reply_text(reply, 0).ok_or(StoreError::UnknownFormat)? {
        "run" => ClaimResult::Run { fence: number(1)?, is_rerun: reply_text(reply, 2) == Some("1") },
        "in_flight" => {
            let lease_left = Duration::from_millis(number(1)?.max(1));
            ClaimResult::InFlight { retry_after: lease_left.min(POLL_INTERVAL_MAX) }
        }
        "responded" => {
            let Some(Value::BulkString(bytes)) = reply.get(1) else { return Err(StoreError::UnknownFormat) };
            ClaimResult::Responded(StoredResponse::from_bytes(bytes).ok_or(StoreError::UnknownFormat)?)
        }
        "former_record" => {
            let Some(Value::BulkString(bytes)) = reply.get(1) else { return Err(StoreError::UnknownFormat) };
            let record = *claim.former_records.get(number(2)? as usize).ok_or(StoreError::UnknownFormat)?;
            ClaimResult::FormerRecord { record, response: StoredResponse::from_bytes(bytes) }
        }
        "response_discarded" => ClaimResult::ResponseDiscarded,
        "outcome_unknown" => ClaimResult::OutcomeUnknown,
        "arguments_mismatch" => ClaimResult::ArgumentsMismatch,
        "maybe_forgotten" => ClaimResult::MaybeForgotten,
        "full" => ClaimResult::Full {
            retry_after: Duration::from_millis(number(1)?),
            caller_limit_reached: reply_text(reply, 2) == Some("1"),
        },
        _ => return Err(StoreError::UnknownFormat),
    })
}

fn check_not_fenced(reply: &[Value]) -> Result<(), StoreError> {
    match reply_text(reply, 0) {
        Some("finished" | "renewed") => Ok(()),
        Some("fenced") => Err(StoreError::Fenced),
        _ => Err(StoreError::UnknownFormat),
    }
}

fn reply_number(reply: &[Value], index: usize) -> Result<u64, StoreError> {
    reply_text(reply, index).and_then(|text| text.parse::<u64>().ok()).ok_or(StoreError::UnknownFormat)
}

fn reply_text(reply: &[Value], index: usize) -> Option<&str> {
    match reply.get(index)? {
        Value::BulkString(bytes) => std::str::from_utf8(bytes).ok(),
        _ => None,
    }
}

fn unavailable_error(message: &'static str) -> StoreError {
    StoreError::unavailable(std::io::Error::other(message))
}

/// Rounds up to milliseconds. The limit of 4,000 years keeps the numbers exact in Lua, which uses floating point.
fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX).min(1 << 47)
}

impl RecordStore for RedisStore {
    fn secret(&self) -> [u8; 16] {
        self.inner.secret.to_le_bytes()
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

    fn renew(&self, record: RecordId, fence: u64) -> StoreFuture<'_, ()> {
        Box::pin(self.inner.renew(record, fence))
    }

    /// Returns a third of the lease duration, so that two renewals can fail before the lease expires.
    fn renew_interval(&self) -> Option<Duration> {
        Some(self.inner.settings.lease / 3)
    }
}

impl fmt::Debug for RedisStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisStore").field("settings", &self.inner.settings).finish_non_exhaustive()
    }
}
