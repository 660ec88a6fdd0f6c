//! Adds an HTTP port to the builders of servers and nodes.

use std::sync::Arc;

use rpcnet::{Address, Server, ServerBuilder, workspace::task};
use rpcnet_cluster::{ClusterMembership, ClusterMembershipBuilder};

use crate::{HttpError, HttpServer};

/// Adds [`http`](Self::http) to [`ServerBuilder`] and [`ClusterMembershipBuilder`].
pub trait HttpExt: Sized {
    /// Serves health checks, metrics, the live page and calls with JSON. It must be the last setting before `bind` or `join`.
    ///
    /// `port` is an address such as `"127.0.0.1:9090"`, or an [`&HttpServer`](HttpServer).
    fn http(self, port: impl Into<HttpPort>) -> WithHttp<Self> {
        WithHttp { builder: self, port: port.into() }
    }
}

impl HttpExt for ServerBuilder {}
impl HttpExt for ClusterMembershipBuilder {}

/// The argument of [`HttpExt::http`].
#[derive(Debug)]
pub enum HttpPort {
    /// Starts an HTTP server with the default settings on this address.
    New(Address),
    /// Uses a running HTTP server.
    Shared(HttpServer),
}

impl<A: Into<Address>> From<A> for HttpPort {
    fn from(address: A) -> Self {
        Self::New(address.into())
    }
}

impl From<&HttpServer> for HttpPort {
    fn from(server: &HttpServer) -> Self {
        Self::Shared(server.clone())
    }
}

impl HttpPort {
    async fn into_server(self) -> Result<HttpServer, HttpError> {
        match self {
            Self::New(address) => HttpServer::bind(address).await,
            Self::Shared(server) => Ok(server),
        }
    }
}

/// The builder of a server or node with an HTTP port.
#[derive(Debug)]
#[must_use = "nothing starts before `bind` or `join`"]
pub struct WithHttp<B> {
    builder: B,
    port: HttpPort,
}

impl WithHttp<ServerBuilder> {
    /// Opens the HTTP port, and calls [`ServerBuilder::bind`].
    ///
    /// If the port was given as an address, the shutdown of the server also finishes the HTTP requests and closes the port.
    ///
    /// # Errors
    ///
    /// Returns an error if either step fails, or if the HTTP server already has an RPC server.
    pub async fn bind(mut self, address: impl Into<Address>) -> Result<Server, HttpError> {
        let is_shared = matches!(self.port, HttpPort::Shared(_));
        let http = self.port.into_server().await?;

        let access = Arc::clone(&http.process.access);
        self.builder.set_token_check(move |metadata| access.routed_caller(metadata));

        if http.is_deployed() {
            self.builder.set_deployed();
        }

        let requires_credentials = self.builder.requires_credentials();
        let server = self.builder.bind(address).await?;
        let handle = server.handle();
        http.process.add_part(server.is_deployed());
        http.process.attach_server(handle.clone(), requires_credentials)?;
        if is_shared {
            task::spawn(async move {
                handle.stopped().await;
                drop(http);
            });
        } else {
            // The process can exit as soon as the server has stopped.
            task::spawn(
                handle.before_stop(async move { http.shutdown(Server::SHUTDOWN_TIMEOUT_DEFAULT).await }),
            );
        }
        Ok(server)
    }
}

impl WithHttp<ClusterMembershipBuilder> {
    /// Opens the HTTP port, and calls [`ClusterMembershipBuilder::join`]. The node runs until it
    /// [leaves](ClusterMembership::leave), even if you drop its handles.
    ///
    /// # Errors
    ///
    /// Returns an error if either step fails, or if the HTTP server already has a node.
    pub async fn join(self) -> Result<ClusterMembership, HttpError> {
        let http = self.port.into_server().await?;
        http.process.add_part(self.builder.is_deployed());
        let node = self.builder.join().await?;
        http.process.attach_node(&node)?;
        let mut events = node.subscribe();
        task::spawn(async move {
            while let Some(event) = events.recv().await {
                http.process.event_log.send_modify(|log| log.record(event));
            }
            http.process.event_log.send_modify(|log| log.has_left = true);
            drop(http);
        });
        Ok(node)
    }
}
