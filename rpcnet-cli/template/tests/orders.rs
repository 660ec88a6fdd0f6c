//! The real apps in a simulated cluster, with a virtual clock.

use std::time::Duration;

//> {{if member}}
//> use {{library}} as services;
//>
//> {{end}}
use api::{OrderError, OrdersClient};
use rpcnet::{RequestStatus, requests::RequestsClient};
use rpcnet_app::prelude::*;
use services::CardProvider;
use tokio::time::sleep;

const COMPONENTS: [&str; 2] = ["orders", "payment"];
const ORDERS: usize = 50;
const WORKER: &str = "spiffe://prod/workers/worker";

/// Starts a worker with one component. The store of the cluster takes the place of PostgreSQL.
async fn start(
    cluster: &TestCluster,
    cards: &CardProvider,
    component: &str,
    number: u32,
) -> rpcnet::Result<TestApp> {
    let label = format!("{component}-{number}");
    let app = cluster.app(&label).identity(WORKER).store(&cluster.store());
    app.start(|settings| services::wire_with(settings.components([component]), cards.clone())).await
}

#[tokio::test(start_paused = true)]
async fn each_order_is_charged_once_without_its_caller_and_despite_a_crash() -> rpcnet::Result<()> {
    for killed in COMPONENTS {
        let (cluster, cards) = (TestCluster::new(1), CardProvider::default());
        for component in COMPONENTS {
            start(&cluster, &cards, component, 1).await?;
        }
        let second_worker = start(&cluster, &cards, killed, 2).await?;
        cluster.converged().await;

        let caller = cluster.app("caller").identity("spiffe://prod/clients/caller");
        let orders = OrdersClient::new(caller.connect().await?.client());
        let impatient = orders.with(CallOptions::new().timeout(Duration::from_millis(10)));

        // The caller gives up on each order, because the card provider needs 100 ms.
        let ids = Vec::from_iter((0..ORDERS).map(|_| cluster.request_id()));
        for &id in &ids {
            let error =
                impatient.place(id, "lamp".into()).await.expect_err("it cannot be paid yet");
            assert_eq!(error.reason(), Some(Reason::DeadlineExceeded), "{error}");
        }

        // The provider has charged the last orders, but has not responded yet.
        assert!(cluster.store().open_requests() > 0);
        second_worker.kill();

        sleep(Duration::from_secs(60)).await;
        assert_eq!(cluster.store().open_requests(), 0, "{killed} was killed");

        for id in ids {
            assert_eq!(orders.place(id, "lamp".into()).await?.cents, 4_900);
        }
        assert_eq!(cards.counts().await, (ORDERS, 0), "{killed} was killed");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_retried_or_refused_order_charges_nothing() -> rpcnet::Result<()> {
    let (cluster, cards) = (TestCluster::new(1), CardProvider::default());

    // The handler starts again after each step, so an effect outside of a step would happen twice.
    cluster.store().interrupt_after_each_step();

    let app = cluster.app("all").identity(WORKER).store(&cluster.store());
    let app = app.start(|settings| services::wire_with(settings, cards.clone())).await?;
    let orders = OrdersClient::new(app.client());

    let id = cluster.request_id();
    assert_eq!(orders.place(id, "lamp".into()).await?, orders.place(id, "lamp".into()).await?);

    for (item, expected) in [("piano", OrderError::Declined), ("moon", OrderError::UnknownItem)] {
        let result = orders.place(cluster.request_id(), item.into()).await;
        assert!(matches!(&result, Err(CallError::App(error)) if *error == expected), "{result:?}");
    }
    assert_eq!(cards.counts().await, (1, 0));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_order_that_is_cancelled_during_its_charge_is_refunded_once() -> rpcnet::Result<()> {
    let (cluster, cards) = (TestCluster::new(1), CardProvider::default());
    cluster.store().interrupt_after_each_step();
    for component in COMPONENTS {
        start(&cluster, &cards, component, 1).await?;
    }
    cluster.converged().await;

    let operator = cluster.app("ops").identity("spiffe://prod/clients/ops").connect().await?;
    let (orders, id) = (OrdersClient::new(operator.client()), cluster.request_id());
    orders.start().place(id, "lamp".into()).await?;

    // The provider has charged the card, but has not responded yet.
    sleep(Duration::from_millis(50)).await;
    assert_eq!(cards.counts().await, (1, 0));

    RequestsClient::new(operator.client(), "Orders").cancel(id).await?;
    assert_eq!(orders.status().place(id).await?, RequestStatus::Cancelled);

    sleep(Duration::from_secs(60)).await;
    assert_eq!(cluster.store().open_requests(), 0);
    assert_eq!(cards.counts().await, (1, 1));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_order_that_is_cancelled_while_payment_is_down_is_not_charged() -> rpcnet::Result<()> {
    let (cluster, cards) = (TestCluster::new(1), CardProvider::default());
    start(&cluster, &cards, "orders", 1).await?;

    let operator = cluster.app("ops").identity("spiffe://prod/clients/ops").connect().await?;
    let id = cluster.request_id();
    OrdersClient::new(operator.client()).start().place(id, "lamp".into()).await?;

    sleep(Duration::from_secs(1)).await;
    RequestsClient::new(operator.client(), "Orders").cancel(id).await?;

    sleep(Duration::from_secs(60)).await;
    start(&cluster, &cards, "payment", 1).await?;
    sleep(Duration::from_secs(600)).await;
    assert_eq!((cluster.store().open_requests(), cards.counts().await), (0, (0, 0)));
    Ok(())
}
