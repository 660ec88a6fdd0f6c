//! The metrics and the diagnosis of open orders.

use std::net::SocketAddr;

use axum::{body::Body, extract::ConnectInfo, http::Request};
use tower::Service as _;

use super::*;

const OPEN: &str = r#"rpc_open_requests{rpc_method="Checkout/place"}"#;
const OLDEST: &str = r#"rpc_open_requests_oldest_age_seconds{rpc_method="Checkout/place"}"#;
const STUCK: &str = r#"rpc_open_requests_needing_operator{rpc_method="Checkout/place"}"#;

impl Shop {
    /// Returns the values of these series at the newest checkout, after its next count.
    async fn metrics<const N: usize>(&self, series: [&str; N]) -> [u64; N] {
        sleep(6 * SECOND).await;

        let local = ConnectInfo(SocketAddr::from(([127, 0, 0, 1], 1)));
        let request =
            Request::get("/metrics").header("host", "localhost").extension(local).body(String::new());
        let response = self.checkouts.last().unwrap().http().service().call(request.unwrap()).await.unwrap();
        let body = axum::body::to_bytes(Body::new(response.into_body()), usize::MAX).await.unwrap();

        let text = str::from_utf8(&body).unwrap();
        series.map(|name| {
            text.lines().find_map(|line| line.strip_prefix(name)).expect(name).trim().parse().unwrap()
        })
    }
}

#[tokio::test(start_paused = true)]
async fn the_metrics_have_the_number_and_the_oldest_age_also_while_the_store_is_down() {
    let shop = Shop::with_open_order().await;
    sleep(2 * MINUTE).await;
    CheckoutClient::new(shop.client.clone()).place(Uuid::from_u128(8), 5).await.unwrap_err();

    let [open, oldest, stuck] = shop.metrics([OPEN, OLDEST, STUCK]).await;
    assert_eq!((open, oldest / 60, stuck), (2, 2, 0));

    shop.store.stop();
    sleep(2 * MINUTE).await;
    let [open, oldest] = shop.metrics([OPEN, OLDEST]).await;
    assert_eq!((open, oldest / 60), (2, 4));

    shop.store.start();
    shop.set_warehouse_down(false);
    shop.assert_finished_within(2 * MINUTE).await;
    assert_eq!(shop.metrics([OPEN, OLDEST]).await, [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn the_metrics_of_the_alerts_exist_before_the_first_order() {
    let mut shop = Shop::start().await;
    shop.deploy(plain_order).await;

    let words = include_str!("../../../../deploy/alerts.yml").split(['(', '{']);
    let names = Vec::from_iter(words.filter(|word| word.starts_with("rpc_open_requests")));
    assert_eq!(names.len(), 2);

    for name in names {
        assert_eq!(shop.metrics([&format!(r#"{name}{{rpc_method="Checkout/place"}}"#)]).await, [0]);
    }
}

#[tokio::test(start_paused = true)]
async fn why_names_the_step_of_most_orders_also_at_a_worker_without_calls() {
    let mut shop = Shop::with_open_order().await;
    for (id, cents) in [(8, 5), (9, DECLINED)] {
        CheckoutClient::new(shop.client.clone()).place(Uuid::from_u128(id), cents).await.unwrap_err();
    }
    shop.deploy(plain_order).await;
    sleep(2 * MINUTE).await;

    let answer = shop.client.why("Checkout").await;
    assert_contains(
        &answer,
        &[
            r#"counts 3 open requests to Checkout/place in its store, the oldest for 2 min; 2 wait for step "ship""#,
        ],
    );
    assert!(!answer.contains("the warehouse is down"), "this reader may not read errors: {answer}");
}

#[tokio::test(start_paused = true)]
async fn a_held_order_needs_an_operator_and_a_slow_one_is_no_problem() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, _, cents| async move {
        let render = |_| async move {
            sleep(cents as u32 * MINUTE).await;
            Ok::<_, ShopError>("x".repeat(5 << 20))
        };
        Ok(ctx.run_step("invoice", render).await?.len() as u64)
    })
    .await;
    shop.place(4).await.unwrap_err();

    sleep(3 * MINUTE).await;
    assert_eq!(shop.metrics([OPEN, STUCK]).await, [1, 0]);
    assert!(!shop.client.why("Checkout").await.contains("open request"));

    sleep(MINUTE).await;
    assert_eq!(shop.metrics([OPEN, STUCK]).await, [1, 1]);
    assert_contains(shop.client.why("Checkout").await, &["cannot finish 1 of them without an operator"]);
}
