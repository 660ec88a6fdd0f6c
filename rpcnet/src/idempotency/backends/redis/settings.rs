//! The settings of a `RedisStore`.

use std::{path::PathBuf, time::Duration};

use crate::base::log_limit::error_due;
use crate::idempotency::{
    backends::url::{StoreUrl, namespace_name},
    interface::{Claim, ClaimResult, FINISH_TIMEOUT_DEFAULT},
    values::{CacheLimits, StoreError},
};

/// The settings of a [`RedisStore`](super::RedisStore). All servers that share records need the same prefix, and should have
/// the same limits.
///
/// | setting | default | reason |
/// |---|---|---|
/// | [`prefix`](Self::prefix) | `{rpcnet}` | separates the records from other keys in the same database |
/// | [`limits`](Self::limits) | [`CacheLimits::default`] | for all servers together; each record takes [memory in Redis](super::RedisStore#cost) |
/// | [`lease`](Self::lease) | 3 s | after a crash, repeats wait up to this long, which must leave time within the default deadline of 10 s |
/// | [`timeout`](Self::timeout) | 1 s | a call should not wait long for a Redis that does not respond |
/// | [`finish_timeout`](Self::finish_timeout) | 3 s | enough for a restart of Redis, and the response still arrives within the default deadline |
/// | [`replicas`](Self::replicas) | 0 | a single Redis has none |
/// | [`lossless`](Self::lossless) | `false` | the store cannot tell a clean restart from a start with an older file |
/// | [`may_lose_writes`](Self::may_lose_writes) | `false` | a repeat runs again if its record is lost |
/// | [`owner`](Self::owner) | none | two clusters must not share records by accident |
/// | [`when_unavailable`](Self::when_unavailable) | [`Reject`](WhenUnavailable::Reject) | a request that may have run before must not run again |
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct RedisSettings {
    /// The prefix of all keys. Use one prefix per group of servers that share records. In Redis Cluster, it must contain a
    /// hash tag, such as `{payments}`.
    ///
    /// In a URL, `namespace=shop` sets it to `{rpcnet_shop}`, and `key_prefix` to any text.
    pub prefix: String,
    /// The limits of the records, for all servers together. A record has the `window` of the server that runs its request. A deployed
    /// server must state it, as with [`CacheLimits::with_window`].
    pub limits: CacheLimits,
    /// The time for which a claim is valid without being renewed. It is renewed three times in this period while the
    /// handler runs. At least 1 s.
    pub lease: Duration,
    /// The timeout for connecting to Redis, and for each response. After a timeout, the command is repeated once on a
    /// new connection. Zero turns it off.
    pub timeout: Duration,
    /// The behavior for keyed calls while Redis is unavailable.
    pub when_unavailable: WhenUnavailable,
    /// The time for which the server tries to record a response while Redis is unavailable. The caller then gets the response,
    /// and the server tries for another minute. Without a record, repeats get `OutcomeUnknown` or run again.
    pub finish_timeout: Duration,
    /// The number of replicas that must confirm each operation. If it covers all replicas, including those that cannot be
    /// promoted, a failover loses no record. Redis counts as unavailable while fewer are online.
    pub replicas: usize,
    /// Declares that a restart or a failover of Redis loses no write, so that marked retries continue after it.
    /// Flushes and evictions still count as losses.
    ///
    /// **After a start from a backup, or a failover to a replica that lags, call [`mark_restored`](super::RedisStore::mark_restored)
    /// before a server uses the store.** A request can otherwise run twice. The connection fails if Redis shows settings that can lose
    /// writes.
    pub lossless: bool,
    /// Lets a deployed server start although Redis shows settings with which a crash or a failover loses writes. **A repeat then runs
    /// again if its record was lost.** It contradicts [`lossless`](Self::lossless).
    pub may_lose_writes: bool,
    /// The cluster that owns the records, if this server means to use them under another name. By default, a deployed server starts
    /// only if its own cluster is the first one that has opened the prefix, and one in development only if the prefix has no owner.
    pub owner: Option<String>,
    /// For TLS: a PEM file with the certificates that Redis is verified against. The default is those of the system.
    pub tls_roots: Option<PathBuf>,
    /// For TLS: the PEM files with the certificate chain and the private key of this client, if Redis requires a certificate.
    pub tls_certificate_and_key: Option<(PathBuf, PathBuf)>,
}

