//! The arguments of commands that call a server, and the channels that they configure.

use std::{net::SocketAddr, sync::Arc};

use clap::{Arg, ArgMatches, arg, parser::ValueSource};
use rpcnet::{
    Address, CallInvoker, CallOptions, Channel, Identity, Metadata,
    transport::{Tcp, Transport, tls::Tls},
    workspace::text,
};
use rpcnet_cluster::{Balancer, ClusterMembership, Keyring, NodeId, Security};

/// Returns the arguments with the cluster and the credentials of the command.
pub(crate) fn arguments() -> [Arg; 7] {
    [
        arg!(--cluster <NAME> "Calls no server of another cluster. A gossip address needs the name, unless it is `rpcnet`")
            .env("RPCNET_CLUSTER"),
        arg!(--security <FILE> "Connects with the certificate of this security file, and its gossip key if it has one")
            .env("RPCNET_SECURITY")
            .hide_env_values(true),
        arg!(--ca <FILE> "Connects with TLS, and trusts the certificates in this PEM file"),
        arg!(--cert <FILE> "The client certificate").requires("key").requires("ca"),
        arg!(--key <FILE> "The private key of the client certificate").requires("cert"),
        arg!(--plaintext "Allows an unencrypted connection to another host").conflicts_with("ca"),
        arg!(--"token-file" <FILE> "Sends the bearer token in this file"),
    ]
    .map(|argument| argument.help_heading("Connection"))
}

/// Returns the value of an argument. An empty variable counts as unset.
pub(crate) fn value<'a>(arguments: &'a ArgMatches, name: &str) -> Option<&'a str> {
    let value = arguments.try_get_one::<String>(name).ok()??;
    let is_variable = arguments.value_source(name) == Some(ValueSource::EnvVariable);

    if is_variable { Some(text::unquote(value)).filter(|value| !value.is_empty()) } else { Some(value) }
}

pub(crate) fn read_file(path: &str) -> Result<String, String> {
    let shown = || text::shown_path(path.as_ref(), "the argument");
    text::read(path).map_err(|error| format!("cannot read {}: {error}", shown().display()))
}

/// Opens channels with the credentials of the command.
#[derive(Debug, Clone)]
pub(crate) struct Connector {
    tls: Option<Tls>,
    keyring: Option<Keyring>,
    allows_plaintext: bool,
    /// Whether a certificate must have the name in the address, which an IP address therefore cannot replace.
    pub(crate) checks_host_names: bool,
    /// `None` unless the user has named the cluster.
    pub(crate) cluster_name: Option<String>,
    options: CallOptions,
    token_file: Option<String>,
    /// The only worker that the command reaches, and its address here.
    pub(crate) forwarded: Option<(NodeId, SocketAddr)>,
}

impl Connector {
    pub(crate) fn new(arguments: &ArgMatches) -> rpcnet::Result<Self> {
        let security = security_file(arguments)?.map(Security::from_file).transpose()?;
        let variable = std::env::var("RPCNET_ALLOW_PLAINTEXT").unwrap_or_default().to_lowercase();

        Ok(Self {
            tls: tls_from_flags(arguments)?.or_else(|| security.as_ref().map(Security::tls)),
            keyring: security.as_ref().filter(|security| security.has_gossip_key()).map(Security::keyring),
            allows_plaintext: arguments.get_flag("plaintext")
                || ["true", "yes", "on", "1"].contains(&text::unquote(&variable)),
            cluster_name: value(arguments, "cluster").map(str::to_owned),
            options: value(arguments, "token-file").map(token_options).transpose()?.unwrap_or_default(),
            token_file: value(arguments, "token-file").map(str::to_owned),
            checks_host_names: arguments.contains_id("ca"),
            forwarded: None,
        })
    }

