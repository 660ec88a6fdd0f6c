//! The errors that end an order, and those that leave it open.

use super::*;

async fn declining_order(ctx: Context, tiers: Tiers, cents: u64) -> Outcome {
    match ctx.run_step("charge", |id| tiers.charge(id, cents)).await {
        Err(StepError::Failed(CallError::App(declined))) => return Err(ctx.final_error(declined)),
        result => result?,
    };
    ctx.run_step("ship", |id| tiers.ship(id)).await?;
    Ok(cents)
}

async fn provider_declines() -> Outcome {
    Err(ShopError::Declined)
}

#[tokio::test(start_paused = true)]
async fn a_marked_error_is_the_result() {
    let mut shop = Shop::start().await;
    shop.deploy(declining_order).await;

    shop.assert_declined(DECLINED).await;
    assert_eq!(shop.runs(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_mark_shows_in_the_first_declined_order_and_a_deployment_mends_it() {
    let mut shop = Shop::start().await;
    shop.deploy(plain_order).await;

    assert_contains(shop.assert_continued(DECLINED).await, &["Declined", "`Context::final_error`"]);

    shop.deploy(declining_order).await;
    shop.assert_finished_within(MINUTE).await;
    shop.assert_declined(DECLINED).await;
}

#[tokio::test(start_paused = true)]
async fn an_error_before_the_first_step_also_needs_the_mark() {
    let mut shop = Shop::start().await;
    shop.deploy(|_, _, _| provider_declines()).await;
    assert_contains(shop.assert_continued(5).await, &["Declined", "`Context::final_error`"]);

    shop.deploy(|ctx, _, _| async move { Err(ctx.final_error(ShopError::Declined)) }).await;
    shop.assert_finished_within(MINUTE).await;
    shop.assert_declined(5).await;
}

#[tokio::test(start_paused = true)]
async fn the_refusal_of_a_provider_ends_the_order_only_from_inside_ok() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, _, _| async move {
        let charged = ctx.run_step("charge", |_| provider_declines()).await;
        charged.map_err(|_| ctx.final_error(ShopError::Declined))
    })
    .await;
    assert_contains(shop.assert_continued(5).await, &[r#"step "charge""#, "inside `Ok`"]);

    shop.deploy(|ctx, _, _| async move {
        let charged = ctx.run_infallible_step("charge", |_| provider_declines()).await?;
        charged.map_err(|declined| ctx.final_error(ctx.not_executed(declined)))
    })
    .await;
    shop.assert_finished_within(MINUTE).await;
    shop.assert_declined(5).await;
}

#[tokio::test(start_paused = true)]
async fn the_mark_is_ignored_while_a_call_of_a_step_has_no_response() {
    for reads_first in [false, true] {
        let mut shop = Shop::start().await;
        shop.set_warehouse_down(true);
        shop.deploy(move |ctx, tiers, cents| async move {
            let order = async {
                ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
                if reads_first {
                    ctx.run_step("stock", |_| tiers.stock()).await?;
                }
                ctx.run_step("ship", |id| tiers.ship(id)).await?;
                Ok(cents)
            };
            order.await.map_err(|error| ctx.final_error(error))
        })
        .await;

        shop.assert_continued(5).await;
        shop.assert_finishes().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_mark_is_ignored_before_a_rerun_has_reached_the_earlier_steps() {
    let mut shop = Shop::with_open_order().await;
    shop.deploy(|ctx, _, _| async move { Err(ctx.final_error(ShopError::Declined)) }).await;

    sleep(MINUTE).await;
    assert!(shop.runs() > 2 && shop.store.open_requests() == 1);

    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn the_caller_learns_of_the_mark_after_a_recorded_error_and_not_after_an_outage() {
    for (cents, names_mark) in [(DECLINED, true), (5, false)] {
        let mut shop = Shop::start().await;
        shop.set_warehouse_down(true);
        shop.deploy(plain_order).await;

        let error = shop.assert_continued(cents).await.to_string();
        assert_eq!(error.contains("final_error"), names_mark, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_has_the_outage_that_follows_a_tolerated_refusal() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, _| async move {
        ctx.run_step("tip", |id| tiers.charge(id, DECLINED)).await.unwrap_err();
        Err(ShopError::Unavailable("no connection".into()))
    })
    .await;

    let warnings = Warnings::capture();
    shop.assert_continued(5).await;
    assert_contains(&warnings.lines_with("the workers run it again")[0], &["no connection", "Declined"]);
}

#[tokio::test(start_paused = true)]
async fn the_mark_of_another_type_does_not_match_a_variant_for_unknown_errors() {
    #[derive(Debug, Serialize, Deserialize)]
    enum Open {
        Declined,
        #[serde(other)]
        Unknown,
    }

    #[rpc_trait]
    trait Labels {
        #[rpc(durable)]
        async fn buy(&self, ctx: Context, request_id: Uuid) -> Result<u64, Open> {
            let _ = request_id;
            let _ = ctx.final_error("Refused");
            Err(Open::Unknown)
        }
    }
    impl Labels for () {}

    discard_other_logs();
    assert_eq!(
        LabelsClient::in_process(()).buy(ID).await.unwrap_err().reason(),
        Some(Reason::StepIncomplete)
    );
}

#[tokio::test(start_paused = true)]
async fn the_mark_applies_only_to_its_own_error() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, cents| async move {
        ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
        Some(cents).ok_or(ctx.final_error(ShopError::Declined))?;
        Err(ShopError::Unavailable("no connection".into()))
    })
    .await;

    shop.assert_continued(5).await;
}

#[tokio::test(start_paused = true)]
async fn the_mark_also_works_for_an_untyped_error() {
    #[rpc_trait]
    trait Labels {
        #[rpc(durable)]
        async fn buy(&self, ctx: Context, request_id: Uuid, is_final: bool) -> rpcnet::Result<u64> {
            let _ = request_id;
            let error = AppError::msg("declined");
            Err(if is_final { ctx.final_error(error) } else { error })
        }
    }
    impl Labels for () {}

    discard_other_logs();
    let labels = LabelsClient::in_process(());

    assert!(matches!(labels.buy(ID, true).await, Err(CallError::App(_))));
    assert_eq!(labels.buy(OTHER_ID, false).await.unwrap_err().reason(), Some(Reason::StepIncomplete));
}

#[tokio::test(start_paused = true)]
async fn the_mark_finds_an_error_with_a_set_although_its_order_changes() {
    type Missing = std::collections::HashSet<u64>;

    #[rpc_trait]
    trait Stock {
        #[rpc(durable)]
        async fn reserve(&self, ctx: Context, request_id: Uuid) -> Result<u64, Missing> {
            let _ = request_id;
            Err(ctx.final_error(Missing::from_iter(0..50)))
        }
    }
    impl Stock for () {}

    discard_other_logs();
    let result = StockClient::in_process(()).reserve(ID).await;
    assert!(matches!(result, Err(CallError::App(_))), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn a_refund_can_follow_the_error_that_run_call_has_stored() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, cents| async move {
        ctx.run_step("deposit", |id| tiers.charge(id, cents)).await?;
        let declined = ctx.run_call("rest", |id| tiers.charge(id, DECLINED)).await?.unwrap_err();
        let declined = ctx.final_error(declined);
        ctx.run_step("refund", |id| tiers.refund(id)).await?;
        Err(declined)
    })
    .await;

    shop.assert_declined(5).await;
    assert_eq!(shop.services.0.lock().refunds, 1);
}

#[tokio::test(start_paused = true)]
async fn no_refund_follows_a_step_that_can_still_succeed_and_the_order_does_not_end_without_it() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, cents| async move {
        ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
        let _ = ctx.run_step("label", |_| provider_declines()).await;
        let _ = ctx.run_step("refund", |id| tiers.refund(id)).await;
        Err(ctx.final_error(ShopError::Declined))
    })
    .await;

    assert_contains(shop.assert_continued(5).await, &[r#"step "label""#, "return it inside `Ok`"]);
    assert_eq!(shop.services.0.lock().refunds, 0);
}

#[tokio::test(start_paused = true)]
async fn an_order_does_not_succeed_without_the_value_of_a_step() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, _, cents| async move {
        let _ = ctx.run_step("mail", |_| provider_declines()).await;
        Ok(cents)
    })
    .await;

    assert_contains(shop.assert_continued(5).await, &[r#"step "mail""#]);
}
