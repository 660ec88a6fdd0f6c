//! The settings of a channel.

use std::{
    num::NonZeroUsize,
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};

use uuid::Uuid;

use super::{
    super::connect::{ConnectError, Connector},
    Channel, Inner,
    connections::Connections,
};
use crate::{
    base::time::timeout_or_never,
    call::{CallOptions, ChannelHistory, ClusterRequestIds, RequestIdTracker},
    transport::{Address, Transport, system::SystemTransport},
    wire::Limits,
};

/// Settings of a [`Channel`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use rpcnet::{CallOptions, Channel, Server};
///
/// let server = Server::builder().register("echo", |bytes| async move { Ok(bytes) }).bind("127.0.0.1:0").await?;
/// let address = server.local_addr();
/// tokio::spawn(server.serve());
///
/// let channel = Channel::builder(address)
///     .connect_timeout(Duration::from_millis(500))
///     .options(CallOptions::new().timeout(Duration::from_secs(2)))
///     .connect() // or `connect_lazy()`: the first call connects
///     .await?;
/// assert_eq!(channel.call("echo", "hello").await?, "hello");
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct ChannelBuilder {
    connector: Connector,
    connections: NonZeroUsize,
    options: CallOptions,
    request_ids: Option<Arc<dyn ChannelHistory>>,
}

/// The maximum of [`ChannelBuilder::connections`]. More would not use more cores, but memory at both ends.
const CONNECTIONS_MAX: NonZeroUsize = NonZeroUsize::new(1024).expect("it is not zero");

impl ChannelBuilder {
    pub(super) fn new(address: Address) -> Self {
        let connector = Connector {
            address,
            transport: Arc::new(SystemTransport::loopback()),
            limits: Limits::default(),
            timeout: Channel::CONNECT_TIMEOUT_DEFAULT,
            is_keyed_only: false,
            skips_starting: false,
            is_own_server: false,
            cluster_name: None,
            compression: cfg!(feature = "lz4"),
            is_in_background: false,
            stream_waiters: None,
        };
        Self { connector, connections: NonZeroUsize::MIN, options: CallOptions::new(), request_ids: None }
    }

    /// Lets connecting fail at once if the server does not serve yet. For `rpcnet-cluster`, which has other servers.
    #[doc(hidden)]
    pub fn skip_starting_server(mut self) -> Self {
        self.connector.skips_starting = true;
        self
    }

    /// Sets whether the address is that of a server in this process, which TCP then reaches without a socket. For `rpcnet-cluster`.
    #[doc(hidden)]
    pub fn own_server(mut self, is_own: bool) -> Self {
        self.connector.is_own_server = is_own;
        self
    }

    /// Sets the transport, for example TLS or QUIC.
    ///
    /// The default is TCP on the loopback interface, or a Unix domain socket if the address is `unix:` and a path. Neither is
    /// encrypted.
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.connector.transport = Arc::new(transport);
        self
    }

    /// Allows unencrypted TCP connections to other hosts. Anyone on the network path can then read and change the calls.
    ///
    /// Replaces a [`transport`](Self::transport) that was set before.
    pub fn allow_plaintext(self) -> Self {
        self.transport(SystemTransport::plaintext())
    }

    /// Sends no call to a server that [announces](crate::ServerBuilder::cluster_name) another cluster. Default: no name, so the
    /// channel calls any server.
    ///
    /// The channel checks each new connection, and fails with [`CloseReason::OtherCluster`](crate::CloseReason::OtherCluster). It
    /// accepts a server that announces no name.
    pub fn cluster_name(self, name: impl Into<String>) -> Self {
        self.optional_cluster_name(Some(&name.into()))
    }

    /// Like [`cluster_name`](Self::cluster_name), for `rpcnet-cluster` and the command `rpcnet`.
    #[doc(hidden)]
    pub fn optional_cluster_name(mut self, name: Option<&str>) -> Self {
        self.connector.cluster_name = name.map(Arc::from);
        self
    }

    /// Limits the time to open a connection, including its handshakes. Default: 3 s
    /// ([`Channel::CONNECT_TIMEOUT_DEFAULT`]). Zero turns the limit off; the deadlines of calls still apply.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connector.timeout = timeout_or_never(timeout);
        self
    }

    /// Sets the limits of each connection, such as the maximum message size.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.connector.limits = limits;
        self
    }

    /// Sets whether the channel uses [compression](crate::ServerBuilder::compression) if its server has turned it on. Default: yes.
    /// Needs the feature `lz4`.
    #[cfg(feature = "lz4")]
    pub fn compression(mut self, is_allowed: bool) -> Self {
        self.connector.compression = is_allowed;
        self
    }

    /// Sets default options for the calls. Options of the call or of its generated client take precedence, and also a timeout that
    /// the trait sets for the method.
    pub fn options(mut self, options: CallOptions) -> Self {
        self.options = options;
        self
    }

    /// Sets the number of connections, over which the calls are distributed in turn. Default: 1, maximum: 1024.
    ///
    /// Each connection is driven by one task at each end. Several connections let a busy program use more cores, and a large
    /// message delays only the calls on its own connection.
    pub fn connections(mut self, connections: NonZeroUsize) -> Self {
        self.connections = connections.min(CONNECTIONS_MAX);
        self
    }

    /// Sets the tracker of the keyed calls that were sent. By default, each channel has its own.
    ///
    /// Share one between the channels to all servers of a service. A retry over another channel is then rejected if its server
    /// cannot know whether the call ran.
    pub fn request_ids(mut self, tracker: Arc<RequestIdTracker<Uuid>>) -> Self {
        self.request_ids = Some(tracker);
        self
    }

    /// Uses the tracker of a registry. For `rpcnet-cluster`.
    #[doc(hidden)]
    pub fn cluster_request_ids(
        mut self,
        tracker: Arc<ClusterRequestIds<impl std::fmt::Debug + Send + 'static>>,
    ) -> Self {
        self.request_ids = Some(tracker.for_channel());
        self
    }

    /// Creates a channel that connects when the first call is made.
    #[must_use]
    pub fn connect_lazy(self) -> Channel {
        let inner = Inner {
            address: self.connector.address.clone(),
            connections: Connections::new(self.connector, self.connections),
            next_index: AtomicUsize::new(0),
            request_ids: self.request_ids.unwrap_or_else(|| Arc::new(RequestIdTracker::<Uuid>::new())),
        };
        Channel { inner: Arc::new(inner), options: self.options }
    }

    /// Connects to the server and returns the channel.
    ///
    /// # Errors
    ///
    /// Returns an error if a connection cannot be opened.
    pub async fn connect(self) -> Result<Channel, ConnectError> {
        let channel = self.connect_lazy();
        channel.ready().await?;
        Ok(channel)
    }
}

impl Channel {
    /// Returns a new channel with the address and the transport of this one. For `rpcnet-cluster`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_own_connection(&self) -> Self {
        let connector = self.inner.connections.connector().clone();
        ChannelBuilder { connector, ..Self::builder(self.address()) }.connect_lazy()
    }
}
