//! Conformance tests that every transport must pass.

use std::{
    future::poll_fn,
    io::{self, ErrorKind},
    pin::Pin,
    task::Poll,
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf},
    time::timeout,
};

use super::{AcceptedConnection, Address, BoxStream, Listener, Peer, Tcp, Transport, memory::MemoryNetwork};

/// A transport with addresses to test it.
struct TestTransport {
    transport: Box<dyn Transport>,
    /// Returns an address for a new listener.
    new_address: Box<dyn Fn() -> Address>,
    /// An address on which no server is listening.
    unused_address: Address,
    behavior: TransportBehavior,
    /// Keeps `unused_address` and the directory of the new addresses reserved.
    _reserved: Box<dyn std::any::Any>,
}

/// The differences between transports that the tests accept.
#[derive(Debug, Clone, Copy)]
struct TransportBehavior {
    /// Connecting fails immediately if no server is listening. Otherwise it times out.
    refuses_immediately: bool,
    /// An address is free when its listener is dropped. Otherwise its connections have to end first.
    frees_address_immediately: bool,
    /// Each connection of a client has its own port. Otherwise they share one.
    has_port_per_connection: bool,
}

impl TransportBehavior {
    /// For transports whose connections the operating system manages, and for the network in memory.
    const STREAMS: Self =
        Self { refuses_immediately: true, frees_address_immediately: true, has_port_per_connection: true };

    /// For transports over UDP, whose connections are unknown to the operating system.
    #[cfg(all(feature = "quic", feature = "development"))]
    const DATAGRAMS: Self =
        Self { refuses_immediately: false, frees_address_immediately: false, has_port_per_connection: false };
}

impl TestTransport {
    fn tcp() -> Self {
        // Bound and not listening, so that no other process gets the port.
        let reserved = tokio::net::TcpSocket::new_v4().expect("the system supports IPv4");
        reserved.bind(([127, 0, 0, 1], 0).into()).expect("a port is free");
        let unused_address = reserved.local_addr().expect("the socket is bound").into();
        Self {
            transport: Box::new(Tcp::loopback()),
            new_address: Box::new(|| Address::from("127.0.0.1:0")),
            unused_address,
            behavior: TransportBehavior::STREAMS,
            _reserved: Box::new(reserved),
        }
    }

    fn memory() -> Self {
        Self {
            transport: Box::new(MemoryNetwork::new(1).host([10, 0, 0, 1])),
            new_address: Box::new(|| Address::from("10.0.0.1:0")),
            unused_address: "10.0.0.1:9".into(),
            behavior: TransportBehavior::STREAMS,
            _reserved: Box::new(()),
        }
    }

    #[cfg(feature = "development")]
    fn tls() -> Self {
        Self { transport: Box::new(mutual_tls(Tcp::loopback())), ..Self::tcp() }
    }

    #[cfg(feature = "development")]
    fn tls_in_memory() -> Self {
        let host = MemoryNetwork::new(1).host([10, 0, 0, 1]);
        Self { transport: Box::new(mutual_tls(host)), ..Self::memory() }
    }

    #[cfg(all(feature = "quic", feature = "development"))]
    fn quic() -> Self {
        // A socket that never responds.
        let reserved = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port is free");
        let unused_address = reserved.local_addr().expect("the socket is bound").into();
        Self {
            transport: Box::new(super::quic::Quic::new(mutual_tls(Tcp::loopback()))),
            new_address: Box::new(|| Address::from("127.0.0.1:0")),
            unused_address,
            behavior: TransportBehavior::DATAGRAMS,
            _reserved: Box::new(reserved),
        }
    }

    #[cfg(unix)]
    fn unix() -> Self {
        let directory = tempfile::tempdir().expect("cannot create a temporary directory");
        let (path, unused_address) = (directory.path().to_owned(), directory.path().join("unused").into());
        let count = std::cell::Cell::new(0);
        let new_address = move || {
            count.set(count.get() + 1);
            path.join(format!("{}.sock", count.get())).into()
        };
        Self {
            transport: Box::new(super::Unix),
            new_address: Box::new(new_address),
            unused_address,
            behavior: TransportBehavior::STREAMS,
            _reserved: Box::new(directory),
        }
    }

