//! The facts that one run of a durable request has besides its journal.

use std::{collections::BTreeSet, sync::Arc};

use parking_lot::Mutex;

use crate::{
    base::MethodId,
    idempotency::interface::{DurableRequest, RunHistory},
};

/// One run of a durable request.
#[derive(Debug)]
pub(crate) struct DurableRun {
    pub(crate) request: Arc<DurableRequest>,
    /// `Some` if the request is open, and a runner has started this run.
    pub(crate) history: Option<RunHistory>,
    pub(crate) warned_calls: WarnedCalls,
}

/// The keyed methods without `rerun` that the durable methods of a server have called.
#[derive(Debug, Clone, Default)]
pub(crate) struct WarnedCalls(Arc<Mutex<BTreeSet<MethodId>>>);

impl WarnedCalls {
    /// Returns true for the first call of a method.
    pub(super) fn add(&self, method: MethodId) -> bool {
        self.0.lock().insert(method)
    }
}
