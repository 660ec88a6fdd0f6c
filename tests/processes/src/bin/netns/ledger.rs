//! A service whose writes need the quorum. Each node serves it, and reads and writes it periodically.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rpcnet::{Channel, Server, prelude::*};
use rpcnet_cluster::ClusterMembership;

use crate::BoxResult;
use crate::node::print_event;

/// The interval of the reads and writes.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// A timer that is late by this time shows that the process was paused.
const PAUSE_MIN: Duration = Duration::from_secs(5);

#[rpc_trait]
trait Ledger {
    #[rpc(read)]
    async fn balance(&self) -> rpcnet::Result<u64>;

    async fn deposit(&self, cents: u64) -> rpcnet::Result<u64>;
}

#[derive(Default)]
struct Account(AtomicU64);

impl Ledger for Account {
    async fn balance(&self) -> rpcnet::Result<u64> {
        Ok(self.0.load(Ordering::Relaxed))
    }

    async fn deposit(&self, cents: u64) -> rpcnet::Result<u64> {
        Ok(self.0.fetch_add(cents, Ordering::Relaxed) + cents)
    }
}

/// Serves the ledger on the loopback interface, and prints an event when the result of the reads and writes changes.
pub(crate) async fn serve_ledger(node: &ClusterMembership) -> BoxResult<()> {
    let server = Server::builder().layer(node.quorum_gate()).service(LedgerServer::new(Account::default()));
    let server = server.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await?;
    let ledger = LedgerClient::new(Channel::builder(server.local_addr()).connect_lazy());
    tokio::spawn(server.serve());
    tokio::spawn(async move {
        let mut last_status = String::new();
        let mut ticks = tokio::time::interval(PROBE_INTERVAL);
        loop {
            // After a pause of the process, the result is printed even if it has not changed.
            if ticks.tick().await.elapsed() > PAUSE_MIN {
                last_status.clear();
                ticks.reset();
            }
            let status = match (ledger.balance().await, ledger.deposit(1).await) {
                (Err(error), _) => format!("unread {error}"),
                (Ok(_), Err(error)) => format!("refuses {:?} {error}", error.reason()),
                (Ok(_), Ok(_)) => "writes".to_owned(),
            };
            // An error means that the parent process has ended. This process ends too.
            if status != last_status && print_event(&status).is_err() {
                return;
            }
            last_status = status;
        }
    });
    Ok(())
}
