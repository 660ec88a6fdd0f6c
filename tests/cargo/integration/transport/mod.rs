//! Addresses, Unix sockets, TLS and QUIC.

mod addresses;
mod bind_and_connect;
pub(crate) mod quic;
pub(crate) mod tls;
#[cfg(unix)]
mod unix_sockets;
