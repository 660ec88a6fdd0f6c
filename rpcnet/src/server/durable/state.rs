//! The state that the durable methods of a server share, and the checks of their store.

use std::{collections::HashMap, sync::Arc, time::Instant};

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::Notify;

use super::{memory::DevelopmentStore, pace::Pace, report::WarnedCalls, watch::Watcher};
use crate::{
    idempotency::{
        CacheLimits, ClaimedRequest, Demand, DurableStore, Records,
        store::{RecordStore, StoreError},
    },
    server::{
        bind_error::BindError,
        call::detached::DetachedCalls,
        keyed::{KeyedCalls, node::DurableHost},
        routing::{route::Route, router::Router},
    },
};

/// All that the calls and the runner of durable methods need.
#[derive(Debug)]
pub(crate) struct DurableCalls {
    pub(super) engine: Arc<Engine>,
    pub(super) detached: Arc<DetachedCalls>,
    /// The calls of a connection that no long wait for a status may use.
    pub(super) reserved_calls: usize,
    host: Option<Arc<dyn DurableHost>>,
}

/// The part of it that a run holds. It lacks the detached calls, because a server that has stopped aborts them when it drops them.
#[derive(Debug)]
pub(super) struct Engine {
    pub(super) keyed: Arc<KeyedCalls>,
    pub(super) warned_calls: WarnedCalls,
    pub(super) watcher: Arc<Watcher>,
    /// Wakes the runner before its next poll.
    pub(super) runner_needed: Notify,
    /// By the id of the method.
    paces: Mutex<HashMap<u64, Pace>>,
}

impl Engine {
    pub(super) fn records(&self) -> &Arc<Records> {
        &self.keyed.cache.records
    }

    pub(super) fn store(&self) -> &dyn DurableStore {
        self.records().durable_store().expect("a server with a durable method has such a store")
    }

    pub(super) fn pace(&self, route: &Route) -> MappedMutexGuard<'_, Pace> {
        MutexGuard::map(self.paces.lock(), |paces| paces.entry(route.id.to_bits()).or_default())
    }

    /// Claims the requests that are due. A slow query or an error shows a stall of the store, as with the claim of a call.
    pub(super) async fn take_due(
        &self,
        cluster: &str,
        demands: &[Demand],
        takes_expired: bool,
    ) -> Result<Vec<ClaimedRequest>, StoreError> {
        let started_at = tokio::time::Instant::now();
        let due = self.store().take_due(cluster, demands, takes_expired).await;

        self.records().handle_query_end(started_at, due.is_ok());
        due
    }
}

impl DurableCalls {
    pub(crate) fn new(
        keyed: Arc<KeyedCalls>,
        detached: Arc<DetachedCalls>,
        host: Option<Arc<dyn DurableHost>>,
        calls_max: u32,
    ) -> Self {
        let watcher = Watcher::new(Arc::clone(&keyed.cache.records));
        let engine = Engine {
            keyed,
            watcher,
            warned_calls: WarnedCalls::default(),
            runner_needed: Notify::new(),
            paces: Mutex::default(),
        };
        Self { engine: Arc::new(engine), detached, reserved_calls: calls_max as usize / 2, host }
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

/// Creates the tables of requests and steps, if the server has a durable method. A missing right would otherwise only show in the first call.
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
