//! Lets `[::]` include IPv4 on all systems.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
};

use socket2::{Domain, Socket, Type};

/// Must be called before `socket` is bound to `addr`. Only Windows excludes IPv4 by default.
pub(super) fn include_ipv4(socket: &Socket, addr: SocketAddr) -> io::Result<()> {
    if cfg!(windows) && addr.is_ipv6() { socket.set_only_v6(false) } else { Ok(()) }
}

/// Returns a non-blocking socket.
pub fn bind_udp(addr: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, None)?;
    include_ipv4(&socket, addr)?;
    socket.set_nonblocking(true)?;
    socket.bind(&addr.into())?;
    Ok(socket.into())
}