    /// Returns the address of the worker through which a member must be read, if it cannot be reached itself.
    pub(crate) fn relay_for(&self, member: uuid::Uuid) -> Option<SocketAddr> {
        self.forwarded.filter(|(id, _)| *id.as_uuid() != member).map(|(_, addr)| addr)
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub(crate) fn has_gossip_key(&self) -> bool {
        self.keyring.is_some()
    }

    pub(crate) fn identity(&self) -> Option<Identity> {
        self.tls.as_ref()?.identity()
    }

    /// Returns the options that send the token. Its file can have a new one, unless it is a pipe.
    pub(crate) fn options(&self) -> CallOptions {
        let file = self.token_file.as_deref().filter(|path| std::path::Path::new(path).is_file());
        file.and_then(|path| token_options(path).ok()).unwrap_or_else(|| self.options.clone())
    }

    /// Replaces the token of a channel with the current one. A [gossip channel](Self::gossip_channel) has none, because its node can be any member.
    pub(crate) fn renew_token(&self, channel: &Channel) -> Channel {
        match channel.default_options().get_metadata() {
            Some(_) => channel.with(self.options()),
            None => channel.clone(),
        }
    }

    /// Returns the transport for the workers of a cluster.
    pub(crate) fn transport(&self) -> Arc<dyn Transport> {
        match &self.tls {
            Some(tls) => Arc::new(tls.clone()),
            None => Arc::new(self.tcp()),
        }
    }

    /// Returns the settings of a registry for the workers of a cluster.
    pub(crate) fn balancer(&self) -> Balancer {
        match &self.cluster_name {
            Some(name) => Balancer::default().cluster_name(name),
            None => Balancer::default(),
        }
    }

    /// Returns a channel to an RPC server. With TLS, the server must have `identity` if it is set.
    pub(crate) fn channel(&self, address: &Address, identity: Option<&str>) -> Channel {
        let builder = Channel::builder(address)
            .options(self.options())
            .optional_cluster_name(self.cluster_name.as_deref());
        let restricted =
            identity.and_then(|identity| self.transport().with_expected_server(Identity::new(identity)));

        let builder = match restricted {
            Some(transport) => builder.transport(transport),
            None if self.has_tls() => builder.transport(self.transport()),
            None if self.allows_plaintext => builder.allow_plaintext(),
            None => builder,
        };
        builder.connect_lazy()
    }

    /// Returns a channel to the gossip port of a node.
    pub(crate) fn gossip_channel(&self, address: &Address) -> Channel {
        ClusterMembership::gossip_channel(
            address.clone(),
            self.cluster_name.as_deref().unwrap_or("rpcnet"),
            self.keyring.clone(),
            self.tcp(),
        )
        .connect_lazy()
    }

    fn tcp(&self) -> Tcp {
        if self.allows_plaintext { Tcp::plaintext() } else { Tcp::loopback() }
    }
}

/// Returns the path of the security file. Flags that select other credentials override the variable.
fn security_file(arguments: &ArgMatches) -> Result<Option<&str>, &'static str> {
    let has_other_flags = arguments.get_flag("plaintext") || arguments.contains_id("ca");

    match arguments.value_source("security") {
        Some(ValueSource::CommandLine) if has_other_flags => {
            Err("--security cannot be combined with --ca or --plaintext")
        }
        _ => Ok(value(arguments, "security").filter(|_| !has_other_flags)),
    }
}

fn tls_from_flags(arguments: &ArgMatches) -> rpcnet::Result<Option<Tls>> {
    let Some(roots) = value(arguments, "ca") else { return Ok(None) };

    let mut tls = Tls::builder().roots(roots);
    if let Some((certificate, key)) = value(arguments, "cert").zip(value(arguments, "key")) {
        tls = tls.certificate(certificate, key);
    }
    Ok(Some(tls.build()?))
}

fn token_options(path: &str) -> rpcnet::Result<CallOptions> {
    // The value can be the token itself, in any form.
    let token = text::read(path)
        .map_err(|error| format!("cannot read the file of --token-file: {}", error.kind()))?;

    let mut metadata = Metadata::new();
    metadata.insert("authorization", &format!("Bearer {}", token.trim()))?;
    Ok(CallOptions::new().metadata(metadata))
}
