//! Cancelled orders.

use super::*;

#[track_caller]
fn assert_cancelled(result: Result<u64, CallError<ShopError>>) {
    let error = result.unwrap_err();
    assert_eq!(
        (error.reason(), error.code()),
        (Some(Reason::RequestCancelled), Some(Code::FailedPrecondition)),
        "{error}"
    );
}

/// Places the order, and cancels it after a second. Returns the result for its caller.
async fn cancel_while_running(shop: &Shop) -> (Result<u64, CallError<ShopError>>, RequestInfo) {
    let requests = shop.requests_as(OPERATOR).await;
    let cancel = async {
        sleep(SECOND).await;
        assert_eq!(state_of(&requests).await, RequestState::Running);
        requests.cancel(ID).await.unwrap()
    };
    tokio::join!(shop.place(5), cancel)
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_order_is_not_delivered_and_keeps_its_steps_beyond_the_window() {
    let (shop, requests) = Shop::secured_with_open_order().await;
    let warnings = Warnings::capture();

    let order = requests.cancel(ID).await.unwrap();
    assert_eq!((order.state, order.cancelled_by.as_deref()), (RequestState::Cancelled, Some(OPERATOR)));
    assert_eq!(steps_of(&order), [("charge", StepState::Done), ("ship", StepState::Started)]);

    shop.set_warehouse_down(false);
    shop.store.set_window(MINUTE);
    sleep(2 * MINUTE).await;
    assert_cancelled(shop.place(5).await);
    shop.assert_books(&[5], 0);

    assert_eq!(requests.cancel(ID).await.unwrap().steps, order.steps);
    assert_fails(requests.retry(ID).await, Code::FailedPrecondition, "is cancelled");
    assert_eq!(requests.list(&filter(|_| {})).await.unwrap().requests, []);
    assert_eq!(
        requests
            .list(&filter(|filter| filter.state = Some(RequestState::Cancelled)))
            .await
            .unwrap()
            .requests
            .len(),
        1
    );

    let [line] = &warnings.lines_with("an operator has changed")[..] else { panic!("{}", warnings.text()) };
    assert_contains(
        line,
        &[
            &format!(r#"operator="{OPERATOR}" action="cancel""#),
            r#"method="Checkout/place""#,
            &ID.to_string(),
        ],
    );
}

#[tokio::test(start_paused = true)]
async fn a_running_order_starts_no_further_step_and_its_caller_learns_why() {
    let mut shop = Shop::secured().await;
    shop.deploy(|ctx, tiers, cents| async move {
        ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
        sleep(2 * SECOND).await;
        ctx.run_step("ship", |id| tiers.ship(id)).await?;
        Ok(cents)
    })
    .await;
    let warnings = Warnings::capture();

    let (result, order) = cancel_while_running(&shop).await;

    assert_cancelled(result);
    assert_eq!(steps_of(&order), [("charge", StepState::Done)]);
    sleep(2 * MINUTE).await;
    shop.assert_books(&[5], 0);
    assert_eq!(warnings.lines_with("run it again"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_rerun_does_not_send_an_unanswered_call_after_the_cancel() {
    let mut shop = Shop::secured().await;
    shop.deploy(plain_order).await;

    // The worker stops while the bank waits for its store, which then fails.
    shop.cluster.store().set_latency(2 * SECOND);
    tokio::time::timeout(SECOND, shop.place(5)).await.unwrap_err();
    shop.kill();
    shop.cluster.store().stop();
    sleep(10 * SECOND).await;
    shop.cluster.store().start();
    shop.cluster.store().set_latency(Duration::ZERO);

    let requests = shop.requests_as(OPERATOR).await;
    shop.deploy(move |ctx, tiers, cents| async move {
        sleep(MINUTE).await;
        plain_order(ctx, tiers, cents).await
    })
    .await;
    sleep(10 * SECOND).await;

    assert_eq!(shop.runs(), 2);
    assert_eq!(steps_of(&requests.cancel(ID).await.unwrap()), [("charge", StepState::Unanswered)]);
    sleep(2 * MINUTE).await;
    shop.assert_books(&[], 0);
}

#[tokio::test(start_paused = true)]
async fn a_step_that_runs_during_the_cancel_is_listed() {
    let mut shop = Shop::secured().await;
    shop.deploy(|ctx, _, cents| async move {
        let print = |_| async move {
            sleep(2 * SECOND).await;
            Outcome::Ok(cents)
        };
        Ok(ctx.run_step("label", print).await?)
    })
    .await;

    let (result, order) = cancel_while_running(&shop).await;

    assert_cancelled(result);
    assert_eq!(steps_of(&order), [("label", StepState::Started)]);
}

#[tokio::test(start_paused = true)]
async fn the_caller_gets_no_success_after_a_cancel_that_follows_the_last_step() {
    let mut shop = Shop::secured().await;
    shop.deploy(|ctx, tiers, cents| async move {
        let charged = plain_order(ctx, tiers, cents).await;
        sleep(2 * SECOND).await;
        charged
    })
    .await;

    let (result, order) = cancel_while_running(&shop).await;

    assert_cancelled(result);
    assert_eq!(steps_of(&order), [("charge", StepState::Done), ("ship", StepState::Done)]);
}

#[tokio::test(start_paused = true)]
async fn an_order_with_a_result_cannot_be_cancelled() {
    let (shop, requests) = Shop::secured_with_open_order().await;
    shop.assert_finishes().await;

    assert_fails(requests.cancel(ID).await, Code::NotFound, "it has finished with success");
    assert_eq!(shop.place(5).await.unwrap(), 5);
}

#[rpc_trait]
trait Fulfilment {
    #[rpc(durable)]
    async fn fulfil(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<u64, ShopError>;
}

impl Fulfilment for Tiers {
    async fn fulfil(&self, ctx: Context, _: Uuid, cents: u64) -> Outcome {
        plain_order(ctx, self.clone(), cents).await
    }
}

/// Returns a shop whose open order has an open child, the app of that child, and the client of an operator.
async fn shop_with_child() -> (Shop, TestApp, ResilientClient) {
    let mut shop = Shop::secured().await;
    shop.set_warehouse_down(true);
    let child = start_secured(shop.cluster.app("fulfilment").store(&shop.store), FulfilmentServer::new).await;

    let fulfilment = FulfilmentClient::new(child.client());
    shop.deploy(move |ctx, _, cents| {
        let fulfilment = fulfilment.clone();
        async move { Ok(ctx.run_step("fulfil", |id| fulfilment.fulfil(id, cents)).await?) }
    })
    .await;
    shop.place(5).await.unwrap_err();

    let client = shop.client_as(OPERATOR).await;
    (shop, child, client)
}

#[tokio::test(start_paused = true)]
async fn the_durable_child_of_a_cancelled_order_continues() {
    let (shop, _child, client) = shop_with_child().await;

    let order = RequestsClient::new(client.clone(), "Checkout").cancel(ID).await.unwrap();
    assert_eq!(steps_of(&order), [("fulfil", StepState::Unanswered)]);
    let child = RequestsClient::new(client, "Fulfilment").show(order.steps[0].id.unwrap()).await.unwrap();
    assert_eq!(child.unwrap().method, "Fulfilment/fulfil");

    shop.assert_finishes().await;
    assert_cancelled(shop.place(5).await);
}

#[tokio::test(start_paused = true)]
async fn the_parent_of_a_cancelled_child_stays_open_and_names_it() {
    let (shop, _child, client) = shop_with_child().await;
    let (parents, children) =
        (RequestsClient::new(client.clone(), "Checkout"), RequestsClient::new(client, "Fulfilment"));

    children.cancel(parents.show(ID).await.unwrap().unwrap().steps[0].id.unwrap()).await.unwrap();
    shop.set_warehouse_down(false);
    sleep(2 * MINUTE).await;

    assert_contains(parents.show(ID).await.unwrap().unwrap().error.unwrap(), &["an operator has cancelled"]);
    shop.assert_books(&[5], 0);
}
