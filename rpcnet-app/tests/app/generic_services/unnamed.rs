//! Workers that serve different types under the name of one trait.

use rpcnet::{Channel, Executed, Reason};

use super::*;
use crate::keys;

#[tokio::test(start_paused = true)]
async fn a_call_reaches_only_the_workers_of_its_type() {
    let cluster = new_cluster();
    let users = start_table::<User>(&cluster, "users").await;
    let products = start_table::<Product>(&cluster, "products").await;
    let subscribers = start_table::<Subscriber>(&cluster, "subscribers").await;

    for client in clients(&cluster, &[&users, &products, &subscribers]).await {
        assert_eq!(reached_tables::<Product>(&cluster, &client).await, ["products"]);
        assert_eq!(reached_tables::<User>(&cluster, &client).await, ["users"]);
        assert_eq!(reached_tables::<Subscriber>(&cluster, &client).await, ["subscribers"]);
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_first_calls_reach_only_the_workers_of_their_type() {
    let cluster = new_cluster();
    let users = start_table::<User>(&cluster, "users").await;
    let subscribers = start_table::<Subscriber>(&cluster, "subscribers").await;

    for client in clients(&cluster, &[&users, &subscribers]).await {
        let repo = RepoClient::<User, _>::new(client);
        let calls = (0..40).map(|id| {
            let repo = repo.clone();
            async move { repo.delete(id).await.unwrap() }
        });
        assert_eq!(tokio::task::JoinSet::from_iter(calls).join_all().await, ["users"; 40]);
    }
}

#[tokio::test(start_paused = true)]
async fn workers_of_another_type_get_no_calls_during_an_outage() {
    let cluster = new_cluster();
    let users = start_table::<User>(&cluster, "users").await;
    let products = start_table::<Product>(&cluster, "products").await;
    let [with_gossip, with_list] = clients(&cluster, &[&users, &products]).await;

    products.kill();
    tokio::time::sleep(60 * SECOND).await;

    for client in [&with_gossip, &with_list] {
        let error = RepoClient::<Product, _>::new(client.clone()).delete(1).await.unwrap_err();
        assert_eq!(error.executed(), Executed::No, "{error}");
    }

    let repo = RepoClient::<Product, _>::new(with_gossip);
    assert_contains(repo.delete(1).await.unwrap_err(), &["no worker serves `Repo<", "Product>`"]);

    // As for any other service, a call waits for the next worker.
    let (deleted, _products) = tokio::join!(repo.delete(1), start_table::<Product>(&cluster, "products-2"));
    assert_eq!(deleted.unwrap(), "products-2");
}

#[tokio::test(start_paused = true)]
async fn primitive_types_are_different_services_too() {
    let cluster = new_cluster();
    let names = start_table::<String>(&cluster, "names").await;

    let error = RepoClient::<u64, _>::new(names.client()).delete(1).await.unwrap_err();
    assert_contains(error, &["other type arguments"]);
}

#[tokio::test(start_paused = true)]
async fn each_type_has_its_own_request_ids() {
    let cluster = new_cluster();
    let users = start_table::<User>(&cluster, "users").await;
    let _products = start_table::<Product>(&cluster, "products").await;

    for id in (1..=20).map(Uuid::from_u128) {
        assert_eq!(RepoClient::<User, _>::new(users.client()).archive(id).await.unwrap(), "users");
        assert_eq!(RepoClient::<Product, _>::new(users.client()).archive(id).await.unwrap(), "products");
    }
}

#[rpc_trait]
trait Cleanup {
    #[rpc(on_unknown = "rerun")]
    async fn run(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<[String; 2]>;
}

impl Cleanup for () {
    #[expect(deprecated, reason = "only `record_step` can make two keyed calls")]
    async fn run(&self, ctx: Context, _: Uuid) -> rpcnet::Result<[String; 2]> {
        let users = RepoClient::<User, _>::in_process(Table("users"));
        let products = RepoClient::<Product, _>::in_process(Table("products"));

        let archive = |id| async move { Ok([users.archive(id).await?, products.archive(id).await?]) };
        Ok(ctx.record_step("archive", archive).await?)
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_does_not_take_the_call_to_another_type_for_a_retry() {
    discard_other_logs();
    assert_eq!(CleanupClient::in_process(()).run(Uuid::from_u128(7)).await.unwrap(), ["users", "products"]);
}

#[tokio::test(start_paused = true)]
async fn a_channel_sends_no_call_to_a_server_of_another_type() {
    let cluster = new_cluster();
    let users = start_table::<User>(&cluster, "users").await;
    let channel = Channel::builder(users.rpc_addr()).transport(cluster.network().host(TestNetwork::ip(200)));
    let channel = channel.connect_lazy();

    let error = RepoClient::<Product, _>::new(channel.clone()).delete(1).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::UnknownMethod), Executed::No));
    assert_contains(error, &["other type arguments", "Product>"]);

    assert_eq!(RepoClient::<User, _>::new(channel).delete(1).await.unwrap(), "users");
}

#[tokio::test]
async fn an_http_port_passes_calls_only_to_workers_of_its_type() {
    let mut cluster = keys::TestCluster::default();
    let port = cluster.start("", &[], |app| with_table::<Product>(app, "products")).await;
    cluster.start("", &[], |app| with_table::<User>(app, "users")).await;

    for id in 0..24 {
        let key = format!("Idempotency-Key: order-{id}\r\n");
        assert_contains(http_with(&port, "POST /api/Repo/archive", &key).await, &["200 OK", "products"]);
        assert_contains(http(&port, &format!("POST /api/Repo/lock\n[{id}]")).await, &["200 OK", "products"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_warns_once_of_a_type_that_only_its_name_distinguishes() {
    #[derive(Serialize, Deserialize)]
    struct Author {
        id: u64,
        email: String,
    }

    let cluster = new_cluster();
    let authors = start_table::<Author>(&cluster, "authors").await;
    let _products = start_table::<Product>(&cluster, "products").await;

    let warnings = Warnings::capture();
    reached_tables::<Author>(&cluster, &authors.client()).await;
    assert_eq!(warnings.lines_with("name = T::SERVICE"), [""; 0]);

    let _users = start_table::<User>(&cluster, "users").await;
    reached_tables::<Author>(&cluster, &authors.client()).await;
    assert_eq!(warnings.lines_with("name = T::SERVICE").len(), 1, "{}", warnings.text());
}

#[tokio::test]
async fn the_error_for_two_types_in_one_server_shows_how_to_name_them() {
    let server =
        Server::builder()
            .service(RepoServer::<_, User>::new(Table("users")))
            .service(RepoServer::<_, Product>::new(Table("products")));

    assert_contains(
        server.bind(ANY_PORT).await.unwrap_err(),
        &["Repo/get", "#[rpc_trait(name = T::SERVICE)]"],
    );
}

#[tokio::test(start_paused = true)]
async fn a_starting_component_waits_for_the_worker_of_its_type() {
    let (cluster, (sender, deleted)) = (new_cluster(), tokio::sync::oneshot::channel());
    let users = async |app: App| {
        let products = RepoClient::<Product, _>::new(app.client());
        let app = app.task(async move { sender.send(products.delete(1).await).unwrap() });
        Ok(with_table::<User>(app, "users"))
    };
    let stuck = async |app: App| Ok(app.ready_when("model", || std::future::ready(Err("still loading"))));

    let _shop = cluster.app("shop").spawn(async move |settings: rpcnet_app::AppBuilder| {
        settings.bind().await?.component("users", users).await?.component("model", stuck).await
    });
    tokio::time::sleep(SECOND).await;

    let _products = start_table::<Product>(&cluster, "products").await;
    assert_eq!(deleted.await.unwrap().unwrap(), "products");
}

#[tokio::test(start_paused = true)]
async fn a_starting_component_prefers_its_own_type_to_a_similar_worker() {
    let (cluster, (sender, deleted)) = (new_cluster(), tokio::sync::oneshot::channel());
    let _users = start_table::<User>(&cluster, "users").await;

    let subscribers = async |app: App| {
        let repo = RepoClient::<Subscriber, _>::new(app.client());
        let app = app.task(async move { sender.send(repo.delete(1).await).unwrap() });
        Ok(with_table::<Subscriber>(app, "subscribers"))
    };
    let stuck = async |app: App| Ok(app.ready_when("model", || std::future::ready(Err("still loading"))));

    let _shop = cluster.app("shop").spawn(async move |settings: rpcnet_app::AppBuilder| {
        settings.bind().await?.component("subscribers", subscribers).await?.component("model", stuck).await
    });
    assert_eq!(deleted.await.unwrap().unwrap(), "subscribers");
}

#[tokio::test(start_paused = true)]
async fn a_type_with_further_required_fields_gets_no_calls_during_an_outage() {
    #[derive(Serialize, Deserialize)]
    struct Tag {
        id: u64,
    }

    #[derive(Serialize, Deserialize)]
    struct Admin {
        id: u64,
        email: String,
        role: String,
    }

    async fn assert_refuses_users<T: Row>() {
        let cluster = new_cluster();
        let users = start_table::<User>(&cluster, "users").await;
        let own = start_table::<T>(&cluster, "own").await;

        let clients = clients(&cluster, &[&users, &own]).await;
        assert_eq!(reached_tables::<T>(&cluster, &clients[0]).await, ["own"]);

        own.kill();
        tokio::time::sleep(60 * SECOND).await;
        for client in clients {
            let error = RepoClient::<T, _>::new(client).delete(1).await.unwrap_err();
            assert_eq!(error.executed(), Executed::No, "{error}");
        }
    }

    assert_refuses_users::<Tag>().await;
    assert_refuses_users::<Admin>().await;
}

#[tokio::test]
async fn the_required_fields_of_a_type_count_also_inside_a_variant() {
    #[derive(Serialize, Deserialize)]
    enum Command<T> {
        Put(T),
    }

    #[derive(Serialize, Deserialize)]
    struct Tag {
        id: u64,
    }

    #[rpc_trait]
    trait Bus<T: Send> {
        async fn send(&self, command: Command<T>) -> rpcnet::Result<()>;
    }

    impl<T: Send> Bus<T> for () {
        async fn send(&self, _: Command<T>) -> rpcnet::Result<()> {
            Ok(())
        }
    }

    let put = || Command::Put(Product { id: 1, price: 2 });
    BusClient::in_process(()).send(put()).await.unwrap();

    let tags = rpcnet::InProcessChannel::new(BusServer::<_, Tag>::new(())).unwrap();
    assert_contains(BusClient::new(tags).send(put()).await.unwrap_err(), &["other type arguments"]);
}