    #[cfg(target_os = "linux")]
    fn abstract_unix() -> Self {
        // The path of the directory makes the names unique.
        let directory = tempfile::tempdir().expect("cannot create a temporary directory");
        let name = format!("unix:@{}", directory.path().display());
        let unused_address = Address::from(format!("{name}/unused"));
        let count = std::cell::Cell::new(0);
        let new_address = move || {
            count.set(count.get() + 1);
            format!("{name}/{}", count.get()).into()
        };
        Self {
            transport: Box::new(super::Unix),
            new_address: Box::new(new_address),
            unused_address,
            behavior: TransportBehavior::STREAMS,
            _reserved: Box::new(directory),
        }
    }

    async fn listen(&self) -> Box<dyn Listener> {
        self.transport.listen(&(self.new_address)()).await.expect("the address is free")
    }

    /// Listens again on the address of a dropped listener. Waits until the transport has released it.
    async fn listen_when_free(&self, at: &Address) -> Box<dyn Listener> {
        loop {
            match self.transport.listen(at).await {
                Ok(listener) => return listener,
                Err(error) => {
                    let must_wait =
                        !self.behavior.frees_address_immediately && error.kind() == ErrorKind::AddrInUse;
                    assert!(must_wait, "the address should be free: {error}");
                }
            }
            // The system does not signal when the address is free.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    async fn expect_refused(&self, to: &Address) {
        let error = self.connect(to).await.map(drop).expect_err("no server is listening");
        if !self.behavior.refuses_immediately && error.kind() == ErrorKind::TimedOut {
            assert!(error.to_string().contains("no server is listening there, or"), "{error}");
        } else {
            assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{error}");
        }
    }

    async fn connect(&self, to: &Address) -> io::Result<BoxStream> {
        self.transport.connect(to).await
    }

    /// Returns both ends of a new connection: the client's and the server's.
    async fn connected_pair(&self) -> (BoxStream, BoxStream) {
        let mut listener = self.listen().await;
        let address = listener.address();
        let (client, server) = tokio::join!(self.connect(&address), accept(&mut listener));
        (client.expect("the server is listening"), server.expect("a client connects").stream)
    }
}

/// Returns mutual TLS that a client and a server can share.
#[cfg(feature = "development")]
fn mutual_tls(underlying_transport: impl Transport) -> super::tls::Tls {
    let authority =
        super::tls::development::CertificateAuthority::new().expect("the system provides random numbers");
    let local = authority.issue(["127.0.0.1", "10.0.0.1"]).expect("the names are valid");
    let tls = super::tls::Tls::builder().certificate(local.chain, local.key).roots(authority.roots());
    tls.underlying_transport(underlying_transport)
        .allow_anonymous()
        .allow_development_anywhere()
        .build()
        .expect("the certificates are valid")
}

async fn accept(listener: &mut Box<dyn Listener>) -> io::Result<AcceptedConnection> {
    poll_fn(|cx| listener.poll_accept(cx)).await
}

/// Returns bytes without repetition, so that lost or reordered data is detected.
fn random_bytes(length: usize) -> Vec<u8> {
    let mut random = fastrand::Rng::with_seed(7);
    std::iter::repeat_with(|| random.u8(..)).take(length).collect()
}

/// The sizes of single reads and writes: small and odd, around the size of a page, and larger than a socket buffer.
const CHUNK_SIZES: [usize; 6] = [1, 7, 4_093, 65_537, 13, 700_001];

async fn write_in_chunks(mut stream: WriteHalf<BoxStream>, bytes: &[u8]) -> WriteHalf<BoxStream> {
    let (mut remaining, mut sizes) = (bytes, CHUNK_SIZES.iter().cycle());
    while !remaining.is_empty() {
        let size = sizes.next().map_or(1, |size| (*size).min(remaining.len()));
        let (chunk, rest) = remaining.split_at(size);
        stream.write_all(chunk).await.expect("the peer reads");
        remaining = rest;
    }
    stream.shutdown().await.expect("the peer is connected");
    stream
}

async fn read_in_chunks(mut stream: ReadHalf<BoxStream>) -> (Vec<u8>, ReadHalf<BoxStream>) {
    let (mut received, mut sizes) = (Vec::new(), CHUNK_SIZES.iter().rev().cycle());
    loop {
        let mut chunk = vec![0; sizes.next().map_or(1, |size| *size)];
        let count = stream.read(&mut chunk).await.expect("the stream ends without an error");
        if count == 0 {
            return (received, stream);
        }
        received.extend_from_slice(&chunk[..count]);
    }
}

async fn data_arrives_complete_and_in_order_in_both_directions(test: &TestTransport) {
    let (client, server) = test.connected_pair().await;
    let (request, response) = (random_bytes(5 << 20), random_bytes((3 << 20) + 1));
    let (client_read, client_write) = tokio::io::split(client);
    let (server_read, server_write) = tokio::io::split(server);
    // All halves are kept until the end, so that `shutdown` ends each direction and not a drop.
    let (_a, _b, (received_request, _c), (received_response, _d)) = tokio::join!(
        write_in_chunks(client_write, &request),
        write_in_chunks(server_write, &response),
        read_in_chunks(server_read),
        read_in_chunks(client_read),
    );
    assert!(received_request == request, "{} of {} bytes", received_request.len(), request.len());
    assert!(received_response == response, "{} of {} bytes", received_response.len(), response.len());
}

/// A number of bytes that no socket buffer can hold.
const BUFFERED_BYTES_MAX: usize = 256 << 20;

/// Writes until the stream accepts no more data. Returns the number of accepted bytes.
async fn fill_send_buffer(stream: &mut BoxStream) -> usize {
    let mut accepted = 0;
    let chunk = vec![7; 64 << 10];
    let fill = poll_fn(|cx| {
        while accepted < BUFFERED_BYTES_MAX {
            match Pin::new(&mut *stream).poll_write(cx, &chunk) {
                Poll::Ready(count) => accepted += count.expect("the peer is connected"),
                Poll::Pending => return Poll::Ready(true),
            }
        }
        Poll::Ready(false)
    });
    // `unconstrained`, because tokio's cooperative scheduling would return `Pending` before the buffer is full.
    assert!(tokio::task::unconstrained(fill).await, "the stream accepts {accepted} bytes without a reader");
    accepted
}

async fn a_writer_waits_for_a_slow_reader_and_then_continues(test: &TestTransport) {
    let (mut client, mut server) = test.connected_pair().await;
    let buffered = fill_send_buffer(&mut client).await;
    let more = vec![8; 1 << 20];
    let (written, received) = tokio::join!(
        async {
            client.write_all(&more).await?;
            client.shutdown().await
        },
        async {
            let mut bytes = Vec::new();
            server.read_to_end(&mut bytes).await.map(|_| bytes)
        }
    );
    written.expect("the peer reads");
    let received = received.expect("the stream ends without an error");
    assert_eq!(received.len(), buffered + more.len());
    let (first, second) = received.split_at(buffered);
    assert!(first.iter().all(|byte| *byte == 7) && second.iter().all(|byte| *byte == 8));
}

async fn shutdown_ends_one_direction_after_its_data_and_keeps_the_other_open(test: &TestTransport) {
    let (mut client, mut server) = test.connected_pair().await;
    client.write_all(b"request").await.expect("the connection is open");
    client.shutdown().await.expect("the connection is open");
    let mut bytes = Vec::new();
    server.read_to_end(&mut bytes).await.expect("the stream ends without an error");
    assert_eq!(bytes, b"request");
    server.write_all(b"response").await.expect("this direction is still open");
    drop(server);
    bytes.clear();
    client.read_to_end(&mut bytes).await.expect("the stream ends without an error");
    assert_eq!(bytes, b"response");
}

/// Checks that a stream without unread data ends, either normally or with an error that the connection driver expects.
async fn expect_closed(stream: &mut BoxStream) {
    match stream.read(&mut [0; 16]).await {
        Ok(count) => assert_eq!(count, 0, "the peer has written nothing"),
        Err(error) => assert!(is_disconnect_error(&error), "{error:?}"),
    }
}

fn is_disconnect_error(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::ConnectionAborted)
}

