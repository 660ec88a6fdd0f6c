//! The cluster to which the records of a shared store belong.

use crate::idempotency::values::StoreFuture;

/// The owner of a store, or of one of its namespaces.
pub trait Ownership: Send + Sync {
    /// Returns the value of `owner` in the URL or the settings: the cluster whose records this process means to use.
    fn stated_owner(&self) -> Option<&str>;

    /// Returns the owner, if a deployed cluster has claimed the store. Writes nothing.
    fn owner(&self) -> StoreFuture<'_, Option<String>>;

    /// Returns the cluster that has opened the store last with a release before owners. Writes nothing.
    fn last_cluster(&self) -> StoreFuture<'_, Option<String>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Makes `cluster` the owner in one atomic step, unless the store has one. Returns the owner.
    ///
    /// Up to release 0.2.5, a store has no owner, but the name of the last cluster that has started. If that name is another one, the
    /// method writes nothing and returns it, unless `cluster` is the [stated owner](Self::stated_owner).
    fn claim_owner<'a>(&'a self, cluster: &'a str) -> StoreFuture<'a, String>;
}
