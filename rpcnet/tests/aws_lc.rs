//! TLS and QUIC with the feature `aws-lc-rs`. A small program of its own, because the feature makes cargo compile the tests again.

#![expect(clippy::unwrap_used, reason = "a failing test reports the line")]

use std::sync::Arc;

use rpcnet::{
    prelude::*,
    transport::{
        Transport,
        quic::Quic,
        tls::{Tls, development::CertificateAuthority},
    },
};
use rustls::{
    ClientConfig, NamedGroup, RootCertStore,
    crypto::{
        CryptoProvider,
        aws_lc_rs::{self, kx_group::X25519MLKEM768},
    },
    pki_types::{CertificateDer, pem::PemObject},
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const WEB: &str = "spiffe://prod/web";

#[rpc_trait]
trait Accounts {
    async fn caller(&self, ctx: Context) -> rpcnet::Result<String>;
}

struct AccountService;

impl Accounts for AccountService {
    async fn caller(&self, ctx: Context) -> rpcnet::Result<String> {
        Ok(ctx.identity().map(ToString::to_string).unwrap_or_default())
    }
}

fn tls(name: &str, issuer: &CertificateAuthority, trusted: &CertificateAuthority) -> Tls {
    let own = issuer.issue([name]).unwrap();
    Tls::builder().certificate(own.chain, own.key).roots(trusted.roots()).build().unwrap()
}

async fn start_server(transport: impl Transport) -> std::net::SocketAddr {
    let server = Server::builder().service(AccountsServer::new(AccountService)).transport(transport);
    let server = server.bind("127.0.0.1:0").await.unwrap();

    let addr = server.local_addr().socket_addr().unwrap();
    tokio::spawn(server.serve());
    addr
}

async fn assert_verifies_both_ends<T: Transport>(transport: fn(Tls) -> T) {
    let (ours, foreign) = (CertificateAuthority::new().unwrap(), CertificateAuthority::new().unwrap());
    let addr = start_server(transport(tls("127.0.0.1", &ours, &ours))).await;
    let connect = |tls| Channel::builder(addr).transport(transport(tls)).connect();

    let channel = connect(tls(WEB, &ours, &ours)).await.unwrap();
    assert_eq!(AccountsClient::new(channel).caller().await.unwrap(), WEB);

    let error = connect(tls(WEB, &foreign, &ours)).await.unwrap_err().to_string();
    assert!(error.contains("does not trust the issuer of the local certificate"), "{error}");

    let error = connect(tls(WEB, &ours, &foreign)).await.unwrap_err().to_string();
    assert!(error.contains("was not issued by one of the configured `roots`"), "{error}");
}

#[tokio::test]
async fn tls_verifies_both_ends() {
    assert_verifies_both_ends(|tls| tls).await;
}

#[tokio::test]
async fn quic_verifies_both_ends() {
    assert_verifies_both_ends(Quic::new).await;
}

/// ring lacks this key exchange, so the test shows that the server uses AWS-LC.
#[tokio::test]
async fn a_server_offers_a_post_quantum_key_exchange() {
    let authority = CertificateAuthority::new().unwrap();
    let addr = start_server(tls("127.0.0.1", &authority, &authority)).await;

    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(&authority.roots().to_vec().unwrap()).unwrap()).unwrap();

    let provider = CryptoProvider { kx_groups: vec![X25519MLKEM768], ..aws_lc_rs::default_provider() };
    let config = ClientConfig::builder_with_provider(Arc::new(provider));
    let config = config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let mut config = config.with_no_client_auth();
    config.alpn_protocols = vec![b"rpcnet/1".to_vec()];

    let socket = TcpStream::connect(addr).await.unwrap();
    let stream = TlsConnector::from(Arc::new(config)).connect(addr.ip().into(), socket).await.unwrap();

    let group = stream.get_ref().1.negotiated_key_exchange_group().unwrap();
    assert_eq!(group.name(), NamedGroup::X25519MLKEM768);
}