async fn a_writer_does_not_hang_when_the_peer_disconnects_without_reading(test: &TestTransport) {
    let (mut client, server) = test.connected_pair().await;
    fill_send_buffer(&mut client).await;
    let (written, ()) = tokio::join!(client.write_all(&[0; 1 << 20]), async { drop(server) });
    // Some transports report the disconnect only to a reader.
    assert!(written.as_ref().err().is_none_or(is_disconnect_error), "{written:?}");
    expect_closed(&mut client).await;
    let written = client.write_all(b"more").await;
    assert!(written.as_ref().err().is_none_or(is_disconnect_error), "{written:?}");
}

async fn connecting_fails_if_no_server_is_listening(test: &TestTransport) {
    test.expect_refused(&test.unused_address).await;
}

async fn a_listener_accepts_many_waiting_connections(test: &TestTransport) {
    // More than 128, the queue of a listener if none is configured.
    // macOS allows only 128, and 256 open files.
    const CLIENTS: usize = if cfg!(target_os = "linux") { 150 } else { 20 };
    let mut listener = test.listen().await;
    let address = listener.address();
    let mut clients = Vec::new();
    for number in 0..CLIENTS {
        let mut stream = test.connect(&address).await.expect("the queue has space");
        stream.write_all(&[number as u8]).await.expect("the connection is open before it is accepted");
        clients.push(stream);
    }
    let mut numbers = Vec::new();
    for _ in 0..CLIENTS {
        let mut stream = accept(&mut listener).await.expect("a connection is waiting").stream;
        numbers.push(stream.read_u8().await.expect("the client has written a byte") as usize);
    }
    numbers.sort_unstable();
    assert!(numbers.into_iter().eq(0..CLIENTS));
}

