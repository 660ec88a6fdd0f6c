//! Tests that need a raw quinn client or manipulated packets.

use std::{
    future::poll_fn,
    net::SocketAddr,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use quinn::{ClientConfig, Connection, Endpoint, crypto::rustls::QuicClientConfig};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UdpSocket,
};

use super::*;
use crate::transport::{
    AcceptedConnection,
    tls::{TlsBuilder, development::CertificateAuthority},
};

/// Returns the settings for mutual TLS, for the client and the server.
fn mutual_tls() -> TlsBuilder {
    let authority = CertificateAuthority::new().expect("the system provides random numbers");
    let local = authority.issue(["127.0.0.1"]).expect("the name is valid");
    Tls::builder().certificate(local.chain, local.key).roots(authority.roots())
}

fn build(tls: TlsBuilder) -> Tls {
    tls.build().expect("the certificates are valid")
}

async fn listen(quic: &Quic) -> (Box<dyn Listener>, SocketAddr) {
    let listener = quic.listen(&"127.0.0.1:0".into()).await.expect("a port is free");
    let addr = listener.address().socket_addr().expect("it is an IP address");
    (listener, addr)
}

async fn accept(listener: &mut Box<dyn Listener>) -> AcceptedConnection {
    poll_fn(|cx| listener.poll_accept(cx)).await.expect("the socket works")
}

/// A client that uses quinn directly, with valid certificates and settings that RpcNet does not offer.
struct RawClient {
    endpoint: Endpoint,
    config: ClientConfig,
}

impl RawClient {
    fn new(tls: &Tls, configure: impl FnOnce(&mut rustls::ClientConfig)) -> Self {
        let handshake = tls.client_handshake_config(&"127.0.0.1:1".into()).expect("the roots are set");
        let mut config = rustls::ClientConfig::clone(&handshake.config);
        configure(&mut config);
        let config = QuicClientConfig::try_from(config).expect("the configuration has TLS 1.3 cipher suites");
        let local_addr = "127.0.0.1:0".parse().expect("the address is valid");
        let endpoint = Endpoint::client(local_addr).expect("a port is free");
        Self { endpoint, config: ClientConfig::new(Arc::new(config)) }
    }

    fn start_connecting(&self, to: SocketAddr) -> quinn::Connecting {
        let connecting = self.endpoint.connect_with(self.config.clone(), to, "127.0.0.1");
        connecting.expect("the arguments are valid")
    }

    async fn connect(&self, to: SocketAddr) -> Connection {
        self.start_connecting(to).await.expect("the certificate is valid")
    }
}

/// Starts a UDP proxy that counts the Retry packets of the server, with which a client is asked to prove its address.
/// Supports one client at a time.
async fn spawn_retry_counting_proxy(server: SocketAddr) -> (SocketAddr, Arc<AtomicUsize>) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port is free");
    let addr = socket.local_addr().expect("the socket is bound");
    let retries = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&retries);
    tokio::spawn(async move {
        let (mut bytes, mut client) = ([0; 2048], None);
        loop {
            let Ok((length, from)) = socket.recv_from(&mut bytes).await else { continue };
            if from != server {
                client = Some(from);
            } else if bytes[0] & 0xf0 == 0xf0 {
                // A long header of type 3 (RFC 9000, section 17.2.5).
                counter.fetch_add(1, Ordering::SeqCst);
            }
            let to = if from == server { client } else { Some(server) };
            if let Some(to) = to {
                let _ = socket.send_to(&bytes[..length], to).await;
            }
        }
    });
    (addr, retries)
}

