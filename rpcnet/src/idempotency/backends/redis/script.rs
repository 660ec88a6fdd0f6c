//! Runs the operations of `records.lua`.

use parking_lot::Mutex;
use redis::{Script, ScriptInvocation, Value};

use super::{
    connection::RedisConnection,
    reply::{reply_secret, reply_text},
    settings::{RedisSettings, millis},
};
use crate::idempotency::values::{CallerId, RecordId, StoreError, WhenFull};

/// The script, with its connection and the arguments that all operations have.
pub(super) struct RecordScript {
    pub(super) connection: RedisConnection,
    code: Script,
    pub(super) settings: RedisSettings,
    /// Changes if Redis loses its data and another server creates the store again.
    secret: Mutex<u128>,
    /// The owner that this process has claimed, or empty. The health check writes it again if Redis has lost it.
    pub(super) claimed_owner: Mutex<String>,
    /// Replaces the clock of Redis in tests, which cannot advance it.
    #[cfg(test)]
    pub(super) test_clock_start: Option<tokio::time::Instant>,
}

/// An operation of the script. It must be safe to run twice, because the connection can repeat it.
pub(super) struct Operation<'a> {
    pub(super) name: &'static str,
    /// The secret that the store must have. If the store does not exist, it gets this one.
    pub(super) secret: u128,
    pub(super) record: Option<RecordId>,
    pub(super) arguments: &'a [&'a [u8]],
}

impl RecordScript {
    pub(super) fn new(connection: RedisConnection, settings: &RedisSettings, secret: u128) -> Self {
        Self {
            connection,
            code: Script::new(include_str!("records.lua")),
            settings: settings.clone(),
            secret: Mutex::new(secret),
            claimed_owner: Mutex::default(),
            #[cfg(test)]
            test_clock_start: None,
        }
    }

    pub(super) fn secret(&self) -> u128 {
        *self.secret.lock()
    }

    pub(super) fn set_secret(&self, secret: u128) {
        *self.secret.lock() = secret;
    }

    /// Runs an operation with the current secret.
    pub(super) async fn invoke(
        &self,
        name: &'static str,
        record: Option<RecordId>,
        arguments: &[&[u8]],
    ) -> Result<Vec<Value>, StoreError> {
        self.run(&Operation { name, secret: self.secret(), record, arguments }, &mut false).await
    }

    /// Runs an operation. Sets `may_have_run` if Redis can have executed it without a reply.
    pub(super) async fn run(
        &self,
        operation: &Operation<'_>,
        may_have_run: &mut bool,
    ) -> Result<Vec<Value>, StoreError> {
        /// The maximum number of runs while the operation deletes expired records, but Redis is still out of memory.
        const RUNS_MAX: usize = 16;

        let invocation = self.invocation(operation);
        let writes = !matches!(operation.name, "read" | "read_owner" | "read_cluster");
        for _ in 0..RUNS_MAX {
            let reply = self
                .connection
                .invoke(&invocation, writes, may_have_run)
                .await
                .map_err(StoreError::unavailable)?;

            match [0, 1].map(|index| reply_text(&reply, index)) {
                [Some("out_of_memory"), Some("1")] => {}
                [Some("out_of_memory"), _] => break,
                [Some("secret_mismatch"), _] => {
                    self.adopt_secret(
                        operation.secret,
                        reply_secret(&reply, 1).ok_or(StoreError::UnknownFormat)?,
                    );
                    return Err(new_secret_error());
                }
                _ => return Ok(reply),
            }
        }

        Err(unavailable_error(
            "Redis has reached `maxmemory`, and accepts new records only when others have expired: raise it, or lower \
             `bytes_max`, `entries_max` or `window`",
        ))
    }

    /// Replaces the secret, unless a concurrent operation has done so.
    fn adopt_secret(&self, rejected: u128, new: u128) {
        let mut secret = self.secret.lock();
        if *secret == rejected {
            *secret = new;
            tracing::warn!(
                "Redis has lost the records of keyed calls, and another server has created the store again: using it"
            );
        }
    }

    fn invocation(&self, operation: &Operation<'_>) -> ScriptInvocation<'_> {
        let RedisSettings { prefix, limits, lease, replicas, lossless, .. } = &self.settings;

        // This key never exists. While Redis Cluster moves the slot, the primary therefore refuses the script, instead of running
        // it with a part of the records.
        let mut script = self.code.key(prefix);

        script.arg(operation.name).arg(hex(operation.secret)).arg(self.now());
        script.arg(millis(limits.window)).arg(millis(*lease));
        script.arg(limits.entries_max).arg(limits.caller_entries_max(0));
        script.arg(limits.bytes_max).arg(limits.caller_bytes_max());
        script.arg(limits.stored_response_bytes_max());
        script.arg(u8::from(limits.when_full == WhenFull::BestEffort));

        script.arg(record_argument(operation.record));
        for argument in operation.arguments {
            script.arg(*argument);
        }
        script.arg(u8::from(*lossless)).arg(limits.caller_entries_max(usize::MAX)).arg(replicas);
        script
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
}

/// Returns 32 digits. This is several times faster than `format!`.
pub(super) fn hex(bits: u128) -> String {
    uuid::Uuid::from_u128(bits).simple().encode_lower(&mut [0; 32]).to_owned()
}

pub(super) fn record_argument(record: Option<RecordId>) -> String {
    record.map(|record| hex(record.to_bits())).unwrap_or_default()
}

/// Returns 0 for callers without an identity.
pub(super) fn caller_argument(caller: CallerId) -> String {
    caller.to_bits().map_or(0, |caller| caller.max(1)).to_string()
}

/// Returns the error for an operation whose record id was computed with an earlier secret.
pub(super) fn new_secret_error() -> StoreError {
    unavailable_error("the store in Redis was created again during the operation: retry it")
}

pub(super) fn unavailable_error(message: &'static str) -> StoreError {
    StoreError::unavailable(std::io::Error::other(message))
}
