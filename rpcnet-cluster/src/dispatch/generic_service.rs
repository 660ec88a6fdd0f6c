//! Selects among the workers of a generic service, such as those of `Repo<User>` and those of `Repo<Product>`.
//!
//! Similar types can be the client's own after a renaming. Such a worker can therefore have the record of a request id, and it gets new
//! calls when no worker with the client's types remains.

use rpcnet::{
    MethodId, MethodName, Request,
    workspace::{TypeArguments, TypeMatch},
};

use crate::{
    base::Instance,
    registry::{Selector, Worker},
};

/// The method that a call needs.
#[derive(Debug)]
pub(crate) struct GenericService {
    name: MethodName,
    method: MethodId,
    types: &'static TypeArguments,
}

impl GenericService {
    /// Returns `None` if the name alone identifies the service.
    #[inline]
    pub(crate) fn of(request: &Request) -> Option<Self> {
        let types = request.options.get_type_arguments()?;
        Some(Self { name: request.name.clone(), method: request.method, types })
    }

    /// A worker counts as the same until it is connected.
    pub(crate) fn compare(&self, worker: &Worker) -> TypeMatch {
        worker.endpoint().server_types().map_or(TypeMatch::Same, |announced| announced.compare(self.types))
    }

    /// Returns whether `worker` may get a new call.
    pub(crate) fn accepts(&self, worker: &Worker, workers: &[Worker], selector: Option<&Selector>) -> bool {
        match self.compare(worker) {
            TypeMatch::Same => true,
            TypeMatch::Similar => {
                self.types.warn_of_similar();
                !self.has_own_worker_besides(worker.instance(), workers, selector)
            }
            TypeMatch::Other => false,
        }
    }

    /// Returns whether another worker has the method with the client's types, or can have it.
    pub(crate) fn has_own_worker_besides(
        &self,
        instance: Instance,
        workers: &[Worker],
        selector: Option<&Selector>,
    ) -> bool {
        workers.iter().any(|worker| {
            worker.instance() != instance
                && worker.may_serve(&self.name)
                && self.may_have_types(worker)
                && !worker.is_draining()
                && !worker.endpoint().lacks_method(self.method)
                && selector.is_none_or(|selector| selector.matches(&worker.tags))
        })
    }

    fn may_have_types(&self, worker: &Worker) -> bool {
        match worker.endpoint().server_types() {
            Some(announced) => announced.is_same(self.types),
            // Gossip removes a failed member, but a list can keep the address of a stopped worker for good.
            None if worker.instance().generation == Instance::UNKNOWN_GENERATION => {
                worker.endpoint().last_connect_error().is_none()
            }
            None => true,
        }
    }
}
