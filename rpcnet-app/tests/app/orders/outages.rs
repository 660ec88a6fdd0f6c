//! A paid order finishes after an outage of shipping.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_rerun_gets_the_price_that_was_charged() {
    let mut shop = Shop::with_shared_store().await;
    shop.interrupt(SECOND, async |ctx, tiers| {
        let cents = ctx.step("price", |_| tiers.price()).await?;
        charge_and_ship(ctx, tiers, cents).await.and(Ok(cents))
    })
    .await;

    assert_eq!(shop.assert_finishes(&[1]).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_charge_with_the_current_time_is_replayed() {
    let (mut shop, start) = (Shop::with_shared_store().await, Instant::now());
    shop.interrupt(SECOND, move |ctx, tiers| charge_and_ship(ctx, tiers, 1 + start.elapsed().as_secs()))
        .await;

    let first = shop.services.0.lock().charges[0];
    assert_eq!(shop.assert_finishes(&[first]).await, first);
}

#[tokio::test(start_paused = true)]
async fn a_charge_that_was_running_at_a_crash_is_sent_with_its_first_arguments() {
    let mut shop = Shop::with_shared_store().await;
    shop.deploy(|ctx, tiers| charge_and_ship(ctx, tiers, SLOW)).await;
    shop.crash_after(SECOND / 2).await;

    shop.deploy(|ctx, tiers| charge_and_ship(ctx, tiers, SLOW + 1)).await;
    assert_eq!(shop.assert_finishes(&[SLOW]).await, SLOW);
}

#[tokio::test(start_paused = true)]
async fn an_order_outlasts_the_window_of_each_tier() {
    let mut shop = Shop::with_shared_store().await;
    shop.interrupt(360 * SECOND, plain_order).await;
    shop.assert_finishes(&[5]).await;
}

#[tokio::test(start_paused = true)]
async fn a_step_that_was_running_at_a_crash_outlasts_the_window_while_its_method_rejects_it() {
    let mut shop = Shop::with_shared_store().await;
    shop.deploy(plain_order).await;
    shop.crash_after(SECOND / 15).await;

    shop.interrupt(360 * SECOND, plain_order).await;
    shop.assert_finishes(&[5]).await;
}

#[tokio::test(start_paused = true)]
async fn other_payments_do_not_displace_the_receipt() {
    let mut shop =
        Shop::start(|cluster| cluster.app("backend").var("RPCNET_STORE", "memory?bytes_max=20000")).await;
    shop.interrupt(SECOND, plain_order).await;

    for number in 100..120 {
        Tiers::new(shop.client.clone()).charge(Uuid::from_u128(number), 5).await.unwrap();
    }
    shop.assert_finishes(&[5; 21]).await;
}

#[tokio::test(start_paused = true)]
async fn only_checkout_needs_a_shared_store() {
    let mut shop = Shop::start(|cluster| cluster.app("backend")).await;
    shop.interrupt(5 * SECOND, plain_order).await;
    shop.assert_finishes(&[5]).await;
}

#[tokio::test(start_paused = true)]
async fn a_crash_between_the_attempts_of_a_step_needs_no_record_of_its_service() {
    let mut shop = Shop::start(|cluster| cluster.app("backend")).await;
    shop.deploy(plain_order).await;
    shop.crash_after(SECOND * 5 / 4).await;

    shop.deploy(plain_order).await;
    shop.assert_finishes(&[5]).await;
}

#[tokio::test(start_paused = true)]
async fn a_full_store_finishes_a_paid_order_and_refuses_a_new_one() {
    let mut shop = Shop::with_shared_store().await;
    shop.interrupt(SECOND, plain_order).await;
    shop.cluster.store().set_full(true);

    let new_order = CheckoutClient::new(shop.client.clone()).place(Uuid::from_u128(8)).await;
    assert_eq!(new_order.unwrap_err().reason(), Some(Reason::Overloaded));
    shop.assert_finishes(&[5]).await;
}

#[tokio::test(start_paused = true)]
async fn a_retry_continues_after_the_untyped_error_of_an_idempotent_step() {
    let mut shop = Shop::with_shared_store().await;
    shop.deploy(async |ctx, tiers| {
        charge(&ctx, &tiers, "charge", 5).await?;
        let (shipped, fee) =
            tokio::join!(ctx.step("ship", |_| tiers.set_shipped()), charge(&ctx, &tiers, "fee", SLOW));
        shipped?;
        fee
    })
    .await;

    for result in <[_; 2]>::from(tokio::join!(shop.place(), shop.place())) {
        assert!(matches!(result, Err(CallError::App(error)) if error.message() == "the database is away"));
    }
    shop.assert_finishes(&[5, SLOW]).await;
}

#[tokio::test(start_paused = true)]
async fn a_typed_error_is_final_and_so_is_a_marked_error_after_a_refund() {
    for is_typed in [true, false] {
        let mut shop = Shop::with_shared_store().await;
        shop.deploy(move |ctx, tiers| async move {
            charge(&ctx, &tiers, "charge", 5).await?;
            if is_typed {
                ctx.step("address", |_| tiers.check_address()).await.map_err(|error| error.to_string())?;
            } else if let Err(error) = ctx.step("ship", |_| tiers.set_shipped()).await {
                charge(&ctx, &tiers, "refund", 6).await?;
                assert!(ctx.is_rerun(), "the first run crashes after the refund");
                return Err(ctx.final_error(error.into()));
            }
            Ok(5)
        })
        .await;

        shop.place().await.unwrap_err();
        shop.services.0.lock().can_ship = true;
        assert_eq!(shop.place().await.unwrap_err().to_string(), "the database is away");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_runs_again_while_no_effect_depends_on_it() {
    let mut shop = Shop::with_shared_store().await;
    shop.interrupt(60 * SECOND, async |ctx, tiers| {
        charge(&ctx, &tiers, "charge", 5).await?;
        let token = ctx.step("token", |_| tiers.price()).await?;
        if token == 1 {
            return Err(ctx.not_executed("not ready".into()));
        }
        Ok(ctx.step("ship", |id| tiers.ship(id)).await.and(Ok(token))?)
    })
    .await;

    assert_eq!(shop.assert_finishes(&[5]).await, 3);
}

#[tokio::test(start_paused = true)]
async fn a_result_beyond_the_limit_is_requested_again() {
    let mut shop = Shop::with_shared_store().await;
    shop.interrupt(SECOND, async |ctx, tiers| {
        for name in ["fits", "exceeds"] {
            ctx.step(name, |_| tiers.catalog(600_000)).await?;
        }
        plain_order(ctx, tiers).await
    })
    .await;

    shop.assert_finishes(&[5]).await;
    assert_eq!(shop.services.0.lock().reads, 3);
}

#[tokio::test(start_paused = true)]
async fn a_marked_retry_does_not_charge_again_after_the_journal_has_expired() {
    let mut shop = Shop::with_shared_store().await;
    shop.interrupt(SECOND, plain_order).await;
    sleep(310 * SECOND).await;

    for _ in 0..2 {
        shop.assert_incomplete(Code::FailedPrecondition).await;
    }
    assert_eq!(shop.services.0.lock().charges, [5]);
}

#[tokio::test(start_paused = true)]
async fn an_order_outlasts_the_window_before_its_first_effect() {
    let mut shop = Shop::with_shared_store().await;
    let services = shop.services.clone();
    shop.interrupt(360 * SECOND, move |ctx, tiers| {
        let is_ready = services.0.lock().can_ship;
        async move {
            ctx.step("price", |_| tiers.price()).await?;
            if is_ready { plain_order(ctx, tiers).await } else { Err(ctx.not_executed("not ready".into())) }
        }
    })
    .await;
    shop.assert_finishes(&[5]).await;
}

#[tokio::test(start_paused = true)]
async fn each_of_several_calls_of_a_method_in_one_step_gets_its_own_result() {
    let mut shop = Shop::with_shared_store().await;
    shop.interrupt(SECOND, async |ctx, tiers| {
        let sizes = if ctx.is_rerun() { [3, 1] } else { [1, 2] };
        let read = |_| async {
            Ok::<_, CallError>([tiers.catalog(sizes[0]).await?.len(), tiers.catalog(sizes[1]).await?.len()])
        };
        assert_eq!(ctx.step("catalogs", read).await?, sizes);
        plain_order(ctx, tiers).await
    })
    .await;

    shop.assert_finishes(&[5]).await;
    assert_eq!(shop.services.0.lock().reads, 3);
}

#[tokio::test(start_paused = true)]
async fn a_step_that_is_not_polled_blocks_no_other_one() {
    let mut shop = Shop::with_shared_store().await;
    shop.deploy(async |ctx, tiers| {
        let mut first = Box::pin(charge(&ctx, &tiers, "first", 1));
        tokio::time::timeout(Duration::ZERO, &mut first).await.unwrap_err();

        plain_order(ctx.clone(), tiers.clone()).await?;
        first.await
    })
    .await;
    shop.assert_finishes(&[5, 1]).await;
}

#[tokio::test(start_paused = true)]
async fn a_crash_while_a_step_waits_for_a_worker_needs_no_record_of_its_service() {
    let mut shop = Shop::start(|cluster| cluster.app("backend")).await;
    shop.interrupt(SECOND, plain_order).await;
    shop.backend.drain().await.unwrap();
    shop.crash_after(3 * SECOND / 2).await;

    shop.services.start(shop.cluster.app("backend-2")).await;
    shop.deploy(plain_order).await;
    shop.assert_finishes(&[5]).await;
}

#[tokio::test(start_paused = true)]
async fn a_step_that_has_waited_for_a_worker_is_in_the_journal_again_before_it_is_sent() {
    let mut shop = Shop::start(|cluster| cluster.app("backend")).await;
    shop.deploy(|ctx, tiers| charge_and_ship(ctx, tiers, SLOW)).await;
    shop.backend.drain().await.unwrap();

    let charge_starts = async {
        sleep(SECOND).await;
        shop.services.start(shop.cluster.app("backend-2")).await;
        while shop.services.0.lock().charges.is_empty() {
            sleep(SECOND / 10).await;
        }
    };
    tokio::select! {
        result = shop.place() => panic!("{result:?}"),
        () = charge_starts => {}
    }

    shop.deploy(|ctx, tiers| charge_and_ship(ctx, tiers, SLOW + 1)).await;
    shop.assert_finishes(&[SLOW]).await;
}
