//! Client and server certificates over QUIC.

use rpcnet::transport::tls::{Pem, Tls};

use super::*;
use crate::transport::tls::reload::CertificateDir;

const OPERATOR_IDENTITY: &str = "spiffe://prod/ann";

#[tokio::test]
async fn passes_the_client_identity_to_the_method() {
    let pki = QuicTestPki::new();
    let (addr, _serving) =
        start_server(build_transport(pki.tls_builder("127.0.0.1").allow_anonymous())).await;
    for name in [OPERATOR_IDENTITY, "spiffe://prod/bob", "build-7.internal"] {
        let client = connect(addr, pki.client_transport(name)).await.unwrap();
        assert_eq!(client.knock().await.unwrap(), name);
    }
    let anonymous = Tls::builder().roots(pki.authority.roots());
    let client = connect(addr, build_transport(anonymous)).await.unwrap();
    assert_eq!(client.knock().await.unwrap(), "nobody");
}

#[tokio::test]
async fn rejects_untrusted_peers_with_a_reason() {
    let (pki, other) = (QuicTestPki::new(), QuicTestPki::new());
    let (addr, _serving) = start_server(pki.server_transport()).await;
    let foreign = other.tls_builder(OPERATOR_IDENTITY).roots(pki.authority.roots());
    let nameless = Tls::builder().roots(pki.authority.roots());
    let suspicious = pki.tls_builder(OPERATOR_IDENTITY).roots(other.authority.roots());
    let elsewhere = pki.tls_builder(OPERATOR_IDENTITY).server_name("bank.internal");
    let strict = pki.tls_builder(OPERATOR_IDENTITY).server_identity("spiffe://prod/bank".parse().unwrap());
    let cases = [
        (foreign, "does not trust the issuer of the local certificate"),
        (nameless, "the server requires a client certificate: set `TlsBuilder::certificate`"),
        (suspicious, "the peer's certificate was not issued by one of the configured `roots`"),
        (elsewhere, "bank.internal"),
        (strict, "but this client accepts only servers with the identity spiffe://prod/bank"),
    ];
    for (tls, why) in cases {
        let error = connect_error(addr, tls).await;
        assert!(error.contains(why) && error.contains(&addr.to_string()), "{why}: {error}");
    }
    let client = connect(addr, pki.client_transport(OPERATOR_IDENTITY)).await.expect("valid client rejected");
    assert_eq!(client.knock().await.unwrap(), OPERATOR_IDENTITY);
}

#[tokio::test]
async fn verifies_a_server_by_identity_at_any_address() {
    let pki = QuicTestPki::new();
    let (addr, _serving) = start_server(pki.client_transport("spiffe://prod/bank")).await;
    let client = connect(
        addr,
        build_transport(
            pki.tls_builder(OPERATOR_IDENTITY).server_identity("spiffe://prod/*".parse().unwrap()),
        ),
    )
    .await
    .unwrap();
    assert_eq!(client.knock().await.unwrap(), OPERATOR_IDENTITY);
    let error = connect_error(
        addr,
        pki.tls_builder(OPERATOR_IDENTITY).server_identity("spiffe://test/*".parse().unwrap()),
    )
    .await;
    assert!(error.contains("has the identity spiffe://prod/bank"), "{error}");
}

#[tokio::test]
async fn rotates_the_certificate_authority_without_failed_calls() {
    let (pki, next) = (QuicTestPki::new(), QuicTestPki::new());
    let (server_files, client_files) = (CertificateDir::new(), CertificateDir::new());
    let end = |folder: &CertificateDir| {
        let file = |name| folder.file(name);
        Tls::mutual(file("tls.crt"), file("tls.key"), file("ca.crt")).unwrap()
    };
    let write_certificates = |issuer: &QuicTestPki, roots: &[&Pem]| {
        server_files.write_certificates(&issuer.authority.issue(["127.0.0.1"]).unwrap(), roots);
        client_files.write_certificates(&issuer.authority.issue([OPERATOR_IDENTITY]).unwrap(), roots);
    };
    let (old, new) = (pki.authority.roots(), next.authority.roots());
    write_certificates(&pki, &[&old]);
    let (server, client) = (end(&server_files), end(&client_files));
    let (addr, _serving) = start_server(Quic::new(server.clone())).await;
    let transport = Quic::new(client.clone());
    let open_client = connect(addr, transport.clone()).await.unwrap();
    // Each step is safe by itself: trust both authorities, switch certificates, then trust only the new authority.
    for (issuer, roots) in [(&pki, vec![&old, &new]), (&next, vec![&old, &new]), (&next, vec![&new])] {
        write_certificates(issuer, &roots);
        for tls in [&server, &client] {
            assert!(tls.reload().unwrap(), "changed files were not reloaded");
        }
        let new_client = connect(addr, transport.clone()).await.unwrap();
        assert_eq!(new_client.knock().await.unwrap(), OPERATOR_IDENTITY);
        assert_eq!(open_client.knock().await.unwrap(), OPERATOR_IDENTITY, "an open connection failed");
    }
    let error = connect_error(addr, pki.tls_builder(OPERATOR_IDENTITY).roots(new)).await;
    assert!(
        error.contains("does not trust the issuer"),
        "the server still trusts the old authority: {error}"
    );
}
