//! Selects among the workers of a generic service, such as those of `Repo<User>` and those of `Repo<Product>`.

use rpcnet::workspace::{TypeArguments, TypeMatch};

use crate::registry::{Selector, Worker};

/// The service that a call needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct GenericService<'a> {
    pub(super) method_name: &'a str,
    pub(super) types: &'a TypeArguments,
    pub(super) selector: Option<&'a Selector>,
}

impl GenericService<'_> {
    /// Returns whether `worker` may get the call. Similar types can be the same ones after a renaming, so such a worker takes over
    /// when no worker with the client's types remains.
    pub(super) fn accepts(&self, worker: &Worker, workers: &[Worker]) -> bool {
        match worker.endpoint().compare_types(self.types) {
            TypeMatch::Same => true,
            TypeMatch::Similar => {
                self.types.warn_of_similar();
                !self.has_own_worker(workers)
            }
            TypeMatch::Other => false,
        }
    }

    /// Returns whether a worker has the client's types, or can have them because it is not connected yet.
    pub(super) fn has_own_worker(&self, workers: &[Worker]) -> bool {
        workers.iter().any(|worker| {
            !worker.is_draining()
                && worker.may_serve(self.method_name)
                && self.selector.is_none_or(|selector| selector.matches(&worker.tags))
                && worker.endpoint().compare_types(self.types) == TypeMatch::Same
        })
    }
}
