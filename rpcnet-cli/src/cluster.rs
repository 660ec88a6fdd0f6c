//! Reads a cluster through one of its nodes, without joining it. A server outside of a cluster counts as its only worker.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use clap::{Arg, ArgMatches, arg};
use futures_util::{StreamExt, stream::FuturesUnordered};
use rpcnet::{
    Address, CallError, CallInvoker, CallOptions, Channel, CloseReason, Codec, ConnectError, Executed,
    Reason, Status,
    workspace::{NotLoopback, Sentence},
};
use rpcnet_cluster::{
    WorkerRegistry,
    membership::IDENTITY_TAG,
    status::{
        MEMBERS_METHOD, Member, MemberPage, RELAY_METADATA, Relayed, asking_for_texts, remove_replaced,
    },
};
use serde::{Serialize, de::DeserializeOwned};
use uuid::Uuid;

use crate::{
    connection::{self, Connector, value},
    output::{self, units},
};

/// The time in which a process must return a report.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of processes that a command reads at once.
pub(crate) const CONCURRENT_READS_MAX: usize = 64;

/// The maximum number of members, and of their pages. A cluster has up to 10 000 nodes and 4096 departed ones.
const MEMBERS_MAX: usize = 20_000;
const PAGES_MAX: usize = 1_000;

/// The number of other nodes that are tried at once when the node that was read is gone.
const FALLBACK_NODES_MAX: usize = 4;

/// Returns the arguments of all commands that read a cluster.
pub(crate) fn arguments() -> Vec<Arg> {
    let seeds = arg!(-s --seeds <ADDRESSES> "The gossip or RPC address of a node, or several with commas. Of the variables, RPCNET_RPC_SEEDS comes first")
        .env("RPCNET_SEEDS")
        .hide_env_values(true)
        .help_heading("Connection");

    [arg!(--json "Prints JSON for scripts"), seeds].into_iter().chain(connection::arguments()).collect()
}

/// Returns the argument of commands that have no other positional one.
pub(crate) fn address_argument() -> Arg {
    arg!([ADDRESS] "The same as --seeds")
}

/// Returns the addresses from the arguments or the variable.
pub(crate) fn seeds(arguments: &ArgMatches) -> rpcnet::Result<Vec<Address>> {
    let has_flag = arguments.value_source("seeds") == Some(clap::parser::ValueSource::CommandLine);
    let variable = std::env::var("RPCNET_RPC_SEEDS").unwrap_or_default();
    let rpc_seeds =
        Some(rpcnet::workspace::text::unquote(&variable)).filter(|text| !text.is_empty() && !has_flag);

    let text = value(arguments, "ADDRESS").or(rpc_seeds).or_else(|| value(arguments, "seeds"));
    Ok(Address::parse_list(text.unwrap_or_default()).map_err(|error| format!("invalid seeds: {error}"))?)
}

/// Calls a method that returns a report.
pub(crate) async fn read<T: DeserializeOwned>(
    channel: &Channel,
    method: &str,
    argument: &impl Serialize,
) -> Result<T, CallError> {
    let argument = Codec::Json.encode(argument).expect("ids can be encoded");
    let options = channel.default_options().or(&CallOptions::new().timeout(READ_TIMEOUT));
    let mut response = channel.with(asking_for_texts(options)).call(method, argument).await?;

    let invalid = |error| invalid_report(format_args!("invalid response of {method}: {error}"));
    if is_relayed(channel) {
        let relayed: Relayed = Codec::Json.decode(&response).map_err(invalid)?;
        response = relayed.map_err(|denial| Status::new(Reason::PermissionDenied, Executed::No, denial))?;
    }

    Codec::Json.decode(&response).map_err(invalid)
}

/// Returns whether a channel leads to another worker than the one whose reports it returns.
pub(crate) fn is_relayed(channel: &Channel) -> bool {
    channel.default_options().get_metadata().is_some_and(|metadata| metadata.get(RELAY_METADATA).is_some())
}

