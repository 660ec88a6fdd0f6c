//! The error of a registry that cannot select a worker.

use rpcnet::workspace::text::Printable;

use crate::base::{Selector, SelectorError};

/// The error of [`WorkerRegistry::select_worker`](super::WorkerRegistry::select_worker).
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::{ClusterMembership, LoadBalancing, SelectError, WorkerRegistry};
///
/// let cluster = ClusterMembership::builder().join().await?;
/// let registry = WorkerRegistry::new(&cluster, LoadBalancing::PeakEwma);
/// let result = registry.select_worker(Some("role=worker"));
/// assert!(matches!(result, Err(SelectError::NoWorkers { workers: 0, .. })));
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SelectError {
    /// The selector is invalid.
    #[error(transparent)]
    InvalidSelector(#[from] SelectorError),
    /// No worker matches at the moment. The message lists the tags of the workers.
    #[error("no worker matches{}; workers in the registry: {workers}{}", quoted(selector.as_ref()), selector.as_ref().map_or("", Selector::mismatch))]
    NoWorkers {
        /// The selector; `None` for any worker.
        selector: Option<Selector>,
        /// The number of workers in the registry, including draining ones.
        workers: usize,
    },
}

fn quoted(selector: Option<&Selector>) -> String {
    selector.map(|selector| format!(" `{}`", Printable(selector))).unwrap_or_default()
}
