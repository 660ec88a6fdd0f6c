//! Retries by an operator, and the permission for a refused step.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_retry_continues_at_once_as_the_original_caller_and_does_not_charge_again() {
    let (mut shop, requests) = Shop::secured_with_open_order().await;
    shop.deploy(|ctx, tiers, cents| async move {
        assert_eq!(ctx.identity().unwrap().as_str(), CUSTOMER);
        plain_order(ctx, tiers, cents).await
    })
    .await;
    while requests.show(ID).await.unwrap().unwrap().next_run_in < Some(30 * SECOND) {
        sleep(SECOND).await;
    }
    shop.set_warehouse_down(false);
    let warnings = Warnings::capture();

    requests.retry(ID).await.unwrap();

    shop.assert_finished_within(2 * SECOND).await;
    shop.assert_books(&[5], 1);
    assert_contains(warnings.text(), &[&format!(r#"operator="{OPERATOR}" action="retry""#)]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_releases_a_held_order() {
    let mut shop = Shop::secured().await;
    shop.deploy(|ctx, tiers, cents| async move {
        ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
        ctx.run_step("invoice", |_| async { Ok::<_, ShopError>("x".repeat(5 << 20)) }).await?;
        Ok(cents)
    })
    .await;
    shop.place(5).await.unwrap_err();

    shop.deploy(|ctx, tiers, cents| async move {
        ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
        ctx.run_infallible_step("invoice", async |_| "invoices/7".to_owned()).await?;
        ctx.run_step("ship", |id| tiers.ship(id)).await?;
        Ok(cents)
    })
    .await;
    let requests = shop.requests_as(OPERATOR).await;
    sleep(2 * MINUTE).await;
    assert_eq!(state_of(&requests).await, RequestState::Held);

    requests.retry(ID).await.unwrap();
    shop.assert_finishes().await;
}

#[rpc_trait]
trait Bank {
    async fn pay(&self, request_id: Uuid, cents: u64) -> Result<u64, ShopError>;
}

/// Its first call panics before the charge, which leaves an unknown outcome.
struct ShakyBank {
    services: Services,
    has_panicked: AtomicBool,
    ids: Arc<Mutex<Vec<Uuid>>>,
}

impl Bank for ShakyBank {
    async fn pay(&self, id: Uuid, cents: u64) -> Outcome {
        self.ids.lock().push(id);
        assert!(self.has_panicked.swap(true, Relaxed), "the bank fails, as the test intends");
        self.services.charge(id, cents).await
    }
}

struct RefusedOrder {
    shop: Shop,
    requests: Requests,
    /// The request ids with which the bank has run.
    ids: Arc<Mutex<Vec<Uuid>>>,
    _bank: TestApp,
}

impl RefusedOrder {
    /// Returns after the bank has refused the step for `time`.
    async fn after(time: Duration) -> Self {
        let (mut shop, ids) = (Shop::secured().await, Arc::default());
        let service =
            ShakyBank { services: shop.services.clone(), has_panicked: false.into(), ids: Arc::clone(&ids) };
        shop.cluster.store().set_window(MINUTE);
        let app = shop.cluster.app("bank").store(&shop.cluster.store());
        let bank_app = start_secured(app, |_| BankServer::new(service)).await;

        let bank = BankClient::new(bank_app.client());
        shop.deploy(move |ctx, tiers, cents| {
            let bank = bank.clone();
            async move {
                ctx.run_step("charge", |id| bank.pay(id, cents)).await?;
                ctx.run_step("ship", |id| tiers.ship(id)).await?;
                Ok(cents)
            }
        })
        .await;
        shop.place(5).await.unwrap_err();

        let requests = shop.requests_as(OPERATOR).await;
        sleep(time).await;
        let order = requests.show(ID).await.unwrap().unwrap();
        assert_eq!(
            (order.state, steps_of(&order)),
            (RequestState::Refused, vec![("charge", StepState::Unanswered)])
        );
        assert_eq!(*ids.lock(), [order.steps[0].id.unwrap()]);

        Self { shop, requests, ids, _bank: bank_app }
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_that_its_service_has_forgotten_runs_with_its_id_only_after_the_permission() {
    let RefusedOrder { shop, requests, ids, _bank } = RefusedOrder::after(2 * MINUTE).await;

    requests.retry(ID).await.unwrap();
    sleep(5 * SECOND).await;
    assert_eq!((state_of(&requests).await, ids.lock().len()), (RequestState::Refused, 1));

    let warnings = Warnings::capture();
    requests.allow_step(ID, "charge").await.unwrap();

    shop.assert_finished_within(2 * SECOND).await;
    shop.assert_books(&[5], 1);
    let ids = ids.lock();
    assert_eq!(*ids, [ids[0]; 2]);
    assert_contains(warnings.text(), &[r#"action="allow""#, r#"step="charge""#]);
}

#[tokio::test(start_paused = true)]
async fn a_step_whose_service_keeps_an_unknown_outcome_needs_a_new_id_and_keeps_that() {
    let RefusedOrder { shop, requests, ids, _bank } = RefusedOrder::after(20 * SECOND).await;
    shop.set_warehouse_down(true);

    assert!(requests.show(ID).await.unwrap().unwrap().steps[0].needs_new_id);
    assert_fails(requests.allow_step(ID, "charge").await, Code::FailedPrecondition, "--new-id");

    requests.allow_step_with_new_id(ID, "charge").await.unwrap();
    sleep(5 * SECOND).await;
    let charge = requests.show(ID).await.unwrap().unwrap().steps.remove(0);
    assert_eq!((charge.state, charge.id), (StepState::Done, Some(ids.lock()[1])));

    // A repeated command must not run the step once more.
    assert_fails(
        requests.allow_step_with_new_id(ID, "charge").await,
        Code::FailedPrecondition,
        "needs no permission",
    );
    shop.assert_finishes().await;
    let ids = ids.lock();
    assert!(ids.len() == 2 && ids[0] != ids[1], "{ids:?}");
}

#[tokio::test(start_paused = true)]
async fn only_the_refused_step_can_be_allowed() {
    let RefusedOrder { requests, shop: _shop, _bank, .. } = RefusedOrder::after(20 * SECOND).await;
    assert_fails(
        requests.allow_step(ID, "ship").await,
        Code::FailedPrecondition,
        r#"is "charge", and not "ship""#,
    );

    let (_shop, requests) = Shop::secured_with_open_order().await;
    assert_fails(
        requests.allow_step_with_new_id(ID, "ship").await,
        Code::FailedPrecondition,
        "needs no permission",
    );
}
