//! The values, the calls and the limits of `run_step`.

use super::*;

#[tokio::test(start_paused = true)]
async fn each_run_gets_the_first_value_and_a_failed_step_keeps_its_id() {
    let mut shop = Shop::start().await;
    let seen = Arc::new(Mutex::new(Vec::new()));
    shop.set_warehouse_down(true);

    let log = Arc::clone(&seen);
    shop.deploy(move |ctx, tiers, cents| {
        let log = Arc::clone(&log);
        async move {
            // The fallback gives another value once the warehouse is back.
            let read = |_| async { Ok::<_, ShopError>(tiers.stock().await.unwrap_or(0)) };
            let stock = ctx.run_step("stock", read).await?;

            ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
            let ship = |id| {
                log.lock().push((stock, id));
                tiers.ship(id)
            };
            ctx.run_step("ship", ship).await?;
            Ok(cents)
        }
    })
    .await;

    shop.assert_continued(5).await;
    shop.assert_finishes().await;

    let seen = seen.lock();
    assert!(seen.len() > 1 && seen.iter().all(|run| *run == (0, seen[0].1)), "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_read_is_not_stored() {
    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    shop.deploy(|ctx, tiers, cents| async move {
        ctx.run_step("stock", |_| tiers.stock()).await?;
        plain_order(ctx, tiers, cents).await
    })
    .await;

    shop.assert_continued(5).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_step_that_hangs_ends_at_its_timeout_and_runs_again() {
    for (timeout, expected) in [(None, 5 * MINUTE), (Some(20 * SECOND), 20 * SECOND)] {
        let mut shop = Shop::start().await;
        shop.deploy(move |ctx, _, _| async move {
            let hang = |_| std::future::pending::<Outcome>();
            match timeout {
                Some(timeout) => Ok(ctx.run_step_within("label", timeout, hang).await?),
                None => Ok(ctx.run_step("label", hang).await?),
            }
        })
        .await;

        tokio::time::timeout(SECOND, shop.place(5)).await.unwrap_err();
        sleep(expected + 2 * SECOND).await;

        let runs = shop.services.0.lock().runs.clone();
        assert!(runs.len() == 2 && runs[1] - runs[0] > expected, "{runs:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_keyed_call_with_another_id_is_refused_even_if_the_step_hides_that() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, cents| async move {
        let charge = |_| async { Ok::<_, ShopError>(tiers.charge(ID, cents).await.unwrap_or(0)) };
        Ok(ctx.run_step("charge", charge).await?)
    })
    .await;

    assert_contains(shop.assert_continued(5).await, &["pass the id that its function gets"]);
    shop.assert_books(&[], 0);
}

#[tokio::test(start_paused = true)]
async fn a_step_can_repeat_its_keyed_call_but_make_no_second_one() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, cents| async move {
        let charge = |id| async move {
            tiers.charge(id, cents).await?;
            tiers.charge(id, cents).await?;
            tiers.charge(id, cents + 1).await
        };
        Ok(ctx.run_step("charge", charge).await?)
    })
    .await;

    assert_contains(shop.assert_continued(5).await, &["give each one its own step"]);
    shop.assert_books(&[5], 0);
}

