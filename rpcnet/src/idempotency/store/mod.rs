//! Storage for the records of keyed calls: in memory, on disk, or shared by several servers.
//!
//! | store | records survive | shared by several servers | cost of a new request |
//! |---|---|---|---|
//! | memory, the default | nothing: they end with the process | no | a look-up in a table |
#![cfg_attr(
    feature = "redb",
    doc = "| [`RedbStore`] (feature `redb`) | a crash of the process at any time | no | two commits to disk, shared by concurrent requests |"
)]
#![cfg_attr(
    feature = "redis",
    doc = "| [`RedisStore`] (feature `redis`) | a crash of the servers, and of Redis as far as its persistence is configured | yes | two round trips |"
)]
//! | `PostgresStore` (crate `rpcnet-postgres`) | a crash of the servers and of PostgreSQL | yes | one more commit |
//!
//! With records in memory, a request id runs once while the process that ran it is alive and reachable. After that, a repeat from
//! another client can run again. A shared store prevents this.
//!
//! Pass a store to [`ServerBuilder::store`](crate::ServerBuilder::store). Callers get the same responses and errors with every
//! store. Repeats of a request that is running in the same server wait there, without a query to the store.

#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
mod deprecated;
#[cfg(feature = "redb")]
mod redb;
#[cfg(feature = "redis")]
mod redis;
#[cfg(test)]
#[cfg(all(feature = "redb", feature = "redis", feature = "tls", feature = "tower"))]
mod tests;
#[cfg(feature = "__store_url")]
pub(crate) mod url;

use std::{fmt, pin::Pin, sync::Arc, time::Duration};

use tokio::time::Instant;

pub use self::deprecated::*;
#[cfg(feature = "redb")]
pub use self::redb::RedbStore;
#[cfg(feature = "redis")]
pub use self::redis::{RedisSettings, RedisStore, WhenUnavailable};
use super::{
    KeyedCallStats,
    key::{Fingerprints, HashSecret},
};
pub use super::{
    claimed_record::ClaimedRecord,
    key::{CallerId, Fingerprint, RecordId},
    outcome::{RequestOutcome, StoredResponse},
    store_health::StoreHealth,
};

/// Long enough for a restart of a database, and short enough to return the response within the default deadline.
const FINISH_TIMEOUT_DEFAULT: Duration = Duration::from_secs(3);

/// The future that the methods of a [`RecordStore`] return.
pub type StoreFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send + 'a>>;

/// Stores the records of keyed calls.
///
/// An implementation must guarantee:
///
/// - [`claim`](Self::claim) looks up a request and records a new one in *one* atomic step: if two servers claim the
///   same request at the same time, only one gets [`ClaimResult::Run`].
/// - Before `claim` returns [`ClaimResult::Run`], the record is as durable as the store promises. The handler runs
///   next: if the record is lost, the request can run twice.
/// - A request that was started, and whose end was not recorded, is not started again unless
///   [`Claim::rerun_on_unknown`] is set.
/// - The record of an ended request is kept for its window. If the store has removed records earlier, it returns
///   [`ClaimResult::MaybeForgotten`] for a retry that is old enough to have had one of them.
///
/// If the future of a method is dropped, the operation may or may not have taken effect.
pub trait RecordStore: fmt::Debug + Send + Sync + 'static {
    /// Returns the secret key for the hashes that identify requests: 128 random bits.
    ///
    /// It must be the same for all servers that share the records, and stay the same as long as the records exist.
    /// Protect it like the records. The server reads it for each call.
    fn secret(&self) -> [u8; 16];

    /// Looks up a request, and records it as running if it is new.
    ///
    /// # Errors
    ///
    /// Returns an error if it is not known whether the request is new. The server then rejects the call with
    /// [`Reason::StoreUnavailable`](crate::Reason::StoreUnavailable), and nothing runs.
    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult>;

    /// Records how a request ended. `fence` is the number that [`claim`](Self::claim) returned for this execution.
    ///
    /// It must change nothing if the record is missing, has another fence or already has a response. If the server stops during
    /// this operation, it calls the method again with [`RequestOutcome::Unknown`].
    ///
    /// # Errors
    ///
    /// Returns an error if the outcome was not recorded. After [`StoreError::Unavailable`] and [`StoreError::QueueFull`], the server
    /// calls the method again until [`finish_timeout`](Self::finish_timeout) has passed. The caller then still gets its response,
    /// but a repeat gets `OutcomeUnknown`, or runs again if the method allows it.
    fn finish<'a>(&'a self, record: RecordId, fence: u64, outcome: &'a RequestOutcome)
    -> StoreFuture<'a, ()>;

    /// Returns for how long the server repeats a [`finish`](Self::finish) that has failed. The caller waits meanwhile. The default
    /// is 3 s. If the store has a [`renew_interval`](Self::renew_interval), the server then continues for a minute without the caller.
    fn finish_timeout(&self) -> Duration {
        FINISH_TIMEOUT_DEFAULT
    }

    /// Returns the outcome that the transaction of a handler has committed for this execution, or `None` if it has committed none
    /// and no longer can. The outcome is `Unknown` if the record lacks the response. The default returns `None`.
    ///
    /// The server calls it after a handler that has taken its [`ClaimedRecord`] without a [report](ClaimedRecord::report).
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::Fenced`] if another execution has taken over, and another error if the result is not known yet.
    fn committed_outcome(&self, record: RecordId, fence: u64) -> StoreFuture<'_, Option<RequestOutcome>> {
        let _ = (record, fence);
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Records the name of the cluster that uses the store, and returns the previous one. For `rpcnet-app`.
    #[doc(hidden)]
    fn replace_cluster_name<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Option<String>> {
        let _ = name;
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Returns the size and age of the records for [`Server::keyed_gauge`](crate::Server::keyed_gauge). The default is
    /// `None`.
    fn stats(&self) -> Option<KeyedCallStats> {
        None
    }

    /// Renews the claim of a running request. The server calls it every [`renew_interval`](Self::renew_interval). The
    /// default does nothing. A claim that has expired should become valid again, unless the request was started anew.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::Fenced`] if another execution has taken over, and another error if it could not be renewed.
    fn renew(&self, record: RecordId, fence: u64) -> StoreFuture<'_, ()> {
        let _ = (record, fence);
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns how often the claim of a running request is renewed. The default is `None`: never. A store needs it only
    /// if other processes can take over the requests of a process that has stopped.
    fn renew_interval(&self) -> Option<Duration> {
        None
    }

    /// Checks that the store can record new requests. The server calls it about once per second, also without keyed calls, and
    /// reports the result in its metrics. The default returns `Ok`: the health then follows the results of the other methods.
    ///
    /// # Errors
    ///
    /// Returns an error if a [`claim`](Self::claim) would fail, for example because the database is unreachable or read-only.
    fn check_health(&self) -> StoreFuture<'_, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns the kind of the store for metrics and logs, such as `"redis"`. The default is `"custom"`.
    fn kind(&self) -> &'static str {
        "custom"
    }

    /// Returns whether release 0.1 can have written to the store. The server then also looks for records in its form.
    #[doc(hidden)]
    fn may_have_legacy_records(&self) -> bool {
        true
    }
}

