//! The real apps in a simulated cluster, with PostgreSQL. Its sockets need the real clock.

mod database;

use api::OrdersClient;
use axum::{body::Body, http::Request};
use database::TestDatabase;
use rpcnet_app::prelude::*;
use tokio::task::JoinSet;
use tower::ServiceExt;

/// The components with a service.
const COMPONENTS: [&str; 2] = ["orders", "payment"];
/// Fewer than the 8 connections of a pool, because each order waits for a lock with one of them.
const ORDERS: i64 = 6;
const WORKER: &str = "spiffe://prod/workers/worker";

// ANCHOR: crash
/// Starts a worker with these components, or with all of them.
async fn start(
    cluster: &TestCluster,
    database: &TestDatabase,
    label: &str,
    components: &[&str],
) -> rpcnet::Result<TestApp> {
    let app = cluster.app(label).identity(WORKER).var("RPCNET_STORE", &database.url);
    let components = components.iter().copied();
    app.start(|settings| services::wire_with(settings.components(components), "127.0.0.1:0")).await
}

#[tokio::test]
#[cfg_attr(not(has_database), ignore = "needs DATABASE_URL")]
async fn each_order_is_charged_once_without_its_caller_and_despite_a_crash() -> rpcnet::Result<()> {
    for killed in COMPONENTS {
        let (cluster, database) = (TestCluster::new(1), TestDatabase::create(killed).await?);
        for component in COMPONENTS.into_iter().filter(|&other| other != killed) {
            start(&cluster, &database, component, &[component]).await?;
        }
        let worker = start(&cluster, &database, killed, &[killed]).await?;
        cluster.converged().await;

        // This lock keeps all orders open until the crash, however fast the machine is.
        let mut lock = database.pool.begin().await?;
        sqlx::query("LOCK TABLE orders").execute(&mut *lock).await?;

        let caller = cluster.app("caller").identity("spiffe://prod/clients/caller");
        let orders = OrdersClient::new(caller.connect().await?.client());
        let mut calls = JoinSet::new();
        for _ in 0..ORDERS {
            let (orders, id) = (orders.clone(), cluster.request_id());
            calls.spawn(async move { orders.place(id, "lamp".into()).await });
        }
        database.wait_for("rpcnet.open_requests", ORDERS).await?;
        database.wait_for("simulated_charges", ORDERS).await?;

        calls.shutdown().await; // the caller gives up
        worker.kill();
        lock.rollback().await?;
        start(&cluster, &database, "replacement", &[killed]).await?;

        database.wait_for("rpcnet.open_requests", 0).await?;
        assert_eq!(database.count("orders").await?, ORDERS, "{killed} was killed");
        assert_eq!(database.count("simulated_charges").await?, ORDERS, "{killed} was killed");
    }
    Ok(())
}
// ANCHOR_END: crash

#[tokio::test]
#[cfg_attr(not(has_database), ignore = "needs DATABASE_URL")]
async fn a_retried_or_refused_order_charges_nothing() -> rpcnet::Result<()> {
    let (cluster, database) = (TestCluster::new(1), TestDatabase::create("web").await?);
    let app = start(&cluster, &database, "all", &[]).await?;
    let router = services::router(AnyChannel::new(app.client()));

    let id = cluster.request_id();
    for (id, item, status) in [
        (id, "lamp", 200),
        (id, "lamp", 200),
        (id, "piano", 409),
        (cluster.request_id(), "piano", 402),
        (cluster.request_id(), "moon", 404),
    ] {
        let request = Request::put(format!("/orders/{id}"));
        let request = request.header("Content-Type", "application/json");
        let request = request.body(Body::from(format!(r#"{{"item": "{item}"}}"#)))?;

        assert_eq!(router.clone().oneshot(request).await?.status(), status, "{item}");
    }

    assert_eq!(database.count("orders").await?, 1);
    assert_eq!(database.count("simulated_charges").await?, 1);
    Ok(())
}

#[tokio::test]
#[cfg_attr(not(has_database), ignore = "needs DATABASE_URL")]
async fn a_worker_starts_after_the_migration_of_a_later_version() -> rpcnet::Result<()> {
    let (cluster, database) = (TestCluster::new(1), TestDatabase::create("rollback").await?);
    start(&cluster, &database, "first", &[]).await?.kill();

    let later = "
        INSERT INTO _sqlx_migrations (version, description, success, checksum, execution_time)
        SELECT max(version) + 1, 'later', true, '', 0 FROM _sqlx_migrations";
    sqlx::query(later).execute(&database.pool).await?;

    let app = start(&cluster, &database, "second", &[]).await?;
    let receipt =
        OrdersClient::new(app.client()).place(cluster.request_id(), "lamp".into()).await?;
    assert_eq!(receipt.cents, 4_900);
    Ok(())
}
