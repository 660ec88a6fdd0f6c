//! Each type of a generic trait has its own name.
//!
//! Without names, this program does not compile: see `tests/cargo/ui/fail/generic_without_a_name.rs`.

use std::{collections::BTreeSet, time::Duration};

use rpcnet::{Channel, Executed, Reason, prelude::*};
use rpcnet_app::{App, AppBuilder, testkit::*};
use rpcnet_cluster::{ResilientClient, WorkerRegistry};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::support::{TestNetwork, discard_other_logs};

trait Entity: Serialize + DeserializeOwned + Send + 'static {
    const SERVICE: &'static str;
}

#[derive(Serialize, Deserialize)]
struct Category {
    id: u64,
    name: String,
}

impl Entity for Category {
    const SERVICE: &'static str = "Categories";
}

#[derive(Serialize, Deserialize)]
struct Tag {
    id: u64,
    name: String,
}

impl Entity for Tag {
    const SERVICE: &'static str = "Tags";
}

/// The methods return the name of the service that has run them.
#[rpc_trait(name = T::SERVICE)]
trait Repo<T: Entity> {
    async fn put(&self, _row: T) -> rpcnet::Result<String> {
        Ok(T::SERVICE.into())
    }

    async fn delete(&self, _id: u64) -> rpcnet::Result<String> {
        Ok(T::SERVICE.into())
    }

    #[rpc(keyed)]
    async fn archive(&self, _id: u64) -> rpcnet::Result<String> {
        Ok(T::SERVICE.into())
    }

    #[rpc(read, route = "_id")]
    async fn watch(&self, _id: u64) -> rpcnet::Result<Streaming<String>> {
        Ok(Streaming::iter([T::SERVICE.to_owned()]))
    }
}

impl<T: Entity> Repo<T> for () {}

async fn start_worker<T: Entity>(cluster: &TestCluster) -> TestApp {
    let wire = async |settings: AppBuilder| -> rpcnet::Result<App> {
        Ok(settings.bind().await?.service(RepoServer::<_, T>::new(())))
    };
    cluster.app(&T::SERVICE.to_lowercase()).start(wire).await.unwrap()
}

/// Makes 20 calls of each kind, and returns the services that have run them.
async fn reached_services<T: Entity>(client: &ResilientClient, row: fn(u64) -> T) -> Vec<String> {
    let repo = RepoClient::<T, _>::new(client.clone());

    let mut services = BTreeSet::new();
    for id in 0..20 {
        services.insert(repo.put(row(id)).await.unwrap());
        services.insert(repo.delete(id).await.unwrap());
        services.insert(repo.archive(id).await.unwrap());
        services.insert(repo.watch(id).await.unwrap().next().await.unwrap().unwrap());
    }
    Vec::from_iter(services)
}

#[tokio::test(start_paused = true)]
async fn types_with_equal_fields_stay_apart_also_during_an_outage() {
    discard_other_logs();
    let cluster = TestCluster::new(1);
    let (categories, tags) = (start_worker::<Category>(&cluster).await, start_worker::<Tag>(&cluster).await);

    let network = || cluster.network().host(TestNetwork::ip(200));
    let list = WorkerRegistry::static_list([&categories, &tags].map(|worker| worker.rpc_addr().to_string()));
    let web = cluster.app("web").connect().await.unwrap();
    let clients = [web.client(), ResilientClient::new(list.transport(network()).build())];

    for client in &clients {
        assert_eq!(
            reached_services(client, |id| Category { id, name: "books".into() }).await,
            ["Categories"]
        );
        assert_eq!(reached_services(client, |id| Tag { id, name: "new".into() }).await, ["Tags"]);
    }

    categories.kill();
    tokio::time::sleep(Duration::from_secs(60)).await;

    for client in clients {
        let deleted = RepoClient::<Category, _>::new(client).delete(7).await;
        assert_eq!(deleted.map_err(|error| error.executed()), Err(Executed::No));
    }

    let channel = Channel::builder(tags.rpc_addr()).transport(network()).connect_lazy();
    let deleted = RepoClient::<Category, _>::new(channel).delete(7).await;
    assert_eq!(deleted.map_err(|error| error.reason()), Err(Some(Reason::UnknownMethod)));
}
