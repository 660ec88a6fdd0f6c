//! The real apps in a simulated cluster, with PostgreSQL. Its sockets need the real clock.

mod database;

use api::{OrderError, OrdersClient};
use axum::{body::Body, http::Request};
use database::{PAUSED, TestDatabase};
use rpcnet_app::prelude::*;
use tokio::task::JoinSet;
use tower::ServiceExt;

/// The components with a service.
const COMPONENTS: [&str; 2] = ["orders", "payment"];
/// Fewer than the 8 connections of a pool, because each paused charge holds one of them.
const ORDERS: i64 = 6;
const PAID: &str = "orders WHERE charge IS NOT NULL";
const WORKER: &str = "spiffe://prod/workers/worker";

// ANCHOR: crash
/// Starts a worker with these components, or with all of them.
async fn start(
    cluster: &TestCluster,
    database: &TestDatabase,
    label: &str,
    components: &[&str],
) -> rpcnet::Result<TestApp> {
    let app = cluster.app(label).identity(WORKER).var("RPCNET_STORE", &database.store_url);
    let components = components.iter().copied();
    app.start(|settings| services::wire_with(settings.components(components), "127.0.0.1:0")).await
}

#[tokio::test]
#[cfg_attr(not(has_database), ignore = "needs DATABASE_URL")]
async fn each_order_is_charged_once_without_its_caller_and_despite_a_crash() -> rpcnet::Result<()> {
    for killed in COMPONENTS {
        let (cluster, database) = (TestCluster::new(1), TestDatabase::create().await?);
        for component in COMPONENTS.into_iter().filter(|&other| other != killed) {
            start(&cluster, &database, component, &[component]).await?;
        }
        let worker = start(&cluster, &database, killed, &[killed]).await?;
        cluster.converged().await;

        // The crash comes in the middle of each charge, however fast the machine is.
        let pause = database.pause("INSERT ON simulated_charges").await?;

        let caller = cluster.app("caller").identity("spiffe://prod/clients/caller");
        let orders = OrdersClient::new(caller.connect().await?.client());
        let mut calls = JoinSet::new();
        for _ in 0..ORDERS {
            let (orders, id) = (orders.clone(), cluster.request_id());
            calls.spawn(async move { orders.place(id, "lamp".into()).await });
        }
        database.wait_for(PAUSED, ORDERS).await?;

        calls.shutdown().await; // the caller gives up
        worker.kill();
        pause.rollback().await?;
        database.wait_for("simulated_charges", ORDERS).await?;
        start(&cluster, &database, "replacement", &[killed]).await?;

        database.wait_for("rpcnet.open_requests", 0).await?;
        assert_eq!(database.count(PAID).await?, ORDERS, "{killed} was killed");
        assert_eq!(database.count("simulated_charges").await?, ORDERS, "{killed} was killed");
        database.remove().await?;
    }
    Ok(())
}
// ANCHOR_END: crash

