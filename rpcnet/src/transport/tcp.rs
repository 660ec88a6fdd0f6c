//! Unencrypted TCP, by default only on the loopback interface.

use std::{
    io,
    net::SocketAddr,
    task::{Context, Poll, ready},
};

use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::{
    AcceptedConnection, Address, BACKLOG, BoxFuture, BoxStream, Listener, Transport,
    any_address::{connect_to_any, listen_on_any},
    pipes::{self, PipeListener},
};

/// Unencrypted TCP.
///
/// It has neither encryption nor authentication: anyone on the network path can read and change the data, and anyone who
/// reaches the port can connect. It therefore works only on the loopback interface, unless [`Tcp::plaintext`] allows other
/// networks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Tcp {
    allow_non_loopback: bool,
}

impl Tcp {
    /// Creates a transport for processes on the same host. It rejects addresses outside of the loopback interface.
    pub fn loopback() -> Self {
        Self { allow_non_loopback: false }
    }

    /// Creates a transport for trusted networks. The data is not encrypted.
    pub fn plaintext() -> Self {
        Self { allow_non_loopback: true }
    }

    async fn open(self, at: &Address, send_buffer: SendBuffer) -> io::Result<Box<dyn Listener>> {
        let listen = |addr| open_listener(self.check_addr_allowed(addr)?);
        let listener = listen_on_any(with_ipv4_fallback(at.resolve().await?), listen)?;
        let local_addr = listener.local_addr()?;
        Ok(Box::new(TcpSocketListener {
            listener,
            pipes: PipeListener::new(local_addr),
            local_addr,
            send_buffer,
        }))
    }

    fn check_addr_allowed(self, addr: SocketAddr) -> io::Result<SocketAddr> {
        if self.allow_non_loopback || addr.ip().is_loopback() {
            return check_interface(addr);
        }
        Err(io::Error::new(io::ErrorKind::PermissionDenied, NotLoopback(addr)))
    }
}

/// The cause of the error with which [`Tcp::loopback`] rejects an address.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0} is not on the loopback interface, and plain TCP is neither encrypted nor authenticated; \
     use TLS (`transport::tls`), or call `allow_plaintext()` if the network is trusted"
)]
pub struct NotLoopback(SocketAddr);

impl NotLoopback {
    /// Returns whether `error` is such a rejection.
    pub fn is_cause_of(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|cause| cause.is::<Self>())
    }
}

impl Transport for Tcp {
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        let tcp = *self;
        Box::pin(async move {
            let connect = move |addr| async move {
                tcp.check_addr_allowed(addr)?;
                if let Some(pipe) = pipes::connect(addr) {
                    return Ok(pipe);
                }
                Ok(configure_stream(connect_socket(new_socket(addr)?, addr).await?, SendBuffer::Short))
            };
            connect_to_any(to.resolve().await?, connect).await
        })
    }

    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(self.open(at, SendBuffer::Short))
    }

    fn listen_for_http<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(self.open(at, SendBuffer::Whole))
    }

    fn is_deployed_at(&self, _: &Address) -> bool {
        self.allow_non_loopback
    }
}

/// `[::]` stands for all interfaces, also on a host whose kernel has no IPv6.
fn with_ipv4_fallback(mut addrs: Vec<SocketAddr>) -> Vec<SocketAddr> {
    if let [SocketAddr::V6(addr)] = addrs[..]
        && addr.ip().is_unspecified()
    {
        addrs.push(([0, 0, 0, 0], addr.port()).into());
    }
    addrs
}

/// Explains a link-local IPv6 address without an interface, which Linux rejects only as an invalid argument.
fn check_interface(addr: SocketAddr) -> io::Result<SocketAddr> {
    match addr {
        SocketAddr::V6(v6)
            if cfg!(target_os = "linux") && v6.ip().is_unicast_link_local() && v6.scope_id() == 0 =>
        {
            let example = format!("[{}%eth0]:{}", v6.ip(), v6.port());
            let message = format!("the address is link-local; add its interface, such as `{example}`");
            Err(io::Error::new(io::ErrorKind::InvalidInput, message))
        }
        _ => Ok(addr),
    }
}

fn new_socket(addr: SocketAddr) -> io::Result<TcpSocket> {
    if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }
}

/// Connects, and rejects a connection of the socket to itself.
///
/// If no server listens on a port of the local host, and the system chooses the same port for the client, TCP connects the
/// socket to itself ("simultaneous open", RFC 9293, section 3.5). This happens after some thousand attempts if the port is in
/// the range for automatic assignment.
async fn connect_socket(socket: TcpSocket, addr: SocketAddr) -> io::Result<TcpStream> {
    let stream = socket.connect(addr).await?;
    let local_addr = stream.local_addr()?;
    if (local_addr.ip(), local_addr.port()) != (addr.ip(), addr.port()) {
        return Ok(stream);
    }
    // A reset frees the port at once. Otherwise the server could not listen on it for a minute.
    stream.set_zero_linger()?;
    Err(io::Error::new(io::ErrorKind::ConnectionRefused, "no server is listening on this port"))
}

