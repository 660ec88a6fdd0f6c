//! `Context::record_step`.

use super::*;

#[tokio::test(start_paused = true)]
async fn an_outside_provider_gets_the_same_id_until_its_value_is_stored() {
    let (mut shop, keys) = (Shop::with_shared_store().await, Arc::<Mutex<Vec<Uuid>>>::default());
    let provider = Arc::clone(&keys);

    shop.interrupt(90 * SECOND, move |ctx, tiers| {
        let provider = Arc::clone(&provider);
        async move {
            let post = |id| async move {
                let mut keys = provider.lock();
                keys.push(id);
                if keys.len() == 1 { Err("timeout".into()) } else { Ok(keys.len() as u64) }
            };
            let receipt = ctx.record_step("charge", post).await?;
            Ok(ctx.step("ship", |id| tiers.ship(id)).await.and(Ok(receipt))?)
        }
    })
    .await;

    assert_eq!(shop.assert_finishes(&[]).await, 2);
    let keys = keys.lock();
    assert_eq!(*keys, [keys[0]; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_value_is_stored_before_the_handler_gets_it() {
    let mut shop = Shop::with_shared_store().await;
    shop.deploy(async |ctx, _| {
        ctx.record_step("draw", async |_| Ok(1)).await?;
        std::future::pending().await
    })
    .await;
    shop.crash_after(SECOND).await;

    shop.deploy(async |ctx, _| Ok(ctx.record_step("draw", async |_| Ok(true)).await?.into())).await;
    shop.assert_incomplete(Code::FailedPrecondition).await;

    shop.deploy(async |ctx, _| Ok(ctx.record_step("draw", async |_| Ok(2)).await?)).await;
    assert_eq!(shop.place().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_later_step_does_not_get_the_result_of_an_equal_call_in_a_replayed_future() {
    let mut shop = Shop::with_shared_store().await;
    shop.interrupt(SECOND, async |ctx, tiers| {
        let payments = &tiers;
        ctx.record_step("deposit", |id| async move { Ok(payments.charge(id, 5).await?) }).await?;
        if ctx.is_rerun() { plain_order(ctx, tiers).await } else { Err(ctx.not_executed("not ready".into())) }
    })
    .await;
    shop.assert_finishes(&[5, 5]).await;
}
