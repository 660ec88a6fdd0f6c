//! The example code of the chapter on broken workers.

use std::time::Duration;

use rpcnet::transport::memory::MemoryNetwork;
use rpcnet_app::prelude::*;

use crate::apps;

#[rpc_trait]
trait Orders {
    #[rpc(read)]
    async fn get(&self, ctx: Context, id: u64) -> rpcnet::Result<String>;
}

struct Database {
    is_reachable: bool,
}

struct Connection;

impl Database {
    async fn connect(&self) -> rpcnet::Result<Connection> {
        self.is_reachable.then_some(Connection).ok_or_else(|| AppError::msg("no connection to the database"))
    }
}

impl Connection {
    async fn load_order(&self, id: u64) -> rpcnet::Result<String> {
        Ok(format!("order {id}"))
    }
}

struct OrdersService {
    database: Database,
}

// ANCHOR: not_executed
impl Orders for OrdersService {
    async fn get(&self, ctx: Context, id: u64) -> rpcnet::Result<String> {
        // Nothing has happened yet, so another worker can take the call.
        let connection = self.database.connect().await.map_err(|error| ctx.not_executed(error))?;
        connection.load_order(id).await
    }
}
// ANCHOR_END: not_executed

// ANCHOR: dashboard
use rpcnet_app::cluster::health_dashboard;

/// Returns a line for each method that this client no longer sends to a worker.
fn ejections(client: &ResilientClient) -> Vec<String> {
    let mut lines = Vec::new();
    for worker in health_dashboard(client.registry()).workers() {
        for ejected in &worker.ejected_methods {
            lines.push(format!("{} fails {}: {}", worker.label, ejected.method, ejected.error));
        }
    }
    lines
}
// ANCHOR_END: dashboard

#[expect(dead_code, reason = "it reads the environment, which a test cannot set")]
async fn connect_with_long_ejections() -> rpcnet::Result<ResilientClient> {
    // ANCHOR: ejection
    use rpcnet_app::cluster::{Balancer, Ejection};

    // The first probe follows after 5 s, and the pauses grow to about two minutes.
    let ejection = Ejection::default().duration(Duration::from_secs(5), Duration::from_secs(120));
    let client = App::from_env()?.balancing(Balancer::default().ejection(ejection)).connect().await?;
    // ANCHOR_END: ejection
    Ok(client)
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_its_database_fails_no_call_and_is_named() -> rpcnet::Result<()> {
    let network = MemoryNetwork::new(1);
    for host in 1..=3 {
        let service = OrdersService { database: Database { is_reachable: host != 3 } };
        apps::spawn(apps::settings(&network, host).bind().await?.service(OrdersServer::new(service)));
    }

    let settings = apps::settings(&network, 9).balancing(rpcnet_cluster::LoadBalancing::RoundRobin);
    let client = settings.join().await?.client();
    apps::settle().await;

    for id in 0..100 {
        OrdersClient::new(client.clone()).get(id).await?;
    }
    assert_eq!(ejections(&client), ["node-3 fails Orders/get: no connection to the database"]);
    Ok(())
}
