//! The handle with which a program watches the records of its server.

use std::sync::{Arc, OnceLock, Weak};

use super::{
    records::{Records, now},
    store_health::StoreHealth,
};
use crate::idempotency::{interface::OpenSummary, values::KeyedCallStats};

/// A handle that reads how many keyed calls a server has recorded. See
/// [`Server::keyed_gauge`](crate::Server::keyed_gauge).
#[derive(Debug, Clone, Default)]
pub struct KeyedCallMonitor(Arc<OnceLock<Weak<Records>>>);

impl KeyedCallMonitor {
    pub(crate) fn set_records(&self, records: &Arc<Records>) {
        self.0.get_or_init(|| Arc::downgrade(records));
    }

    /// Returns the current numbers.
    ///
    /// Returns `None` before the server starts to serve, after it has stopped, and if its [store](crate::store) does
    /// not provide them.
    pub fn stats(&self) -> Option<KeyedCallStats> {
        self.0.get()?.upgrade()?.stats(tokio::time::Instant::now().into_std())
    }

    /// Returns whether the server serves, and has records that other servers cannot read. For `rpcnet-http`.
    #[doc(hidden)]
    pub fn has_own_records(&self) -> bool {
        self.0.get().and_then(Weak::upgrade).is_some_and(|records| !records.is_shared())
    }

    /// Returns the open requests of the server's cluster in its store, as it has last counted them. Each durable method of the server has
    /// an entry. For `rpcnet-cluster` and `rpcnet-http`.
    #[doc(hidden)]
    pub fn open_requests(&self) -> Vec<OpenSummary> {
        self.0
            .get()
            .and_then(Weak::upgrade)
            .map(|records| records.open_summaries.get(now()))
            .unwrap_or_default()
    }

    /// Returns the health of the server's [store](crate::store). Returns `None` if the server has no store, or does not serve.
    pub fn store_health(&self) -> Option<StoreHealth> {
        self.0.get()?.upgrade()?.store_health()
    }
}