#[tokio::test]
async fn a_client_accepts_only_a_server_with_the_expected_identity() {
    let authority = CertificateAuthority::new().expect("the system provides random numbers");
    let own = authority.issue(["spiffe://prod/workers/1", "127.0.0.1"]).expect("the names are valid");
    let quic = Quic::new(build(Tls::builder().certificate(own.chain, own.key).roots(authority.roots())));
    let (listener, _) = listen(&quic).await;
    let connect_to = async |identity: &str| {
        let client = quic.with_expected_server(Identity::new(identity)).expect("QUIC verifies identities");
        client.connect(&listener.address()).await.map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(connect_to("spiffe://prod/workers/1").await, Ok(()));
    let error = connect_to("spiffe://prod/workers/2").await.expect_err("the server has another identity");
    assert!(error.contains("has the identity spiffe://prod/workers/1, but this server must be"), "{error}");
}

#[tokio::test]
async fn silent_clients_are_limited_and_do_not_block_other_clients() {
    let tls = build(mutual_tls().handshakes_max(8));
    let quic = Quic::new(tls.clone());
    let (mut listener, addr) = listen(&quic).await;
    let raw = RawClient::new(&tls, |_| ());
    let mut silent = Vec::new();
    for _ in 0..20 {
        silent.push(raw.connect(addr).await);
    }
    // The server keeps the 8 newest handshakes and closes the older connections.
    for connection in &silent[..12] {
        let reason = connection.closed().await;
        assert!(matches!(reason, quinn::ConnectionError::ApplicationClosed(_)), "{reason}");
    }
    let address = listener.address();
    let (client, _accepted) = tokio::join!(quic.connect(&address), accept(&mut listener));
    client.expect("a regular client can connect");
}

#[tokio::test]
async fn clients_must_prove_their_address_when_many_connections_are_half_open() {
    let tls = build(mutual_tls().handshakes_max(8));
    let quic = Quic::new(tls.clone());
    let (_listener, addr) = listen(&quic).await;
    let (proxy, retries) = spawn_retry_counting_proxy(addr).await;
    let (raw, mut silent) = (RawClient::new(&tls, |_| ()), Vec::new());
    for expected_retries in [0, 0, 1, 2] {
        silent.push(raw.connect(proxy).await);
        assert_eq!(retries.load(Ordering::SeqCst), expected_retries);
    }
}

#[tokio::test]
async fn the_server_ignores_random_packets() {
    let quic = Quic::new(build(mutual_tls()));
    let (mut listener, addr) = listen(&quic).await;
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port is free");
    let mut random = fastrand::Rng::with_seed(7);
    for length in (0..1400).step_by(70) {
        let mut bytes: Vec<u8> = std::iter::repeat_with(|| random.u8(..)).take(length).collect();
        if let Some(first) = bytes.first_mut() {
            // Every second packet gets a long header, with which a handshake starts.
            *first |= if length % 140 == 0 { 0xc0 } else { 0 };
        }
        socket.send_to(&bytes, addr).await.expect("the loopback interface works");
    }
    let address = listener.address();
    let (client, mut accepted) = tokio::join!(quic.connect(&address), accept(&mut listener));
    accepted.stream.write_all(&[7]).await.expect("the client is connected");
    let mut client = client.expect("the certificate is valid");
    assert_eq!(client.read_u8().await.expect("the server sent a byte"), 7);
}

#[tokio::test]
async fn the_server_resumes_no_session_and_accepts_no_early_data() {
    let tls = build(mutual_tls());
    let quic = Quic::new(tls.clone());
    let (mut listener, addr) = listen(&quic).await;
    let raw = RawClient::new(&tls, |config| {
        config.enable_early_data = true;
        config.resumption = rustls::client::Resumption::in_memory_sessions(8);
    });
    for _ in 0..3 {
        let connecting = raw.start_connecting(addr).into_0rtt();
        let connecting = connecting.map(drop).expect_err("there is no session ticket");
        let connection = connecting.await.expect("the certificate is valid");
        let (mut send, mut recv) = connection.open_bi().await.expect("the server allows one stream");
        send.write_all(&[stream::PREAMBLE]).await.expect("the server is connected");
        let mut accepted = accept(&mut listener).await;
        accepted.stream.write_all(&[7]).await.expect("the client is connected");
        // A session ticket would arrive before this byte.
        recv.read_exact(&mut [0]).await.expect("the server sent a byte");
    }
}

#[tokio::test]
async fn a_client_can_open_only_one_stream_and_send_no_datagrams() {
    let tls = build(mutual_tls());
    let quic = Quic::new(tls.clone());
    let (mut listener, addr) = listen(&quic).await;
    let connection = RawClient::new(&tls, |_| ()).connect(addr).await;
    assert_eq!(connection.max_datagram_size(), None);
    let (mut send, _recv) = connection.open_bi().await.expect("the server allows one stream");
    send.write_all(&[stream::PREAMBLE]).await.expect("the server is connected");
    let _accepted = accept(&mut listener).await;
    assert!(poll_once(connection.open_bi()).await.is_none(), "a second stream has to wait");
    assert!(poll_once(connection.open_uni()).await.is_none(), "a unidirectional stream has to wait");
}

/// Returns the output of a future if it is ready at the first poll.
async fn poll_once<F: Future>(future: F) -> Option<F::Output> {
    tokio::select! {
        biased;
        output = future => Some(output),
        () = std::future::ready(()) => None,
    }
}

#[tokio::test]
async fn the_server_rejects_a_stream_with_another_preamble_and_sends_the_reason() {
    let tls = build(mutual_tls());
    let quic = Quic::new(tls.clone());
    let (_listener, addr) = listen(&quic).await;
    let connection = RawClient::new(&tls, |_| ()).connect(addr).await;
    let (mut send, _recv) = connection.open_bi().await.expect("the server allows one stream");
    send.write_all(b"GET /").await.expect("the server is connected");
    let error = error::explain(connection.closed().await, "server");
    assert_eq!(error.kind(), std::io::ErrorKind::PermissionDenied);
    assert_eq!(
        error.to_string(),
        "QUIC connection with server failed: the client's stream starts with byte 71, expected 1"
    );
}

#[tokio::test]
async fn the_server_rejects_clients_that_do_not_request_the_rpcnet_protocol() {
    let tls = build(mutual_tls());
    let quic = Quic::new(tls.clone());
    let (_listener, addr) = listen(&quic).await;
    for protocols in [vec![], vec![b"h3".to_vec()]] {
        let raw = RawClient::new(&tls, |config| config.alpn_protocols = protocols);
        let error = raw.start_connecting(addr).await.expect_err("the protocol does not match");
        let error = error::explain(error, "server").to_string();
        assert!(error.contains("the server does not support the RpcNet protocol"), "{error}");
    }
}

#[tokio::test]
async fn written_data_arrives_after_the_writer_is_dropped() {
    let quic = Quic::new(build(mutual_tls()));
    let (mut listener, _) = listen(&quic).await;
    let address = listener.address();
    let (client, mut accepted) = tokio::join!(quic.connect(&address), accept(&mut listener));
    let mut client = client.expect("the certificate is valid");
    // Less than the window, so that the write does not wait for the reader.
    let sent = vec![7; 1 << 20];
    client.write_all(&sent).await.expect("the server is connected");
    drop(client);
    let mut received = Vec::new();
    accepted.stream.read_to_end(&mut received).await.expect("the stream ends without an error");
    assert!(received == sent, "{} of {} bytes", received.len(), sent.len());
    drop((accepted, listener));
    quic.wait_idle().await;
}

#[tokio::test]
async fn a_client_does_not_keep_the_port_of_a_stopped_server() {
    let quic = Quic::new(build(mutual_tls()));
    let (mut listener, addr) = listen(&quic).await;
    let address = Address::from(addr);
    let (client, accepted) = tokio::join!(quic.connect(&address), accept(&mut listener));
    let mut client = client.expect("the server is listening");
    let client_port = accepted.peer.socket_addr().expect("it has an IP address").port();

    let stopped_server = SocketAddr::from(([127, 0, 0, 1], client_port));
    UdpSocket::bind(stopped_server).await.expect_err("the client uses this port");
    let address = Address::from(stopped_server);
    let restarted_server = async {
        loop {
            if let Ok(socket) = UdpSocket::bind(stopped_server).await {
                return socket;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        result = quic.connect(&address) => panic!("no server is listening: {:?}", result.map(drop)),
        _ = restarted_server => {}
    }
    let mut server = accepted.stream;
    client.write_all(b"x").await.expect("the open connection continues on another port");
    assert_eq!(server.read_u8().await.expect("the client has sent a byte"), b'x');
}

#[tokio::test]
async fn accepts_zero_and_the_maximum_of_each_setting() {
    let tls = build(mutual_tls());
    let with_tls = |change: fn(TlsBuilder) -> TlsBuilder| Quic::new(build(change(mutual_tls())));
    for quic in [
        Quic::builder(tls.clone()).window(0).idle_timeout(Duration::ZERO).build(),
        Quic::builder(tls).window(u32::MAX).idle_timeout(Duration::MAX).build(),
        with_tls(|tls| tls.handshake_timeout(Duration::ZERO).handshakes_max(0)),
        with_tls(|tls| tls.handshake_timeout(Duration::MAX).handshakes_max(usize::MAX)),
    ] {
        let (mut listener, addr) = listen(&quic).await;
        let client = tokio::spawn(async move {
            let mut stream = quic.connect(&addr.into()).await.expect("the server accepts");
            stream.write_all(b"hello").await.expect("the connection is open");
            stream.flush().await.expect("the connection is open");
            stream
        });
        let mut received = [0; 5];
        accept(&mut listener).await.stream.read_exact(&mut received).await.expect("the client sends 5 bytes");
        assert_eq!(&received, b"hello");
        client.await.expect("no panic");
    }
}

/// Starts a UDP proxy for one client that delays each packet by 50 ms.
async fn spawn_delaying_proxy(server: SocketAddr) -> SocketAddr {
    let socket = Arc::new(UdpSocket::bind("127.0.0.1:0").await.expect("a port is free"));
    let addr = socket.local_addr().expect("the socket is bound");
    tokio::spawn(async move {
        let (mut bytes, mut client) = ([0; 2048], server);
        loop {
            // A paused clock jumps to the next timer although packets wait in a socket. The timeout keeps these jumps short.
            let received = tokio::time::timeout(Duration::from_millis(1), socket.recv_from(&mut bytes)).await;
            let Ok(Ok((length, from))) = received else { continue };
            if from != server {
                client = from;
            }

            let to = if from == server { client } else { server };
            let (socket, packet) = (Arc::clone(&socket), bytes[..length].to_vec());
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(50)).await;
                socket.send_to(&packet, to).await
            });
        }
    });
    addr
}

