//! The same order in both systems.

use std::{convert::Infallible, sync::Arc};

use dbos::{Config, DBOS, RunOptions, WorkflowRef};
use rpcnet::{Context, Server, prelude::Uuid, rpc_trait};
use rpcnet_postgres::{PostgresSettings, PostgresStore};

use crate::ledger::{LEDGER, STEPS};

#[rpc_trait]
pub(crate) trait Checkout {
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid, order: usize) -> rpcnet::Result<usize>;
}

struct Till;

impl Checkout for Till {
    async fn place(&self, ctx: Context, _request_id: Uuid, order: usize) -> rpcnet::Result<usize> {
        let mut sum = 0;
        for (step, name) in STEPS.into_iter().enumerate() {
            sum +=
                ctx.run_step(name, |_| async { Ok::<_, Infallible>(LEDGER.run_step(order, step)) }).await?;
        }
        Ok(sum)
    }
}

async fn place_in_dbos(order: usize) -> dbos::Result<usize> {
    let mut sum = 0;
    for (step, name) in STEPS.into_iter().enumerate() {
        let value: dbos::Result<usize> =
            dbos::step(name, || async { Ok(LEDGER.run_step(order, step)) }).await;
        sum += value?;
    }
    Ok(sum)
}

#[derive(Clone)]
pub(crate) enum Shop {
    RpcNet(CheckoutClient),
    Dbos { workflow: WorkflowRef<usize, usize>, _instance: Arc<DBOS> },
}

impl Shop {
    /// Starts a server, which gets its calls through TCP.
    pub(crate) async fn rpcnet(url: &str, connections: u32) -> crate::Result<Self> {
        // The store opens one more to renew leases.
        let mut settings = PostgresSettings::default();
        settings.connections = connections - 1;
        let store = PostgresStore::connect(url, settings).await?;

        let server = Server::builder().service(CheckoutServer::new(Till)).store(store);
        let server = server.bind("127.0.0.1:0").await?;
        let address = server.local_addr();
        tokio::spawn(server.serve());

        Ok(Self::RpcNet(CheckoutClient::connect(address).await?))
    }

    /// Launches DBOS, whose workflow runs in the process of its caller, without a queue.
    pub(crate) async fn dbos(url: &str, connections: u32) -> crate::Result<Self> {
        let instance = DBOS::new(Config {
            app_version: Some("1".to_owned()),
            max_connections: connections,
            // An order receives no notification, and the listener would occupy a connection of the pool.
            use_listen_notify: false,
            ..Config::new("shop", url)
        });

        let workflow = instance.register_workflow("place", place_in_dbos)?;
        instance.launch().await?;
        Ok(Self::Dbos { workflow, _instance: Arc::new(instance) })
    }

    /// Places an order with a new idempotency key, and waits for its result.
    pub(crate) async fn place(&self, order: usize) -> crate::Result<usize> {
        let key = Uuid::new_v4();

        match self {
            Self::RpcNet(client) => Ok(client.place(key, order).await.map_err(|error| error.to_string())?),
            Self::Dbos { workflow, .. } => {
                let key = key.to_string();
                let options = RunOptions { workflow_id: Some(&key), ..RunOptions::default() };
                Ok(workflow.run_with(order, options).await?)
            }
        }
    }
}
