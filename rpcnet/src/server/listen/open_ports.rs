//! The ports on which the servers of this process listen.
//!
//! A node of a cluster gets only the address of its server. With this list, it can check that address without a connection.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;

use crate::transport::{Address, Identity};

static OPEN_PORTS: Mutex<Vec<Weak<OpenPort>>> = Mutex::new(Vec::new());

/// A port of this process. It is listed until its last reference is dropped.
#[derive(Debug)]
pub struct OpenPort {
    /// The bound address, which can be a wildcard.
    pub addr: SocketAddr,
    /// The protocol of the port.
    pub kind: PortKind,
    is_advertised: AtomicBool,
}

/// The protocol of an [`OpenPort`].
#[derive(Debug)]
pub enum PortKind {
    /// An RPC server.
    Rpc {
        /// The identity in its certificate.
        identity: Option<Identity>,
        /// Whether it had a typed service when it was bound.
        has_services: bool,
    },
    /// An HTTP server.
    Http,
}

impl OpenPort {
    /// Adds a port to the list. Returns `None` for an address without a port.
    #[must_use = "the port is listed only as long as the result exists"]
    pub fn register(address: &Address, kind: PortKind) -> Option<Arc<Self>> {
        let port =
            Arc::new(Self { addr: address.socket_addr()?, kind, is_advertised: AtomicBool::new(false) });

        let mut ports = OPEN_PORTS.lock();
        ports.retain(|port| port.strong_count() > 0);
        ports.push(Arc::downgrade(&port));
        Some(port)
    }

    /// Returns all ports.
    pub fn all() -> Vec<Arc<Self>> {
        OPEN_PORTS.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns the port that accepts the connections to `addr`, and marks it as advertised.
    pub fn advertise(addr: SocketAddr) -> Option<Arc<Self>> {
        let accepts = |port: &Arc<Self>| {
            port.addr == addr || port.addr.ip().is_unspecified() && port.addr.port() == addr.port()
        };

        let port = Self::all().into_iter().find(accepts)?;
        port.is_advertised.store(true, Ordering::Relaxed);
        Some(port)
    }

    /// Returns whether a node has advertised the port.
    pub fn is_advertised(&self) -> bool {
        self.is_advertised.load(Ordering::Relaxed)
    }
}
