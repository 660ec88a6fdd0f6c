//! The way on which a request has arrived.

use std::sync::Arc;

use rpcnet::{Identity, Status, transport::Peer};
use tokio::time::Instant;

use crate::{
    access::Origin,
    connection::{Exchange, ShutdownSignal},
};

/// An extension of each request.
#[derive(Debug, Clone)]
pub(crate) enum Source {
    /// A connection of the port.
    Port(Arc<Exchange>),
    /// An application that mounts the paths.
    Application {
        peer: Peer,
        /// `Some` if the application authenticates its clients.
        identity: Option<Option<Identity>>,
        shutdown: ShutdownSignal,
    },
}

impl Source {
    pub(crate) fn peer(&self) -> Peer {
        match self {
            Self::Port(exchange) => exchange.connection.peer,
            Self::Application { peer, .. } => *peer,
        }
    }

    /// Returns the identity in the client's certificate.
    pub(crate) fn identity(&self) -> Option<&Identity> {
        match self {
            Self::Port(exchange) => exchange.connection.identity.get(),
            Self::Application { .. } => None,
        }
    }

    /// Returns when the request has arrived, if it can have waited for its turn since.
    pub(crate) fn arrived_at(&self) -> Option<Instant> {
        match self {
            Self::Port(exchange) => Some(exchange.arrived_at),
            Self::Application { .. } => None,
        }
    }

    /// Waits until the request of an accepted client may run. An urgent one does not wait for its turn.
    pub(crate) async fn admit(&self, client: Origin, is_urgent: bool) -> Result<(), Status> {
        match self {
            Self::Port(exchange) => {
                exchange.accept();
                if is_urgent { Ok(()) } else { exchange.wait_for_turn(client).await }
            }
            Self::Application { shutdown, .. } if shutdown.is_requested() => Err(ShutdownSignal::rejection()),
            Self::Application { .. } => Ok(()),
        }
    }

    pub(crate) fn shutdown(&self) -> &ShutdownSignal {
        match self {
            Self::Port(exchange) => &exchange.connection.shutdown,
            Self::Application { shutdown, .. } => shutdown,
        }
    }
}
