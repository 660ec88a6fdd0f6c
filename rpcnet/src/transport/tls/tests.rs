//! Tests that need certificates with an unusual validity or a raw rustls client.

use std::{
    future::poll_fn,
    time::{Duration, SystemTime},
};

use rustls::ClientConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{development::CertificateAuthority, *};
use crate::transport::{
    AcceptedConnection,
    memory::{MemoryHost, MemoryNetwork},
};

const DAY: Duration = Duration::from_secs(86_400);
const SERVER_IP: &str = "10.0.0.1";

struct TestNetwork {
    network: MemoryNetwork,
    authority: CertificateAuthority,
}

impl TestNetwork {
    fn new() -> Self {
        Self {
            network: MemoryNetwork::new(1),
            authority: CertificateAuthority::new().expect("the system provides random numbers"),
        }
    }

    fn host(&self, host: u8) -> MemoryHost {
        self.network.host([10, 0, 0, host])
    }

    /// Creates mutual TLS with a certificate that is valid for a day from `since`. It was loaded while it was valid.
    fn tls_valid_from(&self, host: u8, since: SystemTime) -> Tls {
        let local =
            self.authority.issue_with_validity([SERVER_IP], since, since + DAY).expect("the name is valid");
        let tls = Tls::builder().certificate(local.chain, local.key).roots(self.authority.roots());
        tls.underlying_transport(self.host(host))
            .allow_development_anywhere()
            .build_at(since + DAY / 2)
            .expect("the certificate was valid at that time")
    }

    fn valid_tls(&self, host: u8) -> Tls {
        self.tls_valid_from(host, SystemTime::now() - DAY / 2)
    }

    /// Connects `client` to `server` and returns the first byte or the client's error. The client learns only when it reads
    /// that the server has rejected its certificate.
    async fn connect_and_read(&self, client: &Tls, server: &Tls) -> Result<u8, String> {
        let mut listener = listen(server).await;
        let address = listener.address();
        let serve = async {
            loop {
                let Ok(AcceptedConnection { mut stream, .. }) = poll_fn(|cx| listener.poll_accept(cx)).await
                else {
                    continue;
                };
                let _ = stream.write_all(&[7]).await;
                let _ = stream.shutdown().await;
            }
        };
        let read = async {
            let mut stream = client.connect(&address).await?;
            stream.read_u8().await
        };
        tokio::select! {
            () = serve => unreachable!("the server loop has no end"),
            result = read => result.map_err(|error: io::Error| error.to_string()),
        }
    }
}

async fn listen(tls: &Tls) -> Box<dyn Listener> {
    tls.listen(&"10.0.0.1:0".into()).await.expect("a port is free")
}

#[tokio::test(start_paused = true)]
async fn both_sides_reject_a_certificate_that_has_expired_or_is_not_valid_yet() {
    let (network, now) = (TestNetwork::new(), SystemTime::now());
    let (expired, future) = (now - 3 * DAY, now + 3 * DAY);
    assert_eq!(network.connect_and_read(&network.valid_tls(2), &network.valid_tls(1)).await, Ok(7));

    for (since, reason) in [
        (expired, "the peer's certificate has expired: renew it"),
        (future, "the peer's certificate is not valid yet: check the clock"),
    ] {
        let server = network.tls_valid_from(1, since);
        let error = network.connect_and_read(&network.valid_tls(2), &server).await.expect_err(reason);
        assert!(error.contains(reason), "{error}");

        let client = network.tls_valid_from(2, since);
        let error = network
            .connect_and_read(&client, &network.valid_tls(1))
            .await
            .expect_err("the server rejects the client's certificate");
        let reason = "the peer rejected the local certificate as expired or not yet valid";
        assert!(error.contains(reason), "{error}");
    }
}

