//! The name of the cluster in the separate builders, in a starting worker, and at a gateway.

use std::time::Duration;

use rpcnet::{Address, Executed, ServerBuilder, prelude::*, schema::Schema};
use rpcnet_app::{AppBuilder, StartError, testkit::*};
use rpcnet_cluster::{Balancer, ClusterMembership, ResilientClient, WorkerRegistry};

use crate::support::*;

fn server() -> ServerBuilder {
    Server::builder().service(InventoryServer::new(Stock(1)))
}

/// Starts a server that the nodes of these clusters announce.
async fn serve(server: ServerBuilder, clusters: &[&str]) -> (Address, Vec<ClusterMembership>) {
    let server = server.bind(ANY_PORT).await.unwrap();
    let address = server.local_addr();

    let mut nodes = Vec::new();
    for name in clusters {
        let node = ClusterMembership::builder().cluster_name(*name).advertise(&address).join().await.unwrap();
        node.announce_services(&server).await;
        nodes.push(node);
    }

    tokio::spawn(server.serve());
    (address, nodes)
}

async fn accepts(address: &Address, name: &str) -> bool {
    match Channel::builder(address).cluster_name(name).connect().await {
        Ok(channel) => InventoryClient::new(channel).count().await.unwrap() == 1,
        Err(error) if error.is_other_cluster() => false,
        Err(error) => panic!("{error}"),
    }
}

async fn count(registry: WorkerRegistry) -> Result<u32, CallError> {
    let client = ResilientClient::new(registry).ready_timeout(Duration::from_millis(300));
    InventoryClient::new(client).count().await
}

#[tokio::test]
async fn a_server_has_its_own_name_or_that_of_its_only_cluster() {
    let warnings = Warnings::capture();

    for (server, clusters, expected) in [
        (server(), &[][..], [true, true]),
        (server().cluster_name("shop"), &[], [true, false]),
        (server(), &["shop"], [true, false]),
        (server().cluster_name("shop"), &["shop"], [true, false]),
        (server(), &["shop", "billing"], [true, true]),
    ] {
        let (address, _nodes) = serve(server, clusters).await;
        assert_eq!(
            [accepts(&address, "shop").await, accepts(&address, "billing").await],
            expected,
            "{clusters:?}"
        );
        InventoryClient::new(Channel::connect(address).await.unwrap()).count().await.unwrap();
    }
    assert_eq!(warnings.lines_with("cluster_name"), [""; 0]);
}

#[tokio::test]
async fn a_server_with_another_name_than_its_node_logs_an_error_and_gets_no_call() {
    let warnings = Warnings::capture();
    let (_, nodes) = serve(server().cluster_name("shop"), &["billing"]).await;

    let error = count(WorkerRegistry::new(&nodes[0], Balancer::default())).await.unwrap_err();
    assert_contains(error, &["`shop`", "`billing`"]);
    assert_contains(warnings.lines_with("different cluster names").concat(), &["ERROR", "shop", "billing"]);
}

#[tokio::test]
async fn an_app_whose_server_has_another_name_does_not_start() {
    let bind =
        |name| app(&[("RPCNET_CLUSTER", name)]).with_server(|server| server.cluster_name("shop")).bind();

    assert_contains(bind("billing").await.unwrap_err(), &["`billing`", "RPCNET_CLUSTER=shop"]);
    assert!(bind("shop").await.is_ok());
}

