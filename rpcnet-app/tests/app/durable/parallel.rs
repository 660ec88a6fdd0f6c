//! Steps in parallel branches, and the steps that a handler nests, repeats or drops.

use futures_util::{StreamExt, stream};
use tokio::{task::JoinSet, time::timeout};

use super::*;

/// Runs a query of a second before its step, so that each rerun reaches that step late.
async fn shipping_branch(ctx: Context, tiers: Tiers) -> Outcome {
    sleep(SECOND).await;
    ctx.run_step("ship", |id| tiers.ship(id)).await?;
    Ok(0)
}

/// Its second step is due after the other branch has failed.
async fn payment_branch(ctx: Context, tiers: Tiers) -> Outcome {
    ctx.run_infallible_step("invoice", |_| sleep(8 * SECOND)).await?;
    Ok(ctx.run_step("charge", |id| tiers.charge(id, 5)).await?)
}

impl Shop {
    async fn assert_new_step_waits_for_the_next_run(&self) {
        self.set_warehouse_down(true);
        assert_contains(self.assert_continued(5).await, &[r#"step "ship""#]);
        self.assert_books(&[], 0);

        self.assert_finishes().await;
        assert_eq!(self.runs(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_step_in_join_starts_in_the_run_after_the_failure_of_another_branch() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, _| async move {
        let (charged, shipped) =
            tokio::join!(payment_branch(ctx.clone(), tiers.clone()), shipping_branch(ctx, tiers));
        shipped.and(charged)
    })
    .await;

    shop.assert_new_step_waits_for_the_next_run().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_step_in_a_join_set_starts_in_the_run_after_the_failure_of_another_task() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, _| async move {
        let mut branches = JoinSet::new();
        branches.spawn(payment_branch(ctx.clone(), tiers.clone()));
        branches.spawn(shipping_branch(ctx, tiers));
        branches.join_all().await.into_iter().sum()
    })
    .await;

    shop.assert_new_step_waits_for_the_next_run().await;
}

#[tokio::test(start_paused = true)]
async fn a_check_in_one_branch_of_join_does_not_end_a_paid_order_as_declined() {
    let order = |is_sold_out: bool| {
        move |ctx: Context, tiers: Tiers, cents| async move {
            let pay = async {
                if is_sold_out {
                    return Err(ctx.final_error(ShopError::Declined));
                }
                Ok(ctx.run_step("charge", |id| tiers.charge(id, cents)).await?)
            };
            let (charged, shipped) = tokio::join!(biased; pay, ctx.run_step("ship", |id| tiers.ship(id)));
            shipped?;
            charged
        }
    };
    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.deploy(order(false)).await;
    shop.assert_continued(5).await;

    shop.deploy(order(true)).await;
    shop.set_warehouse_down(false);
    shop.assert_waits(&[r#"step "ship" has followed step "charge""#]).await;

    shop.deploy(order(false)).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_step_that_try_join_drops_after_a_refusal_is_named_and_join_ends_the_order() {
    let mut shop = Shop::start().await;
    let order = |awaits_each: bool| {
        move |ctx: Context, tiers: Tiers, _| async move {
            let charge = async {
                let charged = ctx.run_step("charge", |id| tiers.charge(id, DECLINED)).await;
                charged.map_err(|_| ctx.final_error(ShopError::Declined))
            };
            let render = async { Ok(ctx.run_infallible_step("invoice", |_| sleep(SECOND)).await?) };

            if awaits_each {
                return tokio::join!(charge, render).0;
            }
            Ok(tokio::try_join!(charge, render)?.0)
        }
    };
    shop.deploy(order(false)).await;
    shop.assert_continued(5).await;
    shop.assert_waits(&[r#"step "invoice" was dropped"#, "use `join!`"]).await;

    shop.deploy(order(true)).await;
    shop.assert_finished_within(MINUTE + 5 * SECOND).await;
    shop.assert_declined(5).await;
}

#[tokio::test(start_paused = true)]
async fn no_fallback_follows_a_step_that_a_timeout_has_dropped() {
    let mut shop = Shop::start().await;
    shop.cluster.store().set_latency(SECOND);
    shop.deploy(|ctx, tiers, cents| async move {
        let charge = ctx.run_step("charge", |id| tiers.charge(id, cents));
        match timeout(SECOND / 2, charge).await {
            Ok(charged) => charged?,
            Err(_) => ctx.run_step("other card", |id| tiers.charge(id, 6)).await?,
        };
        ctx.run_step("ship", |id| tiers.ship(id)).await?;
        Ok(cents)
    })
    .await;

    assert_contains(shop.assert_continued(5).await, &[r#"step "charge" was dropped"#]);
    shop.cluster.store().set_latency(Duration::ZERO);
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_step_that_is_not_polled_blocks_no_other_one() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, cents| async move {
        let mut fee = Box::pin(ctx.run_step("fee", |id| tiers.charge(id, 1)));
        timeout(Duration::ZERO, &mut fee).await.unwrap_err();

        plain_order(ctx.clone(), tiers.clone(), cents).await?;
        Ok(fee.await?)
    })
    .await;

    shop.place(5).await.unwrap();
    shop.assert_books(&[5, 1], 1);
}

#[tokio::test(start_paused = true)]
async fn an_order_does_not_end_while_a_task_runs_its_step() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, _, cents| async move {
        tokio::spawn(async move { ctx.run_infallible_step("mail", |_| sleep(MINUTE)).await });
        sleep(SECOND).await;
        Ok(cents)
    })
    .await;
    assert_contains(shop.assert_continued(5).await, &[r#"step "mail" still runs"#, "await each step"]);

    shop.deploy(|ctx, tiers, cents| async move {
        ctx.run_infallible_step("mail", |_| sleep(SECOND)).await?;
        plain_order(ctx, tiers, cents).await
    })
    .await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_step_inside_a_step_is_named_and_the_order_finishes_with_one_after_the_other() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, cents| async move {
        Ok(ctx.run_step("order", |_| plain_order(ctx.clone(), tiers, cents)).await?)
    })
    .await;

    assert_contains(shop.assert_continued(5).await, &[r#"step "charge" runs inside another step"#]);
    shop.assert_books(&[], 0);

    shop.deploy(|ctx, tiers, cents| async move {
        ctx.run_infallible_step("order", async |_| ()).await?;
        plain_order(ctx, tiers, cents).await
    })
    .await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_name_that_is_used_twice_is_named() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, cents| async move {
        ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
        plain_order(ctx, tiers, cents).await
    })
    .await;

    shop.assert_continued(5).await;
    shop.assert_waits(&[r#"step "charge" is used twice"#]).await;

    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_step_does_not_wait_for_ever_beside_a_step_that_is_not_polled() {
    let mut shop = Shop::with_open_order().await;
    shop.deploy(|ctx, tiers, _| async move {
        let mut ship = Box::pin(ctx.run_step("ship", |id| tiers.ship(id)));
        timeout(Duration::ZERO, &mut ship).await.unwrap_err();

        Ok(ctx.run_step("fee", |id| tiers.charge(id, 1)).await?)
    })
    .await;
    shop.assert_waits(&[r#"step "fee" is new"#]).await;

    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_stored_step_lets_the_other_branch_take_a_lock_first_as_in_its_first_run() {
    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.deploy(|ctx, tiers, cents| async move {
        let lock = tokio::sync::Mutex::new(());
        let deliver = async {
            ctx.run_infallible_step("label", |_| sleep(SECOND)).await?;
            let _guard = lock.lock().await;
            Ok::<_, ShopError>(ctx.run_step("ship", |id| tiers.ship(id)).await?)
        };
        let pay = async {
            ctx.run_infallible_step("price", async |_| ()).await?;
            ctx.run_infallible_step("tax", async |_| ()).await?;
            let _guard = lock.lock().await;
            Ok::<_, ShopError>(ctx.run_step("charge", |id| tiers.charge(id, cents)).await?)
        };

        let (delivered, charged) = tokio::join!(biased; deliver, pay);
        delivered.and(charged)
    })
    .await;

    shop.assert_continued(5).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_timeout_does_not_hide_the_stored_value_of_a_step() {
    let order = |is_parallel: bool, is_late: bool| {
        move |ctx: Context, tiers: Tiers, cents| async move {
            let pay = async {
                tokio::select! {
                    biased;
                    paid = ctx.run_step("charge", |id| tiers.charge(id, cents)) => paid.ok(),
                    () = std::future::ready(()), if is_late => None,
                }
            };
            let ship = ctx.run_step("ship", |id| tiers.ship(id));

            let (paid, shipped) =
                if is_parallel { tokio::join!(biased; pay, ship) } else { (pay.await, ship.await) };
            shipped?;
            paid.ok_or_else(|| ctx.final_error(ShopError::Declined))
        }
    };

    for is_parallel in [false, true] {
        let mut shop = Shop::start().await;
        shop.set_warehouse_down(true);
        shop.deploy(order(is_parallel, false)).await;
        shop.assert_continued(5).await;

        shop.deploy(order(is_parallel, true)).await;
        shop.set_warehouse_down(false);
        sleep(2 * MINUTE).await;

        if is_parallel {
            assert_contains(shop.assert_continued(5).await, &[r#"step "charge""#]);
            shop.deploy(order(is_parallel, false)).await;
            shop.assert_finishes().await;
        }
        assert_eq!(shop.place(5).await.unwrap(), 5);
    }
}

#[tokio::test(start_paused = true)]
async fn the_steps_of_a_join_can_become_a_loop_without_a_wait_for_each() {
    let names = || (0..50).map(|item| format!("item {item}"));
    let mut shop = Shop::start().await;
    shop.deploy(move |ctx, _, _| async move {
        let run_step = |name: String| {
            let ctx = ctx.clone();
            async move { ctx.run_infallible_step(&name, async |_| ()).await.unwrap() }
        };
        names().map(run_step).collect::<JoinSet<_>>().join_all().await;
        provider_is_down().await
    })
    .await;
    shop.assert_continued(5).await;

    shop.deploy(move |ctx, _, cents| async move {
        for name in names() {
            ctx.run_infallible_step(&name, async |_| ()).await?;
        }
        Ok(cents)
    })
    .await;
    shop.assert_finished_within(20 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn branches_get_a_lock_in_the_order_of_their_first_run() {
    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.deploy(|ctx, tiers, cents| async move {
        let lock = tokio::sync::Mutex::new(());
        let (ctx, tiers, lock) = (&ctx, &tiers, &lock);
        let branch = |name: &'static str, quote_time: Duration| async move {
            ctx.run_infallible_step(&format!("quote {name}"), |_| sleep(quote_time)).await?;

            let _guard = lock.lock().await;
            match name {
                "ship" => ctx.run_step(name, |id| tiers.ship(id)).await?,
                "charge" => _ = ctx.run_step(name, |id| tiers.charge(id, cents)).await?,
                _ => ctx.run_infallible_step(name, |_| sleep(3 * SECOND)).await?,
            }
            Ok::<_, ShopError>(cents)
        };

        let (packed, shipped, charged) =
            tokio::join!(biased; branch("pack", Duration::ZERO), branch("ship", 2 * SECOND), branch("charge", SECOND));
        packed.and(shipped).and(charged)
    })
    .await;

    shop.assert_continued(5).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn try_join_drops_no_stored_step_that_has_ended_first() {
    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.deploy(|ctx, tiers, cents| async move {
        let charge = async { Ok(ctx.run_step("charge", |id| tiers.charge(id, cents)).await?) };
        let express = async {
            ctx.run_infallible_step("express", |_| sleep(SECOND)).await?;
            Err::<(), _>(ShopError::Declined)
        };
        assert_eq!(tokio::try_join!(biased; charge, express), Err(ShopError::Declined));

        ctx.run_step("ship", |id| tiers.ship(id)).await?;
        Ok(cents)
    })
    .await;

    shop.assert_continued(5).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_loop_over_a_stream_of_steps_can_run_steps_itself() {
    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.deploy(|ctx, tiers, cents| async move {
        let quote = |item: u32| {
            let (ctx, time) = (ctx.clone(), if item == 1 { 2 * SECOND } else { SECOND / 10 });
            async move { ctx.run_infallible_step(&format!("quote {item}"), |_| sleep(time)).await.map(|()| item) }
        };

        let mut quotes = stream::iter(0..6).map(quote).buffered(3);
        while let Some(item) = quotes.next().await {
            match item? {
                0 => _ = ctx.run_step("charge", |id| tiers.charge(id, cents)).await?,
                1 => ctx.run_step("ship", |id| tiers.ship(id)).await?,
                _ => {}
            }
        }
        Ok(cents)
    })
    .await;

    shop.assert_continued(5).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_whose_steps_have_all_failed_is_polled_until_each_is_reached() {
    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.deploy(|ctx, tiers, cents| async move {
        let count = |item: u32| {
            let (ctx, tiers) = (ctx.clone(), tiers.clone());
            async move {
                let stock = |_| async {
                    sleep(if ctx.is_rerun() { Duration::ZERO } else { 2 * SECOND }).await;
                    tiers.stock().await
                };
                sleep(item * SECOND).await;
                ctx.run_step(&format!("stock {item}"), stock).await.map(|_| item)
            }
        };

        let mut items = stream::iter(0..2).map(count).buffered(2);
        while let Some(item) = items.next().await {
            ctx.run_infallible_step(&format!("pack {}", item?), async |_| ()).await?;
        }
        Ok(cents)
    })
    .await;
    shop.assert_continued(5).await;

    shop.set_warehouse_down(false);
    shop.assert_finished_within(MINUTE).await;
}
