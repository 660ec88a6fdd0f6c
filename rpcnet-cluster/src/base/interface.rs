//! The network interface of link-local IPv6 addresses.

use std::net::SocketAddr;

/// The number of the interface in an address such as `[fe80::11%3]:7946`, which RFC 4007 calls its zone. 0 stands for none.
///
/// The number differs from host to host, so addresses in messages do not have it. A process removes its own number from the addresses
/// that enter the protocol, and adds it to those that it connects to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Interface(u32);

impl Interface {
    pub(crate) fn of(addr: SocketAddr) -> Self {
        match addr {
            SocketAddr::V6(addr) => Self(addr.scope_id()),
            SocketAddr::V4(_) => Self(0),
        }
    }

    /// Returns whether `addr` is link-local and has no interface.
    pub(crate) fn is_missing_in(addr: SocketAddr) -> bool {
        matches!(addr, SocketAddr::V6(addr) if addr.ip().is_unicast_link_local() && addr.scope_id() == 0)
    }

    pub(crate) fn add_to(self, addr: SocketAddr) -> SocketAddr {
        match addr {
            SocketAddr::V6(mut scoped) if Self::is_missing_in(addr) => {
                scoped.set_scope_id(self.0);
                scoped.into()
            }
            _ => addr,
        }
    }

    pub(crate) fn remove_from(self, addr: SocketAddr) -> SocketAddr {
        if Self::of(addr) == self { SocketAddr::new(addr.ip(), addr.port()) } else { addr }
    }
}