async fn dropping_a_listener_closes_waiting_connections_and_refuses_new_ones(test: &TestTransport) {
    let listener = test.listen().await;
    let address = listener.address();
    let mut waiting = test.connect(&address).await.expect("the server is listening");
    drop(listener);
    expect_closed(&mut waiting).await;
    test.expect_refused(&address).await;
}

async fn a_listener_continues_after_clients_disconnect_before_they_are_accepted(test: &TestTransport) {
    let mut listener = test.listen().await;
    let address = listener.address();
    for _ in 0..3 {
        drop(test.connect(&address).await.expect("the server is listening"));
    }
    let mut client = test.connect(&address).await.expect("the server is listening");
    client.write_all(b"here").await.expect("the connection is open");
    let mut accepted = 0;
    loop {
        // The disconnected clients appear as errors or as closed connections.
        accepted += 1;
        assert!(accepted <= 4, "only four clients have connected");
        let Ok(AcceptedConnection { mut stream, .. }) = accept(&mut listener).await else { continue };
        let mut bytes = [0; 4];
        if stream.read_exact(&mut bytes).await.is_ok() {
            assert_eq!(&bytes, b"here");
            return;
        }
    }
}

async fn listeners_and_peers_report_their_addresses(test: &TestTransport) {
    let (mut listener, other_listener) = (test.listen().await, test.listen().await);
    let address = listener.address();
    assert_ne!(address, other_listener.address());
    assert!(address.socket_addr().is_none_or(|addr| addr.port() != 0), "the port is the chosen one");
    assert_eq!(Address::from(address.to_string()), address, "the address can be parsed from its text");
    let _clients = (
        test.connect(&address).await.expect("the server is listening"),
        test.connect(&address).await.expect("the server is listening"),
    );
    let first = accept(&mut listener).await.expect("a connection is waiting");
    let second = accept(&mut listener).await.expect("a connection is waiting");
    let ip = |addr: std::net::SocketAddr| addr.ip();
    // Client and server run on the same host.
    assert_eq!(first.peer.socket_addr().map(ip), address.socket_addr().map(ip));
    match (first.peer, second.peer) {
        (Peer::Socket(first), Peer::Socket(second)) => {
            assert_eq!(first.port() != second.port(), test.behavior.has_port_per_connection);
        }
        (first, second) => {
            assert_eq!(first, second);
            assert!(matches!(first, Peer::Process { pid, .. } if pid == Some(std::process::id())), "{first}");
        }
    }
}

