//! A generic trait whose name depends on its parameter.

use rpcnet::schema::Schema;

use super::*;

trait Entity: Row {
    const SERVICE: &'static str;
}

/// Keeps the name that the service has had without the option.
impl Entity for User {
    const SERVICE: &'static str = "Repo";
}

impl Entity for Subscriber {
    const SERVICE: &'static str = "Subscribers";
}

#[rpc_trait(name = T::SERVICE)]
trait NamedRepo<T: Entity> {
    #[rpc(alias = "remove")]
    async fn delete(&self, id: u64) -> rpcnet::Result<String>;

    #[rpc(durable)]
    async fn archive(&self, request_id: Uuid) -> rpcnet::Result<String>;
}

impl<T: Entity> NamedRepo<T> for Table {
    async fn delete(&self, _: u64) -> rpcnet::Result<String> {
        Ok(self.0.into())
    }

    async fn archive(&self, _: Uuid) -> rpcnet::Result<String> {
        Ok(self.0.into())
    }
}

async fn both_tables(settings: rpcnet_app::AppBuilder) -> rpcnet::Result<App> {
    let app = settings.bind().await?.service(NamedRepoServer::<_, User>::new(Table("users")));
    Ok(app.service(NamedRepoServer::<_, Subscriber>::new(Table("subscribers"))))
}

#[tokio::test(start_paused = true)]
async fn one_worker_serves_two_types_with_their_own_records() {
    let cluster = new_cluster();
    let worker = cluster.app("tables").store(&cluster.store()).start(both_tables).await.unwrap();
    let (client, id) = (worker.client(), cluster.request_id());

    let users = NamedRepoClient::<User, _>::new(client.clone());
    let subscribers = NamedRepoClient::<Subscriber, _>::new(client.clone());
    assert_eq!([users.delete(1).await.unwrap(), users.archive(id).await.unwrap()], ["users"; 2]);
    assert_eq!(
        [subscribers.delete(1).await.unwrap(), subscribers.archive(id).await.unwrap()],
        ["subscribers"; 2]
    );

    assert_eq!(RepoClient::<User, _>::new(client).delete(1).await.unwrap(), "users");
}

#[test]
fn the_descriptors_and_the_schema_have_the_name_of_the_type() {
    let service = rpcnet::Service::descriptor(&NamedRepoServer::<_, Subscriber>::new(Table("subscribers")));
    let delete = service.methods[0];
    assert_eq!((service.name, delete.path), ("Subscribers", "Subscribers/delete"));
    assert_eq!(delete.aliases, ["Subscribers/remove"]);

    assert_eq!(Vec::from_iter(Schema::of::<NamedRepoClient<Subscriber>>().services.keys()), ["Subscribers"]);
}

#[tokio::test(start_paused = true)]
async fn the_type_that_keeps_the_name_of_the_trait_gets_no_calls_of_unnamed_types() {
    mod next {
        use super::*;

        #[rpc_trait(name = T::SERVICE)]
        pub(super) trait Repo<T: Entity> {
            async fn put(&self, row: T) -> rpcnet::Result<T> {
                Ok(row)
            }

            async fn delete(&self, id: u64) -> rpcnet::Result<String> {
                Ok(format!("user {id}"))
            }
        }

        impl Repo<User> for () {}
    }

    let users = rpcnet::InProcessChannel::new(next::RepoServer::<_, User>::new(())).unwrap();
    assert_eq!(RepoClient::<User, _>::new(users.clone()).delete(1).await.unwrap(), "user 1");
    assert_contains(
        RepoClient::<Product, _>::new(users).delete(1).await.unwrap_err(),
        &["other type arguments"],
    );
}