pub(crate) fn invalid_report(message: impl std::fmt::Display) -> CallError {
    CallError::App(rpcnet::AppError::msg(message))
}

pub(crate) fn is_denied(error: &CallError) -> bool {
    matches!(error.reason(), Some(Reason::PermissionDenied | Reason::Unauthenticated))
}

pub(crate) fn is_unknown_method(error: &CallError) -> bool {
    error.reason() == Some(Reason::UnknownMethod)
}

/// Returns the methods that the error for an unknown method lists, if it has a list.
pub(crate) fn callable_methods(error: &CallError) -> Option<Vec<&str>> {
    Sentence::callable_methods(error.status()?)
}

/// The members as one node sees them, sorted by name.
#[derive(Debug, Clone)]
pub(crate) struct View {
    pub(crate) node: Uuid,
    /// Whether that node has reached its seeds.
    pub(crate) is_joined: bool,
    /// The name of that node.
    pub(crate) seen_by: String,
    pub(crate) members: Vec<Member>,
    cluster: Option<String>,
}

impl View {
    /// Returns an error if the node is known to be in another cluster. A gossip port has no name in its hello, nor has release 0.2.5.
    fn check_cluster(&self, address: &Address, expected: Option<&str>) -> Result<(), ConnectError> {
        match self.cluster.as_deref().zip(expected) {
            Some((theirs, ours)) if theirs != ours => {
                let reason = CloseReason::OtherCluster { theirs: theirs.to_owned(), ours: ours.to_owned() };
                Err(ConnectError::Handshake { address: address.clone(), reason })
            }
            _ => Ok(()),
        }
    }
}

/// A channel to a seed, and its view. The error means that the seed is an RPC server which does not provide it.
type OpenSeed = (Channel, Result<View, String>);

/// A server that a command can call.
#[derive(Debug, Clone)]
pub(crate) struct Worker {
    pub(crate) name: String,
    /// `None` for a server whose cluster is not known.
    pub(crate) member: Option<Member>,
    pub(crate) channel: Channel,
}

impl Worker {
    /// Returns `None` for a member without an RPC address. The channel of a [relayed](Connector::relay_for) member is only for [`read`].
    pub(crate) fn of_member(member: &Member, connector: &Connector) -> Option<Self> {
        let identity = member.tags.get(IDENTITY_TAG).map(String::as_str);
        let addr = connector.forwarded.map_or(member.rpc_addr?, |(_, addr)| addr);

        let channel = if connector.relay_for(member.id).is_some() {
            let mut metadata = connector.options().get_metadata().cloned().unwrap_or_default();
            metadata.insert(RELAY_METADATA, &member.id.to_string()).ok()?;
            connector.channel(&addr.into(), None).with(CallOptions::new().metadata(metadata))
        } else {
            connector.channel(&addr.into(), identity)
        };

        Some(Self { name: member.name(), member: Some(member.clone()), channel })
    }

    pub(crate) fn at(channel: Channel) -> Self {
        Self { name: channel.address().to_string(), member: None, channel }
    }

