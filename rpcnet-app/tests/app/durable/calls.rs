//! The calls that steps make: their owners, their arguments and their errors.

use std::{
    future::pending,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use tokio::time::timeout;

use super::*;

/// Charges in its first step, which then hangs.
async fn hanging_charge(ctx: Context, tiers: Tiers, cents: u64) -> Outcome {
    let charge = |id| async move {
        tiers.charge(id, cents).await.unwrap();
        pending::<Outcome>().await
    };
    Ok(ctx.run_step("charge", charge).await?)
}

impl Shop {
    /// Starts a shop whose order has charged, and has not stored that.
    async fn with_charge_in_doubt() -> Self {
        let mut shop = Self::secured().await;
        shop.deploy(hanging_charge).await;
        shop.place_and_leave().await;
        shop
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_with_another_identity_does_not_charge_again() {
    let mut shop = Shop::with_charge_in_doubt().await;
    shop.identity = Some(REPLICA);
    shop.deploy(plain_order).await;

    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_does_not_repeat_a_keyed_call_from_a_spawned_task() {
    let order = |ctx: Context, tiers: Tiers, cents| async move {
        let (bank, is_rerun) = (tiers.clone(), ctx.is_rerun());
        let charge = |id| async move {
            let charged = tokio::spawn(async move { bank.charge(id, cents).await }).await.unwrap();
            if is_rerun { charged } else { pending().await }
        };
        ctx.run_step("charge", charge).await?;
        ctx.run_step("ship", |id| tiers.ship(id)).await?;
        Ok(cents)
    };
    let mut shop = Shop::secured().await;
    shop.deploy(order).await;
    shop.place_and_leave().await;

    shop.identity = Some(REPLICA);
    shop.deploy(order).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn the_steps_of_a_worker_that_allow_steps_does_not_list_are_denied() {
    let mut shop = Shop::secured().await;
    shop.identity = Some("spiffe://shop/search");
    shop.deploy(plain_order).await;

    assert_contains(shop.assert_continued(5).await, &[r#"step "charge" was denied"#, "`allow_steps`"]);
    shop.assert_books(&[], 0);

    shop.identity = Some(WORKER);
    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_server_without_allow_steps_denies_the_steps_of_a_worker_with_an_identity() {
    let mut shop = Shop::secured().await;
    shop.backend.kill();

    let service = BackendServer::new(shop.services.clone());
    let app = shop.cluster.app("strict").identity(WORKER).store(&shop.cluster.store());
    let _strict = start_app(app, |_| service).await;
    shop.deploy(plain_order).await;

    assert_contains(shop.assert_continued(5).await, &[r#"step "charge" was denied"#, "`allow_steps`"]);
    shop.assert_books(&[], 0);
}

#[tokio::test(start_paused = true)]
async fn each_caller_of_an_order_has_its_own_share_of_the_records_of_a_step() {
    let mut shop = Shop::secured().await;
    shop.backend.kill();

    let mut limits = rpcnet::CacheLimits::default();
    (limits.entries_max, limits.caller_percent) = (8, 25);
    let service = BackendServer::new(shop.services.clone());
    let wire = |settings: AppBuilder| async move {
        let app = settings.with_server(move |server| server.cache_limits(limits).allow_steps([WORKER]));
        rpcnet::Result::<_>::Ok(app.bind().await?.service(service))
    };
    let app = shop.cluster.app("small").identity(WORKER);
    let _small = app.start(|settings| Box::pin(wire(settings))).await.unwrap();
    shop.deploy(plain_order).await;

    shop.place(5).await.unwrap();
    CheckoutClient::new(shop.client.clone()).place(OTHER_ID, 6).await.unwrap_err();
    CheckoutClient::new(shop.client_as("spiffe://shop/app").await).place(ID, 7).await.unwrap();
    shop.assert_books(&[5, 7], 2);
}

#[tokio::test(start_paused = true)]
async fn a_step_replaces_the_generated_id_of_its_call() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, cents| async move {
        let tip = |_| async {
            let tipped = tiers.tip(cents).await.unwrap();
            if ctx.is_rerun() { Ok(tipped) } else { provider_is_down().await }
        };
        Ok(ctx.run_step("tip", tip).await?)
    })
    .await;

    shop.assert_continued(5).await;
    shop.assert_finished_within(5 * SECOND).await;
    shop.assert_books(&[5], 0);
}

#[tokio::test(start_paused = true)]
async fn a_call_with_changed_arguments_gets_the_response_to_the_first_ones() {
    let mut shop = Shop::with_charge_in_doubt().await;
    shop.deploy(|ctx, tiers, cents| plain_order(ctx, tiers, cents + 1)).await;

    shop.assert_finishes().await;
    assert_eq!(shop.place(5).await.unwrap(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_step_in_doubt_cannot_call_another_keyed_method() {
    let mut shop = Shop::with_charge_in_doubt().await;
    shop.deploy(|ctx, tiers, cents| async move { Ok(ctx.run_step("charge", |_| tiers.tip(cents)).await?) })
        .await;
    shop.assert_waits(&[r#"step "charge" has called another keyed method"#]).await;

    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_step_gets_no_value_without_the_keyed_call_that_an_earlier_run_has_sent() {
    let mut shop = Shop::with_charge_in_doubt().await;
    shop.deploy(|ctx, _, _| async move { Ok(ctx.run_infallible_step("charge", async |_| 0).await?) }).await;

    shop.assert_waits(&[r#"step "charge""#]).await;
    let order = shop.requests_as(OPERATOR).await.show(ID).await.unwrap().unwrap();
    assert_contains(order.error.unwrap(), &["let the step make that call"]);

    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn runs_that_fail_before_the_keyed_call_do_not_end_the_doubt_of_an_earlier_run() {
    let mut shop = Shop::with_charge_in_doubt().await;
    shop.cluster.store().set_window(MINUTE);
    shop.deploy(|ctx, _, _| async move { Ok(ctx.run_step("charge", |_| provider_is_down()).await?) }).await;
    sleep(3 * MINUTE).await;

    shop.deploy(plain_order).await;
    shop.assert_waits(&[r#"step "charge""#]).await;

    let order = shop.requests_as(OPERATOR).await.show(ID).await.unwrap().unwrap();
    assert_eq!(order.obstacle, Some(Obstacle::Refused));
    shop.assert_books(&[5], 0);
}

#[tokio::test(start_paused = true)]
async fn a_step_does_not_charge_again_after_its_service_has_lost_its_records() {
    let mut shop = Shop::with_charge_in_doubt().await;
    shop.cluster.store().lose_records();
    shop.deploy(plain_order).await;

    shop.assert_waits(&[r#"step "charge""#]).await;
    shop.assert_books(&[5], 0);
}

#[tokio::test(start_paused = true)]
async fn a_step_cannot_hide_that_its_keyed_call_has_no_response() {
    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.deploy(|ctx, tiers, cents| async move {
        ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
        ctx.run_infallible_step("ship", async |id| tiers.ship(id).await.is_ok()).await?;
        Ok(cents)
    })
    .await;

    assert_contains(shop.assert_continued(5).await, &[r#"step "ship""#]);
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_step_that_retries_its_keyed_call_after_a_timeout_runs_it_once() {
    let mut shop = Shop::start().await;
    shop.cluster.store().set_latency(SECOND / 2);
    shop.deploy(|ctx, tiers, cents| async move {
        let charge = |id| async move {
            timeout(3 * SECOND / 4, tiers.charge(id, cents)).await.unwrap_err();
            tiers.charge(id, cents).await
        };
        Ok(ctx.run_step("charge", charge).await?)
    })
    .await;

    assert_eq!((shop.place(5).await.unwrap(), shop.runs()), (5, 1));
    shop.assert_books(&[5], 0);
}

#[tokio::test(start_paused = true)]
async fn an_order_is_neither_refunded_nor_declined_after_a_refusal_whose_fallback_fails() {
    for refunds in [true, false] {
        let mut shop = Shop::start().await;
        shop.set_warehouse_down(true);

        let services = shop.services.clone();
        shop.deploy(move |ctx, tiers, cents| {
            let services = services.clone();
            async move {
                ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;

                let tiers = &tiers;
                let ship = |id| async move {
                    tiers.charge(id, DECLINED).await.unwrap_err();
                    tiers.stock().await.map(|_| services.0.lock().parcels += 1)
                };
                if ctx.run_step("ship", ship).await.is_ok() {
                    return Ok(cents);
                }

                if refunds {
                    ctx.run_step("refund", |id| tiers.refund(id)).await?;
                }
                Err(ctx.final_error(ShopError::Declined))
            }
        })
        .await;

        assert_contains(shop.assert_continued(5).await, &[r#"step "ship""#]);
        shop.assert_finishes().await;
        assert_eq!(shop.services.0.lock().refunds, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refund_after_a_recorded_error_waits_for_run_call() {
    let order = |stores_error: bool| {
        move |ctx: Context, tiers: Tiers, _| async move {
            let charge = |id| tiers.charge(id, DECLINED);
            match stores_error {
                true => drop(ctx.run_call("rest", charge).await?),
                false => drop(ctx.run_step("rest", charge).await),
            }
            ctx.run_step("refund", |id| tiers.refund(id)).await?;
            Err(ctx.final_error(ShopError::Declined))
        }
    };
    let mut shop = Shop::start().await;
    shop.deploy(order(false)).await;

    assert_contains(shop.assert_continued(5).await, &[r#"step "rest""#, "`Context::run_call`"]);
    assert_eq!(shop.services.0.lock().refunds, 0);

    shop.deploy(order(true)).await;
    shop.assert_finished_within(MINUTE).await;
    shop.assert_declined(5).await;
    assert_eq!(shop.services.0.lock().refunds, 1);
}

#[tokio::test(start_paused = true)]
async fn run_call_stores_the_typed_error_of_a_read_and_no_outage() {
    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.deploy(|ctx, tiers, cents| async move {
        assert_eq!(ctx.run_call("express", |_| tiers.check_express()).await?, Err(ShopError::Declined));
        assert_eq!(ctx.run_call("stock", |_| tiers.stock()).await?, Ok(3));
        plain_order(ctx, tiers, cents).await
    })
    .await;

    assert_contains(shop.assert_continued(5).await, &[r#"step "stock""#]);
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn run_call_reads_the_value_of_run_step_and_its_stored_error_waits_for_run_call() {
    let order = |ctx: Context, tiers: Tiers, cents| async move {
        let charged = ctx.run_call("charge", |id| tiers.charge(id, cents)).await??;
        let shipping = ctx.run_call("ship", |id| tiers.ship(id)).await;
        shipping?.and(Ok(charged))
    };
    let mut shop = Shop::with_open_order().await;
    shop.deploy(order).await;
    shop.assert_finishes().await;

    let mut shop = Shop::start().await;
    shop.deploy(move |ctx, tiers, _| order(ctx, tiers, DECLINED)).await;
    shop.assert_continued(5).await;

    shop.deploy(plain_order).await;
    shop.assert_waits(&[r#"step "charge" has stored the error"#, "`Context::run_call`"]).await;

    shop.deploy(move |ctx, tiers, _| async move {
        order(ctx.clone(), tiers, DECLINED).await.map_err(|error| ctx.final_error(error))
    })
    .await;
    shop.assert_finished_within(MINUTE + 5 * SECOND).await;
    shop.assert_declined(5).await;
}

#[tokio::test(start_paused = true)]
async fn a_called_durable_method_that_fails_before_its_first_step_continues_and_its_error_is_shown() {
    #[rpc_trait]
    trait Dispatch {
        #[rpc(durable)]
        async fn send(&self, ctx: Context, request_id: Uuid) -> Result<(), ShopError>;
    }
    impl Dispatch for Services {
        async fn send(&self, ctx: Context, id: Uuid) -> Result<(), ShopError> {
            if self.0.lock().is_warehouse_down {
                return Err(ShopError::Unavailable("no connection".into()));
            }
            Ok(ctx.run_step("pack", |_| self.ship(ctx.clone(), id)).await?)
        }
    }

    let mut shop = Shop::secured().await;
    shop.set_warehouse_down(true);
    let service = DispatchServer::new(shop.services.clone());
    let child = start_secured(shop.cluster.app("dispatch").store(&shop.cluster.store()), |_| service).await;

    let dispatch = DispatchClient::new(child.client());
    shop.deploy(move |ctx, tiers, cents| {
        let dispatch = dispatch.clone();
        async move {
            ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
            ctx.run_step("send", |id| dispatch.send(id)).await?;
            Ok(cents)
        }
    })
    .await;
    shop.place(5).await.unwrap_err();

    sleep(2 * MINUTE).await;
    let order = shop.requests_as(OPERATOR).await.show(ID).await.unwrap().unwrap();
    assert_eq!(order.step.as_deref(), Some("send"));
    assert_contains(order.error.unwrap(), &["no connection"]);

    // Each of the two requests can be waiting for a minute.
    shop.set_warehouse_down(false);
    shop.assert_finished_within(2 * MINUTE + 5 * SECOND).await;
    shop.assert_books(&[5], 1);
}

#[tokio::test(start_paused = true)]
async fn a_new_id_frees_an_order_whose_keyed_method_has_recorded_an_outage() {
    #[rpc_trait]
    trait Carrier {
        async fn buy_label(&self, request_id: Uuid) -> Result<u64, ShopError>;
    }
    impl Carrier for AtomicBool {
        async fn buy_label(&self, _: Uuid) -> Outcome {
            if self.swap(true, Relaxed) { Ok(1) } else { provider_is_down().await }
        }
    }

    let mut shop = Shop::secured().await;
    let app = shop.cluster.app("carrier").store(&shop.cluster.store());
    let app = start_secured(app, |_| CarrierServer::new(AtomicBool::new(false))).await;

    let carrier = CarrierClient::new(app.client());
    shop.deploy(move |ctx, tiers, cents| {
        let carrier = carrier.clone();
        async move {
            ctx.run_step("label", |id| carrier.buy_label(id)).await?;
            plain_order(ctx, tiers, cents).await
        }
    })
    .await;
    shop.assert_continued(5).await;

    sleep(2 * MINUTE).await;
    let requests = shop.requests_as(OPERATOR).await;
    let order = requests.show(ID).await.unwrap().unwrap();
    assert_eq!((order.step.as_deref(), order.steps[0].state), (Some("label"), StepState::Failed));
    assert_contains(order.error.unwrap(), &["the provider is down"]);

    requests.allow_step_with_new_id(ID, "label").await.unwrap();
    shop.assert_finished_within(2 * SECOND).await;
    shop.assert_books(&[5], 1);
}

#[tokio::test(start_paused = true)]
async fn an_order_finishes_without_an_operator_after_its_service_was_down_for_a_week() {
    for is_store_down in [false, true] {
        discard_other_logs();
        let (services, backend_store, store) =
            (Services::default(), TestStore::new("backend"), TestStore::new("checkout"));
        let backend =
            Server::builder().service(BackendServer::new(services.clone())).store(backend_store.clone());
        let tiers = BackendClient::new(backend.in_process().unwrap());

        let checkout = local_checkout(store.clone(), move |ctx, cents| {
            let tiers = tiers.clone();
            async move { Ok(ctx.run_step("ship", |id| tiers.ship(id)).await.and(Ok(cents))?) }
        });
        services.0.lock().is_warehouse_down = true;
        if is_store_down {
            backend_store.stop();
        }
        checkout.place(ID, 5).await.unwrap_err();

        // The jumps spare the test 600 000 idle polls. The order runs directly after each one.
        sleep(100 * SECOND).await;
        for _ in 0..7 * 24 {
            tokio::time::advance(HOUR).await;
            sleep(20 * SECOND).await;
        }
        assert_eq!(store.open_requests(), 1);

        services.0.lock().is_warehouse_down = false;
        backend_store.start();
        sleep(MINUTE + 5 * SECOND).await;
        assert_eq!((store.open_requests(), services.0.lock().parcels), (0, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_in_a_spawned_task_does_not_decline_an_order_whose_fallback_fails() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, _| async move {
        let charge = |id| async move {
            let task = async move {
                tiers.charge(id, DECLINED).await.unwrap_err();
                sleep(SECOND).await;
                provider_is_down().await
            };
            tokio::spawn(task).await.unwrap()
        };
        ctx.run_step("charge", charge).await.map_err(|_| ctx.final_error(ShopError::Declined))
    })
    .await;

    assert_contains(shop.assert_continued(5).await, &[r#"step "charge""#, "inside `Ok`"]);
}

#[tokio::test(start_paused = true)]
async fn a_step_that_omits_its_unanswered_call_can_be_allowed_but_gets_no_new_id() {
    let mut shop = Shop::with_charge_in_doubt().await;
    shop.deploy(|ctx, _, _| async move { Ok(ctx.run_infallible_step("charge", async |_| 0).await?) }).await;
    shop.assert_waits(&["`--allow`"]).await;

    let requests = shop.requests_as(OPERATOR).await;
    assert_contains(requests.allow_step_with_new_id(ID, "charge").await.unwrap_err(), &["was not refused"]);

    requests.allow_step(ID, "charge").await.unwrap();
    shop.assert_finished_within(2 * SECOND).await;
}
