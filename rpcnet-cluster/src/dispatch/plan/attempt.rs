//! One attempt of a call, and the times at which another one starts beside it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use rpcnet::{
    PriorAttempt,
    workspace::{AttemptTerms, WaitLimit},
};

use super::route::Route;
use crate::{dispatch::retry::Parallel, endpoint::Endpoint};

/// One transmission of the call.
pub(crate) struct Attempt {
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) started_at: Instant,
    /// `None` unless the attempt has started beside another one.
    pub(crate) parallel: Option<Parallel>,
    /// For a keyed call: the earlier attempts of any call with this request id.
    pub(crate) prior: Option<PriorAttempt>,
    pub(crate) terms: AttemptTerms,
}

impl Attempt {
    pub(crate) fn is_hedge(&self) -> bool {
        self.parallel == Some(Parallel::Hedge)
    }

    /// Returns when an attempt without a response gets a hedge, or `None` if the call is not hedged.
    pub(crate) fn hedge_time(&self, route: &Route<'_>) -> Option<Instant> {
        let hedge = route.call.hedge_policy().filter(|_| route.schedule.allows_parallel(Parallel::Hedge))?;
        let now = self.started_at;
        let delay = route.call.with_record(now, |record| record.hedging.delay(now, hedge))?;
        self.started_at.checked_add(delay)
    }

    /// Returns when an attempt without a response is next checked, or `None` if it can get no backup.
    pub(crate) fn check_time(&self, now: Instant, route: &Route<'_>) -> Option<Instant> {
        let next = || route.schedule.next_check(now, self.started_at);
        route.call.permits_backups().then(next)?
    }

    /// Returns the attempt that starts if the cluster reports the worker of this one as failed.
    ///
    /// This one continues, because its worker can be only paused. Without `rerun`, no other worker could have a better result.
    #[inline]
    pub(crate) fn takeover(&self, route: &Route<'_>) -> Option<Parallel> {
        let records = route.call.request.permits_rerun().then(|| self.endpoint.last_records())??;
        records.is_shared.then_some(Parallel::Takeover { records: records.id })
    }

    /// Returns whether a running attempt needs a backup. `is_silent` is true if its worker does not reply to pings.
    pub(crate) fn is_stuck(&self, now: Instant, route: &Route<'_>, is_silent: bool) -> bool {
        let usual = || self.endpoint.health().usual_times(route.call.health_key());
        let wait_max = self.terms.wait.map_or(Duration::ZERO, WaitLimit::max);
        route.call.permits_backups()
            && route.schedule.is_stuck(now, now - self.started_at, wait_max, is_silent, usual())
    }
}
