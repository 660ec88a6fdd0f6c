//! A handler that uses its steps in an unusual way finishes, or its mistake is named.

use super::*;

async fn ship(ctx: &Context, tiers: &Tiers) -> rpcnet::Result<()> {
    Ok(ctx.step("ship", |id| tiers.ship(id)).await?)
}

/// Makes no call for an empty list.
async fn charge_items(ctx: Context, tiers: Tiers, items: &[u64]) -> rpcnet::Result<u64> {
    let tiers = &tiers;
    let charge_first = |id| async move {
        match items.first() {
            Some(cents) => Ok(tiers.charge(id, *cents).await?.0),
            None => Ok::<_, CallError>(0),
        }
    };

    let charged = ctx.step("items", charge_first).await?;
    ship(&ctx, tiers).await.and(Ok(charged))
}

#[tokio::test(start_paused = true)]
async fn a_step_without_a_call_finishes() {
    let mut shop = Shop::with_shared_store().await;
    shop.interrupt(SECOND, async |ctx, tiers| {
        charge(&ctx, &tiers, "postage", 5).await?;
        charge_items(ctx, tiers, &[]).await
    })
    .await;
    shop.assert_finishes(&[5]).await;
}

#[tokio::test(start_paused = true)]
async fn a_step_without_a_call_does_not_hide_an_unanswered_charge() {
    let mut shop = Shop::with_shared_store().await;
    shop.deploy(|ctx, tiers| charge_items(ctx, tiers, &[SLOW])).await;
    shop.crash_after(SECOND / 2).await;

    shop.deploy(|ctx, tiers| charge_items(ctx, tiers, &[])).await;
    shop.assert_incomplete(Code::FailedPrecondition).await;

    shop.deploy(|ctx, tiers| charge_items(ctx, tiers, &[SLOW])).await;
    assert_eq!(shop.assert_finishes(&[SLOW]).await, SLOW);
}

#[tokio::test(start_paused = true)]
async fn a_future_can_call_plain_methods_and_further_keyed_ones() {
    let mut shop = Shop::with_shared_store().await;
    shop.interrupt(SECOND, async |ctx, tiers| {
        let payments = &tiers;
        let pay = |id| async move {
            payments.notify().await?;
            payments.charge(id, 5).await?;
            Ok(payments.charge(Uuid::from_u128(8), 6).await?.0)
        };
        let charged = ctx.record_step("pay", pay).await?;
        ship(&ctx, &tiers).await.and(Ok(charged))
    })
    .await;

    assert_eq!(shop.assert_finishes(&[5, 6]).await, 6);
    assert_eq!(shop.services.0.lock().notices, 1);
}

#[tokio::test(start_paused = true)]
async fn a_future_that_retries_its_keyed_call_runs_it_once() {
    let mut shop = Shop::with_shared_store().await;
    shop.deploy(async |ctx, tiers| {
        let (payments, impatient) = (&tiers, &tiers.with(CallOptions::new().timeout(SECOND / 2)));
        let pay = |id| async move {
            impatient.charge(id, SLOW).await.unwrap_err();
            Ok(payments.charge(id, SLOW).await?.0)
        };
        let charged = ctx.record_step("pay", pay).await?;
        ship(&ctx, &tiers).await.and(Ok(charged))
    })
    .await;
    shop.assert_finishes(&[SLOW]).await;
}

#[tokio::test(start_paused = true)]
async fn a_future_that_retries_its_keyed_call_gets_its_response_from_the_journal() {
    let mut shop = Shop::with_shared_store().await;
    shop.interrupt(360 * SECOND, async |ctx, tiers| {
        let tiers = &tiers;
        let pay = |id| async move {
            tiers.charge(id, 5).await?;
            let charged = tiers.charge(id, 5).await?.0;
            tiers.set_shipped().await.and(Ok(charged)).map_err(Into::into)
        };
        Ok(ctx.record_step("pay", pay).await?)
    })
    .await;
    shop.assert_finishes(&[5]).await;
}