    /// Returns false if the worker announces its services, and this is not one of them.
    pub(crate) fn may_serve(&self, service: &str) -> bool {
        self.member.as_ref().and_then(Member::services).is_none_or(|services| services.contains(&service))
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Cluster {
    pub(crate) connector: Connector,
    pub(crate) seeds: Vec<Address>,
    /// The channel to the node that is read.
    entry: Channel,
    /// The last view, or the reason why the server at the seed provides none.
    view: Result<View, String>,
    /// Selects the nodes for the next fallback.
    fallback_offset: usize,
}

impl Cluster {
    pub(crate) async fn connect(arguments: &ArgMatches) -> rpcnet::Result<Self> {
        Self::connect_to(seeds(arguments)?, Connector::new(arguments)?).await
    }

    /// Uses the first seed that returns the members, or else the first RPC server. Skips those of another cluster than the named one.
    pub(crate) async fn connect_to(seeds: Vec<Address>, connector: Connector) -> rpcnet::Result<Self> {
        if seeds.is_empty() {
            return Err(
                "no address: pass that of any node with --seeds HOST:PORT, or set RPCNET_RPC_SEEDS".into()
            );
        }

        let (mut found, mut errors) = (None, Vec::new());
        for seed in &seeds {
            match open_any_address(seed, &connector, tokio::net::lookup_host(seed.to_string())).await {
                Ok(open) if open.1.is_ok() => {
                    found = Some(open);
                    break;
                }
                Ok(open) => found = found.or(Some(open)),
                Err(error) => errors.push(error),
            }
        }

        let (entry, view) = found.ok_or_else(|| errors.join("\n"))?;
        let mut cluster = Self { connector, seeds, entry, view, fallback_offset: 0 };

        cluster.update_forwarded().await;
        if cluster.connector.forwarded.is_some() {
            output::note(
                "the workers do not respond at their own addresses, so calls and reads go through the one at the seed",
            );
        }
        Ok(cluster)
    }

    async fn update_forwarded(&mut self) {
        let members = self.view.iter().flat_map(|view| &view.members).filter(|member| member.is_visible());
        let nodes = members.map(Member::to_node).collect();
        self.connector.forwarded =
            WorkerRegistry::find_forwarded(&self.entry, nodes, &self.connector.transport()).await;
    }

    /// Returns the last view, or the reason why there is none.
    pub(crate) fn view(&self) -> Result<&View, &str> {
        self.view.as_ref().map_err(String::as_str)
    }

    /// Reads the view again, from another node if the last one is gone.
    pub(crate) async fn refresh(&mut self) -> Result<(), CallError> {
        // A node of another cluster can have got the address.
        let name = &self.view.as_ref().ok().and_then(|view| view.cluster.clone());
        let read_own_view = |channel: Channel| async move {
            let view = read_view(&channel).await?;
            view.check_cluster(channel.address(), name.as_deref()).map_err(invalid_report)?;
            Ok::<_, CallError>((channel, view))
        };

        let error = match read_own_view(self.connector.renew_token(&self.entry)).await {
            Ok((_, view)) => {
                // Another worker can have taken over the forwarded port.
                let is_replaced = self.connector.relay_for(view.node).is_some();
                self.view = Ok(view);
                if is_replaced {
                    self.update_forwarded().await;
                }
                return Ok(());
            }
            Err(error) if is_denied(&error) => return Err(error),
            Err(error) => error,
        };

        let attempts =
            self.fallback_channels().into_iter().map(read_own_view).map(Box::pin).collect::<Vec<_>>();
        let ((entry, view), _) = futures_util::future::select_ok(attempts).await.map_err(|_| error)?;

        (self.entry, self.view) = (entry, Ok(view));
        self.update_forwarded().await;
        Ok(())
    }

    /// Returns the running workers that can be called, and prints the services that a port-forward hides.
    pub(crate) fn workers(&self) -> Vec<Worker> {
        let (relayed, workers): (Vec<_>, Vec<_>) =
            self.readable_workers().into_iter().partition(|worker| is_relayed(&worker.channel));

        let services = relayed.iter().filter_map(|worker| worker.member.as_ref()?.services()).flatten();
        let hidden =
            BTreeSet::from_iter(services.filter(|name| !workers.iter().any(|worker| worker.may_serve(name))));
        if !hidden.is_empty() {
            output::note(format_args!(
                "for the other services, forward one of their ports: {}",
                units::list(hidden)
            ));
        }
        workers
    }

    /// Returns all running workers, for [`read`]. If several have the same label, their names include their addresses.
    pub(crate) fn readable_workers(&self) -> Vec<Worker> {
        let Ok(view) = &self.view else { return vec![Worker::at(self.entry.clone())] };

        let running = view.members.iter().filter(|member| member.is_visible());
        let mut workers =
            Vec::from_iter(running.filter_map(|member| Worker::of_member(member, &self.connector)));

        let mut counts = std::collections::HashMap::<_, usize>::new();
        workers.iter().for_each(|worker| *counts.entry(worker.name.clone()).or_default() += 1);
        for worker in &mut workers {
            if counts[&worker.name] > 1
                && let Some(addr) = worker.member.as_ref().and_then(|member| member.rpc_addr)
            {
                worker.name = format!("{} ({addr})", worker.name);
            }
        }
        workers
    }

    /// Finds a member by its label, one of its addresses, or the start of its id.
    pub(crate) fn find_member(&self, name: &str) -> Result<Option<&Member>, String> {
        let Ok(view) = &self.view else { return Ok(None) };

        let address = name.parse().ok();
        let is_forwarded = |member: &Member| {
            self.connector
                .forwarded
                .is_some_and(|(id, addr)| *id.as_uuid() == member.id && address == Some(addr))
        };
        let has_name = |member: &&Member| {
            let has_address = address == Some(member.addr)
                || is_forwarded(member)
                || (address.is_some() && address == member.rpc_addr);
            member.label == name
                || has_address
                || (name.len() >= 4 && member.id.to_string().starts_with(name))
        };
        let mut found = Vec::from_iter(view.members.iter().filter(has_name));
        if found.iter().any(|member| member.is_visible()) {
            found.retain(|member| member.is_visible());
        } else {
            found = Vec::from_iter(found.into_iter().max_by_key(|member| member.generation));
        }

        if found.len() > 1 {
            let addresses = units::list(found.iter().map(|member| member.addr.to_string()));
            return Err(format!("several nodes match `{name}`; use one of their addresses: {addresses}"));
        }
        Ok(found.pop())
    }

    /// Returns the error for a name that no member has.
    pub(crate) fn unknown_member(&self, name: &str) -> String {
        match &self.view {
            Ok(View { seen_by, members, .. }) => format!(
                "{seen_by} knows no node `{name}`; it knows {}\n\
                 If that process runs, it has not joined: compare its seeds, cluster name and gossip key with those of {seen_by}.",
                units::list(members.iter().filter(|member| member.is_visible()).map(Member::name))
            ),
            Err(reason) => format!("cannot look up `{name}`: {reason}"),
        }
    }

    /// Returns channels to some of the known nodes and seeds, other ones each time.
    fn fallback_channels(&mut self) -> Vec<Channel> {
        let uses_gossip = self.connector.has_gossip_key() || !self.connector.has_tls();
        let members = self.view.iter().flat_map(|view| &view.members).filter(|member| member.is_visible());
        let addresses =
            members.filter_map(|member| if uses_gossip { Some(member.addr) } else { member.rpc_addr });
        let addresses = Vec::from_iter(addresses.map(Address::from).chain(self.seeds.clone()));

        let start = self.fallback_offset % addresses.len();
        self.fallback_offset = start + FALLBACK_NODES_MAX;

        let selected = addresses.iter().cycle().skip(start).take(FALLBACK_NODES_MAX.min(addresses.len()));
        let open = |address| match uses_gossip {
            true => self.connector.gossip_channel(address),
            false => self.connector.channel(address, None),
        };
        selected.map(open).collect()
    }
}

/// A name can lead to a node that starts, drains or belongs to another cluster. Its other addresses are then tried at once.
async fn open_any_address(
    seed: &Address,
    connector: &Connector,
    lookup: impl Future<Output = std::io::Result<impl IntoIterator<Item = SocketAddr>>>,
) -> Result<OpenSeed, String> {
    let first = open(seed, connector).await;
    if first.is_ok() || seed.host().is_none() || connector.checks_host_names {
        return first;
    }

    let lookup = tokio::time::timeout(READ_TIMEOUT, lookup).await;
    let addrs =
        Vec::from_iter(lookup.into_iter().flatten().flatten().take(CONCURRENT_READS_MAX).map(Address::from));
    if addrs.len() < 2 {
        return first;
    }

    let mut attempts = FuturesUnordered::from_iter(addrs.iter().map(|addr| open(addr, connector)));
    while let Some(result) = attempts.next().await {
        if result.is_ok() {
            return result;
        }
    }
    first
}

/// Connects to a seed and reads its view.
async fn open(seed: &Address, connector: &Connector) -> Result<OpenSeed, String> {
    let channel = connect_to_either_port(seed, connector).await?;

    let reason = match read_view(&channel).await {
        Ok(view) => {
            view.check_cluster(seed, connector.cluster_name.as_deref()).map_err(|error| error.to_string())?;
            if !view.is_joined {
                output::note(format_args!(
                    "{} has not reached its own seeds, so it may not know the cluster",
                    view.seen_by
                ));
            }
            return Ok((channel, Ok(view)));
        }
        Err(error) if is_unknown_method(&error) => format!(
            "the server at {seed} does not serve its members: it is in no cluster, has no gossip, or does not call \
             `ClusterMembership::serve_status`\nUse the gossip address of a node. Workers without gossip have no members, but \
             `call` and `describe` work with their RPC addresses."
        ),
        Err(error) if is_denied(&error) => error.to_string(),
        Err(error) => return Err(error.to_string()),
    };
    Ok((channel, Err(reason)))
}

/// Connects to a gossip port or an RPC port. Without encryption, both ports accept the same channel.
async fn connect_to_either_port(seed: &Address, connector: &Connector) -> Result<Channel, String> {
    let mut gossip_failure = None;
    if connector.has_gossip_key() && seed.path().is_none() {
        let channel = connector.gossip_channel(seed);
        match channel.ready().await {
            Ok(()) => return Ok(channel),
            Err(ConnectError::Handshake { reason, .. }) => gossip_failure = Some(reason),
            Err(error) => return Err(error.to_string()),
        }
    }

    let channel = connector.channel(seed, None);
    let Err(error) = channel.ready().await else { return Ok(channel) };

    Err(match (gossip_failure, &error) {
        _ if error.is_other_cluster() => error.to_string(),
        (Some(reason), _) => format!(
            "{error}\nAs a gossip port: {reason}\n\
             Check that this is a port of RpcNet, and that --security and --cluster are those of its cluster."
        ),
        (None, ConnectError::Handshake { .. }) if !connector.has_tls() => {
            format!(
                "{error}\nIf this is a secured port of RpcNet, pass --security FILE or set RPCNET_SECURITY. If it is \
                 the HTTP port, pass the RPC port or the gossip port instead."
            )
        }
        (None, ConnectError::Handshake { .. } | ConnectError::Dial { .. })
            if connector.has_tls() && !connector.has_gossip_key() =>
        {
            format!("{error}\nWithout a gossip key, the address must be the RPC port of a worker with TLS.")
        }
        (None, ConnectError::Dial { cause, .. }) if NotLoopback::is_cause_of(cause) => {
            format!(
                "{seed} is on another host: pass --security FILE, or --plaintext for a cluster without encryption"
            )
        }
        (None, _) => error.to_string(),
    })
}

async fn read_view(channel: &Channel) -> Result<View, CallError> {
    let mut members = Vec::<Member>::new();

    for _ in 0..PAGES_MAX {
        let after: Option<Uuid> = members.last().map(|member| member.id);
        let page: MemberPage = read(channel, MEMBERS_METHOD, &after).await?;

        members.extend(page.members);
        if members.len() > MEMBERS_MAX {
            break;
        }
        if !page.is_last {
            continue;
        }

        let own = members.iter().find(|member| member.id == page.node);
        let own = own.ok_or_else(|| {
            invalid_report(format_args!("the node at {} has left its cluster", channel.address()))
        })?;
        let seen_by = own.name();

        remove_replaced(&mut members);
        members.sort_by_cached_key(|member| (sort_key(&member.name()), member.addr));
        return Ok(View {
            node: page.node,
            is_joined: page.is_joined,
            seen_by,
            members,
            cluster: page.cluster,
        });
    }
    Err(invalid_report(format_args!("the list of members from {} does not end", channel.address())))
}

/// Sorts `worker-2` before `worker-10`.
fn sort_key(name: &str) -> (String, usize, String) {
    (
        name.trim_end_matches(|character: char| character.is_ascii_digit()).to_owned(),
        name.len(),
        name.to_owned(),
    )
}

#[cfg(test)]
mod tests {
    use rpcnet_cluster::ClusterMembership;

    use super::*;

    /// Returns a node with its RPC address.
    async fn start(cluster: &str) -> (ClusterMembership, SocketAddr) {
        let mut server = rpcnet::Server::builder().serve_schema().bind("127.0.0.1:0").await.unwrap();
        let addr = server.local_addr().socket_addr().unwrap();
        let node = ClusterMembership::builder().cluster_name(cluster).label(cluster).advertise(addr);

        let node = node.join().await.unwrap();
        node.serve_status(&mut server).unwrap();
        tokio::spawn(server.serve());
        (node, addr)
    }

    fn connector_for_prod() -> Connector {
        let command = clap::Command::new("rpcnet").args(arguments());
        Connector::new(&command.get_matches_from(["rpcnet", "--plaintext", "--cluster", "prod"])).unwrap()
    }

    #[tokio::test]
    async fn a_new_token_goes_to_rpc_ports_but_not_to_gossip_ports() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "first").unwrap();
        let words = ["rpcnet", "--plaintext", "--token-file", file.path().to_str().unwrap()];
        let connector =
            Connector::new(&clap::Command::new("rpcnet").args(arguments()).get_matches_from(words)).unwrap();

        let (node, rpc) = start("rpcnet").await;
        let channels =
            [connector.channel(&rpc.into(), None), connector.gossip_channel(&node.local_addr().into())];
        std::fs::write(&file, "second").unwrap();

        let tokens = channels.map(|channel| {
            let channel = connector.renew_token(&channel);
            Some(channel.default_options().get_metadata()?.get("authorization")?.to_owned())
        });
        assert_eq!(tokens, [Some("Bearer second".to_owned()), None]);
    }

