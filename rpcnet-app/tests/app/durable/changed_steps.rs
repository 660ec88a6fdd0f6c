//! Deployments that change the steps of a handler, or their values, while its orders are open.

use super::*;

async fn renamed_order(ctx: Context, tiers: Tiers, cents: u64) -> Outcome {
    let charged = ctx.run_step("charge card", |id| tiers.charge(id, cents)).await?;
    ctx.run_step("ship", |id| tiers.ship(id)).await?;
    Ok(charged)
}

async fn order_with_fee(ctx: Context, tiers: Tiers, cents: u64) -> Outcome {
    ctx.run_step("fee", |id| tiers.charge(id, 1)).await?;
    plain_order(ctx, tiers, cents).await
}

async fn patched_rename(ctx: Context, tiers: Tiers, cents: u64) -> Outcome {
    if ctx.patched("card") {
        renamed_order(ctx, tiers, cents).await
    } else {
        plain_order(ctx, tiers, cents).await
    }
}

async fn patched_insert(ctx: Context, tiers: Tiers, cents: u64) -> Outcome {
    if ctx.patched("fee") {
        order_with_fee(ctx, tiers, cents).await
    } else {
        plain_order(ctx, tiers, cents).await
    }
}

async fn patched_removal(ctx: Context, tiers: Tiers, cents: u64) -> Outcome {
    if ctx.patched("no fee") {
        plain_order(ctx, tiers, cents).await
    } else {
        order_with_fee(ctx, tiers, cents).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_renamed_step_does_not_charge_again_and_the_order_finishes_with_patched() {
    let mut shop = Shop::with_open_order().await;
    shop.deploy(renamed_order).await;
    shop.set_warehouse_down(false);

    shop.assert_waits(&[r#"step "charge card" is new"#, r#"step "charge""#, "`Context::patched`"]).await;
    shop.assert_books(&[5], 0);

    shop.deploy(patched_rename).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn an_inserted_step_runs_after_an_operator_has_allowed_it() {
    let (mut shop, requests) = Shop::secured_with_open_order().await;
    shop.deploy(order_with_fee).await;
    shop.set_warehouse_down(false);

    shop.assert_waits(&[r#"step "fee" is new"#, "`--allow`"]).await;
    assert_eq!(requests.show(ID).await.unwrap().unwrap().obstacle, Some(Obstacle::NewStep));
    assert_contains(requests.allow_step(ID, "tip").await.unwrap_err(), &[r#"is "fee", and not "tip""#]);
    shop.assert_books(&[5], 0);

    requests.allow_step(ID, "fee").await.unwrap();
    shop.assert_finished_within(2 * SECOND).await;
    shop.assert_books(&[5, 1], 1);
}

#[tokio::test(start_paused = true)]
async fn an_operator_can_skip_a_removed_step_only_if_it_has_no_value() {
    let (mut shop, requests) = Shop::secured_with_open_order().await;
    shop.deploy(|_, _, cents| async move { Ok(cents) }).await;

    shop.assert_waits(&[r#"step "charge" was begun"#]).await;
    assert_contains(requests.skip_step(ID, "charge").await.unwrap_err(), &["has taken effect"]);

    shop.deploy(|ctx, tiers, cents| async move {
        Ok(ctx.run_step("charge", |id| tiers.charge(id, cents)).await?)
    })
    .await;
    shop.assert_waits(&[r#"step "ship" was begun"#, "`--skip`"]).await;
    assert_eq!(requests.show(ID).await.unwrap().unwrap().obstacle, Some(Obstacle::UnreachedStep));

    requests.skip_step(ID, "ship").await.unwrap();
    shop.assert_finished_within(2 * SECOND).await;
    shop.assert_books(&[5], 0);
}

#[tokio::test(start_paused = true)]
async fn an_old_worker_does_not_charge_an_order_that_a_new_one_has_authorized() {
    let authorizing_order = |ctx: Context, tiers: Tiers, cents| async move {
        ctx.run_step("authorize", |id| tiers.charge(id, cents)).await?;
        ctx.run_step("ship", |id| tiers.ship(id)).await?;
        Ok(cents)
    };
    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.deploy(authorizing_order).await;
    shop.assert_continued(5).await;

    shop.deploy(plain_order).await;
    shop.set_warehouse_down(false);
    shop.assert_waits(&[r#"step "charge" is new"#, r#"step "authorize""#]).await;

    // The old worker stays, and takes some of the runs.
    shop.add_checkout(authorizing_order).await;
    shop.assert_finished_within(10 * MINUTE).await;
    shop.assert_books(&[5], 1);
}

#[tokio::test(start_paused = true)]
async fn after_the_rollback_of_a_step_that_has_only_started_a_refusal_ends_the_order_once_it_is_skipped() {
    let mut shop = Shop::secured().await;
    shop.deploy(|ctx, _, _| async move { Ok(ctx.run_step("fraud check", |_| provider_is_down()).await?) })
        .await;
    shop.assert_continued(5).await;

    shop.deploy(|ctx, _, _| async move { Err(ctx.final_error(ShopError::Declined)) }).await;
    let error = shop.assert_waits(&[r#"step "fraud check" was begun"#, "`--skip`"]).await;
    assert!(!error.contains("try_join"), "{error}");

    shop.requests_as(OPERATOR).await.skip_step(ID, "fraud check").await.unwrap();
    shop.assert_finished_within(2 * SECOND).await;
    shop.assert_declined(5).await;
}

/// Opens an order of 5 cents with `old`, and one of 6 with `patched`. Rolls back, and deploys `patched` again. Returns the charges.
///
/// The old code finishes the first order. The second one waits with `error`.
async fn charges_after_rollback<F, G>(
    old: fn(Context, Tiers, u64) -> F,
    patched: fn(Context, Tiers, u64) -> G,
    error: &[&str],
) -> Vec<u64>
where
    F: Future<Output = Outcome> + Send + 'static,
    G: Future<Output = Outcome> + Send + 'static,
{
    let mut shop = Shop::start().await;
    let checkout = CheckoutClient::new(shop.client.clone());
    shop.set_warehouse_down(true);
    shop.deploy(old).await;
    shop.assert_continued(5).await;

    shop.deploy(patched).await;
    checkout.place(OTHER_ID, 6).await.unwrap_err();
    sleep(2 * MINUTE).await;
    assert_contains(shop.place(5).await.unwrap_err(), &[r#"step "ship""#]);

    shop.deploy(old).await;
    shop.set_warehouse_down(false);
    sleep(2 * MINUTE).await;
    assert_eq!(shop.place(5).await.unwrap(), 5);
    assert_contains(checkout.place(OTHER_ID, 6).await.unwrap_err(), error);

    shop.deploy(patched).await;
    shop.assert_finished_within(MINUTE + 5 * SECOND).await;

    let books = shop.services.0.lock();
    assert_eq!(books.parcels, 2);
    books.charges.clone()
}

#[tokio::test(start_paused = true)]
async fn patched_inserts_a_step_only_for_new_orders_also_through_a_rollback() {
    let error = [r#"step "ship" has followed step "fee""#];
    assert_eq!(charges_after_rollback(plain_order, patched_insert, &error).await, [5, 1, 6]);
}

#[tokio::test(start_paused = true)]
async fn patched_renames_a_step_only_for_new_orders_also_through_a_rollback() {
    let error = [r#"step "charge" is new"#, r#"step "charge card""#];
    assert_eq!(charges_after_rollback(plain_order, patched_rename, &error).await, [5, 6]);
}

#[tokio::test(start_paused = true)]
async fn patched_removes_a_step_only_for_new_orders_also_through_a_rollback() {
    let error = [r#"step "fee" is new"#];
    assert_eq!(charges_after_rollback(order_with_fee, patched_removal, &error).await, [1, 5, 6]);
}

#[tokio::test(start_paused = true)]
async fn an_order_of_the_new_path_continues_after_the_call_of_patched_is_removed() {
    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.deploy(patched_rename).await;
    shop.assert_continued(5).await;

    shop.deploy(renamed_order).await;
    shop.assert_finishes().await;
}

/// Opens an order of 5 cents with `old`, and one of 6 with `new`. Returns the charges after `patched` has finished both.
async fn charges_after_late_patch<F, G, H>(
    old: fn(Context, Tiers, u64) -> F,
    new: fn(Context, Tiers, u64) -> G,
    patched: fn(Context, Tiers, u64) -> H,
) -> Vec<u64>
where
    F: Future<Output = Outcome> + Send + 'static,
    G: Future<Output = Outcome> + Send + 'static,
    H: Future<Output = Outcome> + Send + 'static,
{
    let mut shop = Shop::start().await;
    let checkout = CheckoutClient::new(shop.client.clone());
    shop.set_warehouse_down(true);
    shop.deploy(old).await;
    shop.assert_continued(5).await;

    shop.deploy(new).await;
    checkout.place(OTHER_ID, 6).await.unwrap_err();

    // Both orders report the outage, and no obstacle.
    shop.deploy(patched).await;
    sleep(2 * MINUTE).await;
    for result in [shop.place(5).await, checkout.place(OTHER_ID, 6).await] {
        assert_eq!(result.unwrap_err().code(), Some(Code::Unavailable));
    }

    shop.set_warehouse_down(false);
    shop.assert_finished_within(2 * MINUTE).await;

    let books = shop.services.0.lock();
    assert_eq!(books.parcels, 2);
    books.charges.clone()
}

#[tokio::test(start_paused = true)]
async fn patched_also_finishes_the_orders_of_a_deployment_that_has_lacked_it() {
    assert_eq!(charges_after_late_patch(plain_order, renamed_order, patched_rename).await, [5, 6]);
    assert_eq!(charges_after_late_patch(plain_order, order_with_fee, patched_insert).await, [5, 1, 6]);
    assert_eq!(charges_after_late_patch(order_with_fee, plain_order, patched_removal).await, [1, 5, 6]);
}

#[tokio::test(start_paused = true)]
async fn several_late_patches_change_no_answer_that_fits() {
    let new = |ctx: Context, tiers: Tiers, cents| async move {
        ctx.run_step("fee", |id| tiers.charge(id, 1)).await?;
        renamed_order(ctx, tiers, cents).await
    };
    let patched = |ctx: Context, tiers: Tiers, cents| async move {
        let has_tip = ctx.patched("tip");
        if ctx.patched("fee") {
            ctx.run_step("fee", |id| tiers.charge(id, 1)).await?;
        }
        patched_rename(ctx.clone(), tiers.clone(), cents).await?;

        if has_tip {
            ctx.run_step("tip", |id| tiers.charge(id, 2)).await?;
        }
        Ok(cents)
    };
    assert_eq!(charges_after_late_patch(plain_order, new, patched).await, [5, 1, 6]);
}

/// Starts a shop whose order has a discount of 2 cents from a step, and has begun its charge.
async fn shop_with_discounted_order() -> Shop {
    let mut shop = Shop::secured().await;
    shop.deploy(|ctx, _, _| async move {
        ctx.run_infallible_step("discount", async |_| 2).await?;
        Ok(ctx.run_step("charge", |_| provider_is_down()).await?)
    })
    .await;

    shop.assert_continued(5).await;
    shop
}

#[tokio::test(start_paused = true)]
async fn the_rollback_of_a_step_does_not_repeat_a_later_one_without_its_value() {
    let mut shop = shop_with_discounted_order().await;
    shop.deploy(plain_order).await;

    shop.assert_waits(&[r#"step "charge" has followed step "discount""#]).await;
    shop.assert_books(&[], 0);

    // The patch is false at first, and that path must not charge either.
    shop.deploy(|ctx, tiers, mut cents| async move {
        if ctx.patched("discount") {
            cents -= ctx.run_infallible_step("discount", async |_| 1).await?;
        }
        plain_order(ctx, tiers, cents).await
    })
    .await;
    shop.assert_finished_within(2 * MINUTE).await;
    shop.assert_books(&[3], 1);
}

#[tokio::test(start_paused = true)]
async fn a_reordered_step_needs_one_permission_also_if_it_then_fails() {
    let mut shop = shop_with_discounted_order().await;
    shop.set_warehouse_down(true);
    shop.deploy(|ctx, tiers, cents| async move {
        ctx.run_step("charge", |id| tiers.ship(id)).await?;
        Ok(cents - ctx.run_infallible_step("discount", async |_| 1).await?)
    })
    .await;
    shop.assert_waits(&[r#"step "charge" has followed"#, "`--allow`"]).await;

    shop.requests_as(OPERATOR).await.allow_step(ID, "charge").await.unwrap();
    sleep(2 * MINUTE).await;
    shop.set_warehouse_down(false);

    shop.assert_finished_within(MINUTE + 5 * SECOND).await;
    assert_eq!(shop.place(5).await.unwrap(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_begun_step_waits_for_the_slow_branch_of_an_earlier_one() {
    let mut shop = shop_with_discounted_order().await;
    shop.deploy(|ctx, tiers, cents| async move {
        let slow_branch = async {
            sleep(2 * SECOND).await;
            ctx.run_infallible_step("discount", async |_| 1).await
        };
        let (charged, discount) =
            tokio::join!(ctx.run_step("charge", |id| tiers.charge(id, cents)), slow_branch);
        Ok(charged? - discount?)
    })
    .await;

    shop.assert_finished_within(MINUTE).await;
    assert_eq!((shop.place(5).await.unwrap(), shop.runs()), (3, 2));
}

#[tokio::test(start_paused = true)]
async fn a_failed_query_in_one_branch_does_not_put_an_old_order_on_the_new_path() {
    let mut shop = shop_with_discounted_order().await;
    let services = shop.services.clone();
    shop.deploy(move |ctx, tiers, cents| {
        let is_query_failing = services.0.lock().runs.len() == 2;
        async move {
            let fee = u64::from(ctx.patched("fee"));
            let discount = async {
                sleep(SECOND).await;
                if is_query_failing {
                    provider_is_down().await?;
                }
                Ok::<u64, ShopError>(ctx.run_infallible_step("discount", async |_| 1).await?)
            };

            let charge = async {
                sleep(2 * SECOND).await;
                ctx.run_step("charge", |id| tiers.charge(id, cents + fee)).await
            };

            let (charged, discount) = tokio::join!(charge, discount);
            Ok(charged? - discount?)
        }
    })
    .await;

    shop.assert_finished_within(MINUTE).await;
    shop.assert_books(&[5], 0);
}

#[derive(Default, Serialize, Deserialize)]
struct Quote {
    discount: Option<u64>,
}

#[derive(Default, Serialize, Deserialize)]
struct RenamedQuote {
    rebate: Option<u64>,
}

#[derive(Default, Serialize, Deserialize)]
struct AliasedQuote {
    #[serde(alias = "discount")]
    rebate: Option<u64>,
}

impl Shop {
    /// Deploys a checkout that reads the stored quote as a `Q`.
    async fn deploy_with_quote<Q>(&mut self, discount_of: fn(Q) -> Option<u64>)
    where
        Q: Default + Serialize + serde::de::DeserializeOwned + Send + 'static,
    {
        self.deploy(move |ctx, tiers, cents| async move {
            let discount = discount_of(ctx.run_infallible_step("quote", async |_| Q::default()).await?);
            plain_order(ctx, tiers, cents - discount.unwrap_or(0)).await
        })
        .await;
    }

    /// Starts a shop whose order has stored a discount of 2 cents, and has not charged yet.
    async fn with_quoted_order() -> Self {
        let mut shop = Self::secured().await;
        shop.deploy(|ctx, _, _| async move {
            ctx.run_infallible_step("quote", async |_| Quote { discount: Some(2) }).await?;
            provider_is_down().await
        })
        .await;

        shop.assert_continued(5).await;
        shop
    }
}

#[tokio::test(start_paused = true)]
async fn an_order_keeps_a_renamed_field_of_a_value_and_finishes_with_an_alias() {
    let mut shop = Shop::with_quoted_order().await;
    shop.deploy_with_quote(|quote: RenamedQuote| quote.rebate).await;
    shop.assert_waits(&["`discount`", r#"step "quote""#, "`alias`"]).await;
    shop.assert_books(&[], 0);

    shop.deploy_with_quote(|quote: AliasedQuote| quote.rebate).await;
    shop.assert_finished_within(MINUTE + 5 * SECOND).await;
    shop.assert_books(&[3], 1);
}

#[tokio::test(start_paused = true)]
async fn an_operator_can_accept_the_dropped_field_of_a_value() {
    let mut shop = Shop::with_quoted_order().await;
    let requests = shop.requests_as(OPERATOR).await;
    shop.deploy_with_quote(|quote: RenamedQuote| quote.rebate).await;

    shop.assert_waits(&["`discount`", "`--accept-dropped-field`"]).await;
    assert_eq!(requests.show(ID).await.unwrap().unwrap().obstacle, Some(Obstacle::DroppedField));

    requests.accept_dropped_field(ID).await.unwrap();
    shop.assert_finished_within(2 * SECOND).await;
    shop.assert_books(&[5], 1);
}

#[tokio::test(start_paused = true)]
async fn an_order_waits_for_code_that_can_read_its_value() {
    let mut shop = Shop::with_quoted_order().await;
    shop.deploy_with_quote(|discount: u64| Some(discount)).await;

    shop.assert_waits(&[r#"cannot read the value of step "quote""#]).await;
    let refusal = shop.requests_as(OPERATOR).await.accept_dropped_field(ID).await.unwrap_err();
    assert_contains(refusal, &["needs no permission"]);

    shop.deploy_with_quote(|quote: Quote| quote.discount).await;
    shop.assert_finished_within(MINUTE + 5 * SECOND).await;
    shop.assert_books(&[3], 1);
}

/// Charges for each item, and ends the order if the bank declines one.
async fn charge_items(ctx: Context, tiers: Tiers, items: [(&str, u64); 2]) -> Outcome {
    for (item, cents) in items {
        let charged = ctx.run_call(item, |id| tiers.charge(id, cents)).await?;
        charged.map_err(|declined| ctx.final_error(declined))?;
        ctx.run_step(&format!("ship {item}"), |id| tiers.ship(id)).await?;
    }
    Ok(5)
}

#[tokio::test(start_paused = true)]
async fn a_loop_in_another_order_does_not_end_a_paid_order_as_declined() {
    const TICKET: (&str, u64) = ("ticket", 5);
    const POSTER: (&str, u64) = ("poster", DECLINED);

    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);

    // A `HashMap` can have these two orders.
    shop.deploy(|ctx, tiers, _| {
        let items = if ctx.is_rerun() { [POSTER, TICKET] } else { [TICKET, POSTER] };
        charge_items(ctx, tiers, items)
    })
    .await;
    shop.assert_continued(5).await;
    shop.assert_waits(&[r#"step "poster" is new"#, r#"step "ticket""#, "stable order"]).await;

    shop.deploy(|ctx, tiers, _| charge_items(ctx, tiers, [TICKET, POSTER])).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_panic_at_a_new_step_keeps_its_obstacle() {
    let (mut shop, requests) = Shop::secured_with_open_order().await;
    shop.deploy(|ctx, tiers, cents| async move { Ok(order_with_fee(ctx, tiers, cents).await.unwrap()) })
        .await;
    shop.set_warehouse_down(false);
    shop.assert_waits(&[r#"step "fee" is new"#]).await;

    requests.allow_step(ID, "fee").await.unwrap();
    shop.assert_finished_within(2 * SECOND).await;
    shop.assert_books(&[5, 1], 1);
}
