//! The lease store of a test cluster: a table on a host of its network.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rpcnet::transport::{BoxFuture, memory::MemoryHost};
use tokio::time::Instant;

use crate::lease::{Grant, LeaseRequest, LeaseStore};

/// The host of the store. The nodes are in `10.0.0.0/16`.
pub(super) const LEASE_STORE_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 1));

/// The last grant of each lease, by name.
pub(super) type LeaseTable = BTreeMap<String, LeaseRow>;

#[derive(Debug)]
pub(super) struct LeaseRow {
    token: u64,
    expires_at: Instant,
}

/// The connection of one node to the store.
#[derive(Debug, Clone)]
pub(super) struct TestLeaseStore {
    pub(super) table: Arc<Mutex<LeaseTable>>,
    pub(super) node_host: MemoryHost,
    pub(super) store_host: MemoryHost,
}

impl TestLeaseStore {
    /// Runs `operation` between a datagram to the store and one back, so that the faults of the network apply to both.
    async fn request<T>(&self, operation: impl FnOnce(&mut LeaseTable) -> T) -> io::Result<T> {
        let node = self.node_host.bind_datagram_socket(0).map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("{error}; after a restart, call `TestCluster::leases` again"),
            )
        })?;
        let store = self.store_host.bind_datagram_socket(0)?;

        node.send_to(&[], store.local_addr())?;
        store.recv_from().await?;

        let response = operation(&mut self.table.lock());

        store.send_to(&[], node.local_addr())?;
        node.recv_from().await?;
        Ok(response)
    }
}

impl LeaseStore for TestLeaseStore {
    fn acquire<'a>(&'a self, request: &'a LeaseRequest) -> BoxFuture<'a, io::Result<Option<Box<dyn Grant>>>> {
        Box::pin(self.request(|table| {
            let now = Instant::now();
            let row = table.entry(request.name.clone()).or_insert(LeaseRow { token: 0, expires_at: now });
            if now < row.expires_at {
                return None;
            }

            *row = LeaseRow { token: row.token + 1, expires_at: now + request.duration };
            let grant = TestGrant { store: self.clone(), request: request.clone(), token: row.token };
            Some(Box::new(grant) as Box<dyn Grant>)
        }))
    }
}

struct TestGrant {
    store: TestLeaseStore,
    request: LeaseRequest,
    token: u64,
}

impl TestGrant {
    /// Sets the remaining time, and returns whether this grant held the lease.
    async fn expire_in(&self, remaining: Duration) -> io::Result<bool> {
        let update = |table: &mut LeaseTable| {
            let now = Instant::now();
            let row = table.get_mut(&self.request.name);
            let held = row.filter(|row| row.token == self.token && now < row.expires_at);
            held.map(|row| row.expires_at = now + remaining).is_some()
        };
        self.store.request(update).await
    }
}

impl Grant for TestGrant {
    fn token(&self) -> u64 {
        self.token
    }

    fn duration(&self) -> Duration {
        self.request.duration
    }

    fn renew(&mut self) -> BoxFuture<'_, io::Result<bool>> {
        Box::pin(self.expire_in(self.request.duration))
    }

    fn release(self: Box<Self>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move { self.expire_in(Duration::ZERO).await.map(drop) })
    }
}
