//! The real apps in a simulated cluster, with PostgreSQL. Its sockets need the real clock.

mod database;

//> {{if member}}
//> use {{library}} as services;
//>
//> {{end}}
use api::{OrderError, OrdersClient};
use axum::{
    Router,
    body::{Body, to_bytes},
    http::Request,
};
use database::{PAUSED, TestDatabase};
use rpcnet::requests::RequestsClient;
use rpcnet_app::prelude::*;
use tower::ServiceExt;

/// The components with a service.
const COMPONENTS: [&str; 2] = ["orders", "payment"];
/// Fewer than the 8 connections of a pool, because each paused charge holds one of them.
const ORDERS: i64 = 6;
const PAID: &str = "orders WHERE state = 'paid'";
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
        for _ in 0..ORDERS {
            orders.start().place(cluster.request_id(), "lamp".into()).await?;
        }
        database.wait_for(PAUSED, ORDERS).await?;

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

/// Places an order at the web front, and returns the status code.
async fn put(front: &Router, id: Uuid, item: &str) -> rpcnet::Result<u16> {
    let request = Request::put(format!("/orders/{id}")).header("Content-Type", "application/json");
    let request = request.body(Body::from(format!(r#"{{"item": "{item}"}}"#)))?;
    Ok(front.clone().oneshot(request).await?.status().as_u16())
}

/// Polls the web front while the order is open, and returns the last response.
async fn poll(front: &Router, id: Uuid) -> rpcnet::Result<String> {
    for _ in 0..12 {
        let request = Request::get(format!("/orders/{id}")).body(Body::empty())?;
        let body = to_bytes(front.clone().oneshot(request).await?.into_body(), 1024).await?;
        if !body.starts_with(br#"{"Open""#) {
            return Ok(String::from_utf8(body.to_vec())?);
        }
    }
    Err("the order is still open".into())
}

#[tokio::test]
#[cfg_attr(not(has_database), ignore = "needs DATABASE_URL")]
async fn a_retried_or_refused_order_charges_nothing() -> rpcnet::Result<()> {
    let (cluster, database) = (TestCluster::new(1), TestDatabase::create().await?);
    let app = start(&cluster, &database, "all", &[]).await?;
    let front = services::router(AnyChannel::new(app.client()));

    let id = cluster.request_id();
    let huge = "x".repeat(1_500_000);
    for (id, item, code, status) in [
        (id, "lamp", 202, r#""cents":4900"#),
        (id, "lamp", 202, r#""cents":4900"#),
        (id, "piano", 409, r#""cents":4900"#),
        (cluster.request_id(), "piano", 202, r#"{"Err":"Declined"}"#),
        (cluster.request_id(), r"lamp\u0000", 202, r#"{"Err":"UnknownItem"}"#),
        (cluster.request_id(), huge.as_str(), 413, r#""Unknown""#),
    ] {
        assert_eq!(put(&front, id, item).await?, code, "{item:.10}");

        let response = poll(&front, id).await?;
        assert!(response.contains(status), "{item:.10}: {response}");
    }
    assert_eq!(put(&front, Uuid::nil(), "lamp").await?, 400);

    assert_eq!(database.count(PAID).await?, 1);
    assert_eq!(database.count("simulated_charges").await?, 1);
    database.remove().await
}

#[tokio::test]
#[cfg_attr(not(has_database), ignore = "needs DATABASE_URL")]
async fn an_order_that_is_cancelled_during_its_charge_is_refunded_once() -> rpcnet::Result<()> {
    let (cluster, database) = (TestCluster::new(1), TestDatabase::create().await?);
    let app = start(&cluster, &database, "all", &[]).await?;
    let front = services::router(AnyChannel::new(app.client()));
    let operator = cluster.app("ops").identity("spiffe://prod/clients/ops").connect().await?;

    let pause = database.pause("INSERT ON simulated_charges").await?;
    let id = cluster.request_id();
    assert_eq!(put(&front, id, "lamp").await?, 202);
    database.wait_for(PAUSED, 1).await?;

    RequestsClient::new(operator.client(), "Orders").cancel(id).await?;
    assert_eq!(poll(&front, id).await?, r#""Cancelled""#);
    pause.rollback().await?; // the card is charged after the cancel

    database.wait_for("orders WHERE state = 'cancelled'", 1).await?;
    assert_eq!(database.count("simulated_charges").await?, 1);
    assert_eq!(database.count("simulated_refunds JOIN simulated_charges USING (charge)").await?, 1);
    database.remove().await
}

#[tokio::test]
#[cfg_attr(not(has_database), ignore = "needs DATABASE_URL")]
async fn an_id_is_charged_once_for_all_callers_and_after_the_window() -> rpcnet::Result<()> {
    let (cluster, database) = (TestCluster::new(1), TestDatabase::create().await?);
    let orders = OrdersClient::new(start(&cluster, &database, "all", &[]).await?.client());
    let other = cluster.app("other").identity("spiffe://prod/clients/other").connect().await?;

    // With another namespace, the store lacks the id, as it does after its window.
    let later_cluster = TestCluster::new(2);
    let store_url = format!("{}&namespace=later", database.store_url);
    let later = later_cluster.app("all").identity(WORKER).var("RPCNET_STORE", store_url);
    let later = later.start(|settings| services::wire_with(settings, "127.0.0.1:0")).await?;

    // The repeats arrive during the charge.
    let pause = database.pause("INSERT ON simulated_charges").await?;
    let id = cluster.request_id();
    orders.start().place(id, "lamp".into()).await?;
    database.wait_for(PAUSED, 1).await?;

    for client in [other.client(), later.client()] {
        let result = OrdersClient::new(client).place(id, "lamp".into()).await;
        assert!(matches!(result, Err(CallError::App(OrderError::IdReused))), "{result:?}");
    }
    pause.rollback().await?;

    database.wait_for(PAID, 1).await?;
    assert_eq!(database.count("simulated_charges").await?, 1);
    database.remove().await
}

#[tokio::test]
#[cfg_attr(not(has_database), ignore = "needs DATABASE_URL")]
async fn an_order_runs_again_if_its_last_write_waits_too_long() -> rpcnet::Result<()> {
    let (cluster, database) = (TestCluster::new(1), TestDatabase::create().await?);
    let orders = OrdersClient::new(start(&cluster, &database, "all", &[]).await?.client());

    let pause = database.pause("UPDATE ON orders").await?;
    orders.start().place(cluster.request_id(), "lamp".into()).await?;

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

#[tokio::test]
#[cfg_attr(not(has_database), ignore = "needs DATABASE_URL")]
async fn a_running_worker_fails_no_order_after_a_migration_adds_columns() -> rpcnet::Result<()> {
    let (cluster, database) = (TestCluster::new(1), TestDatabase::create().await?);
    let orders = OrdersClient::new(start(&cluster, &database, "all", &[]).await?.client());

    // The pool uses its connections in turn, so each of them prepares the statements.
    let place_orders = async || {
        for _ in 0..4 * ORDERS {
            orders.place(cluster.request_id(), "lamp".into()).await?;
        }
        rpcnet::Result::<()>::Ok(())
    };
    place_orders().await?;

    let migration = "ALTER TABLE orders ADD COLUMN added text;
        ALTER TABLE simulated_charges ADD COLUMN added text";
    sqlx::raw_sql(migration).execute(&database.pool).await?;

    place_orders().await?;
    database.remove().await
}
