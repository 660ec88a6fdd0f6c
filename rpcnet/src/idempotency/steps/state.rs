//! The state of the steps of a running request.

use std::{collections::BTreeSet, sync::Arc};

use parking_lot::Mutex;
use uuid::Uuid;

use super::{durable_run::DurableRun, local::LocalJournals, run::Run, storage::Writes};
use crate::{
    base::MethodId,
    call::MethodName,
    descriptor::MethodLayout,
    idempotency::{request::RunningRequest, values::RequestKey},
    transport::Identity,
};

/// A running request of a method that can have steps.
#[derive(Debug)]
pub(crate) struct RequestWithSteps {
    pub(crate) request: RunningRequest,
    pub(crate) steps: Box<Steps>,
}

/// The steps of one run of a handler.
#[derive(Debug)]
pub(crate) struct Steps {
    pub(super) caller: Option<Identity>,
    method: MethodId,
    pub(super) method_name: MethodName,
    pub(super) layout: Option<&'static MethodLayout>,
    pub(super) request_id: Uuid,
    pub(super) local: Arc<LocalJournals>,
    pub(crate) durable: Option<DurableRun>,
    pub(super) run: Mutex<Run>,
    pub(super) writes: tokio::sync::Mutex<Writes>,
}

impl Steps {
    /// The target of the events. Applications name it in their filters, so it must not change.
    pub(crate) const LOG_TARGET: &str = "rpcnet::steps";

    pub(crate) fn new(
        key: RequestKey<'_>,
        method_name: &MethodName,
        layout: Option<&'static MethodLayout>,
        local: &Arc<LocalJournals>,
        durable: Option<DurableRun>,
    ) -> Box<Self> {
        let is_open = durable.as_ref().is_some_and(|run| run.history.is_some());

        Box::new(Self {
            caller: key.caller.cloned(),
            method: key.method,
            method_name: method_name.clone(),
            layout,
            request_id: key.request_id,
            local: Arc::clone(local),
            durable,
            run: Mutex::default(),
            writes: tokio::sync::Mutex::new(Writes::new(is_open)),
        })
    }

    pub(super) fn key(&self) -> RequestKey<'_> {
        RequestKey { caller: self.caller.as_ref(), method: self.method, request_id: self.request_id }
    }

    /// Returns the steps that the run has left out, and whose names the journal lacks.
    pub(super) fn skipped_ids(&self, run: &Run) -> BTreeSet<Uuid> {
        if run.logged_only.is_empty() {
            return BTreeSet::new();
        }
        &run.logged_only - &run.reached_steps().map(|name| self.key().step_id(name)).collect()
    }
}