#[tokio::test(start_paused = true)]
async fn a_step_whose_value_exceeds_4_mib_does_not_run_again_without_an_operator() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, _, cents| async move {
        for name in ["front", "back"] {
            ctx.run_step(name, |_| async { Ok::<_, ShopError>("p".repeat(2 << 20)) }).await?;
        }
        Ok(cents)
    })
    .await;

    let error = shop.place(5).await.unwrap_err();
    assert_contains(error.to_string(), &["waits for an operator", r#"step "back""#, "4 MiB"]);

    sleep(5 * MINUTE).await;
    assert_eq!((shop.runs(), shop.store.open_requests()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_held_order_names_its_reason_and_not_the_outage_of_a_parallel_step() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, _, cents| async move {
        let ship = ctx.run_step("ship", |_| async { Outcome::Err(ShopError::Unavailable("down".into())) });
        let print = ctx.run_step("print", |_| async {
            sleep(SECOND).await;
            Ok::<_, ShopError>("p".repeat(5 << 20))
        });

        let (printed, shipped) = tokio::join!(print, ship);
        shipped?;
        printed?;
        Ok(cents)
    })
    .await;

    let warnings = Warnings::capture();
    let error = shop.place(5).await.unwrap_err();
    assert_contains(error.to_string(), &["waits for an operator", r#"step "print""#]);

    let lines = warnings.lines_with("waits for an operator method=");
    assert!(lines.len() == 1 && lines[0].contains("4 MiB"), "{}", warnings.text());
}

#[tokio::test(start_paused = true)]
async fn a_step_that_its_server_denies_is_not_reported_as_an_outage() {
    let mut shop = Shop::start().await;
    let denied = rpcnet::Status::new(Reason::PermissionDenied, rpcnet::Executed::No, "not for you");
    let deny = rpcnet::layer::AuthorizeLayer::new(move |_| Err(denied.clone()));
    let bank = Server::builder().service(BackendServer::new(shop.services.clone())).layer(deny);
    let bank = BackendClient::new(bank.in_process().unwrap());

    shop.deploy(move |ctx, _, cents| {
        let bank = bank.clone();
        async move { Ok(ctx.run_step("charge", |id| bank.charge(id, cents)).await?) }
    })
    .await;

    let error = shop.place(5).await.unwrap_err();
    assert_eq!(error.code(), Some(Code::FailedPrecondition), "{error}");
    assert_contains(error.to_string(), &[r#"step "charge" was denied"#]);
}

#[tokio::test(start_paused = true)]
async fn the_first_call_of_a_keyed_method_without_rerun_warns() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, cents| async move {
        for name in ["first refund", "second refund"] {
            ctx.run_step(name, |id| tiers.refund(id)).await?;
        }
        plain_order(ctx, tiers, cents).await
    })
    .await;

    let warnings = Warnings::capture();
    shop.place(5).await.unwrap();

    let lines = warnings.lines_with("does not run again");
    assert!(lines.len() == 1 && lines[0].contains("Backend/refund"), "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn each_run_gets_the_first_value_of_an_infallible_step() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, _, _| async move {
        ctx.run_infallible_step("draw", async |_| 1).await?;
        std::future::pending().await
    })
    .await;

    // No further step follows, so the value needs a write of its own.
    tokio::time::timeout(SECOND / 10, shop.place(5)).await.unwrap_err();
    shop.deploy(|ctx, _, _| async move { Ok(ctx.run_infallible_step("draw", async |_| 2).await?) }).await;

    shop.assert_finished_within(MINUTE).await;
    assert_eq!(shop.place(5).await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn interruptions_replay_a_handler_after_each_step_within_one_call() {
    let mut shop = Shop::start().await;
    shop.store.interrupt_after_each_step();
    shop.deploy(plain_order).await;

    assert_eq!((shop.place(5).await.unwrap(), shop.runs()), (5, 3));
    shop.assert_books(&[5], 1);
}

#[tokio::test(start_paused = true)]
async fn interruptions_show_a_handler_that_cannot_be_replayed_in_its_first_call() {
    let mut shop = Shop::start().await;
    shop.store.interrupt_after_each_step();
    shop.deploy(|ctx, tiers, cents| async move {
        let name = format!("charge {}", Uuid::new_v4());
        Ok(ctx.run_step(&name, |id| tiers.charge(id, cents)).await?)
    })
    .await;

    assert_contains(shop.assert_continued(5).await, &[r#"step "charge "#, "is new", "stable order"]);
    shop.assert_books(&[5], 0);
}

#[tokio::test(start_paused = true)]
async fn interruptions_show_an_effect_outside_of_a_step() {
    let mut shop = Shop::start().await;
    shop.store.interrupt_after_each_step();
    shop.deploy(|ctx, tiers, cents| async move {
        tiers.tip(1).await.unwrap();
        Ok(ctx.run_step("charge", |id| tiers.charge(id, cents)).await?)
    })
    .await;

    shop.place(5).await.unwrap();
    shop.assert_books(&[1, 5, 1], 0);
}
