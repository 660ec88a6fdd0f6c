//! A transport that behaves like a load balancer and like a NAT.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
};

use rpcnet::transport::{Address, BoxFuture, BoxStream, Listener, Transport, memory::MemoryHost};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Opens the connections of a client.
#[derive(Debug, Clone)]
pub(super) struct Gateway {
    host: MemoryHost,
    /// The servers behind every address. Each connection goes to the next one. If the list is empty, each address belongs
    /// to one server.
    servers: Arc<[SocketAddr]>,
    opened: Arc<AtomicUsize>,
    /// The connections with lower numbers are dead.
    first_alive: Arc<AtomicUsize>,
}

impl Gateway {
    pub(super) fn new(host: MemoryHost, servers: impl Into<Arc<[SocketAddr]>>) -> Self {
        Self { host, servers: servers.into(), opened: Arc::default(), first_alive: Arc::default() }
    }

    /// Returns the number of connections that were opened.
    pub(super) fn opened(&self) -> usize {
        self.opened.load(Ordering::SeqCst)
    }

    /// Drops the packets of all open connections from now on. New connections work.
    pub(super) fn drop_connection_state(&self) {
        self.first_alive.store(self.opened(), Ordering::SeqCst);
    }
}

impl Transport for Gateway {
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let number = self.opened.fetch_add(1, Ordering::SeqCst);
            let server = match &self.servers[..] {
                [] => to.clone(),
                servers => servers[number % servers.len()].into(),
            };
            let stream = self.host.connect(&server).await?;
            Ok(Box::new(GatewayStream { stream, number, first_alive: Arc::clone(&self.first_alive) })
                as BoxStream)
        })
    }

    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.host.listen(at)
    }
}

struct GatewayStream {
    stream: BoxStream,
    number: usize,
    first_alive: Arc<AtomicUsize>,
}

impl GatewayStream {
    fn is_dead(&self) -> bool {
        self.number < self.first_alive.load(Ordering::SeqCst)
    }
}

impl AsyncRead for GatewayStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_dead() {
            return Poll::Pending;
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for GatewayStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.is_dead() {
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
