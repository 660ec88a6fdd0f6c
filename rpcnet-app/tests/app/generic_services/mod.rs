//! Services that share a name: the types of a generic trait, and unrelated traits.

mod named;
mod renamed;
mod unnamed;
mod unrelated;

use std::{collections::BTreeSet, time::Duration};

use rpcnet::prelude::*;
use rpcnet_app::{App, testkit::*};
use rpcnet_cluster::{ResilientClient, WorkerRegistry};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct User {
    id: u64,
    email: String,
}

#[derive(Serialize, Deserialize)]
struct Product {
    id: u64,
    price: u32,
}

/// Has the fields of a [`User`].
#[derive(Serialize, Deserialize)]
struct Subscriber {
    id: u64,
    email: String,
}

trait Row: Serialize + DeserializeOwned + Send + 'static {}

impl<T: Serialize + DeserializeOwned + Send + 'static> Row for T {}

/// Most methods return the name of the table.
#[rpc_trait]
trait Repo<T> {
    #[rpc(read)]
    async fn get(&self, id: u64) -> rpcnet::Result<Option<T>>;

    async fn delete(&self, id: u64) -> rpcnet::Result<String>;

    async fn archive(&self, request_id: Uuid) -> rpcnet::Result<String>;

    #[rpc(read, route = "id")]
    async fn lock(&self, id: u64) -> rpcnet::Result<String>;

    #[rpc(read, route = "id", resume = "after")]
    async fn watch(&self, id: u64, after: Option<String>) -> rpcnet::Result<Streaming<String>>;

    async fn delete_all(&self, ids: Streaming<u64>) -> rpcnet::Result<String>;
}

struct Table(&'static str);

impl<T: Row> Repo<T> for Table {
    async fn get(&self, _: u64) -> rpcnet::Result<Option<T>> {
        Ok(None)
    }

    async fn delete(&self, _: u64) -> rpcnet::Result<String> {
        Ok(self.0.into())
    }

    async fn archive(&self, _: Uuid) -> rpcnet::Result<String> {
        Ok(self.0.into())
    }

    async fn lock(&self, _: u64) -> rpcnet::Result<String> {
        Ok(self.0.into())
    }

    async fn watch(&self, _: u64, _: Option<String>) -> rpcnet::Result<Streaming<String>> {
        Ok(Streaming::iter([self.0.to_owned()]))
    }

    async fn delete_all(&self, mut ids: Streaming<u64>) -> rpcnet::Result<String> {
        assert_eq!(ids.next().await.transpose()?, Some(7));
        Ok(self.0.into())
    }
}

fn new_cluster() -> TestCluster {
    discard_other_logs();
    TestCluster::new(1)
}

fn with_table<T: Row>(app: App, table: &'static str) -> App {
    app.service(RepoServer::<_, T>::new(Table(table)))
}

async fn start_table<T: Row>(cluster: &TestCluster, table: &'static str) -> TestApp {
    let wire = async move |settings: rpcnet_app::AppBuilder| -> rpcnet::Result<App> {
        Ok(with_table::<T>(settings.bind().await?, table))
    };
    let app = cluster.app(table).start(wire).await.unwrap();

    tokio::time::sleep(2 * SECOND).await;
    app
}

/// Returns a client with gossip, and one with a list of these workers.
async fn clients(cluster: &TestCluster, workers: &[&TestApp]) -> [ResilientClient; 2] {
    let list = WorkerRegistry::static_list(workers.iter().map(|worker| worker.rpc_addr().to_string()));
    let list = list.transport(cluster.network().host(TestNetwork::ip(200))).build();

    [cluster.app("web").connect().await.unwrap().client(), ResilientClient::new(list)]
}

/// Makes 40 calls of each kind, and returns the tables that have got them.
async fn reached_tables<T: Row>(cluster: &TestCluster, client: &ResilientClient) -> Vec<String> {
    let repo = RepoClient::<T, _>::new(client.attempts_max(1));

    let mut tables = BTreeSet::new();
    for id in 1..=40 {
        tables.insert(repo.archive(cluster.request_id()).await.unwrap());
        tables.insert(repo.delete(id).await.unwrap());
        tables.insert(repo.lock(id).await.unwrap());
        tables.insert(repo.watch(id, None).await.unwrap().next().await.unwrap().unwrap());
        tables.insert(repo.delete_all(Streaming::iter([7])).await.unwrap());
    }
    Vec::from_iter(tables)
}
