//! Further connections of a channel, for streams that exceed the limit of its own.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::{super::connection::ClientConnection, reconnecting::ReconnectingConnection};

/// With the default limits, a channel can have as many streams as one connection has calls.
const FURTHER_CONNECTIONS_MAX: usize = 15;

#[derive(Debug)]
pub(super) struct StreamConnections {
    /// Opens the next connection, once for all calls that need it.
    opener: Arc<ReconnectingConnection>,
    /// Each connection closes after its last stream.
    connections: Mutex<Vec<Weak<ClientConnection>>>,
}

impl StreamConnections {
    pub(super) fn new(opener: Arc<ReconnectingConnection>) -> Self {
        Self { opener, connections: Mutex::default() }
    }

    /// Returns a connection with room for a stream. Returns `None` if there are too many, or if the server accepts no further one.
    pub(super) async fn find_room(&self) -> Option<Arc<ClientConnection>> {
        let mut usable = self.all();
        usable.retain(|connection| connection.is_usable());

        if let Some(connection) = usable.iter().find(|connection| !connection.needs_room_for_streams()) {
            return Some(Arc::clone(connection));
        }
        if usable.len() >= FURTHER_CONNECTIONS_MAX {
            return None;
        }
        drop(usable);

        let opened = self.opener.connect_unless_backing_off().await.ok()?;
        // Under the lock, so that another call finds the connection in one of the two places.
        let mut connections = self.connections.lock();
        connections.extend(self.opener.take().as_ref().map(Arc::downgrade));
        Some(opened)
    }

    /// Returns the connections that are in use.
    pub(super) fn all(&self) -> Vec<Arc<ClientConnection>> {
        let mut connections = self.connections.lock();
        connections.retain(|connection| connection.strong_count() > 0);
        connections.iter().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn disconnect(&self) {
        self.opener.disconnect();
        self.all().iter().for_each(|connection| connection.shut_down());
    }
}