fn open_listener(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = new_socket(addr)?;
    // Permits a restart while old connections wait for late packets. On Windows, the option would permit two servers on one
    // port.
    #[cfg(not(windows))]
    socket.set_reuseaddr(true)?;
    super::dual_stack::include_ipv4(&socket2::SockRef::from(&socket), addr)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

/// The amount of unsent data that the kernel takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SendBuffer {
    /// 64 KiB on Linux, because a small call cannot overtake this data. Data in flight does not count, so a long link stays full.
    Short,
    /// Up to megabytes, which gives a slow reader more time.
    Whole,
}

fn configure_stream(stream: TcpStream, send_buffer: SendBuffer) -> BoxStream {
    // Fails on some systems if the peer has already reset the connection. The first read then returns the reason.
    if let Err(error) = set_options(&stream, send_buffer) {
        tracing::debug!(%error, "cannot set the options of a TCP socket");
    }
    Box::new(stream)
}

fn set_options(stream: &TcpStream, send_buffer: SendBuffer) -> io::Result<()> {
    // The connection driver already combines small frames into one write.
    stream.set_nodelay(true)?;

    if send_buffer == SendBuffer::Short {
        #[cfg(target_os = "linux")]
        socket2::SockRef::from(stream).set_tcp_notsent_lowat(64 << 10)?;
    }
    Ok(())
}

#[derive(Debug)]
struct TcpSocketListener {
    listener: TcpListener,
    pipes: PipeListener,
    local_addr: SocketAddr,
    send_buffer: SendBuffer,
}

impl Listener for TcpSocketListener {
    fn address(&self) -> Address {
        self.local_addr.into()
    }

    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<AcceptedConnection>> {
        if let Poll::Ready(accepted) = self.pipes.poll_accept(cx) {
            return Poll::Ready(Ok(accepted));
        }

        let (stream, peer) = ready!(self.listener.poll_accept(cx))?;
        Poll::Ready(Ok(AcceptedConnection::new(configure_stream(stream, self.send_buffer), peer)))
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn the_kernel_takes_little_data_that_it_cannot_send_except_for_http() {
        for (send_buffer, is_little) in [(SendBuffer::Short, true), (SendBuffer::Whole, false)] {
            let listener = open_listener(([127, 0, 0, 1], 0).into()).unwrap();
            socket2::SockRef::from(&listener).set_recv_buffer_size(16 << 10).unwrap();
            let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            socket2::SockRef::from(&stream).set_send_buffer_size(4 << 20).unwrap();
            set_options(&stream, send_buffer).unwrap();

            stream.writable().await.unwrap();
            let taken: usize = std::iter::from_fn(|| stream.try_write(&[0; 4096]).ok()).sum();
            assert_eq!(taken < 192 << 10, is_little, "{taken}");
        }
    }

    #[tokio::test]
    async fn a_connection_of_a_socket_to_itself_is_refused_and_frees_its_port() {
        check_connection_to_itself("127.0.0.1:0").await;
    }

    #[tokio::test]
    #[ignore = "needs IPv6"]
    async fn a_connection_of_an_ipv6_socket_to_itself_is_refused_too() {
        check_connection_to_itself("[::1]:0").await;
    }

    async fn check_connection_to_itself(ip: &str) {
        let any_port = ip.parse().expect("the address is valid");
        let socket = new_socket(any_port).expect("the system has sockets");
        socket.bind(any_port).expect("the host has this address");
        let addr = socket.local_addr().expect("the socket is bound");
        let error = connect_socket(socket, addr).await.expect_err("no server is listening");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused, "{error}");
        // Without the option that ignores old connections.
        let socket = new_socket(addr).expect("the system has sockets");

        // A process that another test starts has a copy of the old socket until `exec`. `TIME_WAIT` would last 60 s.
        let started_at = std::time::Instant::now();
        while let Err(error) = socket.bind(addr) {
            assert!(started_at.elapsed().as_secs() < 10, "the port is not free: {error}");
            std::thread::yield_now();
        }
    }

    #[tokio::test]
    async fn listens_on_the_first_address_of_a_name_that_belongs_to_this_host() {
        // 192.0.2.0/24 is reserved for documentation (RFC 5737).
        let addrs = ["192.0.2.1:0", "127.0.0.1:0"].map(|addr| addr.parse().expect("the address is valid"));
        let listener = listen_on_any(addrs.to_vec(), open_listener).expect("the second address is local");
        let addr = listener.local_addr().expect("the socket is bound");
        assert!(addr.ip().is_loopback());
        let error = listen_on_any(vec![addr, addrs[1]], open_listener).expect_err("the port is in use");
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse, "a second server must not use another address");
    }

    #[tokio::test]
    async fn the_rejection_of_an_address_differs_from_a_denial_by_the_system() {
        let rejection =
            Tcp::loopback().listen(&"0.0.0.0:0".into()).await.expect_err("the address is rejected");

        assert!(NotLoopback::is_cause_of(&rejection), "{rejection}");
        assert!(!NotLoopback::is_cause_of(&rejection.kind().into()));
    }
}
