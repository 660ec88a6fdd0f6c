//! Apps in an in-memory network, for the tests of the chapters on clusters.

use std::{future::pending, net::IpAddr, time::Duration};

use rpcnet::transport::memory::MemoryNetwork;
use rpcnet_app::prelude::*;

pub(crate) fn ip(host: u8) -> IpAddr {
    [10, 0, 0, host].into()
}

/// Returns the settings of the app `node-HOST`, which prints no logs. Host 1 is the seed.
pub(crate) fn settings(network: &MemoryNetwork, host: u8) -> AppBuilder {
    let _ = tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new());

    let vars = [
        ("RPCNET_LABEL", format!("node-{host}")),
        ("RPCNET_SEEDS", format!("{}:7946", ip(1))),
        ("RPCNET_GOSSIP_ADDRESS", format!("{}:7946", ip(host))),
        ("RPCNET_RPC_ADDRESS", format!("{}:7001", ip(host))),
    ];
    let (server_host, node_host) = (network.host(ip(host)), network.host(ip(host)));

    App::from_vars(vars)
        .expect("the variables are valid")
        .with_server(|server| server.transport(server_host))
        .with_node(|node| node.memory_host(node_host))
}

/// Runs an app until the test ends.
pub(crate) fn spawn(app: App) {
    tokio::spawn(app.run_until(pending()));
}

/// Waits in virtual time until the nodes have noticed each change.
pub(crate) async fn settle() {
    tokio::time::sleep(Duration::from_secs(60)).await;
}