#[tokio::test(start_paused = true)]
async fn equal_keyed_calls_of_a_future_do_not_run_again_in_another_order() {
    async fn deploy(shop: &mut Shop, sellers: [u128; 2]) {
        shop.deploy(move |ctx, tiers| async move {
            let tiers = &tiers;
            let pay = |_| async move {
                let [first, second] = sellers.map(|seller| tiers.charge(Uuid::from_u128(seller), 5));
                let (first, _) = tokio::join!(biased; first, second);
                first?;
                Ok(tiers.set_shipped().await.and(Ok(0))?)
            };
            Ok(ctx.record_step("sellers", pay).await?)
        })
        .await;
    }

    let mut shop = Shop::with_shared_store().await;
    deploy(&mut shop, [1, 2]).await;
    shop.assert_incomplete(Code::Unavailable).await;

    shop.services.0.lock().can_ship = true;
    deploy(&mut shop, [2, 1]).await;
    for _ in 0..2 {
        shop.assert_incomplete(Code::FailedPrecondition).await;
    }
    assert_eq!(shop.services.0.lock().charges, [5, 5]);
}

#[tokio::test(start_paused = true)]
async fn a_keyed_call_of_a_future_that_is_not_polled_blocks_no_other_one() {
    let mut shop = Shop::with_shared_store().await;
    shop.deploy(async |ctx, tiers| {
        let tiers = &tiers;
        let pay = |id| async move {
            let mut second = Box::pin(tiers.tip(2));
            tokio::select! {
                biased;
                first = tiers.charge(id, 1) => drop(first?),
                _ = &mut second => unreachable!("it waits for the first"),
            }
            tiers.tip(3).await?;
            Ok(second.await.and(Ok(0))?)
        };
        let paid = ctx.record_step("pay", pay).await?;
        ship(&ctx, tiers).await.and(Ok(paid))
    })
    .await;
    shop.assert_finishes(&[1, 3, 2]).await;
}

#[tokio::test(start_paused = true)]
async fn a_future_cannot_retry_its_way_to_another_keyed_method() {
    let mut shop = Shop::with_shared_store().await;
    shop.interrupt(SECOND, async |ctx, tiers| {
        let (tiers, is_rerun) = (&tiers, ctx.is_rerun());
        let pay = |id| async move {
            if !is_rerun {
                tiers.charge(id, 5).await?;
                return Err("not ready".into());
            }
            tiers.hold(id, 5).await.unwrap_err();
            Ok(tiers.hold(id, 5).await?)
        };
        Ok(ctx.record_step("pay", pay).await?)
    })
    .await;

    shop.assert_incomplete(Code::FailedPrecondition).await;
    assert_eq!(shop.services.0.lock().holds, 0);
}

#[tokio::test(start_paused = true)]
async fn a_future_starts_no_fallback_for_a_keyed_call_that_it_has_dropped() {
    let mut shop = Shop::with_shared_store().await;
    shop.deploy(async |ctx, tiers| {
        let tiers = &tiers;
        let pay = |id| async move {
            if tokio::time::timeout(SECOND / 2, tiers.charge(id, SLOW)).await.is_err() {
                tiers.tip(9).await?;
            }
            Ok(0)
        };
        Ok(ctx.record_step("pay", pay).await?)
    })
    .await;

    shop.assert_incomplete(Code::Unavailable).await;
    assert_eq!(shop.services.0.lock().charges, [SLOW]);
}