#[tokio::test]
#[cfg_attr(not(has_database), ignore = "needs DATABASE_URL")]
async fn a_retried_or_refused_order_charges_nothing() -> rpcnet::Result<()> {
    let (cluster, database) = (TestCluster::new(1), TestDatabase::create().await?);
    let app = start(&cluster, &database, "all", &[]).await?;
    let router = services::router(AnyChannel::new(app.client()));

    let id = cluster.request_id();
    let huge = "x".repeat(1_500_000);
    for (id, item, status) in [
        (id, "lamp", 200),
        (id, "lamp", 200),
        (id, "piano", 409),
        (cluster.request_id(), "piano", 402),
        (cluster.request_id(), "moon", 404),
        (cluster.request_id(), r"lamp\u0000", 404),
        (Uuid::nil(), "lamp", 400),
        (cluster.request_id(), huge.as_str(), 413),
    ] {
        let request = Request::put(format!("/orders/{id}"));
        let request = request.header("Content-Type", "application/json");
        let request = request.body(Body::from(format!(r#"{{"item": "{item}"}}"#)))?;

        assert_eq!(router.clone().oneshot(request).await?.status(), status, "{item:.10}");
    }

    assert_eq!(database.count(PAID).await?, 1);
    assert_eq!(database.count("simulated_charges").await?, 1);
    database.remove().await
}

#[tokio::test]
#[cfg_attr(not(has_database), ignore = "needs DATABASE_URL")]
async fn an_id_is_charged_once_for_all_callers_and_after_the_window() -> rpcnet::Result<()> {
    let (cluster, database) = (TestCluster::new(1), TestDatabase::create().await?);
    start(&cluster, &database, "all", &[]).await?;
    let connect = async |name: &str| {
        let caller = cluster.app(name).identity(&format!("spiffe://prod/clients/{name}"));
        rpcnet::Result::<_>::Ok(OrdersClient::new(caller.connect().await?.client()))
    };
    let (first, second) = (connect("first").await?, connect("second").await?);
    let (id, declined) = (cluster.request_id(), cluster.request_id());

    // The second request arrives during the charge of the first one.
    let pause = database.pause("INSERT ON simulated_charges").await?;
    let mut calls = JoinSet::new();
    for orders in [first.clone(), second.clone()] {
        calls.spawn(async move { orders.place(id, "lamp".into()).await });
    }
    database.wait_for("rpcnet.open_requests", 2).await?;
    database.wait_for(PAUSED, 1).await?;
    pause.rollback().await?;
    database.wait_for("rpcnet.open_requests", 0).await?;

    let receipt = first.place(id, "lamp".into()).await?;
    assert_eq!(second.place(id, "lamp".into()).await?, receipt);
    assert_eq!(database.count("simulated_charges").await?, 1);

    // The row of an order that an operator has cancelled.
    let cancelled = cluster.request_id();
    let insert = r#"INSERT INTO orders (id, claimed_by, item, error)
        VALUES ($1, $1, 'piano', '"Cancelled"')"#;
    sqlx::query(insert).bind(cancelled).execute(&database.pool).await?;

    let third = connect("third").await?;
    for (orders, id, expected) in [
        (&first, declined, OrderError::Declined),
        (&second, declined, OrderError::Declined),
        (&third, id, OrderError::IdReused),
        (&third, cancelled, OrderError::Cancelled),
    ] {
        let result = orders.place(id, "piano".into()).await;
        assert!(matches!(&result, Err(CallError::App(error)) if *error == expected), "{result:?}");
    }

    // The receipt outlasts the item's place in the catalog.
    let rename = sqlx::query("UPDATE orders SET item = 'sold out' WHERE id = $1");
    rename.bind(id).execute(&database.pool).await?;

    // As after the window: neither the store nor the provider has the id.
    sqlx::query("DELETE FROM simulated_charges").execute(&database.pool).await?;
    let later = TestCluster::new(2);
    let store_url = format!("{}&namespace=later", database.store_url);
    let app = later.app("all").identity(WORKER).var("RPCNET_STORE", store_url);
    let app = app.start(|settings| services::wire_with(settings, "127.0.0.1:0")).await?;

    assert_eq!(OrdersClient::new(app.client()).place(id, "sold out".into()).await?, receipt);
    assert_eq!(database.count("simulated_charges").await?, 0);
    database.remove().await
}

#[tokio::test]
#[cfg_attr(not(has_database), ignore = "needs DATABASE_URL")]
async fn an_order_runs_again_if_its_last_write_waits_too_long() -> rpcnet::Result<()> {
    let (cluster, database) = (TestCluster::new(1), TestDatabase::create().await?);
    let orders = OrdersClient::new(start(&cluster, &database, "all", &[]).await?.client());

    let pause = database.pause("UPDATE ON orders").await?;
    let id = cluster.request_id();
    tokio::spawn(async move { orders.place(id, "lamp".into()).await });

    database.wait_for("pauses WHERE last_value >= 2", 1).await?; // the writes of two runs
    database.wait_for(PAUSED, 1).await?; // PostgreSQL has ended the first one
    pause.rollback().await?;

    database.wait_for(PAID, 1).await?;
    assert_eq!(database.count("simulated_charges").await?, 1);
    database.remove().await
}

#[tokio::test]
#[cfg_attr(not(has_database), ignore = "needs DATABASE_URL")]
async fn workers_start_together_and_after_a_later_migration() -> rpcnet::Result<()> {
    let (cluster, database) = (TestCluster::new(1), TestDatabase::create().await?);
    let start_all = |label| start(&cluster, &database, label, &[]);
    tokio::try_join!(start_all("first"), start_all("second"))?;

    let later = "
        INSERT INTO _sqlx_migrations (version, description, success, checksum, execution_time)
        SELECT max(version) + 1, 'later', true, '', 0 FROM _sqlx_migrations";
    sqlx::query(later).execute(&database.pool).await?;

    let app = start_all("third").await?;
    let receipt =
        OrdersClient::new(app.client()).place(cluster.request_id(), "lamp".into()).await?;
    assert_eq!(receipt.cents, 4_900);
    database.remove().await
}