/// An `Arc` lets several servers in one process use the same store, if the store supports this.
impl<S: RecordStore + ?Sized> RecordStore for Arc<S> {
    fn secret(&self) -> [u8; 16] {
        (**self).secret()
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        (**self).claim(claim)
    }

    fn finish<'a>(
        &'a self,
        record: RecordId,
        fence: u64,
        outcome: &'a RequestOutcome,
    ) -> StoreFuture<'a, ()> {
        (**self).finish(record, fence, outcome)
    }

    fn finish_timeout(&self) -> Duration {
        (**self).finish_timeout()
    }

    fn committed_outcome(&self, record: RecordId, fence: u64) -> StoreFuture<'_, Option<RequestOutcome>> {
        (**self).committed_outcome(record, fence)
    }

    fn replace_cluster_name<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Option<String>> {
        (**self).replace_cluster_name(name)
    }

    fn stats(&self) -> Option<KeyedCallStats> {
        (**self).stats()
    }

    fn renew(&self, record: RecordId, fence: u64) -> StoreFuture<'_, ()> {
        (**self).renew(record, fence)
    }

    fn renew_interval(&self) -> Option<Duration> {
        (**self).renew_interval()
    }

    fn check_health(&self) -> StoreFuture<'_, ()> {
        (**self).check_health()
    }

    fn kind(&self) -> &'static str {
        (**self).kind()
    }

    fn may_have_legacy_records(&self) -> bool {
        (**self).may_have_legacy_records()
    }
}

/// A request that a server wants to run if it is new.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Claim {
    /// The id of the request's record.
    pub record: RecordId,
    /// The caller, for the limits per caller.
    pub caller: CallerId,
    /// The fingerprint of the encoded arguments. The request has the arguments of an existing record if this fingerprint or
    /// `value_fingerprint` equals that of the record.
    pub fingerprint: Fingerprint,
    /// The fingerprint of the decoded arguments. It is the same for equal values with other bytes, such as a map in another order.
    ///
    /// It often equals `fingerprint`, and then need not be stored: a record without it uses its `fingerprint`. If a store ignores it,
    /// a retry with other bytes is rejected.
    pub value_fingerprint: Fingerprint,
    /// Other ids that release `2b7d8f3` can have given to the record. If `record` does not exist but one of these does, return
    /// [`ClaimResult::FormerRecord`]. A store without records of that release can ignore them.
    pub former_records: Vec<RecordId>,
    /// The fingerprint of the same arguments in release `2b7d8f3`. It counts as equal to `fingerprint`, and is replaced by it if the
    /// request runs again. If a store ignores it, the caller gets `OutcomeUnknown` instead of a rerun.
    pub former_fingerprint: Option<Fingerprint>,
    /// The key of the hashes above. It differs from that of the store if the store was created anew in the meantime.
    pub(super) secret: HashSecret,
    /// For a retry: the time from the first attempt to `received_at`.
    pub(super) age_at_arrival: Option<Duration>,
    pub(super) received_at: Instant,
    /// For a retry: whether an earlier attempt may have reached another process.
    pub may_have_run_elsewhere: bool,
    /// Whether the request may run again if the outcome of an earlier run is not known.
    pub rerun_on_unknown: bool,
    /// Whether a record with an unknown outcome yields [`ClaimResult::OutcomeUnknown`] despite `rerun_on_unknown`. The server claims
    /// again without it once the holder has had time to renew. If a store ignores it, its own stalls can cause reruns.
    pub defers_takeover: bool,
}