#[tokio::test(start_paused = true)]
async fn a_future_starts_no_fallback_for_a_keyed_call_without_a_response() {
    let mut shop = Shop::with_shared_store().await;
    shop.interrupt(SECOND, async |ctx, tiers| {
        let tiers = &tiers;
        let ship_or_refund = |id| async move {
            if tiers.ship(id).await.is_err() {
                tiers.tip(9).await?;
            }
            Ok(0)
        };
        Ok(ctx.record_step("ship", ship_or_refund).await?)
    })
    .await;
    shop.assert_finishes(&[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_step_that_a_declined_card_drops_names_join_and_asks_for_no_retry() {
    for is_declined_first in [true, false] {
        let mut shop = Shop::with_shared_store().await;
        shop.deploy(move |ctx, tiers| async move {
            let (declined, slow) =
                (charge(&ctx, &tiers, "card", DECLINED), charge(&ctx, &tiers, "fee", SLOW));
            let [first, second] = if is_declined_first { [declined, slow] } else { [slow, declined] };
            Ok(tokio::try_join!(first, second)?.0)
        })
        .await;

        for _ in 0..3 {
            let error = shop.place().await.unwrap_err();
            assert_eq!(error.code(), Some(Code::FailedPrecondition), "{error}");
            assert!(
                error.to_string().contains("use `join!`") && !error.to_string().contains("retry"),
                "{error}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_that_a_timeout_or_a_transient_error_drops_still_asks_for_a_retry() {
    let mut shop = Shop::with_shared_store().await;
    shop.deploy(async |ctx, tiers| {
        let fee = tokio::time::timeout(SECOND / 2, charge(&ctx, &tiers, "fee", SLOW));
        tokio::join!(charge(&ctx, &tiers, "card", DECLINED), fee).0.map_err(|error| ctx.final_error(error))
    })
    .await;
    shop.assert_incomplete(Code::Unavailable).await;
    sleep(SECOND).await;
    assert_eq!(shop.place().await.unwrap_err().to_string(), "declined");

    // The timeout does not poll the step that it drops.
    let mut shop = Shop::with_shared_store().await;
    shop.deploy(async |ctx, tiers| {
        let mut fee = Box::pin(charge(&ctx, &tiers, "fee", SLOW));
        tokio::select! {
            biased;
            charged = &mut fee => return charged,
            _ = charge(&ctx, &tiers, "card", 5) => {}
        }
        sleep(SECOND / 2).await;
        Err("timed out".into())
    })
    .await;
    shop.assert_incomplete(Code::Unavailable).await;

    let mut shop = Shop::with_shared_store().await;
    shop.deploy(async |ctx, tiers| {
        let shipped = async { Ok(ctx.step("ship", |_| tiers.set_shipped()).await?) };
        Ok(tokio::try_join!(charge(&ctx, &tiers, "fee", SLOW), shipped)?.0)
    })
    .await;
    shop.assert_incomplete(Code::Unavailable).await;
    shop.assert_finishes(&[SLOW]).await;
}

/// Returns the warnings about steps from one call of `handler`.
async fn warnings_of<F>(handler: impl Fn(Context, Tiers) -> F + Send + Sync + 'static) -> String
where
    F: Future<Output = rpcnet::Result<u64>> + Send + 'static,
{
    let mut shop = Shop::with_shared_store().await;
    shop.deploy(handler).await;

    let warnings = Warnings::capture();
    let _ = shop.place().await;
    sleep(60 * SECOND).await;
    warnings.lines_with("rpcnet::steps").join("\n")
}

#[tokio::test(start_paused = true)]
async fn a_replaced_request_id_is_logged_and_a_generated_one_is_not() {
    let log = warnings_of(async |ctx, tiers| {
        ctx.step("generated id", |_| tiers.tip(1)).await?;
        charge(&ctx, &tiers, "id of the step", 2).await?;
        Ok(ctx.step("own id", |_| tiers.charge(ID, 3)).await?.0)
    })
    .await;

    assert_contains(&log, &["another request id than its own", r#"step="own id""#]);
    assert_eq!(log.lines().count(), 1, "{log}");
}

#[tokio::test(start_paused = true)]
async fn a_hidden_failure_of_a_read_is_logged() {
    let log = warnings_of(async |ctx, tiers| {
        Ok(ctx.step("stock", |_| async { Ok::<_, CallError>(tiers.stock().await.unwrap_or(0)) }).await?)
    })
    .await;
    assert_contains(log, &["a rerun can get another value", r#"step="stock""#]);
}

#[tokio::test(start_paused = true)]
async fn a_future_that_hangs_is_logged() {
    let log =
        warnings_of(async |ctx, _| Ok(ctx.record_step("label", |_| std::future::pending()).await?)).await;
    assert_contains(log, &["has run for 30 s", r#"step="label""#]);
}

#[tokio::test(start_paused = true)]
async fn a_value_that_exceeds_the_journal_is_logged() {
    let log = warnings_of(async |ctx, tiers| {
        ctx.record_step("invoice", async |_| Ok("i".repeat(2 << 20))).await?;
        ctx.step("large catalog", |_| tiers.catalog(2 << 20)).await?;

        let summary = async |_| Ok(tiers.catalog(2 << 20).await?.len() as u64);
        Ok(ctx.record_step("size", summary).await?)
    })
    .await;

    assert_contains(&log, &["a rerun runs the step again", r#"step="invoice""#, r#"step="large catalog""#]);
    assert_eq!(log.lines().count(), 2, "{log}");
}
