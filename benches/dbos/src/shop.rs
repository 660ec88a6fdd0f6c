//! The same order in both systems.

use std::{sync::Arc, time::Duration};

use dbos::{Config, DBOS, RunOptions, StartOptions, WorkflowRef};
use rpcnet::{Channel, Context, RequestStatus, Server, prelude::Uuid, rpc_trait};
use rpcnet_postgres::{PostgresSettings, PostgresStore};

use crate::ledger::{LEDGER, STEPS};

/// No order of a valid measurement takes this long.
const RESULT_WAIT: Duration = Duration::from_secs(5);

/// The work of the steps of an order.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Steps {
    /// Each step runs a function.
    Local,
    /// Each step calls a second service, which records its result. In DBOS, that is a child workflow.
    Keyed,
    /// As `Local`, but the caller starts the order, and then waits for its result.
    ///
    /// RpcNet makes two calls, and reads the result from the database. The handle of DBOS gets it from a task of the same process.
    Started,
}

#[rpc_trait]
pub(crate) trait Checkout {
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid, order: usize) -> rpcnet::Result<usize>;

    #[rpc(durable)]
    async fn place_with_calls(&self, ctx: Context, request_id: Uuid, order: usize) -> rpcnet::Result<usize>;
}

#[rpc_trait]
trait Warehouse {
    #[rpc(on_unknown = "rerun")]
    async fn work(&self, request_id: Uuid, order: usize, step: usize) -> rpcnet::Result<usize>;
}

struct Till {
    warehouse: WarehouseClient,
}

impl Checkout for Till {
    async fn place(&self, ctx: Context, _request_id: Uuid, order: usize) -> rpcnet::Result<usize> {
        let mut sum = 0;
        for (step, name) in STEPS.into_iter().enumerate() {
            sum += ctx.run_infallible_step(name, |_| async { LEDGER.run_step(order, step) }).await?;
        }
        Ok(sum)
    }

    async fn place_with_calls(&self, ctx: Context, _request_id: Uuid, order: usize) -> rpcnet::Result<usize> {
        let mut sum = 0;
        for (step, name) in STEPS.into_iter().enumerate() {
            sum += ctx.run_step(name, |id| self.warehouse.work(id, order, step)).await?;
        }
        Ok(sum)
    }
}

struct Depot;

impl Warehouse for Depot {
    async fn work(&self, _request_id: Uuid, order: usize, step: usize) -> rpcnet::Result<usize> {
        Ok(LEDGER.run_step(order, step))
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

async fn work_in_dbos((order, step): (usize, usize)) -> dbos::Result<usize> {
    Ok(LEDGER.run_step(order, step))
}

async fn place_with_children(work: WorkflowRef<(usize, usize), usize>, order: usize) -> dbos::Result<usize> {
    let mut sum = 0;
    for step in 0..STEPS.len() {
        sum += work.run((order, step)).await?;
    }
    Ok(sum)
}

#[derive(Clone)]
pub(crate) enum Shop {
    RpcNet(CheckoutClient),
    Dbos { local: WorkflowRef<usize, usize>, keyed: WorkflowRef<usize, usize>, _instance: Arc<DBOS> },
}

impl Shop {
    /// Starts two servers, which get their calls through TCP and share the connections of one store.
    pub(crate) async fn rpcnet(url: &str, connections: u32) -> crate::Result<Self> {
        // The store opens one more to renew leases.
        let mut settings = PostgresSettings::default();
        settings.connections = connections - 1;
        let store = PostgresStore::connect(url, settings).await?;

        let depot = Server::builder().service(WarehouseServer::new(Depot)).store(store.clone());
        let warehouse = WarehouseClient::new(serve(depot.bind("127.0.0.1:0").await?));

        let till = Server::builder().service(CheckoutServer::new(Till { warehouse })).store(store);
        Ok(Self::RpcNet(CheckoutClient::new(serve(till.bind("127.0.0.1:0").await?))))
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

        let local = instance.register_workflow("place", place_in_dbos)?;
        let work = instance.register_workflow("work", work_in_dbos)?;
        let keyed = instance.register_workflow("place with children", move |order| {
            place_with_children(work.clone(), order)
        })?;

        instance.launch().await?;
        Ok(Self::Dbos { local, keyed, _instance: Arc::new(instance) })
    }

    /// Places an order with a new idempotency key, and waits for its result.
    pub(crate) async fn place(&self, steps: Steps, order: usize) -> crate::Result<usize> {
        let key = Uuid::new_v4();

        match self {
            Self::RpcNet(client) => {
                let result = match steps {
                    Steps::Local => client.place(key, order).await,
                    Steps::Keyed => client.place_with_calls(key, order).await,
                    Steps::Started => return start_and_wait(client, key, order).await,
                };
                Ok(result.map_err(|error| error.to_string())?)
            }
            Self::Dbos { local, keyed, .. } => {
                let key = key.to_string();
                let options = RunOptions { workflow_id: Some(&key), ..RunOptions::default() };

                Ok(match steps {
                    Steps::Local => local.run_with(order, options).await?,
                    Steps::Keyed => keyed.run_with(order, options).await?,
                    Steps::Started => {
                        let handle = local.start_with(order, StartOptions::from(options)).await?;
                        handle.result().await?
                    }
                })
            }
        }
    }
}

async fn start_and_wait(client: &CheckoutClient, key: Uuid, order: usize) -> crate::Result<usize> {
    client.start().place(key, order).await.map_err(|error| error.to_string())?;

    let status = client.status_within(RESULT_WAIT).place(key).await.map_err(|error| error.to_string())?;
    match status {
        RequestStatus::Finished(Ok(sum)) => Ok(sum),
        status => Err(format!("order {order} has the status {status:?}").into()),
    }
}

fn serve(server: Server) -> Channel {
    let channel = Channel::builder(server.local_addr()).connect_lazy();
    tokio::spawn(server.serve());
    channel
}
