//! Runs the application's reconciliation after a network partition.

use std::sync::Arc;

use rpcnet::transport::BoxFuture;
use tokio::task::JoinSet;

use crate::base::NodeId;

/// The application's reconciliation hook. It is called with the nodes that are back after a network partition.
pub(super) type ReconcileFn = Arc<dyn Fn(Vec<NodeId>) -> BoxFuture<'static, ()> + Send + Sync>;

/// Starts reconciliations and numbers them.
pub(super) struct Reconciler {
    hook: Option<ReconcileFn>,
    started: u64,
}

impl Reconciler {
    pub(super) fn new(hook: Option<ReconcileFn>) -> Self {
        Self { hook, started: 0 }
    }

    /// Calls the hook, if there is one. The future returns the number of the reconciliation, even if it panics. Dropping the
    /// future cancels the reconciliation.
    pub(super) fn start(&mut self, rejoined: &[NodeId]) -> Option<impl Future<Output = u64> + use<>> {
        let hook = self.hook.as_ref()?;
        tracing::debug!(rejoined = rejoined.len(), "reconciliation started");

        let reconciliation = hook(rejoined.to_vec());
        self.started += 1;
        let number = self.started;

        Some(async move {
            // A task contains the panic, and the set cancels the task when it is dropped.
            let mut task = JoinSet::new();
            task.spawn(reconciliation);
            let _ = task.join_next().await;
            number
        })
    }

    /// Returns whether no reconciliation has started after this one. An earlier one has not seen the data of the latest
    /// partition.
    pub(super) fn is_latest(&self, number: u64) -> bool {
        number == self.started
    }
}
