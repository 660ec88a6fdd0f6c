//! Further connections of a channel, for streams that exceed the limit of its own.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::{
    super::{capacity::CapacityWaiters, connect::Connector, connection::ClientConnection},
    reconnecting::ReconnectingConnection,
};

/// With the default limits, a channel can have as many streams as one connection has calls.
const FURTHER_CONNECTIONS_MAX: usize = 15;

#[derive(Debug)]
pub(super) struct StreamConnections {
    /// Opens the next connection, once for all calls that need it.
    opener: Arc<ReconnectingConnection>,
    /// Each connection closes after its last stream.
    connections: Mutex<Vec<Weak<ClientConnection>>>,
    /// The calls that wait until any of them has room, or another one can be opened.
    capacity: Arc<CapacityWaiters>,
}

impl StreamConnections {
    pub(super) fn new(connector: Connector) -> Self {
        let capacity = Arc::<CapacityWaiters>::default();
        let opener = ReconnectingConnection::new(Connector {
            stream_waiters: Some(Arc::clone(&capacity)),
            ..connector
        });
        Self { opener, connections: Mutex::default(), capacity }
    }

    pub(super) fn capacity(&self) -> &CapacityWaiters {
        &self.capacity
    }

    /// Returns a connection with room for a stream. Returns `None` if there are too many, or if the server accepts no further one.
    ///
    /// With `waits_for_capacity`, it also returns `None` while a connection is being opened. Otherwise each new connection would wake
    /// all waiting calls.
    pub(super) async fn find_room(&self, waits_for_capacity: bool) -> Option<Arc<ClientConnection>> {
        let usable = self.usable();
        if let Some(connection) = usable.iter().find(|connection| !connection.needs_room_for_streams()) {
            return Some(Arc::clone(connection));
        }
        if usable.len() >= FURTHER_CONNECTIONS_MAX || waits_for_capacity && self.opener.is_connecting() {
            return None;
        }
        drop(usable);

        let opened = self.opener.connect_unless_backing_off().await.ok()?;
        // Under the lock, so that another call finds the connection in one of the two places.
        let mut connections = self.connections.lock();
        connections.extend(self.opener.take().as_ref().map(Arc::downgrade));
        Some(opened)
    }

    /// Wakes the next waiting call if a connection has room, or another one can be opened. A call that is woken without room would move
    /// to the end of the queue.
    pub(super) fn wake_next(&self) {
        if self.capacity.is_empty() {
            return;
        }

        let usable = self.usable();
        if usable.len() < FURTHER_CONNECTIONS_MAX
            || usable.iter().any(|connection| !connection.needs_room_for_streams())
        {
            self.capacity.notify_one();
        }
    }

    fn usable(&self) -> Vec<Arc<ClientConnection>> {
        let mut connections = self.current();
        connections.retain(|connection| connection.is_usable());
        connections
    }

    /// Returns the connections that are in use, except those of other runtimes.
    pub(super) fn current(&self) -> Vec<Arc<ClientConnection>> {
        let mut connections = self.all();
        connections.retain(|connection| connection.serves_caller());
        connections
    }

    fn all(&self) -> Vec<Arc<ClientConnection>> {
        let mut connections = self.connections.lock();
        connections.retain(|connection| connection.strong_count() > 0);
        connections.iter().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn disconnect(&self) {
        self.opener.disconnect();
        self.all().iter().for_each(|connection| connection.shut_down());
    }
}
