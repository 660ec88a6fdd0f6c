//! QUIC over the loopback interface: certificates, rejected peers and the end of connections.
//!
//! The sockets belong to the operating system, so time is real and each wait is for an event. `methods` tests the four kinds of
//! calls over QUIC.

mod certificates;
mod connection_end;

use std::net::SocketAddr;

use rpcnet::{
    Channel, ConnectError,
    transport::{
        quic::Quic,
        tls::{
            Tls, TlsBuilder,
            development::{CertificateAuthority, CertifiedKey},
        },
    },
};
use tokio::task::JoinHandle;

use crate::test_server::deployed_server;
use crate::transport::tls::{DoorClient, DoorHandler, DoorServer};

/// A certificate authority that both ends trust by default.
pub(crate) struct QuicTestPki {
    authority: CertificateAuthority,
}

impl QuicTestPki {
    pub(crate) fn new() -> Self {
        Self { authority: CertificateAuthority::new().unwrap() }
    }

    fn tls_builder_with(&self, own: CertifiedKey) -> TlsBuilder {
        Tls::builder().certificate(own.chain, own.key).roots(self.authority.roots())
    }

    /// Returns TLS settings with a certificate for `name`.
    fn tls_builder(&self, name: &str) -> TlsBuilder {
        self.tls_builder_with(self.authority.issue([name]).unwrap())
    }

    pub(crate) fn server_transport(&self) -> Quic {
        build_transport(self.tls_builder("127.0.0.1"))
    }

    pub(crate) fn client_transport(&self, name: &str) -> Quic {
        build_transport(self.tls_builder(name))
    }
}

fn build_transport(tls: TlsBuilder) -> Quic {
    Quic::new(tls.build().unwrap())
}

async fn start_server(quic: Quic) -> (SocketAddr, JoinHandle<()>) {
    let server = deployed_server().service(DoorServer::new(DoorHandler)).transport(quic);
    let server = server.bind("127.0.0.1:0").await.unwrap();
    (server.local_addr().socket_addr().unwrap(), tokio::spawn(server.serve()))
}

async fn connect(to: SocketAddr, quic: Quic) -> Result<DoorClient, ConnectError> {
    Channel::builder(to).transport(quic).connect().await.map(DoorClient::new)
}

/// Returns the error message of a failed connection attempt.
async fn connect_error(to: SocketAddr, tls: TlsBuilder) -> String {
    connect(to, build_transport(tls)).await.map(drop).expect_err("the connection was accepted").to_string()
}
