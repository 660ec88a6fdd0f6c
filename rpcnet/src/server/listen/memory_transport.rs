//! Connections in memory to a running server of this process.

use std::io;

use tokio::sync::mpsc;

use crate::transport::{
    AcceptedConnection, Address, BoxFuture, BoxStream, Identity, Listener, Peer, Transport, pipes,
};

/// Passes connections to the accept loop of a server, on behalf of another client.
#[derive(Debug)]
pub(crate) struct LocalTransport {
    pub(crate) server: mpsc::Sender<AcceptedConnection>,
    pub(crate) peer: Peer,
    pub(crate) identity: Option<Identity>,
}

impl Transport for LocalTransport {
    fn connect<'a>(&'a self, _: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async {
            let (client, server) = pipes::pair();
            let accepted = AcceptedConnection::new(server, self.peer).with_identity(self.identity.clone());
            self.server.send(accepted).await.map_err(|_| io::Error::other("the server is shutting down"))?;
            Ok(client)
        })
    }

    fn listen<'a>(&'a self, _: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}