/// Created with `openssl x509 -req`, without extensions.
const VERSION_1_CERTIFICATE: &str = "\
-----BEGIN CERTIFICATE-----
MIIBFzCBvwIUfResTkevIGvZkypXEMK/Mjh0vBMwCgYIKoZIzj0EAwIwDTELMAkG
A1UEAwwCY2EwHhcNMjYxMjE3MjA1OTUzWhcNMzYxMjE0MjA1OTUzWjARMQ8wDQYD
VQQDDAZvcmRlcnMwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAQ+jKGn7p0SR01F
z65/K5dZg/XTcNT92HfUpxXnMnBYEeKfpkVIX9LpD8b+CaT1nc0eJbQSonefeu04
li79lcxsMAoGCCqGSM49BAMCA0cAMEQCIAteIDZt+bRl/HgKm8PBo3mXaZEfbnoK
tURyOF8gSuVhAiAccbP292It/AGgnNEe1pAbW0pma5buKRFyIRHua47ZDw==
-----END CERTIFICATE-----
";

#[test]
fn explains_how_to_replace_a_certificate_of_version_1() {
    let authority = CertificateAuthority::new().expect("the system provides random numbers");
    let key = authority.issue(["orders"]).expect("the name is valid").key;
    let result = Tls::mutual(Pem::from_bytes(VERSION_1_CERTIFICATE), key, authority.roots());
    let error = result.expect_err("the certificate has no host names");
    assert!(matches!(error, TlsError::OldCertificateVersion { .. }), "{error}");
    assert!(error.to_string().contains("add `-extfile names.txt`"), "{error}");

    // The same for the certificate of a peer.
    let other = rustls::OtherError(Arc::new(webpki::Error::UnsupportedCertVersion));
    let error = rustls::Error::InvalidCertificate(rustls::CertificateError::Other(other));
    assert!(error::describe(&error).1.contains("add `-extfile names.txt`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_client_accepts_only_a_server_with_the_expected_identity() {
    let network = TestNetwork::new();
    let own = network.authority.issue(["spiffe://prod/workers/1", SERVER_IP]).expect("the names are valid");
    let server = Tls::builder().certificate(own.chain, own.key).roots(network.authority.roots());
    let server = server.underlying_transport(network.host(1)).allow_development_anywhere();
    let server = server.build().expect("the certificate is valid");
    let client_for =
        |identity| Tls { expected_server: Some(Identity::new(identity)), ..network.valid_tls(2) };
    assert_eq!(network.connect_and_read(&client_for("spiffe://prod/workers/1"), &server).await, Ok(7));

    let client = client_for("spiffe://prod/workers/2");
    let error =
        network.connect_and_read(&client, &server).await.expect_err("the server has another identity");
    assert!(error.contains("has the identity spiffe://prod/workers/1, but this server must be"), "{error}");
    let error =
        network.connect_and_read(&client, &network.valid_tls(1)).await.expect_err("it has no identity");
    assert!(error.contains("has no identity, but this server must be"), "{error}");
}

/// Connects with rustls itself, to use settings that RpcNet does not offer.
async fn connect_raw(
    network: &TestNetwork,
    config: ClientConfig,
    to: &Address,
) -> io::Result<tokio_rustls::client::TlsStream<BoxStream>> {
    let stream = network.host(3).connect(to).await?;
    let name = ServerName::try_from(SERVER_IP).expect("it is an IP address");
    TlsConnector::from(Arc::new(config)).early_data(true).connect(name, stream).await
}

/// Returns a copy of RpcNet's own client configuration.
fn client_config(tls: &Tls) -> ClientConfig {
    ClientConfig::clone(tls.inner.loaded_config().client_config.as_ref().expect("the roots are set"))
}

#[tokio::test(start_paused = true)]
async fn the_server_resumes_no_session_and_accepts_no_early_data() {
    let network = TestNetwork::new();
    let tls = network.valid_tls(1);
    let mut listener = listen(&tls).await;
    let address = listener.address();
    let mut resuming = client_config(&tls);
    resuming.enable_early_data = true;
    resuming.resumption = rustls::client::Resumption::in_memory_sessions(8);
    for _ in 0..3 {
        let client = async {
            let mut stream =
                connect_raw(&network, resuming.clone(), &address).await.expect("the certificate is valid");
            stream.write_all(b"x").await.expect("the server is connected");
            stream.flush().await.expect("the server is connected");
            // The client would receive session tickets together with this byte.
            assert_eq!(stream.read_u8().await.expect("the server sends a byte"), 7);
            stream
        };
        let server = async {
            let AcceptedConnection { mut stream, .. } =
                poll_fn(|cx| listener.poll_accept(cx)).await.expect("the certificate is valid");
            stream.write_all(&[7]).await.expect("the client is connected");
            stream.flush().await.expect("the client is connected");
            stream
        };
        let (client, _server) = tokio::join!(client, server);
        let (_, session) = client.get_ref();
        assert!(!session.is_early_data_accepted());
        assert_eq!(session.handshake_kind(), Some(rustls::HandshakeKind::Full));
    }
}

#[tokio::test(start_paused = true)]
async fn the_server_rejects_clients_that_do_not_request_the_rpcnet_protocol() {
    let network = TestNetwork::new();
    let tls = network.valid_tls(1);
    let mut listener = listen(&tls).await;
    let address = listener.address();
    for protocols in [vec![], vec![b"h2".to_vec()], vec![b"rpcnet/2".to_vec()]] {
        let mut config = client_config(&tls);
        config.alpn_protocols = protocols.clone();
        if let Ok(mut stream) = connect_raw(&network, config, &address).await {
            assert!(stream.read_u8().await.is_err(), "the server sends no data: {protocols:?}");
        }
    }
    let (client, accepted) = tokio::join!(tls.connect(&address), poll_fn(|cx| listener.poll_accept(cx)));
    client.expect("the client requests the protocol");
    accepted.expect("the rejected clients did not reach the queue");
}

#[tokio::test(start_paused = true)]
async fn plain_text_on_an_encrypted_connection_is_not_delivered_and_ends_it() {
    let network = TestNetwork::new();
    let tls = network.valid_tls(1);
    let mut listener = listen(&tls).await;
    let address = listener.address();
    let client = async {
        let mut stream =
            connect_raw(&network, client_config(&tls), &address).await.expect("the certificate is valid");
        stream.write_all(b"encrypted").await.expect("the server is connected");
        stream.flush().await.expect("the server is connected");
        let plain_text = b"RpcN in plain text, twenty bytes and more";
        stream.get_mut().0.write_all(plain_text).await.expect("the connection is open");
        stream
    };
    let (_client, accepted) = tokio::join!(client, poll_fn(|cx| listener.poll_accept(cx)));
    let mut received = Vec::new();
    let mut stream = accepted.expect("the certificate is valid").stream;
    let error = stream.read_to_end(&mut received).await.expect_err("plain text is not a TLS record");
    assert_eq!(received, b"encrypted");
    assert!(error.to_string().contains("the peer does not speak TLS"), "{error}");
}

#[test]
fn revocation_lists_need_roots_and_a_list_or_a_comment() {
    let authority = CertificateAuthority::new().unwrap();
    let issued = authority.issue(["localhost"]).unwrap();
    let builder = |text| {
        Tls::builder()
            .certificate(issued.chain.clone(), issued.key.clone())
            .revocation_lists(Pem::from_bytes(text))
    };

    assert!(matches!(builder("# none").build(), Err(TlsError::RevocationWithoutRoots)));
    builder("\u{feff}# none\r\n\r\n  # yet").roots(authority.roots()).build().unwrap();
    for text in ["", "\n", "# list\nnot found"] {
        let result = builder(text).roots(authority.roots()).build();
        assert!(matches!(result, Err(TlsError::InvalidRevocationList { .. })), "{text:?}");
    }
}
