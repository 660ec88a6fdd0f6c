//! Orders at the limits for steps and results, and beyond them.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::*;

impl Shop {
    /// Deploys a checkout that runs `count` steps, and then the plain order. Returns the number of calls of their functions.
    async fn deploy_with_items(&mut self, count: usize) -> Arc<AtomicUsize> {
        let calls = Arc::new(AtomicUsize::new(0));

        let counter = Arc::clone(&calls);
        self.deploy(move |ctx, tiers, cents| {
            let counter = Arc::clone(&counter);
            async move {
                for item in 0..count {
                    ctx.run_infallible_step(&format!("item {item}"), async |_| counter.fetch_add(1, Relaxed))
                        .await?;
                }
                plain_order(ctx, tiers, cents).await
            }
        })
        .await;
        calls
    }

    /// Checks that the order is held with `error` after its first run. Returns the client of an operator.
    async fn assert_held(&self, error: &[&str]) -> Requests {
        self.assert_waits(&["waits for an operator"]).await;
        assert_eq!(self.runs(), 1);

        let requests = self.requests_as(OPERATOR).await;
        assert_contains(requests.show(ID).await.unwrap().unwrap().error.unwrap(), error);
        requests
    }
}

#[tokio::test(start_paused = true)]
async fn none_of_34_000_steps_runs_again() {
    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    let calls = shop.deploy_with_items(34_000).await;
    shop.place(5).await.unwrap_err();

    while shop.runs() < 2 {
        sleep(SECOND).await;
    }
    shop.assert_finishes().await;
    assert_eq!(calls.load(Relaxed), 34_000);
}

#[tokio::test(start_paused = true)]
async fn a_cancel_stops_an_order_after_33_000_steps() {
    let mut shop = Shop::secured().await;
    let requests = shop.requests_as(OPERATOR).await;
    let calls = shop.deploy_with_items(34_000).await;
    shop.place(5).await.unwrap_err();

    while calls.load(Relaxed) < 33_000 {
        sleep(SECOND / 10).await;
    }
    requests.cancel(ID).await.unwrap();
    let calls_at_cancel = calls.load(Relaxed);

    sleep(2 * MINUTE).await;
    assert_eq!(shop.place(5).await.unwrap_err().reason(), Some(Reason::RequestCancelled));
    assert_eq!(calls.load(Relaxed), calls_at_cancel);
    shop.assert_books(&[], 0);
}

#[tokio::test(start_paused = true)]
async fn an_order_is_held_at_its_step_50_001_and_finishes_with_fewer_steps() {
    let mut shop = Shop::secured().await;
    shop.store.set_latency(Duration::ZERO);
    shop.deploy_with_items(49_999).await;
    shop.place(5).await.unwrap_err();
    let requests = shop.assert_held(&[r#"step "ship""#, "50000 steps"]).await;

    shop.deploy(|ctx, tiers, cents| async move {
        for item in 0..49_999 {
            ctx.run_infallible_step::<usize, _>(&format!("item {item}"), async |_| panic!("it has a value"))
                .await?;
        }
        Ok(ctx.run_step("charge", |id| tiers.charge(id, cents)).await?)
    })
    .await;
    requests.retry(ID).await.unwrap();

    shop.assert_finished_within(2 * SECOND).await;
    shop.assert_books(&[5], 0);
}

#[tokio::test(start_paused = true)]
async fn an_order_is_held_at_a_name_of_513_bytes_and_finishes_with_one_of_512() {
    let order = |bytes: usize| {
        move |ctx: Context, tiers, cents| async move {
            ctx.run_infallible_step(&"n".repeat(bytes), async |_| ()).await?;
            plain_order(ctx, tiers, cents).await
        }
    };
    let mut shop = Shop::secured().await;
    shop.deploy(order(513)).await;

    assert_contains(shop.place(5).await.unwrap_err(), &[r#"step "nnn"#, "513 bytes", "512"]);
    let requests = shop.assert_held(&[r#"step "nnn"#]).await;

    shop.deploy(order(512)).await;
    requests.retry(ID).await.unwrap();
    shop.assert_finishes().await;
}

#[rpc_trait]
trait Reports {
    #[rpc(durable)]
    async fn render(&self, request_id: Uuid) -> rpcnet::Result<String>;
}

/// Renders a report of this size.
impl Reports for usize {
    async fn render(&self, _: Uuid) -> rpcnet::Result<String> {
        Ok("r".repeat(*self))
    }
}

#[tokio::test(start_paused = true)]
async fn another_worker_returns_a_stored_result_of_2_mb() {
    let mut shop = Shop::start().await;
    let reports = ReportsClient::new(shop.client.clone());

    for bytes in [2 << 20, 1_usize] {
        shop.kill();
        shop.add_service(move |_| ReportsServer::new(bytes)).await;
        assert_eq!(reports.render(ID).await.unwrap().len(), 2 << 20);
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_is_held_at_a_result_beyond_8_mib_and_finishes_with_a_smaller_one() {
    let mut shop = Shop::secured().await;
    let reports = ReportsClient::new(shop.client.clone());
    shop.add_service(|_| ReportsServer::new(8_usize << 20)).await;
    assert_contains(reports.render(ID).await.unwrap_err(), &["waits for an operator", "its result", "8 MiB"]);

    shop.kill();
    shop.add_service(|_| ReportsServer::new(3_usize)).await;
    RequestsClient::new(shop.client_as(OPERATOR).await, "Reports").retry(ID).await.unwrap();

    shop.assert_finished_within(2 * SECOND).await;
    assert_eq!(reports.render(ID).await.unwrap(), "rrr");
}
