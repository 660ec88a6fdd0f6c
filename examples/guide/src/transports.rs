//! QUIC in a cluster, Unix domain sockets and the in-memory network.

use std::time::Duration;

use rpcnet::transport::{memory::MemoryNetwork, quic::Quic};
use rpcnet_app::prelude::*;

use crate::tls::{BankClient, BankServer, BankService, write_secrets};

fn echo_server() -> rpcnet::ServerBuilder {
    Server::builder().register("echo", |bytes| async move { Ok(bytes) })
}

// ANCHOR: quic
fn with_quic(settings: AppBuilder) -> rpcnet::Result<AppBuilder> {
    let quic = Quic::new(settings.security().ok_or("set RPCNET_SECURITY")?.tls());
    let for_calls = quic.clone();

    Ok(settings.with_server(|server| server.transport(quic)).with_node(|node| node.transport(for_calls)))
}
// ANCHOR_END: quic

#[tokio::test]
async fn a_caller_reaches_a_worker_with_quic() -> rpcnet::Result<()> {
    crate::jobs::discard_logs();
    let secrets = write_secrets(&["workers/bank", "clients/shop"])?;
    let security = |name: &str| {
        ("RPCNET_SECURITY", secrets.path().join(name).join("security.toml").display().to_string())
    };

    let name = || ("RPCNET_CLUSTER", "bank".to_owned());

    let worker = with_quic(App::from_vars([name(), security("workers/bank")])?)?.bind().await?;
    let seed = ("RPCNET_RPC_SEEDS", worker.server().expect("a worker has a server").local_addr().to_string());
    tokio::spawn(worker.service(BankServer::new(BankService)).run_until(std::future::pending()));

    let caller = with_quic(App::from_vars([name(), security("clients/shop"), seed])?)?;
    let bank = BankClient::new(caller.connect().await?);
    assert_eq!(bank.balance("7".into()).await?, "balance of 7 for spiffe://prod/clients/shop");
    Ok(())
}

#[cfg(unix)]
#[tokio::test]
async fn unix_domain_socket() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("bank.sock");

    // ANCHOR: unix
    let address = format!("unix:{}", path.display());
    let server = Server::builder().service(BankServer::new(BankService)).bind(&address).await?;
    tokio::spawn(server.serve());

    let bank = BankClient::connect(&address).await?;
    // ANCHOR_END: unix
    assert_eq!(bank.balance("7".into()).await?, "balance of 7 for anonymous");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn in_memory_network() -> Result<(), Box<dyn std::error::Error>> {
    // ANCHOR: memory
    let network = MemoryNetwork::new(7); // the seed for random losses
    let (server_host, client_host) = (network.host([10, 0, 0, 1]), network.host([10, 0, 0, 2]));
    let server = echo_server().transport(server_host.clone()).bind("10.0.0.1:7000").await?;
    tokio::spawn(server.serve());
    let channel = Channel::builder("10.0.0.1:7000").transport(client_host.clone()).connect().await?;
    assert_eq!(channel.call("echo", "hello").await?, "hello");

    network.disconnect(client_host.ip(), server_host.ip());
    let channel = channel.with(CallOptions::new().timeout(Duration::from_secs(5)));
    assert!(channel.call("echo", "hello").await.is_err()); // takes no real time
    // ANCHOR_END: memory
    Ok(())
}
