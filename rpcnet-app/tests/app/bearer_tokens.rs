//! Callers and workers that send a bearer token.

use std::time::Duration;

use axum::{body::Body, http::Request};
use rpcnet::{Metadata, layer::AuthorizeLayer};
use rpcnet_app::prelude::*;
use tower::Service;

use crate::support::*;

const TOKEN: &str = "s3cret";

async fn worker(settings: AppBuilder) -> rpcnet::Result<App> {
    let layer = AuthorizeLayer::bearer([("shop", TOKEN)])?;
    Ok(settings
        .with_server(|server| server.layer(layer))
        .bind()
        .await?
        .service(InventoryServer::new(Stock(1))))
}

async fn start_worker() -> (TestCluster, TestApp) {
    discard_other_logs();
    let cluster = TestCluster::new(1);
    let worker = cluster.app("first").start(worker).await.unwrap();
    (cluster, worker)
}

async fn connect(cluster: &TestCluster, label: &str, token: &str) -> rpcnet::Result<ResilientClient> {
    let connect = |settings: AppBuilder| settings.bearer_token(token).unwrap().connect();
    Ok(cluster.app(label).connect_with(connect).await?.client())
}

#[tokio::test(start_paused = true)]
async fn a_caller_with_a_token_is_no_member_and_follows_a_deployment() {
    let (cluster, first) = start_worker().await;
    let client = connect(&cluster, "caller", TOKEN).await.unwrap();
    let inventory = InventoryClient::new(client.clone());

    let id = cluster.request_id();
    let reservation = inventory.reserve(id).await.unwrap();
    assert_eq!(first.node().visible_nodes().len(), 1);

    cluster.app("second").start(worker).await.unwrap();
    cluster.converged().await;
    let other = InventoryClient::new(connect(&cluster, "other", TOKEN).await.unwrap());
    assert_eq!(other.reserve(id).await.unwrap(), reservation);

    first.drain().await.unwrap();
    cluster.app("third").start(worker).await.unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(inventory.count().await.unwrap(), 1);
    assert_eq!(client.registry().workers().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_missing_or_wrong_token_is_an_error_that_names_the_setting() {
    let (cluster, _worker) = start_worker().await;

    assert_contains(cluster.app("caller").connect().await.unwrap_err(), &["is missing", "`bearer_token`"]);
    assert_contains(connect(&cluster, "caller", "wrong").await.unwrap_err(), &["not accepted"]);
    assert_contains(app(&[]).bearer_token("two words").unwrap_err(), &["invalid bearer token"]);
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_client_and_call_has_the_token() {
    let (cluster, first) = start_worker().await;
    let lazy = async |settings: AppBuilder| settings.bearer_token(TOKEN).unwrap().connect_lazy();
    let join = |settings: AppBuilder| settings.bearer_token(TOKEN).unwrap().join();

    let list = cluster.app("list").var("RPCNET_WORKERS", first.rpc_addr()).connect_with(lazy).await;
    for app in [list, cluster.app("lazy").connect_with(lazy).await, cluster.app("member").start(join).await] {
        let client = app.unwrap().client();
        assert!(!format!("{client:?}").contains(TOKEN));

        let metadata = |name, value| CallOptions::new().metadata(Metadata::new().with(name, value).unwrap());
        let inventory = InventoryClient::new(client.select("!role").unwrap());
        assert_eq!(inventory.with(metadata("tenant", "acme")).count().await.unwrap(), 1);

        let error = inventory.with(metadata("authorization", "Bearer other")).count().await.unwrap_err();
        assert_eq!(error.reason(), Some(Reason::Unauthenticated));

        let count =
            |worker| async { InventoryClient::new(worker).with(metadata("tenant", "acme")).count().await };
        assert!(matches!(client.broadcast("!role", count).unwrap().await[..], [(_, Ok(1))]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_gateway_does_not_lend_its_token_to_http_clients() {
    let (cluster, _worker) = start_worker().await;
    let gateway = cluster.app("gateway").start(|settings| {
        let services = Schema::of::<InventoryClient>();
        let settings = settings.with_http(|http| Ok(http.allow_anonymous().forwarded_services(services)));
        settings.bearer_token(TOKEN).unwrap().join()
    });
    let gateway = gateway.await.unwrap();

    let request = Request::post("/api/Inventory/count").header("content-type", "application/json");
    let response = gateway.http().service().call(request.body(Body::from("{}")).unwrap()).await.unwrap();
    assert_eq!(response.status(), 401);
    assert_eq!(InventoryClient::new(gateway.client()).count().await.unwrap(), 1);
}