impl Claim {
    pub(super) fn fingerprints(&self) -> Fingerprints {
        Fingerprints { message: self.fingerprint, value: self.value_fingerprint }
    }

    /// Returns the time from the first attempt until now, or `None` if the call is not a retry. Can be longer than the
    /// actual time, but not shorter.
    ///
    /// Call this after you have read the store's clock. An earlier result makes the first attempt look younger than a
    /// record that the store has removed, and the request runs twice.
    pub fn first_attempt_age(&self) -> Option<Duration> {
        self.age_at_arrival.map(|age| age.saturating_add(self.received_at.elapsed()))
    }
}

/// The response of a store to a [`Claim`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClaimResult {
    /// The request is recorded as running. The server runs it.
    Run {
        /// Identifies this execution in [`finish`](RecordStore::finish) and [`renew`](RecordStore::renew). A later
        /// execution of the same request gets a greater number.
        fence: u64,
        /// Whether the request may have run before.
        is_rerun: bool,
    },
    /// The request is running in another process. The server claims it again after `retry_after`.
    InFlight {
        /// The time to wait before the next claim.
        retry_after: Duration,
    },
    /// The request has ended with this response.
    Responded(StoredResponse),
    /// The request has ended, but its response is no longer stored.
    ResponseDiscarded,
    /// The request was started, and it is not known what it did.
    OutcomeUnknown,
    /// The request id was used with different arguments.
    ArgumentsMismatch,
    /// There is no record, but the retry is so old that its record may have been removed.
    MaybeForgotten,
    /// The request is new, but the limit of records is reached.
    Full {
        /// The time until there will be room.
        retry_after: Duration,
        /// Whether the share of the caller is full, instead of the whole store.
        caller_limit_reached: bool,
    },
    /// The request has no record, but one of [`Claim::former_records`] exists. The store has recorded nothing. The server finds
    /// out with further claims whether that record belongs to the request.
    FormerRecord {
        /// The id of the existing record.
        record: RecordId,
        /// Its response, if it has one.
        response: Option<StoredResponse>,
    },
}

/// An error of a [`RecordStore`].
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The store could not be opened. Fix its configuration or its file, and start again.
    #[error("cannot open the request store {what}: {cause}")]
    Open {
        /// The path or address of the store.
        what: String,
        /// The message of the underlying error.
        cause: String,
    },
    /// The store cannot be reached, is full or has failed. The operation may or may not have taken effect.
    #[error("the request store is unavailable: {0}")]
    Unavailable(Arc<dyn std::error::Error + Send + Sync>),
    /// The claim of this execution has expired. Repeats of the request have got `OutcomeUnknown`, or the request runs
    /// again.
    #[error("the claim of this execution has expired, and repeats treat its outcome as unknown")]
    Fenced,
    /// Too many operations are waiting for the store. Retry later.
    #[error("the queue of the request store is full: {0} operations are waiting; retry later")]
    QueueFull(usize),
    /// The store or a record was written by another version, in an unknown format.
    #[error(
        "the request store contains data in an unknown format: it was written by another version; upgrade RpcNet, or use another store"
    )]
    UnknownFormat,
    /// The context does not belong to a keyed call whose record is in this store.
    #[error(
        "the call of this context has no record in this store: it has no request id, or its server uses another store"
    )]
    ForeignContext,
    /// The response could not be encoded.
    #[error("cannot encode the response: {0}")]
    EncodingFailed(String),
}

/// Returns the cause of [`StoreError::Open`] for the data of a later release.
#[cfg(any(feature = "redb", feature = "redis"))]
fn unknown_version_cause(found: impl fmt::Display, supported: impl fmt::Display) -> String {
    format!(
        "it has format version {found}, but this release of RpcNet reads version {supported}: upgrade RpcNet, or use another store"
    )
}

impl StoreError {
    /// Creates an [`Unavailable`](Self::Unavailable) error from the error of the underlying storage.
    pub fn unavailable(cause: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Unavailable(Arc::new(cause))
    }
}
