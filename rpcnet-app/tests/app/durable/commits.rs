//! Orders whose handler commits its result.

use rpcnet::store::{ClaimedRecord, RequestOutcome};

use super::*;

impl Shop {
    /// Deploys a checkout that runs the plain order, waits for `pause`, commits 9, and continues with `after`.
    async fn deploy_committing<F>(&mut self, pause: Duration, after: fn(Context, Tiers) -> F)
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let store = self.store.clone();
        self.deploy(move |ctx, tiers, cents| {
            let store = store.clone();
            async move {
                plain_order(ctx.clone(), tiers.clone(), cents).await?;
                sleep(pause).await;

                store
                    .commit(&ctx, &9_u64)
                    .await
                    .map_err(|error| ShopError::Unavailable(error.to_string()))?;
                after(ctx, tiers).await
            }
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_order_does_not_run_again_after_a_crash_right_after_its_commit() {
    let mut shop = Shop::start().await;
    shop.deploy_committing(Duration::ZERO, |_, _| std::future::pending()).await;
    tokio::time::timeout(SECOND, shop.place(5)).await.unwrap_err();

    shop.deploy(plain_order).await;
    sleep(2 * MINUTE).await;
    assert_eq!((shop.place(5).await.unwrap(), shop.runs(), shop.store.open_requests()), (9, 1, 0));
}

#[tokio::test(start_paused = true)]
async fn either_the_commit_or_a_cancel_that_races_with_it_succeeds() {
    let mut outcomes = Vec::new();

    for millis in (990..1040).step_by(4) {
        let mut shop = Shop::secured().await;
        let requests = shop.requests_as(OPERATOR).await;
        shop.deploy_committing(SECOND, |_, _| async { Ok(9) }).await;

        let cancel = async {
            while shop.services.0.lock().parcels == 0 {
                sleep(SECOND / 1000).await;
            }
            sleep(Duration::from_millis(millis)).await;
            requests.cancel(ID).await
        };
        let (result, cancelled) = tokio::join!(shop.place(5), cancel);

        let expected = if cancelled.is_ok() { Err(Some(Reason::RequestCancelled)) } else { Ok(9) };
        assert_eq!(result.map_err(|error| error.reason()), expected, "{millis} ms");
        outcomes.push(cancelled.is_ok());
    }
    assert!(outcomes.contains(&true) && outcomes.contains(&false), "{outcomes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_step_after_the_commit_is_refused() {
    let mut shop = Shop::start().await;
    shop.deploy_committing(Duration::ZERO, |ctx, tiers| async move {
        Ok(ctx.run_step("fee", |id| tiers.charge(id, 1)).await?)
    })
    .await;

    assert_contains(shop.place(5).await.unwrap_err(), &[r#"step "fee" follows the commit"#]);
    shop.assert_books(&[5], 1);
}

#[tokio::test(start_paused = true)]
async fn a_run_cannot_commit_before_it_has_reached_the_earlier_steps() {
    let mut shop = Shop::with_open_order().await;
    let store = shop.store.clone();
    shop.deploy(move |ctx, _, _| {
        let store = store.clone();
        async move { store.commit(&ctx, &9_u64).await.and(Ok(9)).or(Err(ShopError::Declined)) }
    })
    .await;
    shop.assert_waits(&[r#"step "charge" was begun"#]).await;

    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn the_result_of_a_handler_is_ignored_after_a_commit_with_an_unknown_outcome() {
    let mut shop = Shop::start().await;
    let store = shop.store.clone();
    shop.deploy(move |ctx, _, _| {
        ClaimedRecord::from_context(&ctx, &store).unwrap().report(RequestOutcome::Unknown);
        async { Ok(9) }
    })
    .await;
    assert_contains(shop.assert_continued(5).await, &["whether its commit has succeeded"]);

    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}
