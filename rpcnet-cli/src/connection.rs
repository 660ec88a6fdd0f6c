//! The arguments of commands that call a server.

use clap::{Arg, ArgMatches, arg};
use rpcnet::{CallOptions, Channel, Metadata, transport::tls::Tls};

pub(crate) fn arguments() -> [Arg; 6] {
    [
        arg!(<ADDRESS> "The address of the server, such as 127.0.0.1:7001"),
        arg!(--ca <FILE> "Connects with TLS, and trusts the certificates in this PEM file"),
        arg!(--cert <FILE> "The client certificate").requires("key").requires("ca"),
        arg!(--key <FILE> "The private key of the client certificate").requires("cert"),
        arg!(--plaintext "Allows an unencrypted connection to another host").conflicts_with("ca"),
        arg!(--"token-file" <FILE> "Sends the bearer token in this file"),
    ]
}

pub(crate) async fn connect(arguments: &ArgMatches) -> rpcnet::Result<Channel> {
    let value = |name| arguments.get_one::<String>(name).map(String::as_str);
    let mut channel = Channel::builder(value("ADDRESS").expect("clap requires the address"));
    if let Some(roots) = value("ca") {
        let mut tls = Tls::builder().roots(roots);
        if let Some((certificate, key)) = value("cert").zip(value("key")) {
            tls = tls.certificate(certificate, key);
        }
        channel = channel.transport(tls.build()?);
    } else if arguments.get_flag("plaintext") {
        channel = channel.allow_plaintext();
    }
    if let Some(path) = value("token-file") {
        let token = std::fs::read_to_string(path).map_err(|error| format!("cannot read {path}: {error}"))?;
        let mut metadata = Metadata::new();
        metadata.insert("authorization", &format!("Bearer {}", token.trim()))?;
        channel = channel.options(CallOptions::new().metadata(metadata));
    }
    Ok(channel.connect().await?)
}
