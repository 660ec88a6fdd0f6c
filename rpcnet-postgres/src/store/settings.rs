//! The settings of a `PostgresStore`.

use std::time::Duration;

use rpcnet::workspace::StoreUrl;

/// The settings of a [`PostgresStore`](crate::PostgresStore). Servers that share the records can use different ones,
/// except for the namespace. A parameter of the URL overrides the setting of the same name.
///
/// ```
/// let mut settings = rpcnet_postgres::PostgresSettings::default();
/// settings.window = std::time::Duration::from_secs(7 * 24 * 60 * 60); // callers retry for up to a week
/// ```
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct PostgresSettings {
    /// Separates the records from those of other applications in the database. With `shop`, the tables are in the schema `rpcnet_shop`.
    /// It has 1 to 48 of the characters a-z, 0-9 and _. By default, the tables are in the schema `rpcnet`.
    pub namespace: Option<&'static str>,
    /// The cluster that owns the records, if this server means to use them under another name. By default, a deployed server starts
    /// only if its own cluster is the first one that has opened the namespace, and one in development only if that has no owner.
    pub owner: Option<&'static str>,
    /// The time for which a record is kept after its request has ended. The default is 24 h, and the maximum is 100 years.
    pub window: Duration,
    /// The maximum size of a recorded response. A larger one is sent to the caller, but a repeat gets `AlreadyCompleted`. The default
    /// is 1 MiB. It does not apply to durable methods.
    pub response_bytes_max: usize,
    /// The time for which a claim is valid without a renewal, between 1 s and 1 h. After a crash of a server, repeats wait up to this
    /// long. The default is 3 s, so that a call fails over within the default deadline.
    pub lease: Duration,
    /// The timeout of each operation, including the wait for a connection, up to 1 h. The default is 2 s.
    pub timeout: Duration,
    /// The maximum number of connections for claims, at least 1. The store opens one more to renew leases. The default is 8.
    ///
    /// It also limits the separate [`pool`](crate::PostgresStore::pool) for your own queries.
    pub connections: u32,
    /// Whether the claims of methods with `on_unknown = "rerun"` wait for the disk. The claims of other methods always do. The default is
    /// `true`.
    ///
    /// `false` saves one of the two flushes of a call. **Use it only if these methods have no effects outside the transaction of
    /// [`commit`](crate::PostgresStore::commit)**: after a crash of PostgreSQL, a request can run again although
    /// [`is_rerun`](rpcnet::Context::is_rerun) returns false. It still commits only once.
    pub flush_claims: bool,
    /// Declares that a failover of PostgreSQL loses no write, as with a synchronous standby. Marked retries of earlier calls
    /// then continue after it. The default is `false`.
    ///
    /// **After a recovery to a point in time, or a failover to a standby that lags, call
    /// [`mark_restored`](crate::PostgresStore::mark_restored) before a server uses the store.** A request can otherwise run twice. The
    /// connection fails if the settings of PostgreSQL prove that it can lose writes.
    pub lossless: bool,
    /// Lets a deployed server start although `fsync` or `synchronous_commit` is off. **After a crash of PostgreSQL, a repeat then runs
    /// again if its record was lost.** It contradicts [`lossless`](Self::lossless). The default is `false`.
    pub may_lose_writes: bool,
}

impl Default for PostgresSettings {
    fn default() -> Self {
        Self {
            namespace: None,
            owner: None,
            window: Duration::from_secs(24 * 60 * 60),
            response_bytes_max: 1 << 20,
            lease: Duration::from_secs(3),
            timeout: Duration::from_secs(2),
            connections: 8,
            flush_claims: true,
            lossless: false,
            may_lose_writes: false,
        }
    }
}

impl PostgresSettings {
    /// Takes the settings that the URL has, except for the namespace and the owner.
    pub(crate) fn apply_url(&mut self, url: &mut StoreUrl<'_>) -> Result<(), String> {
        url.set_duration("window", &mut self.window)?;
        url.set_number("response_bytes_max", &mut self.response_bytes_max)?;
        url.set_duration("lease", &mut self.lease)?;
        url.set_duration("timeout", &mut self.timeout)?;
        url.set_number("connections", &mut self.connections)?;
        url.set_flag("flush_claims", &mut self.flush_claims)?;
        url.set_flag("lossless", &mut self.lossless)?;
        url.set_flag("may_lose_writes", &mut self.may_lose_writes)
    }

    /// Returns an error if a value cannot work, or would overflow a type of PostgreSQL.
    pub(super) fn validate(&self) -> Result<(), String> {
        if self.lossless && self.may_lose_writes {
            return Err("`lossless=true` contradicts `may_lose_writes=true`: remove one".to_owned());
        }

        let hour = Duration::from_secs(60 * 60);
        let ranges = [
            ("window", self.window, Duration::from_millis(1), hour * 24 * 36_525),
            ("lease", self.lease, Duration::from_secs(1), hour),
            ("timeout", self.timeout, Duration::from_millis(1), hour),
        ];

        for (name, value, min, max) in ranges {
            if !(min..=max).contains(&value) {
                return Err(format!(
                    "the setting `{name}` is {value:?}: use a value from {min:?} to {max:?}"
                ));
            }
        }
        // 262 143 is the largest `max_connections` of PostgreSQL.
        if !(1..=262_143).contains(&self.connections) {
            return Err(format!(
                "the setting `connections` is {}: use a value from 1 to 262143",
                self.connections
            ));
        }
        Ok(())
    }
}
