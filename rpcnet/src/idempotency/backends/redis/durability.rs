//! Reports the ways in which Redis can lose records: its configuration at the start, and the losses that the script detects.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use redis::{InfoDict, Value, aio::MultiplexedConnection};

use super::{
    reply::{reply_number, reply_text},
    settings::RedisSettings,
};
use crate::base::MissingSetting;

/// Returns an error if Redis can evict keys without a TTL. If a crash or a failover can lose records, returns the line that accepts this,
/// or with `lossless` an error.
pub(super) async fn check_configuration(
    primary: &mut MultiplexedConnection,
    settings: &RedisSettings,
) -> Result<Option<MissingSetting>, String> {
    let info: InfoDict = redis::cmd("INFO").query_async(primary).await.map_err(|error| error.to_string())?;

    let policy = info.get::<String>("maxmemory_policy").unwrap_or_else(|| "unknown".to_owned());
    let keeps_records = policy == "noeviction" || policy.starts_with("volatile-");
    if info.get("maxmemory") != Some(0_u64) && !keeps_records {
        return Err(format!(
            "it can evict records: `maxmemory-policy` is {policy}, and must be noeviction or start with `volatile-`"
        ));
    }

    let mut risks = Vec::new();
    if info.get("aof_enabled") != Some(1)
        || has_other_value(primary, "appendfsync", "always").await
        || has_other_value(primary, "no-appendfsync-on-rewrite", "no").await
    {
        risks.push(
            "a crash can lose writes: set `appendonly yes`, `appendfsync always` and `no-appendfsync-on-rewrite no` in Redis",
        );
    }
    if settings.replicas < online_replicas(&info) {
        risks.push("a failover can lose writes: set `replicas` in the URL to the number of replicas (keyed calls and starts then fail while one is missing)");
    }

    if risks.is_empty() || settings.may_lose_writes {
        return Ok(None);
    }

    let risks = risks.join("; ");
    if settings.lossless {
        return Err(format!("`lossless=true` is set, but {risks}, or remove `lossless`"));
    }

    let reason = format!("A repeat runs again after Redis has lost its record, and {risks}.");
    Ok(Some(MissingSetting::new(
        "a database that loses no write, or may_lose_writes=true in the URL of the store",
        reason,
    )))
}

/// Returns false if the setting cannot be read: most hosted services and ACLs deny `CONFIG`.
async fn has_other_value(primary: &mut MultiplexedConnection, name: &str, expected: &str) -> bool {
    let reply = redis::cmd("CONFIG").arg("GET").arg(name).query_async(primary).await;
    reply.is_ok_and(|settings: std::collections::HashMap<String, String>| {
        settings.values().any(|value| value != expected)
    })
}

/// A backup with `redis-cli --rdb` counts as a connected replica too, but is in another state.
fn online_replicas(info: &InfoDict) -> usize {
    let replicas = (0..).map_while(|number| info.get::<String>(&format!("slave{number}")));
    replicas.filter(|replica| replica.contains("state=online")).count()
}

/// Logs each loss of data once.
#[derive(Debug, Default)]
pub(super) struct LossLog {
    /// The time of the last loss that was logged, by the clock of Redis.
    lost_at: AtomicU64,
    can_evict: AtomicBool,
}

impl LossLog {
    /// Logs a policy that was changed after the start, before it causes a loss.
    pub(super) fn report_policy(&self, can_evict: bool) {
        if !self.can_evict.swap(can_evict, Ordering::Relaxed) && can_evict {
            tracing::warn!(
                "Redis can now evict records of keyed calls, and new workers do not start: set `maxmemory-policy` to noeviction or \
                 volatile-lru"
            );
        }
    }

    /// Logs the loss whose time and cause are at `index` in a reply, if there is one.
    pub(super) fn report(&self, reply: &[Value], index: usize) {
        let Ok(lost_at) = reply_number(reply, index) else { return };
        if self.lost_at.swap(lost_at, Ordering::Relaxed) == lost_at {
            return;
        }

        let cause = match reply_text(reply, index + 1) {
            Some("eviction") => {
                "Redis has evicted keys: set `maxmemory-policy` to noeviction or volatile-lru"
            }
            Some("empty") => {
                "Redis has lost the store: it was flushed, has restarted without its data, or has evicted keys"
            }
            _ => {
                "Redis has restarted or failed over; if that loses no write, set `lossless=true` in the URL of the store"
            }
        };
        tracing::warn!(
            cause,
            "records of keyed calls may be lost: rejecting retries of earlier calls that have no record"
        );
    }
}