/// Returns the virtual time that 2 MiB need through a window that starts at 64 KiB.
async fn transfer_time(window_max: u32) -> Duration {
    let tls = build(mutual_tls());
    let mut settings = Quic::builder(tls.clone()).window(64 << 10).build().inner.settings;
    settings.window_max = window_max;
    let quic = Quic::with_settings(tls, settings);

    let (mut listener, addr) = listen(&quic).await;
    let proxy = spawn_delaying_proxy(addr).await.into();
    let (client, mut accepted) = tokio::join!(quic.connect(&proxy), accept(&mut listener));
    let mut client = client.expect("the certificate is valid");

    let started_at = tokio::time::Instant::now();
    let (sent, mut received) = (vec![7; 2 << 20], vec![0; 2 << 20]);
    tokio::try_join!(client.write_all(&sent), accepted.stream.read_exact(&mut received))
        .expect("the proxy runs");
    started_at.elapsed()
}

#[tokio::test(start_paused = true)]
async fn windows_grow_on_a_path_with_latency() {
    let fixed = transfer_time(64 << 10).await;
    let growing = transfer_time(512 << 10).await;
    assert!(fixed > Duration::from_secs(3), "32 windows need as many round trips: {fixed:?}");
    assert!(growing < fixed * 2 / 3, "{growing:?} with a growing window, {fixed:?} with a fixed one");
}

#[tokio::test]
async fn a_connection_takes_little_more_data_than_it_can_send() {
    let quic = Quic::new(build(mutual_tls()));
    let (mut listener, _) = listen(&quic).await;
    let address = listener.address();
    let (client, _accepted) = tokio::join!(quic.connect(&address), accept(&mut listener));

    let taken = client.expect("the certificate is valid").write(&vec![7; 2 << 20]).await;
    assert!((64 << 10..=192 << 10).contains(&taken.expect("the server is connected")));
}
