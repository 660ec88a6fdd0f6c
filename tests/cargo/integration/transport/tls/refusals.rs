//! Rejected peers and invalid certificates. The server keeps serving other clients.

use std::{
    future::poll_fn,
    time::{Duration, SystemTime},
};

use rpcnet::{
    CloseReason, ConnectError,
    transport::{Tcp, Transport, memory::MemoryHost, tls::TlsError},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use super::*;
use crate::test_server::deployed_server;

const DAY: Duration = Duration::from_secs(86_400);

/// Runs `check` against a server with mutual TLS, then asserts that the server still accepts a valid client.
async fn with_tls_server(check: impl AsyncFnOnce(&TlsTestNetwork, SocketAddr)) {
    let fixture = TlsTestNetwork::new();
    let addr = fixture.start_server(fixture.tls_builder(1, &[SERVER_NAME])).await;
    check(&fixture, addr).await;
    let client =
        connect(addr, fixture.tls_builder(250, &["spiffe://prod/x"])).await.expect("valid client rejected");
    assert_eq!(client.knock().await.unwrap(), "spiffe://prod/x");
}

fn assert_error_mentions(error: &str, addr: SocketAddr, words: &str) {
    assert!(error.contains(&addr.to_string()), "the address is missing: {error}");
    assert!(error.contains(words), "`{words}` is missing: {error}");
}

#[tokio::test(start_paused = true)]
async fn rejects_a_client_certificate_from_another_authority() {
    with_tls_server(async |fixture, addr| {
        let other = CertificateAuthority::new().unwrap();
        let own = other.issue(["spiffe://prod/x"]).unwrap();
        let tls = fixture.tls_builder_with(2, Some(own)).roots(fixture.authority.roots());
        assert_error_mentions(&connect_error(addr, tls).await, addr, "does not trust the issuer");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn rejects_a_client_without_a_certificate() {
    with_tls_server(async |fixture, addr| {
        let tls = fixture.tls_builder_with(2, None).roots(fixture.authority.roots());
        assert_error_mentions(
            &connect_error(addr, tls).await,
            addr,
            "the server requires a client certificate: set `TlsBuilder::certificate`",
        );
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn rejects_a_client_certificate_with_two_uris() {
    with_tls_server(async |fixture, addr| {
        let own = fixture.authority.issue(["spiffe://prod/a", "spiffe://prod/b"]).unwrap();
        let built = fixture.tls_builder_with(2, Some(own)).roots(fixture.authority.roots()).build();
        let error = built.map(drop).expect_err("an ambiguous identity was accepted").to_string();
        assert!(error.contains("2 URIs"), "{error}");
        let _ = addr;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn rejects_a_server_certificate_from_another_authority_or_for_another_host() {
    with_tls_server(async |fixture, addr| {
        let tls =
            fixture.tls_builder(2, &["spiffe://prod/x"]).roots(CertificateAuthority::new().unwrap().roots());
        assert_error_mentions(&connect_error(addr, tls).await, addr, "was not issued by one of the configured `roots`");
        let tls = || fixture.tls_builder(2, &["spiffe://prod/x"]);
        assert_error_mentions(
            &connect_error(addr, tls().server_name("bank.internal")).await,
            addr,
            "bank.internal",
        );
        let error = connect_error(addr, tls().server_identity("spiffe://prod/bank".parse().unwrap())).await;
        assert_error_mentions(
            &error,
            addr,
            "certificate has no identity, but this client accepts only servers with the identity spiffe://prod/bank",
        );
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn verifies_a_server_by_identity_at_any_address() {
    let fixture = TlsTestNetwork::new();
    let addr = fixture.start_server(fixture.tls_builder(1, &["spiffe://prod/bank"])).await;
    let tls = |pattern: &str| {
        fixture.tls_builder(2, &["spiffe://prod/x"]).server_identity(pattern.parse().unwrap())
    };
    assert_eq!(
        connect(addr, tls("spiffe://prod/*")).await.unwrap().knock().await.unwrap(),
        "spiffe://prod/x"
    );
    let error = connect_error(addr, tls("spiffe://test/*")).await;
    assert_error_mentions(
        &error,
        addr,
        "certificate has the identity spiffe://prod/bank, but this client accepts only",
    );
    let untrusted = tls("*").roots(CertificateAuthority::new().unwrap().roots());
    assert_error_mentions(
        &connect_error(addr, untrusted).await,
        addr,
        "was not issued by one of the configured `roots`",
    );
}

#[tokio::test]
async fn rejects_a_certificate_outside_its_validity() {
    let fixture = TlsTestNetwork::new();
    let now = SystemTime::now();
    let built = |since: SystemTime, until: SystemTime| {
        let own = fixture.authority.issue_with_validity([SERVER_NAME], since, until).unwrap();
        fixture.tls_builder_with(1, Some(own)).build().map(drop)
    };
    let error = built(now - 9 * DAY, now - 3 * DAY).expect_err("an expired certificate was accepted");
    assert!(matches!(error, TlsError::OutsideValidity { .. }), "{error:?}");
    assert_eq!(error.to_string(), "the certificate in the given text expired 3 days ago: renew it");
    let error = built(now + 3 * DAY + DAY / 2, now + 9 * DAY)
        .expect_err("a certificate was accepted before its validity")
        .to_string();
    assert!(error.ends_with("becomes valid in 3 days: check the clock of this host"), "{error}");
    built(now - DAY, now + DAY).expect("a valid certificate was rejected");
}

#[tokio::test(start_paused = true)]
async fn fails_to_connect_when_only_one_end_uses_tls() {
    with_tls_server(async |fixture, addr| {
        let plain = fixture.network.host([10, 0, 0, 2]);
        let error = Channel::builder(addr)
            .transport(plain)
            .connect()
            .await
            .map(drop)
            .expect_err("connected to a TLS server without TLS");
        assert!(error.to_string().contains(&addr.to_string()), "{error}");

        let server = deployed_server().service(DoorServer::new(DoorHandler));
        let server = server.transport(fixture.network.host([10, 0, 0, 3])).bind("10.0.0.3:0").await.unwrap();
        let (addr, _serving) = (server.local_addr(), tokio::spawn(server.serve()));
        let error = connect_error(&addr, fixture.tls_builder(2, &["spiffe://prod/x"])).await;
        assert!(error.contains(&addr.to_string()), "{error}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn answers_plain_text_with_a_tls_alert_and_closes() {
    with_tls_server(async |fixture, addr| {
        let mut stream = dial(&fixture.network.host([10, 0, 0, 2]), addr).await;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        assert_eq!(answer.first(), Some(&21), "the response is not a TLS alert");
        assert!(answer.len() <= 7, "{answer:?}");
    })
    .await;
}

async fn dial(host: &MemoryHost, addr: SocketAddr) -> rpcnet::transport::BoxStream {
    host.connect(&addr.into()).await.unwrap()
}

#[tokio::test]
async fn restricts_development_certificates_to_the_loopback_interface() {
    let fixture = TlsTestNetwork::new();
    let own = fixture.authority.issue([SERVER_NAME, "localhost", "127.0.0.1"]).unwrap();
    let tls =
        Tls::builder().certificate(own.chain, own.key).roots(fixture.authority.roots()).build().unwrap();
    let server = || deployed_server().service(DoorServer::new(DoorHandler)).transport(tls.clone());
    let error = server()
        .bind("0.0.0.0:0")
        .await
        .map(drop)
        .expect_err("development certificates were accepted outside the loopback interface")
        .to_string();
    assert!(
        error.contains("these certificates are for development") && error.contains("0.0.0.0:0"),
        "{error}"
    );
    for elsewhere in ["10.0.0.1:80", "bank.internal:80"] {
        let connect = Channel::builder(elsewhere).transport(tls.clone()).connect().await;
        let error = connect
            .map(drop)
            .expect_err("development certificates were accepted outside the loopback interface")
            .to_string();
        assert!(
            error.contains("these certificates are for development") && error.contains(elsewhere),
            "{error}"
        );
    }
    let server = server().bind("127.0.0.1:0").await.unwrap();
    let port = server.local_addr().socket_addr().unwrap().port();
    let serving = tokio::spawn(server.serve());
    let by_name = Channel::builder(format!("localhost:{port}")).transport(tls).connect().await.unwrap();
    assert_eq!(DoorClient::new(by_name).knock().await.unwrap(), "localhost");
    serving.abort();
}

#[tokio::test]
async fn reports_missing_tls_settings() {
    let fixture = TlsTestNetwork::new();
    let error = Tls::builder().build().map(drop).expect_err("empty settings were accepted").to_string();
    assert_eq!(
        error,
        "neither `certificate` nor `roots` is set: a server needs a certificate, a client needs roots"
    );
    let own = fixture.authority.issue([SERVER_NAME]).unwrap();
    let error = fixture
        .tls_builder_with(1, Some(own.clone()))
        .allow_anonymous()
        .build()
        .map(drop)
        .expect_err("`allow_anonymous` was accepted without roots");
    assert!(matches!(error, TlsError::AnonymousWithoutRoots), "{error}");
    let error = connect_error(
        "127.0.0.1:9",
        fixture.tls_builder_with(1, Some(own)).underlying_transport(Tcp::loopback()),
    )
    .await;
    assert!(error.contains("a client needs `TlsBuilder::roots`, which is not set"), "{error}");
    let tls = fixture.tls_builder_with(1, None).roots(fixture.authority.roots()).build().unwrap();
    let bound = Server::builder().transport(tls).bind("10.0.0.1:0").await.map(drop);
    let error = bound.expect_err("a server without a certificate was accepted").to_string();
    assert!(error.contains("a server needs `TlsBuilder::certificate`, which is not set"), "{error}");
}

#[tokio::test]
async fn reports_the_source_of_an_invalid_certificate() {
    let fixture = TlsTestNetwork::new();
    let own = fixture.authority.issue([SERVER_NAME]).unwrap();
    let other = fixture.authority.issue([SERVER_NAME]).unwrap();
    let build = |chain: Pem, key: Pem| {
        Tls::builder()
            .certificate(chain, key)
            .build()
            .map(drop)
            .expect_err("an invalid certificate was accepted")
            .to_string()
    };
    let missing = "/nowhere/tls.crt";
    assert!(build(missing.into(), own.key.clone()).starts_with("cannot read /nowhere/tls.crt: "));
    let error = build(Pem::from_bytes("garbage"), own.key.clone());
    assert!(error.starts_with("the given text holds no certificate: PEM text has it between"), "{error}");
    let error = build(own.key.clone(), own.key.clone());
    assert!(error.starts_with("the given text holds no certificate"), "{error}");
    let error = build(own.chain.clone(), own.chain.clone());
    assert!(error.starts_with("the given text holds no private key"), "{error}");
    let error = build(own.chain.clone(), other.key);
    assert_eq!(error, "the key in the given text does not match the certificate in the given text");
    let cut = pem_bytes(&own.chain);
    let error = build(Pem::from_bytes(&cut[..cut.len() / 2]), own.key);
    assert!(
        error.starts_with("the given text does not contain a valid certificate in PEM format"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_end_without_close_notify_before_the_hello_is_no_rejection() {
    let fixture = TlsTestNetwork::new();
    let tls = fixture.tls_builder(1, &[SERVER_NAME]).build().unwrap();
    let mut server = tls.listen(&"10.0.0.1:7000".into()).await.unwrap();
    let mut proxy = fixture.network.host([10, 0, 0, 1]).listen(&"10.0.0.1:7001".into()).await.unwrap();
    let (server_address, proxy_address) = (server.address(), proxy.address().socket_addr().unwrap());

    let relay = async {
        let mut client = poll_fn(|cx| proxy.poll_accept(cx)).await.unwrap().stream;
        let mut backend = fixture.network.host([10, 0, 0, 1]).connect(&server_address).await.unwrap();
        let copy = tokio::io::copy_bidirectional(&mut client, &mut backend);
        timeout(Duration::from_secs(1), copy).await.unwrap_err();
    };
    let accept = poll_fn(|cx| server.poll_accept(cx));
    let connect = connect(proxy_address, fixture.tls_builder(2, &["spiffe://prod/x"]));

    let ((), accepted, result) = tokio::join!(relay, accept, connect);
    accepted.unwrap();
    let error = result.map(drop).unwrap_err();
    assert!(matches!(error, ConnectError::Handshake { reason: CloseReason::PeerClosed, .. }), "{error}");
}
