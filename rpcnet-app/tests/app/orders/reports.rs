//! Operators see unfinished orders.

use std::net::SocketAddr;

use axum::{body::Body, extract::ConnectInfo, http::Request};
use tokio::task::JoinSet;
use tower::Service as _;

use super::*;

#[tokio::test(start_paused = true)]
async fn each_unfinished_order_is_in_the_log_the_metrics_and_the_diagnosis() {
    let mut shop = Shop::with_shared_store().await;
    shop.deploy(plain_order).await;

    let (warnings, checkout) = (Warnings::capture(), CheckoutClient::new(shop.client.clone()));
    let ids = Vec::from_iter((1..=70).map(Uuid::from_u128));
    let place = |checkout: CheckoutClient<ResilientClient>, id| async move { checkout.place(id).await };
    JoinSet::from_iter(ids.iter().map(|id| place(checkout.clone(), *id))).join_all().await;

    let log = warnings.text();
    for id in ids {
        assert_contains(
            &log,
            &[&format!(
                r#"method="Checkout/place" request_id={id} step="ship" error="the database is away""#
            )],
        );
    }

    let request = Request::get("/metrics")
        .header("host", "localhost")
        .extension(ConnectInfo(SocketAddr::from(([127, 0, 0, 1], 1))));
    let response =
        shop.checkouts[0].http().service().call(request.body(String::new()).unwrap()).await.unwrap();
    let metrics = axum::body::to_bytes(Body::new(response.into_body()), usize::MAX).await.unwrap();
    assert_contains(String::from_utf8_lossy(&metrics), &["rpc_unfinished_runs_total 70"]);

    shop.assert_finishes(&[5; 70]).await;
    assert_contains(
        shop.client.why("Checkout").await,
        &[
            "has left 69 requests to Checkout/place unfinished",
            "original callers",
            "Do not send them yourself",
        ],
    );
}

#[tokio::test(start_paused = true)]
async fn a_server_without_a_store_warns_once() {
    let shop = Shop::with_shared_store().await;
    let tiers = Tiers::new(shop.client.clone());
    let checkout =
        CheckoutClient::in_process(Script(Box::new(move |ctx| Box::pin(plain_order(ctx, tiers.clone())))));

    let warnings = Warnings::capture();
    for number in 1..=2 {
        checkout.place(Uuid::from_u128(number)).await.unwrap_err();
    }
    assert_eq!(warnings.text().matches("the journals of steps are only in memory").count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_typed_error_that_ends_a_paid_order_is_logged() {
    let mut shop = Shop::with_shared_store().await;
    shop.deploy(async |ctx, tiers| {
        charge(&ctx, &tiers, "charge", 5).await?;
        ctx.step("address", |_| tiers.check_address()).await.map_err(|error| error.to_string())?;
        Ok(5)
    })
    .await;

    let warnings = Warnings::capture();
    shop.place().await.unwrap_err();
    assert_contains(
        warnings.text(),
        &["has ended a request after an effect", &format!(r#"{ID} step="address""#)],
    );
}
