//! A cancelled order is undone, after each step in doubt has ended.

use rpcnet::{
    RequestStatus,
    requests::{RequestInfo, RequestState, UndoState},
};

use super::*;

#[rpc_trait(name = "Checkout")]
trait Undoable {
    #[rpc(durable, undo)]
    async fn place(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<u64, ShopError>;
}

type Undone = Result<(), ShopError>;

struct WithUndo(Script, Box<dyn Fn(Context) -> BoxFuture<'static, Undone> + Send + Sync>);

impl Undoable for WithUndo {
    async fn place(&self, ctx: Context, id: Uuid, cents: u64) -> Outcome {
        self.0.place(ctx, id, cents).await
    }

    async fn undo_place(&self, ctx: Context, id: Uuid, cents: u64) -> Undone {
        assert_eq!((id, cents), (ID, 5));
        self.1(ctx).await
    }
}

async fn refund(ctx: Context, tiers: Tiers) -> Undone {
    ctx.keep_steps(["ship", "mail"]);
    if ctx.step_value::<u64>("charge")?.is_some() {
        ctx.run_step("refund", |id| tiers.refund(id)).await?;
    }
    Ok(())
}

/// An order whose shipment is not in doubt while the warehouse is down.
async fn order_with_call(ctx: Context, tiers: Tiers, cents: u64) -> Outcome {
    let charged = ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
    ctx.run_call("ship", |id| tiers.ship(id)).await??;
    Ok(charged)
}

/// A provider outside of the cluster. It charges once per id, and its responses can get lost.
#[derive(Clone, Default)]
struct Provider(Arc<Mutex<ProviderState>>);

#[derive(Default)]
struct ProviderState {
    charges: std::collections::BTreeSet<Uuid>,
    is_responding: bool,
}

impl Provider {
    async fn charge(&self, id: Uuid) -> Outcome {
        self.0.lock().charges.insert(id);
        sleep(SECOND).await;
        if self.0.lock().is_responding { Ok(5) } else { provider_is_down().await }
    }

    fn respond(&self) {
        self.0.lock().is_responding = true;
    }
}

impl Shop {
    async fn deploy_with_undo<F, U>(
        &mut self,
        handler: impl Fn(Context, Tiers, u64) -> F + Send + Sync + 'static,
        undo: impl Fn(Context, Tiers) -> U + Send + Sync + 'static,
    ) where
        F: Future<Output = Outcome> + Send + 'static,
        U: Future<Output = Undone> + Send + 'static,
    {
        self.kill();
        let script = self.script(handler);
        self.add_service(|tiers| {
            let script = script(tiers.clone());
            UndoableServer::new(WithUndo(script, Box::new(move |ctx| Box::pin(undo(ctx, tiers.clone())))))
        })
        .await;
    }

    /// Starts a shop whose order of 5 cents is charged, and waits for the warehouse.
    async fn with_undo<U>(undo: impl Fn(Context, Tiers) -> U + Send + Sync + 'static) -> (Self, Requests)
    where
        U: Future<Output = Undone> + Send + 'static,
    {
        let mut shop = Self::secured().await;
        shop.set_warehouse_down(true);
        shop.deploy_with_undo(order_with_call, undo).await;
        shop.assert_continued(5).await;

        let requests = shop.requests_as(OPERATOR).await;
        (shop, requests)
    }

    fn refunds(&self) -> usize {
        self.services.0.lock().refunds
    }

    async fn assert_undone(&self, requests: &Requests, refunds: usize) -> RequestInfo {
        self.assert_finished_within(2 * MINUTE).await;
        assert_eq!(self.refunds(), refunds);
        assert_eq!(self.place(5).await.unwrap_err().reason(), Some(Reason::RequestCancelled));

        let order = requests.show(ID).await.unwrap().unwrap();
        assert_eq!((order.state, order.undo), (RequestState::Cancelled, Some(UndoState::Done)));
        order
    }

    /// Lets the workers try, and checks that the undo has not ended because of an error with these parts.
    async fn assert_undo_waits(&self, requests: &Requests, parts: &[&str]) -> RequestInfo {
        sleep(2 * MINUTE).await;
        let order = requests.show(ID).await.unwrap().unwrap();

        assert_eq!((order.undo, self.store.open_requests()), (Some(UndoState::Pending), 1));
        assert_contains(order.error.as_deref().unwrap(), parts);
        order
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_order_is_refunded_once_and_a_step_that_was_not_executed_does_not_run() {
    let (shop, requests) = Shop::with_undo(refund).await;
    shop.store.interrupt_after_each_step();

    assert_eq!(requests.cancel(ID).await.unwrap().undo, Some(UndoState::Pending));
    shop.set_warehouse_down(false);
    let status = CheckoutClient::new(shop.client.clone()).status().place(ID).await;
    assert_eq!(status.unwrap(), RequestStatus::Cancelled);
    requests.cancel(ID).await.unwrap();

    let order = shop.assert_undone(&requests, 1).await;
    let steps = Vec::from_iter(order.steps.iter().map(|step| (&*step.name, step.state, step.is_undo)));
    assert_eq!(
        steps,
        [
            ("charge", StepState::Done, false),
            ("ship", StepState::NotExecuted, false),
            ("refund", StepState::Done, true)
        ]
    );

    requests.cancel(ID).await.unwrap();
    requests.cancel_without_undo(ID).await.unwrap();
    sleep(MINUTE).await;
    shop.assert_undone(&requests, 1).await;
    shop.assert_books(&[5], 0);
}

#[tokio::test(start_paused = true)]
async fn a_finished_order_is_not_undone() {
    let (shop, requests) = Shop::with_undo(refund).await;
    shop.assert_finishes().await;

    assert_contains(requests.cancel(ID).await.unwrap_err(), &["has finished with success"]);
    sleep(MINUTE).await;
    assert_eq!(shop.refunds(), 0);

    let order = requests.show(ID).await.unwrap().unwrap();
    assert_eq!(
        (order.state, order.result.as_deref(), order.has_failed),
        (RequestState::Finished, Some("5"), false)
    );
    assert_eq!((order.steps.len(), order.undo), (2, None));
}

/// Starts a shop, and cancels its order after half a second. The handler charges at a provider whose responses get lost.
async fn cancel_in_doubt<F>(
    handler: impl Fn(Context, Tiers, Provider) -> F + Send + Sync + 'static,
) -> (Shop, Requests, Provider)
where
    F: Future<Output = Outcome> + Send + 'static,
{
    let (mut shop, provider) = (Shop::secured().await, Provider::default());
    let shared = provider.clone();
    shop.deploy_with_undo(move |ctx, tiers, _| handler(ctx, tiers, shared.clone()), refund).await;
    let requests = shop.requests_as(OPERATOR).await;

    CheckoutClient::new(shop.client.clone()).start().place(ID, 5).await.unwrap();
    sleep(SECOND / 2).await;
    requests.cancel(ID).await.unwrap();
    (shop, requests, provider)
}

async fn order_at_provider(ctx: Context, tiers: Tiers, provider: Provider) -> Outcome {
    let charge = ctx.run_step("charge", |id| provider.charge(id)).await?;
    ctx.run_step("ship", |id| tiers.ship(id)).await?;
    Ok(charge)
}

#[tokio::test(start_paused = true)]
async fn the_undo_waits_for_a_charge_in_doubt_and_no_later_step_starts() {
    let (shop, requests, provider) = cancel_in_doubt(order_at_provider).await;

    let order = shop.assert_undo_waits(&requests, &["the provider is down", "cancelled", "--skip"]).await;
    assert_eq!((order.step.as_deref(), shop.refunds()), (Some("charge"), 0));

    provider.respond();
    shop.assert_undone(&requests, 1).await;
    shop.assert_books(&[], 0);
    assert_eq!(provider.0.lock().charges.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_operator_lets_the_undo_start_without_a_step_or_ends_the_request_at_once() {
    let (shop, requests, _) = cancel_in_doubt(order_at_provider).await;
    sleep(MINUTE).await;
    requests.skip_step(ID, "charge").await.unwrap();
    shop.assert_undone(&requests, 0).await;

    let (shop, requests, provider) = cancel_in_doubt(order_at_provider).await;
    let order = requests.cancel_without_undo(ID).await.unwrap();
    assert_eq!((order.state, order.undo, shop.store.open_requests()), (RequestState::Cancelled, None, 0));

    provider.respond();
    sleep(2 * MINUTE).await;
    assert_eq!(shop.refunds(), 0);
}

#[tokio::test(start_paused = true)]
async fn steps_in_doubt_end_in_each_kind_of_parallel_branch_beside_steps_that_must_not_run() {
    use futures_util::{StreamExt, stream};

    for kind in ["try_join", "stream", "task"] {
        let (shop, requests, provider) = cancel_in_doubt(move |ctx, tiers, provider| async move {
            let charge = {
                let ctx = ctx.clone();
                async move { Ok::<_, ShopError>(ctx.run_step("charge", |id| provider.charge(id)).await?) }
            };
            let later = async {
                sleep(SECOND * 3 / 4).await;
                ctx.run_step("mail", |id| tiers.ship(id)).await?;
                Ok(0)
            };

            match kind {
                "try_join" => Ok(tokio::try_join!(later, charge)?.1),
                "task" => {
                    let charge = tokio::spawn(charge);
                    later.await?;
                    charge.await.unwrap()
                }
                _ => {
                    let first = async { Ok(ctx.run_infallible_step("ship", async |_| 0).await?) };
                    let steps: [BoxFuture<'_, Outcome>; 2] = [Box::pin(first), Box::pin(charge)];
                    let mut values = stream::FuturesOrdered::from_iter(steps);

                    values.next().await.unwrap()?;
                    later.await?;
                    values.next().await.unwrap()
                }
            }
        })
        .await;

        provider.respond();
        shop.assert_undone(&requests, 1).await;
        shop.assert_books(&[], 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_recorded_error_is_in_doubt_unless_its_step_stores_it() {
    let (shop, requests, _) = cancel_in_doubt(|ctx, tiers, _| async move {
        ctx.run_call("charge", |id| tiers.charge(id, DECLINED)).await?.map_err(|_| ShopError::Declined)
    })
    .await;
    shop.assert_undone(&requests, 0).await;
    assert_eq!(shop.runs(), 1);

    let (shop, requests, _) = cancel_in_doubt(|ctx, tiers, _| async move {
        Ok(ctx.run_step("charge", |id| tiers.charge(id, DECLINED)).await?)
    })
    .await;
    shop.assert_undo_waits(&requests, &["Declined", "--skip"]).await;
    requests.skip_step(ID, "charge").await.unwrap();
    shop.assert_undone(&requests, 0).await;

    let (shop, requests, provider) = cancel_in_doubt(|ctx, tiers, provider| async move {
        let charge = async |id| match tiers.charge(id, DECLINED).await {
            Ok(charge) => Ok(charge),
            Err(_) => provider.charge(id).await,
        };
        Ok(ctx.run_step("charge", charge).await?)
    })
    .await;
    shop.assert_undo_waits(&requests, &["the provider is down"]).await;

    provider.respond();
    shop.assert_undone(&requests, 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_no_longer_has_the_step_in_doubt_names_it_and_starts_no_other() {
    let (mut shop, requests, provider) = cancel_in_doubt(order_at_provider).await;

    let renamed = |ctx: Context, tiers: Tiers, cents| async move {
        Ok(ctx.run_step("charge card", |id| tiers.charge(id, cents)).await?)
    };
    shop.deploy_with_undo(renamed, refund).await;
    shop.assert_undo_waits(&requests, &[r#"step "charge" was begun by an earlier run"#]).await;

    shop.deploy_with_undo(|_, _, cents| async move { Ok(cents) }, refund).await;
    shop.assert_undo_waits(&requests, &[r#"step "charge" may have taken effect"#]).await;

    provider.respond();
    shop.deploy_with_undo(move |ctx, tiers, _| order_at_provider(ctx, tiers, provider.clone()), refund).await;
    shop.assert_undone(&requests, 1).await;
    shop.assert_books(&[], 0);
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_ends_before_the_step_in_doubt_names_the_first_one_that_it_has_left_out() {
    let (mut shop, requests, _) = cancel_in_doubt(|ctx, tiers, provider| async move {
        ctx.run_infallible_step("mail", async |_| ()).await?;
        order_at_provider(ctx, tiers, provider).await
    })
    .await;

    shop.deploy_with_undo(|_, _, cents| async move { Ok(cents) }, refund).await;
    shop.assert_undo_waits(&requests, &[r#"step "charge" may have"#, r#"without reaching step "mail""#])
        .await;
}

#[tokio::test(start_paused = true)]
async fn an_undo_that_misses_a_step_or_a_field_waits_for_one_that_knows_it() {
    let (mut shop, requests) = Shop::with_undo(|ctx, _| async move {
        assert_eq!(ctx.step_value::<u64>("charge card")?, None);
        Ok(())
    })
    .await;
    requests.cancel(ID).await.unwrap();
    shop.assert_undo_waits(&requests, &[r#"step "charge" has taken effect"#, "step_value", "keep_steps"])
        .await;

    shop.deploy_with_undo(order_with_call, |ctx, _| async move {
        let _ = ctx.step_value::<String>("charge");
        Ok(())
    })
    .await;
    shop.assert_undo_waits(&requests, &[r#"cannot read the value of step "charge""#]).await;

    shop.deploy_with_undo(order_with_call, refund).await;
    shop.assert_undone(&requests, 1).await;
}

#[tokio::test(start_paused = true)]
async fn an_order_is_undone_if_the_attribute_was_added_or_rolled_back_after_its_start() {
    let mut shop = Shop::secured().await;
    shop.set_warehouse_down(true);
    shop.deploy(order_with_call).await;
    shop.assert_continued(5).await;

    let requests = shop.requests_as(OPERATOR).await;
    shop.deploy_with_undo(order_with_call, refund).await;
    sleep(2 * MINUTE).await;

    // A worker without the attribute gets the cancel.
    shop.deploy(order_with_call).await;
    sleep(MINUTE).await;
    requests.cancel(ID).await.unwrap();
    shop.deploy_with_undo(order_with_call, refund).await;
    shop.assert_undone(&requests, 1).await;

    let (mut shop, requests) = Shop::with_undo(refund).await;
    shop.deploy(order_with_call).await;
    sleep(2 * MINUTE).await;
    requests.cancel(ID).await.unwrap();
    shop.set_warehouse_down(false);
    shop.assert_undo_waits(&requests, &["this code has no undo", "--no-undo"]).await;

    shop.deploy_with_undo(order_with_call, refund).await;
    shop.assert_undone(&requests, 1).await;
    shop.assert_books(&[5], 0);
}

#[tokio::test(start_paused = true)]
async fn an_order_from_the_time_of_a_rollback_waits_for_the_undo_until_its_removal_is_a_day_old() {
    for (pause, undo) in [(MINUTE, Some(UndoState::Pending)), (25 * HOUR, None)] {
        let mut shop = Shop::secured().await;
        shop.deploy_with_undo(order_with_call, refund).await;
        CheckoutClient::new(shop.client.clone()).place(Uuid::from_u128(1), 5).await.unwrap();

        shop.kill();
        tokio::time::advance(pause).await;
        shop.set_warehouse_down(true);
        shop.deploy(order_with_call).await;
        shop.assert_continued(5).await;

        let requests = shop.requests_as(OPERATOR).await;
        assert_eq!(requests.cancel(ID).await.unwrap().undo, undo);

        shop.deploy_with_undo(order_with_call, refund).await;
        sleep(2 * MINUTE).await;
        assert_eq!((shop.refunds(), shop.store.open_requests()), (usize::from(undo.is_some()), 0));
    }
}

#[tokio::test(start_paused = true)]
async fn an_undo_starts_no_step_before_it_has_read_all_those_of_the_handler() {
    let mut shop = Shop::secured().await;
    let refunds_itself = |ctx: Context, tiers: Tiers, cents| async move {
        ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
        ctx.run_step("own refund", |id| tiers.refund(id)).await?;
        provider_is_down().await
    };
    shop.deploy_with_undo(refunds_itself, refund).await;
    shop.assert_continued(5).await;

    let requests = shop.requests_as(OPERATOR).await;
    requests.cancel(ID).await.unwrap();
    shop.assert_undo_waits(&requests, &[r#"step "own refund" has taken effect"#, "has reversed another"])
        .await;
    assert_eq!(shop.refunds(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_undo_runs_again_after_an_error_and_waits_for_an_operator_after_a_final_one() {
    let (mut shop, requests) = Shop::with_undo(|_, _| async { provider_is_down().await.map(drop) }).await;
    requests.cancel(ID).await.unwrap();
    let order =
        shop.assert_undo_waits(&requests, &["its undo has returned an error", "the provider is down"]).await;
    assert!(order.failures > 1);

    shop.deploy_with_undo(order_with_call, |ctx, _| async move { Err(ctx.final_error(ShopError::Declined)) })
        .await;
    let order = shop.assert_undo_waits(&requests, &["final error", "Declined", "--no-undo"]).await;
    assert_eq!(order.state, RequestState::Held);

    shop.deploy_with_undo(order_with_call, refund).await;
    requests.retry(ID).await.unwrap();
    shop.assert_undone(&requests, 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_step_of_the_undo_has_its_own_id_also_with_the_name_of_an_earlier_one() {
    let (shop, requests) = Shop::with_undo(|ctx, tiers| async move {
        let charged = ctx.step_value::<u64>("charge")?.unwrap();
        ctx.run_step("charge", |id| tiers.charge(id, charged + 1)).await?;
        Ok(())
    })
    .await;
    requests.cancel(ID).await.unwrap();

    let order = shop.assert_undone(&requests, 0).await;
    shop.assert_books(&[5, 6], 0);

    // Providers keep these ids, so they must never change.
    assert_eq!(order.steps[2].id, order.steps[0].id.map(|id| Uuid::new_v5(&id, b"undo")));
}

#[tokio::test(start_paused = true)]
async fn only_an_undo_can_read_the_value_of_a_step() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, _, cents| async move { Ok(ctx.step_value("charge").ok().flatten().unwrap_or(cents)) })
        .await;

    assert_contains(shop.assert_continued(5).await, &["only an undo can call"]);
}

#[tokio::test(start_paused = true)]
async fn a_step_that_has_awaited_a_provider_is_in_doubt_although_its_keyed_call_was_not_executed() {
    for has_provider_in_each_run in [true, false] {
        let (mut shop, provider) = (Shop::secured().await, Provider::default());
        provider.respond();
        shop.set_warehouse_down(true);

        let handler = move |ctx: Context, tiers: Tiers, _| {
            let provider = provider.clone();
            async move {
                let charge = async |id| {
                    if has_provider_in_each_run || !ctx.is_rerun() {
                        provider.charge(id).await.unwrap();
                    }
                    tiers.ship(id).await.map(|()| 5)
                };
                ctx.run_call("charge", charge).await?
            }
        };
        shop.deploy_with_undo(handler, refund).await;
        shop.assert_continued(5).await;
        sleep(MINUTE).await;

        let requests = shop.requests_as(OPERATOR).await;
        requests.cancel(ID).await.unwrap();
        shop.assert_undo_waits(&requests, &["the warehouse is down"]).await;

        shop.set_warehouse_down(false);
        shop.assert_undone(&requests, 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_whose_provider_has_run_beside_its_unexecuted_keyed_call_is_in_doubt() {
    for kind in ["join", "try_join", "task"] {
        let mut shop = Shop::secured().await;
        shop.set_warehouse_down(true);

        let handler = move |ctx: Context, tiers: Tiers, _| async move {
            let charge = async |id| {
                let provider = async {
                    match kind {
                        "task" => tokio::spawn(async {}).await.unwrap(),
                        _ => tokio::task::yield_now().await,
                    }
                    Ok(5)
                };
                match kind {
                    "try_join" => tokio::try_join!(provider, tiers.ship(id)).map(|(charge, ())| charge),
                    _ => {
                        let (charge, shipped) = tokio::join!(provider, tiers.ship(id));
                        shipped.and(charge)
                    }
                }
            };
            ctx.run_call("charge", charge).await?
        };
        shop.deploy_with_undo(handler, refund).await;
        shop.assert_continued(5).await;

        let requests = shop.requests_as(OPERATOR).await;
        requests.cancel(ID).await.unwrap();
        shop.assert_undo_waits(&requests, &["the warehouse is down"]).await;

        shop.set_warehouse_down(false);
        shop.assert_undone(&requests, 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_charge_in_a_blocking_call_or_a_spawned_task_is_refunded_beside_an_unexecuted_keyed_call() {
    for is_spawned in [false, true] {
        let (mut shop, provider) = (Shop::secured().await, Provider::default());
        shop.set_warehouse_down(true);

        let handler = {
            let provider = provider.clone();
            move |ctx: Context, tiers: Tiers, _| {
                let provider = provider.clone();
                async move {
                    let charge = async |id| {
                        if is_spawned {
                            tokio::spawn(async move { provider.charge(id).await });
                        } else {
                            provider.0.lock().charges.insert(id);
                        }
                        tiers.ship(id).await.map(|()| 5)
                    };
                    Ok(ctx.run_step("charge", charge).await?)
                }
            }
        };
        shop.deploy_with_undo(handler, refund).await;
        shop.assert_continued(5).await;

        let requests = shop.requests_as(OPERATOR).await;
        requests.cancel(ID).await.unwrap();
        shop.assert_undo_waits(&requests, &["the warehouse is down"]).await;

        shop.set_warehouse_down(false);
        shop.assert_undone(&requests, 1).await;
        assert_eq!(provider.0.lock().charges.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_store_the_undo_also_waits_for_the_running_step() {
    struct SlowTill(Arc<Mutex<Vec<&'static str>>>);

    impl Undoable for SlowTill {
        async fn place(&self, ctx: Context, _: Uuid, cents: u64) -> Outcome {
            let charge = async |_| {
                self.0.lock().push("charging");
                sleep(20 * SECOND).await;
                self.0.lock().push("charged");
            };
            ctx.run_infallible_step("charge", charge).await?;
            Ok(cents)
        }

        async fn undo_place(&self, ctx: Context, _: Uuid, _: u64) -> Undone {
            self.0.lock().extend(ctx.step_value::<()>("charge")?.map(|()| "refunded"));
            Ok(())
        }
    }

    let (cluster, effects) = (TestCluster::new(1), Arc::default());
    let till = SlowTill(Arc::clone(&effects));
    let app = start_as(OPERATOR, cluster.app("shop"), |_| UndoableServer::new(till)).await;

    UndoableClient::new(app.client()).start().place(ID, 5).await.unwrap();
    sleep(SECOND).await;
    rpcnet::requests::RequestsClient::new(app.client(), "Checkout").cancel(ID).await.unwrap();

    sleep(MINUTE).await;
    assert_eq!(*effects.lock(), ["charging", "charged", "refunded"]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_branch_replays_the_steps_for_which_one_in_doubt_waits() {
    let (shop, requests, provider) = cancel_in_doubt(|ctx, _, provider| async move {
        let (slow_time, quick_time) =
            if ctx.is_rerun() { (SECOND, Duration::ZERO) } else { (Duration::ZERO, SECOND / 4) };
        let slow = async {
            sleep(slow_time).await;
            ctx.run_infallible_step("ship", async |_| ()).await?;
            ctx.run_infallible_step("mail", async |_| ()).await
        };
        let quick = async {
            sleep(quick_time).await;
            ctx.run_step("charge", |id| provider.charge(id)).await
        };
        Ok(tokio::join!(slow, quick).1?)
    })
    .await;

    provider.respond();
    shop.assert_undone(&requests, 1).await;
}

#[tokio::test(start_paused = true)]
async fn no_permission_lets_the_undo_start_while_the_cancelled_run_can_still_be_in_its_step() {
    let (shop, requests, _) = cancel_in_doubt(order_at_provider).await;
    let cancelled_at = Instant::now();

    requests.retry(ID).await.unwrap();
    requests.skip_step(ID, "charge").await.unwrap();
    assert!(cancelled_at.elapsed() >= SECOND / 2);
    shop.assert_undone(&requests, 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_step_that_runs_at_the_cancel_ends_once_also_after_many_leases() {
    let (shop, requests, provider) = cancel_in_doubt(|ctx, tiers, provider| async move {
        let charge = async |id| {
            sleep(20 * SECOND).await;
            provider.charge(id).await
        };
        let charge = ctx.run_step("charge", charge).await?;
        ctx.run_step("ship", |id| tiers.ship(id)).await?;
        Ok(charge)
    })
    .await;
    provider.respond();

    let order = shop.assert_undone(&requests, 1).await;
    assert_eq!((shop.runs(), order.steps.len(), order.crashes), (1, 2, 0));
    shop.assert_books(&[], 0);
}

#[tokio::test(start_paused = true)]
async fn a_cancel_without_undo_stops_the_step_for_which_the_undo_waits() {
    let (shop, requests, provider) = cancel_in_doubt(|ctx, _, provider| async move {
        let charge = async |id| {
            sleep(20 * SECOND).await;
            provider.charge(id).await
        };
        Ok(ctx.run_step("charge", charge).await?)
    })
    .await;

    sleep(10 * SECOND).await;
    requests.cancel_without_undo(ID).await.unwrap();
    sleep(MINUTE).await;
    assert_eq!((provider.0.lock().charges.len(), shop.refunds()), (0, 0));
}
