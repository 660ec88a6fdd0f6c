//! The default transport: chooses TCP or Unix domain sockets by the kind of address.

use std::io;

#[cfg(unix)]
use super::Unix;
use super::{Address, BoxFuture, BoxStream, Listener, Tcp, Transport};

/// Uses TCP for `host:port`, and a Unix domain socket for `unix:` and a path.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SystemTransport {
    tcp: Tcp,
}

impl SystemTransport {
    /// Limits TCP to the loopback interface.
    pub(crate) fn loopback() -> Self {
        Self { tcp: Tcp::loopback() }
    }

    /// Allows unencrypted TCP on every network.
    pub(crate) fn plaintext() -> Self {
        Self { tcp: Tcp::plaintext() }
    }

    #[cfg(unix)]
    fn transport_for(&self, address: &Address) -> &dyn Transport {
        if address.unix_socket_name().is_some() { &Unix } else { &self.tcp }
    }

    /// `Tcp` rejects the address of a Unix domain socket with an error.
    #[cfg(not(unix))]
    fn transport_for(&self, _: &Address) -> &dyn Transport {
        &self.tcp
    }
}

impl Transport for SystemTransport {
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        self.transport_for(to).connect(to)
    }

    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.transport_for(at).listen(at)
    }

    fn is_deployed_at(&self, address: &Address) -> bool {
        self.transport_for(address).is_deployed_at(address)
    }
}
