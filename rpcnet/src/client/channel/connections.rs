//! The connections of a channel, by the runtime that drives them.
//!
//! A call is fastest if its own runtime drives the connection, so the first caller's runtime gets the *direct* connections. While they
//! are open, all other runtimes share a second set in the [background](crate::base::background).
//!
//! With a set per runtime, each temporary runtime would need a handshake. A stream that it returns to its caller would also break when
//! that runtime ends.

use std::{
    num::NonZeroUsize,
    sync::{Arc, OnceLock},
};

use super::{
    super::{connect::Connector, connection::ClientConnection},
    reconnecting::ReconnectingConnection,
    reserve::Reserve,
    stream_connections::StreamConnections,
};

/// All connections of a channel.
#[derive(Debug)]
pub(super) struct Connections {
    direct: ConnectionSet,
    background: OnceLock<Box<ConnectionSet>>,
}

/// The connections of one runtime.
#[derive(Debug)]
pub(super) struct ConnectionSet {
    /// The connections to the server, at least one.
    pub(super) main: Vec<Arc<ReconnectingConnection>>,
    /// The connection for keyed calls while the server drains and accepts no other one.
    pub(super) keyed: Arc<ReconnectingConnection>,
    pub(super) streams: StreamConnections,
    pub(super) reserve: Reserve,
}

impl Connections {
    pub(super) fn new(connector: Connector, count: NonZeroUsize) -> Self {
        Self { direct: ConnectionSet::new(connector, count.get()), background: OnceLock::new() }
    }

    pub(super) fn connector(&self) -> &Connector {
        &self.direct.main[0].connector
    }

    /// Returns the number of main connections of a set.
    pub(super) fn count(&self) -> usize {
        self.direct.main.len()
    }

    /// Returns the set for a call of the current task.
    pub(super) fn of_caller(&self) -> &ConnectionSet {
        if !self.direct.main[0].belongs_to_other_runtime() {
            return &self.direct;
        }

        self.background.get_or_init(|| {
            let connector = Connector { is_in_background: true, ..self.connector().clone() };
            Box::new(ConnectionSet::new(connector, self.count()))
        })
    }

    /// Applies `find` to the direct set, and then to the set of the current task. `find` must skip the connections of other runtimes.
    ///
    /// The direct set usually has the result, which saves the locks of [`of_caller`](Self::of_caller).
    #[inline]
    pub(super) fn find<T>(&self, find: impl Fn(&ConnectionSet) -> Option<T>) -> Option<T> {
        find(&self.direct).or_else(|| self.background.get().and_then(|_| find(self.of_caller())))
    }

    pub(super) fn sets(&self) -> impl Iterator<Item = &ConnectionSet> {
        [&self.direct].into_iter().chain(self.background.get().map(Box::as_ref))
    }

    /// Returns a main connection of any runtime that accepts calls.
    pub(super) fn any_usable(&self) -> Option<Arc<ClientConnection>> {
        self.sets().flat_map(|set| &set.main).find_map(|connection| connection.usable_in_any_runtime())
    }
}

impl ConnectionSet {
    fn new(connector: Connector, count: usize) -> Self {
        Self {
            main: (0..count).map(|_| ReconnectingConnection::new(connector.clone())).collect(),
            streams: StreamConnections::new(connector.clone()),
            reserve: Reserve::new(ReconnectingConnection::new(connector.clone())),
            keyed: ReconnectingConnection::new(Connector { is_keyed_only: true, ..connector }),
        }
    }

    /// Returns the first main connection that accepts calls of the current task.
    pub(super) fn usable(&self) -> Option<Arc<ClientConnection>> {
        self.main.iter().find_map(|connection| connection.current_if_usable())
    }

    /// Returns the open connections that the current task can use.
    pub(super) fn current(&self) -> impl Iterator<Item = Arc<ClientConnection>> {
        self.reconnecting().filter_map(|connection| connection.current()).chain(self.streams.current())
    }

    pub(super) fn disconnect(&self) {
        self.reconnecting().for_each(|connection| connection.disconnect());
        self.streams.disconnect();
    }

    fn reconnecting(&self) -> impl Iterator<Item = &Arc<ReconnectingConnection>> {
        self.main.iter().chain([&self.keyed, &self.reserve.connection])
    }
}