    #[tokio::test]
    async fn a_name_leads_to_its_best_address() {
        let ((_prod, prod), (_staging, staging)) = (start("prod").await, start("staging").await);
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let closed = socket.local_addr().unwrap();

        for (addrs, expected) in [
            ([closed, staging, prod], Some("prod")),
            ([staging, closed, prod], Some("prod")),
            ([closed, closed, staging], None),
            ([closed; 3], None),
        ] {
            let name = Address::from(format!("localhost:{}", addrs[0].port()));
            let open = open_any_address(&name, &connector_for_prod(), async { Ok(addrs) }).await;
            assert_eq!(open.ok().map(|(_, view)| view.unwrap().seen_by).as_deref(), expected);
        }
    }

    #[tokio::test]
    async fn prefers_the_named_cluster_and_stays_there_when_an_address_is_reused() {
        let ((_prod, prod), (_staging, staging)) = (start("prod").await, start("staging").await);
        let mut cluster =
            Cluster::connect_to(vec![staging.into(), prod.into()], connector_for_prod()).await.unwrap();
        assert_eq!(cluster.view().unwrap().seen_by, "prod");

        // The second channel has no name, as that of a command without `--cluster`.
        for entry in
            [cluster.connector.channel(&staging.into(), None), Channel::builder(staging).connect_lazy()]
        {
            cluster.entry = entry;
            cluster.refresh().await.unwrap();
            assert_eq!(cluster.view().unwrap().seen_by, "prod");
        }
    }
}
