//! Open orders continue on a handler with other steps.

use super::*;

type Charges = &'static [(&'static str, u64)];

async fn deploy(shop: &mut Shop, charges: Charges) {
    shop.deploy(move |ctx, tiers| async move {
        for (name, cents) in charges {
            charge(&ctx, &tiers, name, *cents).await?;
        }
        Ok(ctx.step("ship", |id| tiers.ship(id)).await.and(Ok(0))?)
    })
    .await;
}

/// Returns a shop whose order has made the charges of `old`, and whose handler has those of `new`.
async fn changed(old: Charges, new: Charges) -> Shop {
    let mut shop = Shop::with_shared_store().await;
    deploy(&mut shop, old).await;
    shop.retry_for(SECOND).await;

    deploy(&mut shop, new).await;
    shop
}

#[tokio::test(start_paused = true)]
async fn added_reordered_and_removed_steps_complete() {
    let shop =
        changed(&[("goods", 1), ("wrap", 2), ("postage", 3)], &[("tip", 4), ("postage", 3), ("goods", 1)])
            .await;

    let warnings = Warnings::capture();
    shop.assert_finishes(&[1, 2, 3, 4]).await;
    assert_contains(warnings.text(), &["has finished without a step", r#"step="wrap""#]);
}

#[tokio::test(start_paused = true)]
async fn a_renamed_step_runs_again_with_a_warning() {
    let shop = changed(&[("charge", 5)], &[("pay", 5)]).await;

    let warnings = Warnings::capture();
    shop.assert_finishes(&[5, 5]).await;
    assert_contains(warnings.text(), &["has finished without a step", r#"step="charge""#]);
}

#[tokio::test(start_paused = true)]
async fn added_steps_with_the_call_of_another_one_run() {
    let shop = changed(&[("second", 5)], &[("first", 5), ("second", 5), ("third", 5)]).await;
    shop.assert_finishes(&[5; 3]).await;
}

/// Takes a hold for each seller, and captures it. The amount of a capture is the number of its hold.
async fn pay_sellers(ctx: Context, tiers: Tiers, sellers: &[&str]) -> rpcnet::Result<u64> {
    for seller in sellers {
        let hold = ctx.step(&format!("hold {seller}"), |id| tiers.hold(id, 500)).await?;
        tiers.check_address().await.map_err(|error| ctx.not_executed(error.to_string()))?;
        charge(&ctx, &tiers, &format!("capture {seller}"), hold).await?;
    }
    Ok(ctx.step("ship", |id| tiers.ship(id)).await.and(Ok(0))?)
}

#[tokio::test(start_paused = true)]
async fn each_seller_gets_its_own_hold_if_another_one_now_comes_first() {
    // The first run stops after Bob's hold, so Ann is new in both cases.
    for sellers in [&["bob"][..], &["bob", "ann"]] {
        let mut shop = Shop::with_shared_store().await;
        shop.deploy(move |ctx, tiers| pay_sellers(ctx, tiers, sellers)).await;
        shop.retry_for(SECOND).await;

        shop.deploy(|ctx, tiers| pay_sellers(ctx, tiers, &["ann", "bob"])).await;
        shop.services.0.lock().can_ship = true;
        let first_retry = shop.place().await;

        shop.assert_finishes(&[2, 1]).await;
        first_retry.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_loop_with_numbered_names_in_another_order_repeats_no_call() {
    let shop = changed(&[("item 0", 1)], &[("item 0", 2), ("item 1", 1)]).await;
    shop.assert_incomplete(Code::FailedPrecondition).await;
    assert_eq!(shop.services.0.lock().charges, [1]);
}

#[tokio::test(start_paused = true)]
async fn the_error_of_an_added_step_before_the_charge_is_not_recorded_and_asks_for_no_retry() {
    let mut shop = changed(&[("charge", 5)], &[("deposit", DECLINED), ("charge", 5)]).await;
    for _ in 0..2 {
        shop.assert_incomplete(Code::FailedPrecondition).await;
    }

    deploy(&mut shop, &[("charge", 5)]).await;
    shop.assert_finishes(&[5]).await;
}

#[tokio::test(start_paused = true)]
async fn an_error_after_the_place_of_a_removed_step_is_final() {
    let shop = changed(&[("wrap", 2), ("charge", 5)], &[("charge", 5), ("deposit", DECLINED)]).await;
    assert_eq!(shop.place().await.unwrap_err().to_string(), "declined");
}

mod next_version {
    use super::*;

    #[rpc_trait]
    pub(super) trait Backend {
        #[rpc(read)]
        async fn price(&self) -> rpcnet::Result<Option<u64>>;
    }
}

#[tokio::test(start_paused = true)]
async fn another_version_of_a_method_reads_the_recorded_response() {
    let mut shop = Shop::with_shared_store().await;
    shop.interrupt(SECOND, async |ctx, tiers| {
        ctx.step("price", |_| tiers.price()).await?;
        plain_order(ctx, tiers).await
    })
    .await;

    let client = shop.client.clone();
    shop.deploy(move |ctx, tiers| {
        let prices = next_version::BackendClient::new(client.clone());
        async move {
            assert_eq!(ctx.step("price", |_| prices.price()).await?, Some(1));
            plain_order(ctx, tiers).await
        }
    })
    .await;
    shop.assert_finishes(&[5]).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_success_can_be_committed_before_the_effect_of_an_earlier_run() {
    let mut shop = changed(&[("charge", 5)], &[]).await;
    let store = shop.cluster.store();
    shop.deploy(move |ctx, _| {
        let store = store.clone();
        async move {
            rpcnet::store::ClaimedRecord::from_context(&ctx, &store).unwrap_err();
            Ok(store.commit(&ctx, &9).await.and(Ok(9))?)
        }
    })
    .await;
    assert_eq!(shop.place().await.unwrap(), 9);
}
