//! The methods through which the command `rpcnet` reads a node without becoming a member.
//!
//! The gossip port has two of them, because seeds are gossip addresses, and because a client has no other port.

use std::{
    fmt,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use rpcnet::{
    Address, AppError, BindError, Channel, ChannelBuilder, Codec, Context, Server,
    transport::{Tcp, Transport},
    workspace::task,
};
use serde::{Serialize, de::DeserializeOwned};
use uuid::Uuid;

use super::{ClusterMembership, Keyring, gossip_encryption::GossipEncryption};
use crate::{
    base::NodeId,
    status::{
        CLIENT_METHOD, ClientView, MEMBERS_METHOD, Member, MemberPage, MethodEjection, RELAY_METADATA,
        STATUS_METHOD, ServerStatus, TEXTS_METADATA, log_server_problems,
    },
};

/// The number of members per response. They fit into a message of the gossip port, even if JSON escapes each byte of their tags.
const PAGE_MEMBERS_MAX: usize = 40;

/// The part of a registry that reports its experience with workers.
pub(crate) trait ClientStatus: fmt::Debug + Send + Sync {
    /// Adds what the registry knows about a worker to `view`.
    fn describe_worker(&self, worker: NodeId, view: &mut ClientView);

    /// Returns the names of the ejected workers, each with a method.
    fn ejected_workers(&self) -> Vec<(String, MethodEjection)>;
}

impl ClusterMembership {
    /// Adds the methods that `rpcnet top` and `rpcnet why` read to the server of this node, and enables
    /// [`rpcnet::metrics`]. The command then also accepts the address of this server instead of a gossip address.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use rpcnet::Server;
    /// use rpcnet_cluster::ClusterMembership;
    ///
    /// let mut server = Server::builder().serve_schema().bind("127.0.0.1:0").await?;
    /// let node = ClusterMembership::builder().advertise(server.local_addr()).join().await?;
    /// node.serve_status(&mut server)?;
    /// server.allow("rpcnet/*", ["spiffe://prod/clients/ops"])?;
    /// # Ok(()) }
    /// ```
    ///
    /// The methods return the members, the server's call counts and its access rules. **Without access rules, every client that
    /// can connect may read them.** With rules, operators need one for `rpcnet/*` or `*`: see [`allow`](rpcnet::ServerBuilder::allow). The
    /// texts of errors need a rule for `rpcnet/*`, or an unsecured loopback port.
    /// The methods do not keep the node running. Those of [`rpcnet::requests`] come with them.
    ///
    /// The server also starts to log its full limits, each with the caller that holds most of it.
    ///
    /// # Errors
    ///
    /// Returns an error if the server has these methods already.
    pub fn serve_status(&self, server: &mut Server) -> Result<(), BindError> {
        rpcnet::metrics::enable();
        self.announce_to_clients_of(server);

        let label = self.visible_node(self.local_node_id()).map(|node| node.label).unwrap_or_default();
        let name = format!("{label} at {}", server.local_addr());
        server.worker_settings().name = Some(name.trim_start_matches(" at ").to_owned());

        let handle = server.handle();
        self.register(server, STATUS_METHOD, true, move |node, ()| {
            let call = Context::current().filter(|call| call.metadata().get(TEXTS_METADATA).is_some());
            let may_read_texts = call.is_some_and(|call| handle.may_read_error_texts(STATUS_METHOD, &call));

            let mut status = ServerStatus {
                ejected: node.clients().iter().flat_map(|client| client.ejected_workers()).collect(),
                ..ServerStatus::for_reader(&handle, may_read_texts)
            };
            node.report_quorum(&mut status);
            std::future::ready(status)
        })?;

        // The command would take a node without gossip for a whole cluster, and call it at an address that it does not know.
        if self.has_gossip() {
            self.register(server, MEMBERS_METHOD, false, Self::member_page)?;
        }

        let handle = server.handle();
        self.register(server, CLIENT_METHOD, true, move |node, worker| {
            let may_read_texts =
                Context::current().is_some_and(|call| handle.may_read_error_texts(CLIENT_METHOD, &call));
            std::future::ready(node.client_view(NodeId::new(worker)).for_reader(may_read_texts))
        })?;

        server.serve_requests()?;

        if tokio::runtime::Handle::try_current().is_ok() {
            task::spawn(log_server_problems(server.handle()));
        }
        Ok(())
    }

    /// Adds the members and the view of the clients to the gossip port. A process with the gossip key could also read the members
    /// by joining. It gets no errors of methods.
    pub(super) fn serve_views_on_gossip_port(&self, server: &mut Server) {
        let client_view =
            |node: Self, worker| async move { node.client_view(NodeId::new(worker)).for_reader(false) };

        self.register(server, MEMBERS_METHOD, false, Self::member_page)
            .expect("the gossip port has one other method");
        self.register(server, CLIENT_METHOD, false, client_view)
            .expect("the gossip port has two other methods");
    }

    /// Returns a channel to the gossip port of a node. `plaintext` is the transport without a keyring. For the command `rpcnet`.
    #[doc(hidden)]
    pub fn gossip_channel(
        address: Address,
        cluster_name: &str,
        keyring: Option<Keyring>,
        plaintext: Tcp,
    ) -> ChannelBuilder {
        let tcp: Arc<dyn Transport> = Arc::new(if keyring.is_some() { Tcp::plaintext() } else { plaintext });
        let transport = GossipEncryption::new(cluster_name, keyring).wrap_transport(tcp, Arc::new(|_| {}));

        Channel::builder(address).transport(transport)
    }

    /// Returns the members in the form of the diagnosis. For `rpcnet-http`.
    #[doc(hidden)]
    pub async fn member_reports(&self) -> Vec<Member> {
        let cut_off = self.inner.publisher.cut_off_from(self.inner.id);
        let members = self.members().await;

        members.iter().map(|member| Member::new(member, cut_off.contains(&member.node.id))).collect()
    }

    /// Returns the experience of this node's registries with a worker.
    fn client_view(&self, worker: NodeId) -> ClientView {
        let identity = self.inner.call_transport.identity().map(|identity| identity.to_string());
        let mut view = ClientView { identity, ..ClientView::default() };

        self.clients().iter().for_each(|client| client.describe_worker(worker, &mut view));
        view
    }

    fn clients(&self) -> Vec<Arc<dyn ClientStatus>> {
        self.inner.clients.lock().iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) fn add_client(&self, client: &Arc<impl ClientStatus + 'static>) {
        let client = Arc::downgrade(client);

        let mut clients = self.inner.clients.lock();
        clients.retain(|client| client.strong_count() > 0);
        clients.push(client);
    }

    async fn member_page(self, after: Option<Uuid>) -> MemberPage {
        let mut members = self.members().await;
        members.retain(|member| Some(*member.node.id.as_uuid()) > after);
        members.sort_unstable_by_key(|member| member.node.id);

        let is_last = members.len() <= PAGE_MEMBERS_MAX;
        members.truncate(PAGE_MEMBERS_MAX);

        let cut_off = self.inner.publisher.cut_off_from(self.inner.id);
        MemberPage {
            node: *self.inner.id.as_uuid(),
            cluster: Some(self.cluster_name().to_owned()),
            is_joined: *self.inner.joined.borrow(),
            members: members
                .iter()
                .map(|member| Member::new(member, cut_off.contains(&member.node.id)))
                .collect(),
            is_last,
        }
    }

    /// Adds a method with JSON in both directions. It holds the node only during a call. With `relays`, it also reads other workers.
    fn register<A, T, Fut>(
        &self,
        server: &mut Server,
        name: &'static str,
        relays: bool,
        respond: impl Fn(Self, A) -> Fut + Send + Sync + 'static,
    ) -> Result<(), BindError>
    where
        A: DeserializeOwned,
        T: Serialize,
        Fut: Future<Output = T> + Send + 'static,
    {
        let node = Arc::downgrade(&self.inner);
        let respond = Arc::new(respond);

        server.register(name, move |bytes: Bytes| {
            let (node, respond) = (node.upgrade(), Arc::clone(&respond));
            async move {
                let node = Self { inner: node.ok_or_else(|| AppError::msg("this node has stopped"))? };
                if let Some(call) = Context::current().filter(|_| relays)
                    && let Some(to) = call.metadata().get(RELAY_METADATA)
                {
                    return Ok(Codec::Json.encode(&Box::pin(node.relay(&call, to, name, bytes)).await?)?);
                }

                let report = respond(node, Codec::Json.decode(&bytes)?);
                Ok(Codec::Json.encode(&report.await)?)
            }
        })
    }
}
