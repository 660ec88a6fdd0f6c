//! TLS: certificates, identities, access rules, and certificates that change while calls run.

mod cluster;
mod development;
mod handshake_limits;
mod identities;
mod refusals;
pub(crate) mod reload;
mod remote_registry;

use std::{net::SocketAddr, path::Path};

use crate::test_server::deployed_server;
use rpcnet::{
    Address, Channel, Server, ServerBuilder,
    prelude::*,
    transport::{
        memory::MemoryNetwork,
        tls::{
            Pem, Tls, TlsBuilder,
            development::{CertificateAuthority, CertifiedKey},
        },
    },
};
use tokio::task::JoinHandle;

/// Returns the identity of the caller from each method.
#[rpc_trait]
pub(crate) trait Door {
    /// Is open to all clients that can connect.
    #[rpc(read)]
    async fn knock(&self, ctx: Context) -> rpcnet::Result<String>;

    /// Is allowed for one identity in tests with access rules.
    #[rpc(read)]
    async fn enter(&self, ctx: Context, code: u32) -> rpcnet::Result<String>;

    /// Is allowed for operators in tests with access rules.
    async fn lock(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<String>;
}

#[derive(Clone)]
pub(crate) struct DoorHandler;

fn caller_identity(ctx: &Context) -> String {
    ctx.identity().map_or_else(|| "nobody".to_owned(), ToString::to_string)
}

impl Door for DoorHandler {
    async fn knock(&self, ctx: Context) -> rpcnet::Result<String> {
        Ok(caller_identity(&ctx))
    }

    async fn enter(&self, ctx: Context, _code: u32) -> rpcnet::Result<String> {
        Ok(caller_identity(&ctx))
    }

    async fn lock(&self, ctx: Context, _request_id: Uuid) -> rpcnet::Result<String> {
        Ok(caller_identity(&ctx))
    }
}

/// The name in the server's certificate, which is its address in the memory network.
const SERVER_NAME: &str = "10.0.0.1";

/// A memory network with a certificate authority that both ends trust by default.
struct TlsTestNetwork {
    network: MemoryNetwork,
    authority: CertificateAuthority,
}

impl TlsTestNetwork {
    fn new() -> Self {
        Self { network: MemoryNetwork::new(1), authority: CertificateAuthority::new().unwrap() }
    }

    /// Returns TLS settings for a host, with a certificate for `names`.
    fn tls_builder(&self, host: u8, names: &[&str]) -> TlsBuilder {
        let own = self.authority.issue(names.iter().copied()).unwrap();
        self.tls_builder_with(host, Some(own)).roots(self.authority.roots())
    }

    /// Returns TLS settings for a host, with this certificate and without roots.
    fn tls_builder_with(&self, host: u8, own: Option<CertifiedKey>) -> TlsBuilder {
        let tls = Tls::builder()
            .underlying_transport(self.network.host([10, 0, 0, host]))
            .allow_development_anywhere();
        match own {
            Some(own) => tls.certificate(own.chain, own.key),
            None => tls,
        }
    }

    async fn start_server(&self, tls: TlsBuilder) -> SocketAddr {
        self.start_server_with(tls, |server| server).await.0
    }

    async fn start_server_with(
        &self,
        tls: TlsBuilder,
        settings: impl FnOnce(ServerBuilder) -> ServerBuilder,
    ) -> (SocketAddr, JoinHandle<()>) {
        let server = deployed_server().service(DoorServer::new(DoorHandler)).transport(tls.build().unwrap());
        let server = settings(server).bind("10.0.0.1:0").await.unwrap();
        (server.local_addr().socket_addr().unwrap(), tokio::spawn(server.serve()))
    }
}

async fn connect(to: impl Into<Address>, tls: TlsBuilder) -> Result<DoorClient, rpcnet::ConnectError> {
    Channel::builder(to).transport(tls.build().unwrap()).connect().await.map(DoorClient::new)
}

/// Returns the error message of a failed connection attempt.
async fn connect_error(to: impl Into<Address>, tls: TlsBuilder) -> String {
    connect(to, tls).await.map(drop).expect_err("the connection was accepted").to_string()
}

/// Replaces a file atomically, by renaming a new file over it.
fn replace_file(path: &Path, pem: &[u8]) {
    let temporary = path.with_extension("new");
    std::fs::write(&temporary, pem).unwrap();
    std::fs::rename(&temporary, path).unwrap();
}

/// Returns the PEM text of a value that is not in a file.
fn pem_bytes(pem: &Pem) -> Vec<u8> {
    pem.to_vec().unwrap()
}
