//! The trait of all stores.

use std::{fmt, sync::Arc, time::Duration};

use super::{
    claim::{Claim, ClaimResult, IfMissing, RecordState},
    durable_store::DurableStore,
    ownership::Ownership,
};
use crate::{
    base::MissingSetting,
    idempotency::values::{KeyedCallStats, RecordId, RequestOutcome, StoreFuture},
};

/// Long enough for a restart of a database, and short enough to return the response within the default deadline.
pub(crate) const FINISH_TIMEOUT_DEFAULT: Duration = Duration::from_secs(3);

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
    /// Returns an error if the outcome was not recorded. After [`StoreError::Unavailable`](crate::store::StoreError::Unavailable) and [`StoreError::QueueFull`](crate::store::StoreError::QueueFull), the server
    /// calls the method again until [`finish_timeout`](Self::finish_timeout) has passed. The caller then still gets its response,
    /// but a repeat gets `OutcomeUnknown`, or runs again if the method allows it.
    fn finish<'a>(&'a self, record: RecordId, fence: u64, outcome: &'a RequestOutcome)
    -> StoreFuture<'a, ()>;

    /// Returns the state of [`Claim::record`] without changing it. Compares the fingerprints as [`claim`](Self::claim) does, and
    /// ignores the other fields. The server reads before a call waits in its queue, and after a layer has rejected one.
    ///
    /// The default claims the request as a retry that is older than all records, and releases a claim that the store grants. If your
    /// store writes a record for such a claim, implement this method: a crash in between makes the outcome of the request unknown.
    ///
    /// # Errors
    ///
    /// Returns an error if the state is not known.
    fn read<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, RecordState> {
        Box::pin(async move {
            let probe = Claim {
                former_records: Vec::new(),
                former_fingerprint: None,
                if_missing: IfMissing::Refuse,
                may_have_run_elsewhere: true,
                rerun_on_unknown: false,
                ..*claim
            };

            let result = self.claim(&probe).await?;
            if let ClaimResult::Run { fence, .. } = result {
                self.finish(claim.record, fence, &RequestOutcome::NotExecuted).await?;
            }
            Ok(RecordState::before_claim(result))
        })
    }

    /// Returns the open requests of durable methods. With the default, `None`, a server with such a method does not start.
    #[doc(hidden)]
    fn durable_requests(&self) -> Option<&dyn DurableStore> {
        None
    }

    /// Returns for how long the server repeats a [`finish`](Self::finish) that has failed. The caller waits meanwhile. The default
    /// is 3 s. If the store has a [`renew_interval`](Self::renew_interval), the server then continues for a minute without the caller.
    fn finish_timeout(&self) -> Duration {
        FINISH_TIMEOUT_DEFAULT
    }

    /// Returns the outcome that the transaction of a handler has committed for this execution, or `None` if it has committed none
    /// and no longer can. The outcome is `Unknown` if the record lacks the response. The default returns `None`.
    ///
    /// The server calls it after a handler that has taken its [`ClaimedRecord`](super::ClaimedRecord) without a
    /// [report](super::ClaimedRecord::report).
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::Fenced`](crate::store::StoreError::Fenced) if another execution has taken over, and another error if the result is not known yet.
    fn committed_outcome(&self, record: RecordId, fence: u64) -> StoreFuture<'_, Option<RequestOutcome>> {
        let _ = (record, fence);
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Returns the settings that the store lacks to keep the records of a deployed server.
    #[doc(hidden)]
    fn missing_settings(&self) -> Vec<MissingSetting> {
        Vec::new()
    }

    /// Returns the owner of a store that several clusters can reach.
    #[doc(hidden)]
    fn ownership(&self) -> Option<&dyn Ownership> {
        None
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
    /// Returns [`StoreError::Fenced`](crate::store::StoreError::Fenced) if another execution has taken over, and another error if it could not be renewed.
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
    fn may_have_former_records(&self) -> bool {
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

    fn read<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, RecordState> {
        (**self).read(claim)
    }

    fn durable_requests(&self) -> Option<&dyn DurableStore> {
        (**self).durable_requests()
    }

    fn finish_timeout(&self) -> Duration {
        (**self).finish_timeout()
    }

    fn committed_outcome(&self, record: RecordId, fence: u64) -> StoreFuture<'_, Option<RequestOutcome>> {
        (**self).committed_outcome(record, fence)
    }

    fn missing_settings(&self) -> Vec<MissingSetting> {
        (**self).missing_settings()
    }

    fn ownership(&self) -> Option<&dyn Ownership> {
        (**self).ownership()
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

    fn may_have_former_records(&self) -> bool {
        (**self).may_have_former_records()
    }
}
