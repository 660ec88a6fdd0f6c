//! The state that the durable methods of a server share, and the checks of their store.

use std::{sync::Arc, time::Instant};

use crate::{
    idempotency::{CacheLimits, DevelopmentStore, WarnedCalls, store::RecordStore},
    server::{
        bind_error::BindError,
        call::detached::DetachedCalls,
        keyed::{calls::KeyedCalls, node::DurableHost},
        routing::router::Router,
    },
};

/// All that the calls and the runner of durable methods need.
#[derive(Debug)]
pub(crate) struct DurableCalls {
    pub(super) keyed: Arc<KeyedCalls>,
    pub(super) detached: Arc<DetachedCalls>,
    pub(super) warned_calls: WarnedCalls,
    host: Option<Arc<dyn DurableHost>>,
}

impl DurableCalls {
    pub(crate) fn new(
        keyed: Arc<KeyedCalls>,
        detached: Arc<DetachedCalls>,
        host: Option<Arc<dyn DurableHost>>,
    ) -> Self {
        Self { keyed, detached, warned_calls: WarnedCalls::default(), host }
    }

    /// Returns an empty name for a server without a node.
    pub(super) fn cluster_name(&self) -> &str {
        self.host.as_deref().map_or("", DurableHost::cluster_name)
    }

    pub(super) fn may_continue(&self, method: &str) -> bool {
        self.host.as_deref().is_none_or(|host| host.may_continue() && host.is_ready(method))
    }
}

/// Returns an error if `store` cannot keep the open requests of the durable `method`. Without a store, they are in memory.
pub(crate) fn check_store(store: Option<&dyn RecordStore>, method: &str) -> Result<(), BindError> {
    match store {
        Some(store) if store.durable_requests().is_none() => {
            Err(BindError::StoreNotDurable { method: method.to_owned(), store: store.kind() })
        }
        _ => Ok(()),
    }
}

/// Returns the store for a server that has none, if it has a durable method.
pub(crate) fn development_store(
    router: &Router,
    limits: CacheLimits,
    started_at: Instant,
) -> Option<Arc<dyn RecordStore>> {
    router.durable_routes().next()?;
    Some(Arc::new(DevelopmentStore::new(limits, started_at)))
}

/// Creates the table of open requests, if the server has a durable method. A missing right would otherwise only show in the first step.
pub(crate) fn prepare_store(
    router: &Router,
    store: Option<&Arc<dyn RecordStore>>,
) -> impl Future<Output = Result<(), BindError>> + Send + use<> {
    let store = router.durable_routes().next().and(store.cloned());

    async move {
        let Some(requests) = store.as_deref().and_then(RecordStore::durable_requests) else { return Ok(()) };
        requests.prepare().await.map_err(|cause| BindError::DurableStore { cause })
    }
}