#[tokio::test]
async fn a_registry_has_only_the_name_of_its_balancer() {
    let worker = app(&[("RPCNET_CLUSTER", "shop")]).bind().await.unwrap();
    let worker = RunningApp::start(worker.service(InventoryServer::new(Stock(1)))).await;

    let registries = |balancer: Balancer| {
        [
            WorkerRegistry::static_list([&worker.rpc]).balancing(balancer.clone()).build(),
            WorkerRegistry::remote([&worker.rpc]).balancing(balancer).build(),
        ]
    };

    for registry in
        [Balancer::default(), Balancer::default().cluster_name("shop")].into_iter().flat_map(registries)
    {
        assert_eq!(InventoryClient::new(patient(&ResilientClient::new(registry))).count().await.unwrap(), 1);
    }
    for registry in registries(Balancer::default().cluster_name("billing")) {
        wait_until(async || {
            let error = count(registry.clone()).await.unwrap_err();
            assert_eq!(error.executed(), Executed::No);
            error.to_string().contains("`shop`, and not to `billing`")
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_calls_another_cluster_with_the_name_in_its_balancer() {
    discard_other_logs();
    let cluster = TestCluster::new(1);
    let stock = cluster.app("stock").var("RPCNET_CLUSTER", "stock").start(async |settings: AppBuilder| {
        Ok::<_, StartError>(settings.bind().await?.service(InventoryServer::new(Stock(7))))
    });
    let stock = stock.await.unwrap();

    let shop = cluster.app("shop").var("RPCNET_CLUSTER", "shop").var("RPCNET_WORKERS", stock.rpc_addr());
    let shop = shop.start(async |settings: AppBuilder| {
        let app = settings.balancing(Balancer::default().cluster_name("stock")).bind().await?;
        let desk = Desk(InventoryClient::new(app.channel()));
        Ok::<_, StartError>(app.service(OrdersServer::new(desk)))
    });
    let shop = shop.await.unwrap();

    let caller = cluster.app("caller").var("RPCNET_CLUSTER", "shop").var("RPCNET_WORKERS", shop.rpc_addr());
    assert_eq!(OrdersClient::new(caller.connect().await.unwrap().client()).available().await.unwrap(), 7);
}

#[tokio::test]
async fn a_caller_does_not_wait_for_a_starting_worker_of_another_cluster() {
    let starting = app(&[("RPCNET_CLUSTER", "production")]).bind().await.unwrap();
    let address = starting.server().unwrap().local_addr().to_string();

    let caller = app(&[("RPCNET_CLUSTER", "staging"), ("RPCNET_RPC_SEEDS", &address)]);
    assert_contains(caller.connect().await.unwrap_err(), &["`production`, and not to `staging`", &address]);
}

#[tokio::test]
async fn a_gateway_forwards_no_call_to_another_cluster() {
    let (address, _) = serve(server().cluster_name("production"), &[]).await;

    for (name, expected) in [("production", "200"), ("staging", "503")] {
        let gateway = app(&[("RPCNET_CLUSTER", name), ("RPCNET_WORKERS", &address.to_string())]);
        let forwarded = Schema::of::<InventoryClient>();
        let gateway = gateway.with_http(|http| Ok(http.forwarded_services(forwarded))).join().await.unwrap();

        let port = gateway.http().local_addr().to_string();
        tokio::spawn(gateway.run_until(std::future::pending()));

        let response = http(&port, "POST /api/Inventory/count").await;
        assert!(response.starts_with(expected), "{response}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_component_takes_a_keyed_call_although_the_list_has_another_cluster() {
    discard_other_logs();
    let cluster = TestCluster::new(1);
    let production = cluster.app("production").var("RPCNET_CLUSTER", "production");
    let production = production.start(async |settings: AppBuilder| {
        Ok::<_, StartError>(settings.bind().await?.service(InventoryServer::new(Stock(7))))
    });
    let production = production.await.unwrap();

    let id = cluster.request_id();
    let staging = cluster.app("staging").var("RPCNET_CLUSTER", "staging");
    let staging =
        staging.var("RPCNET_WORKERS", production.rpc_addr()).start(async move |settings: AppBuilder| {
            let stock =
                async |app: rpcnet_app::App| Ok::<_, AppError>(app.service(InventoryServer::new(Stock(3))));
            let app = settings.bind().await?.component("stock", stock).await?;

            let inventory = InventoryClient::new(app.client());
            let import = async move |app: rpcnet_app::App| {
                Ok::<_, AppError>(app.ready_when("import", move || {
                    let inventory = inventory.clone();
                    async move {
                        assert_eq!(inventory.reserve(id).await?.as_u64_pair().0, 3);
                        Ok::<_, AppError>(())
                    }
                }))
            };
            app.component("import", import).await
        });
    staging.await.unwrap();
}
