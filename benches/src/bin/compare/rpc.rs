//! RpcNet with default settings.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use rpcnet::{
    Channel, Server, rpc_trait,
    transport::{Tcp, Transport, quic::Quic},
};

use crate::{
    BoxError,
    load::Caller,
    net::{self, Link},
    process::System,
};

#[rpc_trait]
pub(crate) trait Echo {
    /// Returns `bytes`.
    #[rpc(idempotent)]
    async fn echo(&self, bytes: bytes::Bytes) -> rpcnet::Result<bytes::Bytes>;

    /// Returns `bytes`.
    #[rpc(idempotent)]
    async fn echo_vec(&self, bytes: Vec<u8>) -> rpcnet::Result<Vec<u8>>;
}

pub(crate) struct Worker;

impl Echo for Worker {
    async fn echo(&self, bytes: bytes::Bytes) -> rpcnet::Result<bytes::Bytes> {
        Ok(bytes)
    }

    async fn echo_vec(&self, bytes: Vec<u8>) -> rpcnet::Result<Vec<u8>> {
        Ok(bytes)
    }
}

/// Calls through a generated client.
#[derive(Debug)]
pub(crate) struct RpcNet {
    link: Link,
    certificates: PathBuf,
}

impl RpcNet {
    pub(crate) fn new(link: Link, certificates: &Path) -> Self {
        Self { link, certificates: certificates.to_owned() }
    }

    fn transport(&self) -> Result<Arc<dyn Transport>, BoxError> {
        Ok(match self.link {
            Link::Tcp => Arc::new(Tcp::loopback()),
            Link::Tls => Arc::new(net::tls(&self.certificates)?),
            Link::Quic => Arc::new(Quic::new(net::tls(&self.certificates)?)),
        })
    }
}

impl System for RpcNet {
    type Caller = EchoClient<Channel>;

    async fn serve(&self) -> Result<SocketAddr, BoxError> {
        let server = Server::builder().service(EchoServer::new(Worker)).transport(self.transport()?);
        let server = server.bind("127.0.0.1:0").await?;
        let address = server.local_addr().socket_addr().ok_or("the server does not listen on TCP")?;
        tokio::spawn(server.serve());
        Ok(address)
    }

    async fn connect(&self, to: SocketAddr, callers: usize) -> Result<Vec<Self::Caller>, BoxError> {
        let channel = Channel::builder(to).transport(self.transport()?).connect().await?;
        Ok(vec![EchoClient::new(channel); callers])
    }
}

impl Caller for EchoClient<Channel> {
    async fn call(&mut self, payload: &bytes::Bytes) -> Result<usize, BoxError> {
        Ok(self.echo(payload.clone()).await?.len())
    }
}

/// Calls with a `Vec<u8>` as argument and result.
#[derive(Debug)]
pub(crate) struct RpcNetVec(pub(crate) RpcNet);

/// Sends the result of each call as the next argument, so that the benchmark itself copies nothing.
pub(crate) struct VecCaller(EchoClient<Channel>, Vec<u8>);

impl System for RpcNetVec {
    type Caller = VecCaller;

    async fn serve(&self) -> Result<SocketAddr, BoxError> {
        self.0.serve().await
    }

    async fn connect(&self, to: SocketAddr, callers: usize) -> Result<Vec<VecCaller>, BoxError> {
        Ok(self
            .0
            .connect(to, callers)
            .await?
            .into_iter()
            .map(|client| VecCaller(client, Vec::new()))
            .collect())
    }
}

impl Caller for VecCaller {
    async fn call(&mut self, payload: &bytes::Bytes) -> Result<usize, BoxError> {
        let Self(client, bytes) = self;
        bytes.resize(payload.len(), 7);
        *bytes = client.echo_vec(std::mem::take(bytes)).await?;
        Ok(bytes.len())
    }
}

/// Calls by method name, without encoding.
#[derive(Debug)]
pub(crate) struct RpcNetBytes;

impl System for RpcNetBytes {
    type Caller = Channel;

    async fn serve(&self) -> Result<SocketAddr, BoxError> {
        let server = Server::builder().register("echo", |bytes| async move { Ok(bytes) });
        let server = server.bind("127.0.0.1:0").await?;
        let address = server.local_addr().socket_addr().ok_or("the server does not listen on TCP")?;
        tokio::spawn(server.serve());
        Ok(address)
    }

    async fn connect(&self, to: SocketAddr, callers: usize) -> Result<Vec<Channel>, BoxError> {
        Ok(vec![Channel::connect(to).await?; callers])
    }
}

impl Caller for Channel {
    async fn call(&mut self, payload: &bytes::Bytes) -> Result<usize, BoxError> {
        Ok(Channel::call(self, "echo", payload.clone()).await?.len())
    }
}