async fn an_address_can_be_reused_only_after_its_listener_is_dropped(test: &TestTransport) {
    let first = test.listen().await;
    let address = first.address();
    let error = test.transport.listen(&address).await.map(drop).expect_err("the address is in use");
    assert_eq!(error.kind(), ErrorKind::AddrInUse, "{error}");
    let _client = test.connect(&address).await.expect("the first listener still works");
    drop(first);
    let mut second = test.listen_when_free(&address).await;
    assert_eq!(second.address(), address);
    let _client = test.connect(&address).await.expect("the second listener works");
    accept(&mut second).await.expect("a connection is waiting");
}

async fn errors_for_unsupported_addresses_contain_the_address(test: &TestTransport) {
    let has_ip = test.unused_address.socket_addr().is_some();
    let unsupported = if has_ip { "unix:/run/x.sock" } else { "127.0.0.1:80" };
    let errors = [
        test.connect(&unsupported.into()).await.map(drop).expect_err("the address is not supported"),
        test.transport.listen(&unsupported.into()).await.map(drop).expect_err("the address is not supported"),
    ];
    for error in errors {
        assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
        assert!(error.to_string().contains(unsupported), "{error}");
    }
}

/// Each test normally takes less than a second. With a paused clock, a test that hangs fails immediately.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs all tests for one transport.
macro_rules! conformance_tests {
    ($module:ident, $transport:ident, $clock:tt: $($test:ident)*) => {
        mod $module {
            $(
                #[tokio::test $clock]
                async fn $test() {
                    let transport = super::TestTransport::$transport();
                    let test = super::$test(&transport);
                    super::timeout(super::TEST_TIMEOUT, test).await.expect("the test does not hang");
                }
            )*
        }
    };
}

/// Runs all tests for all transports.
macro_rules! test_every_transport {
    ($($test:ident)*) => {
        conformance_tests!(over_tcp, tcp, (): $($test)*);
        conformance_tests!(in_memory, memory, (start_paused = true): $($test)*);
        #[cfg(feature = "development")]
        conformance_tests!(over_tls, tls, (): $($test)*);
        #[cfg(feature = "development")]
        conformance_tests!(over_tls_in_memory, tls_in_memory, (start_paused = true): $($test)*);
        #[cfg(all(feature = "quic", feature = "development"))]
        conformance_tests!(over_quic, quic, (): $($test)*);
        #[cfg(unix)]
        conformance_tests!(over_unix_sockets, unix, (): $($test)*);
        #[cfg(target_os = "linux")]
        conformance_tests!(over_abstract_unix_sockets, abstract_unix, (): $($test)*);
    };
}

test_every_transport! {
    data_arrives_complete_and_in_order_in_both_directions
    a_writer_waits_for_a_slow_reader_and_then_continues
    shutdown_ends_one_direction_after_its_data_and_keeps_the_other_open
    a_writer_does_not_hang_when_the_peer_disconnects_without_reading
    connecting_fails_if_no_server_is_listening
    a_listener_accepts_many_waiting_connections
    dropping_a_listener_closes_waiting_connections_and_refuses_new_ones
    a_listener_continues_after_clients_disconnect_before_they_are_accepted
    listeners_and_peers_report_their_addresses
    an_address_can_be_reused_only_after_its_listener_is_dropped
    errors_for_unsupported_addresses_contain_the_address
}
