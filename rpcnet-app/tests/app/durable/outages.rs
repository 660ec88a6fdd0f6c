//! An order outlasts the outages of its services, its workers and its store.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::*;

/// Charges, and then works for a second.
async fn slow_order(ctx: Context, tiers: Tiers, cents: u64) -> Outcome {
    ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
    sleep(SECOND).await;
    ctx.run_step("ship", |id| tiers.ship(id)).await?;
    Ok(cents)
}

#[tokio::test(start_paused = true)]
async fn another_worker_ships_within_15_s_after_the_caller_has_left_and_its_worker_was_killed() {
    let mut shop = Shop::start().await;
    shop.deploy(slow_order).await;
    shop.place_and_leave().await;

    shop.kill();
    let killed_at = Instant::now();
    shop.add_checkout(slow_order).await;
    shop.assert_finished_within(MINUTE).await;

    assert!(shop.services.0.lock().runs[1] - killed_at < 15 * SECOND);
    assert_eq!(shop.place(5).await.unwrap(), 5);
    shop.assert_books(&[5], 1);
    assert_eq!(shop.runs(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_order_outlasts_an_outage_beyond_all_windows_and_backs_off_to_a_run_per_minute() {
    let shop = Shop::with_open_order().await;
    sleep(20 * MINUTE).await;

    let runs = shop.services.0.lock().runs.clone();
    let pauses = Vec::from_iter(runs.windows(2).map(|pair| pair[1] - pair[0]));
    assert!(pauses[0] < 3 * SECOND, "{pauses:?}");
    assert!(pauses[6..].iter().all(|pause| (45 * SECOND..63 * SECOND).contains(pause)), "{pauses:?}");

    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn an_order_does_not_expire_while_all_its_workers_are_down_and_its_result_outlasts_the_window() {
    let mut shop = Shop::with_open_order().await;
    shop.store.set_window(MINUTE);
    shop.kill();

    sleep(10 * MINUTE).await;
    shop.deploy(plain_order).await;
    shop.assert_finishes().await;

    let runs = shop.runs();
    sleep(10 * MINUTE).await;
    assert_eq!(shop.place(5).await.unwrap(), 5);
    assert_eq!(shop.runs(), runs);
}

#[tokio::test(start_paused = true)]
async fn a_plain_question_mark_on_the_handlers_own_query_does_not_end_a_paid_order() {
    let mut shop = Shop::start().await;
    let is_database_away = Arc::new(AtomicBool::new(true));

    let is_away = Arc::clone(&is_database_away);
    shop.deploy(move |ctx, tiers, cents| {
        let query =
            if is_away.load(Relaxed) { Err(ShopError::Unavailable("no connection".into())) } else { Ok(()) };
        async move {
            ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
            query?;
            ctx.run_step("ship", |id| tiers.ship(id)).await?;
            Ok(cents)
        }
    })
    .await;

    assert_contains(shop.assert_continued(5).await, &["no connection", "`Context::final_error`"]);
    is_database_away.store(false, Relaxed);
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_deployment_mends_a_panic() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, cents| async move {
        ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
        panic!("a bug")
    })
    .await;

    assert_contains(shop.assert_continued(5).await, &["panicked"]);
    sleep(10 * MINUTE).await;
    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn an_order_continues_after_an_outage_of_its_store() {
    let mut shop = Shop::start().await;
    shop.deploy(slow_order).await;
    shop.place_and_leave().await;

    shop.store.stop();
    sleep(10 * MINUTE).await;
    shop.assert_books(&[5], 0);

    shop.store.start();
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_of_the_store_causes_no_takeover_of_a_running_order() {
    let long_order = |ctx: Context, _, cents| async move {
        Ok(ctx
            .run_step("work", |_| async {
                sleep(MINUTE).await;
                Ok::<_, ShopError>(cents)
            })
            .await?)
    };
    let mut shop = Shop::start().await;
    shop.add_checkout(long_order).await;
    shop.add_checkout(long_order).await;
    tokio::time::timeout(SECOND, shop.place(5)).await.unwrap_err();

    shop.store.stop();
    sleep(20 * SECOND).await;
    shop.store.start();

    shop.assert_finished_within(MINUTE).await;
    assert_eq!(shop.runs(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_order_that_has_crashed_its_worker_ten_times_waits_for_an_operator() {
    let hanging_order = |ctx: Context, tiers: Tiers, cents| async move {
        ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
        std::future::pending().await
    };
    let mut shop = Shop::start().await;
    let warnings = Warnings::capture();
    shop.deploy(hanging_order).await;
    shop.place_and_leave().await;

    for runs in 2..=10 {
        shop.deploy(hanging_order).await;
        sleep(MINUTE + 10 * SECOND).await;
        assert_eq!(shop.runs(), runs);
    }

    shop.deploy(plain_order).await;
    sleep(5 * MINUTE).await;
    let error = shop.place(5).await.unwrap_err();

    assert_eq!((error.code(), shop.runs()), (Some(Code::FailedPrecondition), 10), "{error}");
    assert_contains(error.to_string(), &["waits for an operator"]);
    assert_eq!(warnings.lines_with("waits for an operator method=").len(), 1, "{}", warnings.text());
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_is_not_ready_continues_no_order() {
    let shop = Shop::with_open_order().await;
    shop.checkouts[0].node().set_not_ready("its database is away");
    shop.set_warehouse_down(false);

    sleep(2 * MINUTE).await;
    assert_eq!(shop.runs(), 1);

    shop.checkouts[0].node().set_ready();
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_gated_worker_continues_an_order_only_with_the_quorum() {
    let mut shop = Shop::with_open_order().await;
    shop.kill();

    let script = shop.script(plain_order);
    let wire = |settings: AppBuilder| async move {
        let needs_nine = |node: rpcnet_cluster::ClusterMembershipBuilder| {
            node.quorum(rpcnet_cluster::QuorumRule::FixedSize(17.try_into().unwrap()))
        };
        let app = settings.quorum_gate().with_node(needs_nine).bind().await?;
        let script = script(BackendClient::new(app.client()));
        rpcnet::Result::<_>::Ok(app.service(CheckoutServer::new(script)))
    };
    let gated = shop.next_checkout().start(|settings| Box::pin(wire(settings))).await.unwrap();
    shop.checkouts.push(gated);

    sleep(2 * MINUTE).await;
    assert_eq!(shop.runs(), 1);

    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_drain_moves_a_run_without_a_caller_after_its_current_step() {
    let order = |ctx: Context, tiers: Tiers, cents| async move {
        ctx.run_infallible_step("render", |_| sleep(10 * SECOND)).await?;
        plain_order(ctx, tiers, cents).await
    };
    let mut shop = Shop::start().await;
    shop.deploy(order).await;
    tokio::time::timeout(SECOND, shop.place(5)).await.unwrap_err();

    let report = shop.checkouts[0].drain().await.unwrap();
    assert_eq!((report.calls_aborted, shop.store.open_requests()), (0, 1));
    shop.assert_books(&[], 0);

    // The time suffices neither for the first step nor for the expiry of a claim.
    shop.add_checkout(order).await;
    shop.assert_finished_within(2 * SECOND).await;
    shop.assert_books(&[5], 1);
}

#[tokio::test(start_paused = true)]
async fn a_drain_finishes_a_run_whose_caller_waits() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, tiers, cents| async move {
        ctx.run_infallible_step("render", |_| sleep(8 * SECOND)).await?;
        plain_order(ctx, tiers, cents).await
    })
    .await;

    let drain = async {
        sleep(SECOND).await;
        shop.checkouts[0].drain().await.unwrap()
    };
    let (result, report) = tokio::join!(shop.place(5), drain);

    assert_eq!((result.unwrap(), report.calls_aborted, shop.runs()), (5, 0, 1));
    shop.assert_books(&[5], 1);
}

#[tokio::test(start_paused = true)]
async fn another_cluster_with_the_same_store_leaves_the_order_alone() {
    let mut shop = Shop::with_open_order().await;
    shop.kill();

    let staging = TestCluster::new(2);
    let script = shop.script(plain_order);
    let app = staging.app("checkout").var("RPCNET_CLUSTER", "staging").store(&shop.store);
    let _worker = start_app(app, |tiers| CheckoutServer::new(script(tiers))).await;

    sleep(2 * MINUTE).await;
    assert_eq!(shop.runs(), 1);

    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_has_lost_its_claim_starts_no_step() {
    let mut shop = Shop::start().await;
    let mails = Arc::new(Mutex::new(0));
    let order = |wait: Duration, can_mail: bool| {
        let mails = Arc::clone(&mails);
        move |ctx: Context, _, cents| {
            let mails = Arc::clone(&mails);
            async move {
                sleep(wait).await;
                let mail = |_| {
                    *mails.lock() += u32::from(can_mail);
                    std::future::ready(if can_mail { Ok(cents) } else { Err(ShopError::Declined) })
                };
                Ok(ctx.run_step("mail", mail).await?)
            }
        }
    };
    shop.deploy(order(Duration::ZERO, false)).await;
    shop.assert_continued(5).await;

    // This worker reads the steps, and is then cut off.
    shop.deploy(order(MINUTE, true)).await;
    while shop.runs() < 2 {
        sleep(SECOND).await;
    }
    shop.checkouts[1].cut_off();

    let script = shop.script(order(Duration::ZERO, true));
    let _third = start_app(shop.next_checkout(), |tiers| CheckoutServer::new(script(tiers))).await;
    sleep(2 * MINUTE).await;

    assert_eq!((*mails.lock(), shop.store.open_requests()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn the_caller_gets_no_final_error_that_the_store_has_not_recorded() {
    let mut shop = Shop::start().await;
    let (store, services) = (shop.store.clone(), shop.services.clone());
    shop.deploy(move |ctx, tiers, cents| {
        let (store, is_first) = (store.clone(), services.0.lock().runs.len() == 1);
        async move {
            if is_first {
                store.stop();
                return Err(ctx.final_error(ShopError::Declined));
            }
            plain_order(ctx, tiers, cents).await
        }
    })
    .await;

    let patient = CheckoutClient::new(shop.client.clone()).with(CallOptions::new().timeout(MINUTE));
    assert_eq!(patient.place(ID, 5).await.unwrap_err().reason(), Some(Reason::StepIncomplete));

    // The provider accepts the card in the next run, so "declined" would have been wrong.
    shop.kill();
    shop.store.start();
    shop.deploy(plain_order).await;
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_step_that_is_first_sent_while_its_service_has_no_store_outlasts_the_window() {
    let mut shop = Shop::start().await;
    let (backend_store, service) = (shop.cluster.store(), BackendServer::new(shop.services.clone()));
    let _second = start_app(shop.cluster.app("backend-2").store(&backend_store), |_| service).await;
    shop.deploy(plain_order).await;

    backend_store.set_window(MINUTE);
    backend_store.stop();
    shop.assert_continued(5).await;
    sleep(3 * MINUTE).await;
    backend_store.start();

    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_step_runs_again_with_its_id_after_a_crash_between_its_end_and_its_write() {
    let mut shop = Shop::start().await;
    let store = shop.store.clone();
    shop.deploy(move |ctx, tiers, cents| {
        let store = store.clone();
        async move {
            ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
            store.stop();
            ctx.run_step("ship", |id| tiers.ship(id)).await?;
            Ok(cents)
        }
    })
    .await;
    shop.place_and_leave().await;

    shop.kill();
    shop.store.start();
    shop.deploy(|ctx, tiers, cents| async move {
        // The result shows that the function has run again.
        let charged = ctx.run_step("charge", async |id| tiers.charge(id, cents).await.and(Ok(9))).await?;
        ctx.run_step("ship", |id| tiers.ship(id)).await?;
        Ok(charged)
    })
    .await;

    shop.assert_finishes().await;
    assert_eq!(shop.place(5).await.unwrap(), 9);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_has_lost_its_fence_is_cancelled_and_its_step_is_dropped() {
    let mut shop = Shop::start().await;
    let (contexts, mut started) = tokio::sync::mpsc::unbounded_channel();
    shop.deploy(move |ctx, _, cents| {
        let contexts = contexts.clone();
        async move {
            let render = async |_| {
                let (_held, dropped) = tokio::sync::oneshot::channel::<()>();
                contexts.send((ctx.clone(), dropped)).unwrap();
                sleep(4 * MINUTE).await;
            };
            ctx.run_infallible_step("render", render).await?;
            Ok(cents)
        }
    })
    .await;
    shop.add_checkout(|_, _, _| provider_is_down()).await;
    shop.checkouts[1].node().set_not_ready("it must not get the first call");
    sleep(5 * SECOND).await;

    tokio::time::timeout(SECOND, shop.place(5)).await.unwrap_err();
    let (context, dropped) = started.recv().await.unwrap();
    assert!(!context.is_cancelled());

    shop.checkouts[1].node().set_ready();
    shop.checkouts[0].pause();
    while shop.runs() < 2 {
        sleep(SECOND).await;
    }
    shop.checkouts[0].resume();

    tokio::time::timeout(5 * SECOND, dropped).await.unwrap().unwrap_err();
    assert!(context.is_cancelled());
}

#[tokio::test(start_paused = true)]
async fn an_order_that_stores_a_value_between_its_crashes_needs_no_operator() {
    let mut shop = Shop::start().await;
    let order = |steps: u32| {
        move |ctx: Context, tiers, cents| async move {
            for step in 0..steps {
                ctx.run_infallible_step(&format!("item {step}"), async |_| ()).await?;
            }
            if steps <= 12 { std::future::pending().await } else { plain_order(ctx, tiers, cents).await }
        }
    };
    shop.deploy(order(1)).await;
    tokio::time::timeout(SECOND, shop.place(5)).await.unwrap_err();

    for steps in 2..=13 {
        shop.deploy(order(steps)).await;
        sleep(15 * SECOND).await;
    }
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_service_that_loses_its_records_in_memory_gets_no_step_twice() {
    let mut shop = Shop::start().await;
    let replace_backend = async |shop: &mut Shop, label| {
        let service = BackendServer::new(shop.services.clone());
        shop.backend.kill();
        shop.backend = start_app(shop.cluster.app(label), |_| service).await;
        sleep(MINUTE).await;
    };
    replace_backend(&mut shop, "backend-2").await;

    shop.deploy(|ctx, tiers, cents| async move {
        let charge_and_hang = |id| async move {
            tiers.charge(id, cents).await?;
            std::future::pending::<Result<u64, CallError<ShopError>>>().await
        };
        Ok(ctx.run_step("charge", charge_and_hang).await?)
    })
    .await;
    shop.place_and_leave().await;

    shop.kill();
    replace_backend(&mut shop, "backend-3").await;
    shop.deploy(plain_order).await;

    shop.assert_waits(&[r#"step "charge""#]).await;
    shop.assert_books(&[5], 0);
}
