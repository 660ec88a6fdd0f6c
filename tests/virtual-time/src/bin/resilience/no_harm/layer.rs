//! The layer of a worker. It counts and limits calls, and rejects them during the faults of the plan.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use rpcnet::{Code, Identity, Reason, ServerBuilder, Status, layer::AuthorizeLayer, prelude::*};
use rpcnet_cluster::reason::QUORUM_LOST;

use super::{
    plan::{Authentication, Cause, Outage},
    run::Run,
};

pub(super) struct Guard {
    run: Arc<Run>,
    worker: usize,
    calls: Mutex<Window>,
    /// Streams have their own quota. A drain resumes them on other workers, and the peak rate of the plan lacks these calls.
    streams: Mutex<Window>,
}

/// The current second, and the number of calls in it.
type Window = (u64, usize);

impl Guard {
    pub(super) fn new(run: Arc<Run>, worker: usize) -> Self {
        Self { run, worker, calls: Mutex::default(), streams: Mutex::default() }
    }

    pub(super) fn add_to(self, server: ServerBuilder) -> ServerBuilder {
        match self.run.plan.system.as_ref().map(|system| system.rate_max) {
            Some(None) => server,
            Some(Some(rate_max)) => {
                server.layer_once(AuthorizeLayer::new(move |request| self.limit(request.method(), rate_max)))
            }
            None => server.layer(AuthorizeLayer::new(move |request| {
                self.check_token(request.context())?;
                self.check_payment(request.method(), Cause::Denies(self.worker), Reason::PermissionDenied)?;

                let authentication = self.run.plan.authentication;
                if authentication == Authentication::BeforeShedding {
                    request.set_identity(Identity::new("shop"));
                }
                self.check_payment(request.method(), Cause::Sheds(self.worker), Reason::Overloaded)?;
                if authentication == Authentication::AfterShedding {
                    request.set_identity(Identity::new("shop"));
                }
                self.admit(request.method())
            })),
        }
    }

    fn limit(&self, method: &str, rate_max: usize) -> Result<(), Status> {
        let window = match method.split('/').next() {
            Some("Payments" | "Jobs") => &self.calls,
            Some("Feed") => &self.streams,
            _ => return Ok(()),
        };
        self.run.history.lock().metered += 1;

        let second = self.run.epoch.elapsed().as_secs();
        let mut window = window.lock();
        let count = if window.0 == second { window.1 + 1 } else { 1 };
        *window = (second, count);

        if count > rate_max {
            let status = Status::new(Reason::QuotaExceeded, Executed::No, "too many calls per second");
            return Err(status.with_retry_after(Duration::from_secs(1)));
        }
        Ok(())
    }

    /// Rejects a payment during the fault with this cause.
    fn check_payment(&self, method: &str, cause: Cause, reason: Reason) -> Result<(), Status> {
        let now = self.run.epoch.elapsed();
        if method == "Payments/pay" && self.run.plan.period(cause).is_some_and(|during| during.contains(&now))
        {
            return Err(Status::new(reason, Executed::No, "a layer rejects payments"));
        }
        Ok(())
    }

    fn check_token(&self, context: &Context) -> Result<(), Status> {
        let now = self.run.epoch.elapsed();
        let is_unknown =
            self.run.plan.period(Cause::UnknownToken).is_some_and(|during| during.contains(&now));

        if is_unknown && context.metadata().get("authorization").is_some() {
            return Err(Status::new(Reason::Unauthenticated, Executed::No, "unknown token"));
        }
        Ok(())
    }

    /// Rejects the calls that the outage affects, with the status that a server has for its cause.
    fn admit(&self, method: &str) -> Result<(), Status> {
        let now = self.run.epoch.elapsed();
        let outage = self.run.plan.outage().filter(|(_, during)| during.contains(&now));
        let overloaded = || Status::new(Reason::Overloaded, Executed::No, "the queue is full");

        let status = match (outage.map(|(outage, _)| outage), method) {
            (Some(Outage::Overload), "Orders/update") => overloaded(),
            (Some(Outage::PoolOverload), "Orders/update") if self.worker == 0 => overloaded(),
            (Some(Outage::Quorum), "Orders/update") => {
                Status::with_code(Code::FailedPrecondition, QUORUM_LOST, Executed::No, "the quorum is lost")
            }
            (Some(Outage::Store), "Orders/create") => {
                Status::new(Reason::StoreUnavailable, Executed::No, "the store is down")
                    .with_retry_after(Duration::from_secs(1))
            }
            _ => return Ok(()),
        };
        self.run.history.lock().rejections += 1;
        Err(status)
    }
}
