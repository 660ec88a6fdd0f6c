//! A lease as its job sees it.

use std::{sync::Arc, time::Instant};

use rpcnet::workspace::watch;
use tokio::time::timeout_at;

use crate::agent::clock;

/// A lease that this process has acquired. The handle is cheap to clone, and does not keep the lease.
#[derive(Debug, Clone)]
pub struct Lease {
    pub(super) name: Arc<str>,
    pub(super) namespace: Option<Arc<str>>,
    pub(super) token: u64,
    /// When the job must stop. The channel is closed before the lease is released, and when it is lost.
    pub(super) held_until: watch::Receiver<Instant>,
}

impl Lease {
    /// Returns the name of the lease.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the namespace of the lease in its store, if it has one. Leases in different namespaces are independent.
    pub fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
    }

    /// Returns the fencing token: a number that is greater than that of each earlier holder of this lease.
    ///
    /// Send it with each write. The storage keeps the highest token, and rejects a write with a lower one in the same atomic step. A
    /// new holder must store its token before it reads, or an earlier holder could still change what it has read.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Returns whether the job may continue. After `false`, it never returns `true` again.
    ///
    /// The process can be paused directly after the check, so only the [token](Self::token) protects a write.
    pub fn is_held(&self) -> bool {
        // The borrow keeps a renewal from extending the time while it is compared.
        let held_until = self.held_until.borrow();
        clock::now() < *held_until && self.held_until.has_changed().is_ok()
    }

    /// Waits until the lease is lost or its job has ended.
    pub async fn ended(&self) {
        let mut held_until = self.held_until.clone();

        while self.is_held() {
            let deadline = clock::to_timer(*held_until.borrow_and_update());
            let _ = timeout_at(deadline, held_until.changed()).await;
        }
    }
}
