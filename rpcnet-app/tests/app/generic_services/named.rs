//! A generic trait, whose name depends on its parameter.

use std::time::Duration;

use rpcnet::{MethodId, Service, schema::Schema};
use rpcnet_app::AppBuilder;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::*;

trait Entity: Serialize + DeserializeOwned + Send + 'static {
    const SERVICE: &'static str;
}

#[derive(Serialize, Deserialize)]
struct User {
    email: String,
}

impl Entity for User {
    const SERVICE: &'static str = "Repo";
}

/// The next version of [`User`].
#[derive(Serialize, Deserialize)]
struct Account {
    email: String,
    phone: Option<String>,
}

impl Entity for Account {
    const SERVICE: &'static str = User::SERVICE;
}

#[derive(Serialize, Deserialize)]
struct Subscriber {
    email: String,
}

impl Entity for Subscriber {
    const SERVICE: &'static str = "Subscribers";
}

/// The methods return the name of the table.
#[rpc_trait(name = T::SERVICE)]
trait Repo<T: Entity> {
    #[rpc(alias = "remove")]
    async fn delete(&self, id: u64) -> rpcnet::Result<String>;

    #[rpc(durable)]
    async fn archive(&self, request_id: Uuid, row: T) -> rpcnet::Result<String>;
}

struct Table(&'static str);

impl<T: Entity> Repo<T> for Table {
    async fn delete(&self, _: u64) -> rpcnet::Result<String> {
        Ok(self.0.into())
    }

    async fn archive(&self, _: Uuid, _: T) -> rpcnet::Result<String> {
        Ok(self.0.into())
    }
}

/// The service of the users before its trait became generic.
#[rpc_trait(name = "Repo")]
trait Users {
    async fn delete(&self, id: u64) -> rpcnet::Result<String>;
    async fn archive(&self, request_id: Uuid, row: User) -> rpcnet::Result<String>;
}

impl Users for Table {
    async fn delete(&self, _: u64) -> rpcnet::Result<String> {
        Ok(self.0.into())
    }

    async fn archive(&self, _: Uuid, _: User) -> rpcnet::Result<String> {
        Ok(self.0.into())
    }
}

fn ann() -> User {
    User { email: "ann@example.com".into() }
}

async fn one_table<T: Entity>(settings: AppBuilder, table: &'static str) -> rpcnet::Result<App> {
    Ok(settings.bind().await?.service(RepoServer::<_, T>::new(Table(table))))
}

async fn two_tables<T: Entity>(settings: AppBuilder) -> rpcnet::Result<App> {
    Ok(one_table::<User>(settings, "users").await?.service(RepoServer::<_, T>::new(Table("others"))))
}

#[tokio::test(start_paused = true)]
async fn one_worker_serves_two_types_with_their_own_records() {
    let cluster = new_cluster();
    let worker = cluster.app("tables").store(&cluster.store()).start(two_tables::<Subscriber>).await.unwrap();
    let id = cluster.request_id();

    let users = RepoClient::<User, _>::new(worker.client());
    assert_eq!([users.delete(1).await.unwrap(), users.archive(id, ann()).await.unwrap()], ["users"; 2]);

    let subscribers = RepoClient::<Subscriber, _>::new(worker.client());
    let row = Subscriber { email: ann().email };
    assert_eq!(
        [subscribers.delete(1).await.unwrap(), subscribers.archive(id, row).await.unwrap()],
        ["others"; 2]
    );
}

#[test]
fn the_descriptors_and_the_schema_have_the_name_of_the_type() {
    let service = RepoServer::<_, Subscriber>::new(Table("subscribers")).descriptor();
    let delete = service.methods[0];
    assert_eq!((service.name, delete.path), ("Subscribers", "Subscribers/delete"));
    assert_eq!(delete.aliases, ["Subscribers/remove"]);

    assert_eq!(Vec::from_iter(Schema::of::<RepoClient<Subscriber>>().services.keys()), ["Subscribers"]);
}

#[test]
fn the_type_with_the_name_of_the_trait_has_its_method_ids() {
    let service = RepoServer::<_, User>::new(Table("users")).descriptor();
    let ids = Vec::from_iter(service.methods.iter().map(|method| method.id));
    assert_eq!(ids, ["Repo/delete", "Repo/archive"].map(MethodId::from_name));
}

#[tokio::test(start_paused = true)]
async fn the_type_that_takes_over_a_name_keeps_its_calls_and_records() {
    let cluster = new_cluster();
    let (store, id) = (cluster.store(), cluster.request_id());
    let wire = async |settings: AppBuilder| -> rpcnet::Result<App> {
        Ok(settings.bind().await?.service(UsersServer::new(Table("old"))))
    };
    let old = cluster.app("old").store(&store).start(wire).await.unwrap();
    assert_eq!(RepoClient::<User, _>::new(old.client()).delete(1).await.unwrap(), "old");
    assert_eq!(UsersClient::new(old.client()).archive(id, ann()).await.unwrap(), "old");

    let wire = async |settings: AppBuilder| one_table::<User>(settings, "new").await;
    let new = cluster.app("new").store(&store).start(wire).await.unwrap();
    old.drain().await.unwrap();

    assert_eq!(UsersClient::new(new.client()).delete(1).await.unwrap(), "new");
    assert_eq!(RepoClient::<User, _>::new(new.client()).archive(id, ann()).await.unwrap(), "old");
}

#[tokio::test(start_paused = true)]
async fn a_deployment_can_rename_a_type_that_keeps_its_service_name() {
    let cluster = new_cluster();
    let store = cluster.store();
    let wire = async |settings: AppBuilder| one_table::<User>(settings, "old").await;
    let old = cluster.app("old").store(&store).start(wire).await.unwrap();
    let wire = async |settings: AppBuilder| one_table::<Account>(settings, "new").await;
    let _new = cluster.app("new").store(&store).start(wire).await.unwrap();

    let web = cluster.app("web").connect().await.unwrap();
    let (users, accounts) =
        (RepoClient::<User, _>::new(web.client()), RepoClient::<Account, _>::new(web.client()));
    for _ in 0..20 {
        let id = cluster.request_id();
        let first = users.archive(id, ann()).await.unwrap();
        assert_eq!(accounts.archive(id, Account { email: ann().email, phone: None }).await.unwrap(), first);
    }

    old.drain().await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(users.archive(cluster.request_id(), ann()).await.unwrap(), "new");
}

#[tokio::test(start_paused = true)]
async fn a_worker_with_two_types_under_one_name_does_not_start() {
    let cluster = new_cluster();
    let started = cluster.app("tables").store(&cluster.store()).start(two_tables::<Account>).await;

    assert_contains(started.unwrap_err(), &["Repo/delete", "each type of a generic trait its own value"]);
}