impl RedisSettings {
    /// The minimum of [`lease`](Self::lease).
    pub(super) const LEASE_MIN: Duration = Duration::from_secs(1);

    /// Takes the settings that the URL has.
    pub(super) fn apply_url(&mut self, url: &mut StoreUrl<'_>) -> Result<(), String> {
        // Not `prefix`: the records of a URL that has it are stored under the default prefix.
        match (url.take("namespace"), url.take("key_prefix")) {
            (Some(namespace), None) => self.prefix = format!("{{{}}}", namespace_name(&namespace)?),
            (None, Some(prefix)) => self.prefix = prefix,
            (None, None) => {}
            (Some(_), Some(_)) => {
                return Err("the URL has `namespace` and `key_prefix`: remove one".to_owned());
            }
        }

        url.set_limits(&mut self.limits)?;
        url.set_duration("lease", &mut self.lease)?;
        url.set_duration("timeout", &mut self.timeout)?;
        url.set_duration("finish_timeout", &mut self.finish_timeout)?;
        url.set_number("replicas", &mut self.replicas)?;
        url.set_flag("lossless", &mut self.lossless)?;
        url.set_flag("may_lose_writes", &mut self.may_lose_writes)?;
        if self.lossless && self.may_lose_writes {
            return Err("`lossless=true` contradicts `may_lose_writes=true`: remove one".to_owned());
        }

        if let Some(owner) = url.take_owner()? {
            self.owner = Some(owner);
        }

        let choices =
            [("reject", WhenUnavailable::Reject), ("run_unrecorded", WhenUnavailable::RunUnrecorded)];
        url.set_choice("when_unavailable", &mut self.when_unavailable, choices)?;

        if let Some(roots) = url.take("tls_roots") {
            self.tls_roots = Some(roots.into());
        }
        match (url.take("tls_certificate"), url.take("tls_key")) {
            (Some(certificate), Some(key)) => {
                self.tls_certificate_and_key = Some((certificate.into(), key.into()));
            }
            (None, None) => {}
            _ => {
                return Err(
                    "the URL has only one of `tls_certificate` and `tls_key`: add the other".to_owned()
                );
            }
        }
        Ok(())
    }
}

impl Default for RedisSettings {
    fn default() -> Self {
        Self {
            prefix: "{rpcnet}".to_owned(),
            limits: CacheLimits::default(),
            lease: Duration::from_secs(3),
            timeout: Duration::from_secs(1),
            when_unavailable: WhenUnavailable::default(),
            finish_timeout: FINISH_TIMEOUT_DEFAULT,
            replicas: 0,
            lossless: false,
            may_lose_writes: false,
            owner: None,
            tls_roots: None,
            tls_certificate_and_key: None,
        }
    }
}

/// The behavior for keyed calls while their records are unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum WhenUnavailable {
    /// Rejects them with [`Reason::StoreUnavailable`](crate::Reason::StoreUnavailable). Nothing runs.
    #[default]
    Reject,
    /// Runs new requests without a record. **A repeat can then run the request again**, unless it is marked as a retry:
    /// retries are rejected with [`Reason::DedupWindowExceeded`](crate::Reason::DedupWindowExceeded), or run again if
    /// the method has `on_unknown = "rerun"`. This applies to all retries without a record, also while Redis is available.
    RunUnrecorded,
}

impl WhenUnavailable {
    /// The fence of executions without a record.
    pub(super) const UNRECORDED_FENCE: u64 = 0;

    /// Returns the result of a claim that failed with `error`.
    pub(super) fn fallback_claim(self, claim: &Claim, error: StoreError) -> Result<ClaimResult, StoreError> {
        match self {
            Self::Reject => Err(error),
            Self::RunUnrecorded if claim.first_attempt_age().is_some() && !claim.rerun_on_unknown => {
                Ok(ClaimResult::MaybeForgotten)
            }
            Self::RunUnrecorded => {
                if let Some(due) = error_due("unrecorded run", "", &error) {
                    tracing::warn!(%error, suppressed = due.suppressed, "running a keyed call without a record: a repeat can run it again");
                }
                Ok(ClaimResult::Run {
                    fence: Self::UNRECORDED_FENCE,
                    is_rerun: claim.first_attempt_age().is_some(),
                })
            }
        }
    }
}

/// Rounds up to milliseconds. The limit of 4,000 years keeps the numbers exact in Lua, which uses floating point.
pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX).min(1 << 47)
}
