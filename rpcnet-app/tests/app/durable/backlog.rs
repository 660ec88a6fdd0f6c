//! Many open orders neither flood a service that returns, nor delay other orders.

use tokio::{sync::Semaphore, task::JoinSet};

use super::*;

const BACKLOG: u64 = 200;

/// The number of steps that run now, and the highest such number.
#[derive(Default)]
struct Concurrency {
    now: usize,
    max: usize,
}

impl Shop {
    /// Places orders of 1 to `BACKLOG` cents, each once.
    async fn open_backlog(&self) {
        let mut calls = JoinSet::new();
        for cents in 1..=BACKLOG {
            let checkout = CheckoutClient::new(self.client.clone());
            calls
                .spawn(async move { checkout.place(Uuid::from_u128(1000 + u128::from(cents)), cents).await });
            sleep(SECOND / 10).await;
        }

        calls.join_all().await;
        assert_eq!(self.store.open_requests(), BACKLOG as usize);
    }
}

/// Fails at once for the orders of the backlog.
async fn failing_order(ctx: Context, _: Tiers, _: u64) -> Outcome {
    Ok(ctx.run_step("label", |_| async { Err(ShopError::Unavailable("down".into())) }).await?)
}

#[tokio::test(start_paused = true)]
async fn a_worker_runs_at_most_16_orders_of_a_backlog_at_once_and_does_not_idle() {
    let mut shop = Shop::start().await;
    shop.deploy(failing_order).await;
    shop.open_backlog().await;

    sleep(2 * MINUTE).await;
    shop.kill();
    sleep(2 * MINUTE).await;

    let concurrency = Arc::new(Mutex::new(Concurrency::default()));
    let shared = Arc::clone(&concurrency);
    shop.deploy(move |ctx, _, cents| {
        let shared = Arc::clone(&shared);
        let label = async move {
            {
                let mut steps = shared.lock();
                steps.now += 1;
                steps.max = steps.max.max(steps.now);
            }
            sleep(SECOND / 10).await;
            shared.lock().now -= 1;
            Ok::<_, ShopError>(cents)
        };
        async move { Ok(ctx.run_step("label", |_| label).await?) }
    })
    .await;

    // One batch per second would take 13 s.
    shop.assert_finished_within(5 * SECOND).await;
    assert_eq!(concurrency.lock().max, 16);
}

#[tokio::test(start_paused = true)]
async fn new_orders_succeed_beside_a_backlog_for_a_service_that_takes_20_calls_per_second() {
    const ORDERS: u64 = 400;
    discard_other_logs();

    // During its outage, the service refuses calls at once, or has no worker for which they could wait.
    for failure_time in [Duration::ZERO, 2 * SECOND] {
        let (store, pool) = (TestStore::new("checkout"), Arc::new(Semaphore::new(2)));
        let returns_at = Instant::now() + 8 * SECOND;

        let checkout = local_checkout(store.clone(), move |ctx, number| {
            let pool = Arc::clone(&pool);
            let label = async move {
                if Instant::now() < returns_at {
                    sleep(failure_time).await;
                    return provider_is_down().await;
                }
                let _connection = pool.acquire().await;
                sleep(SECOND / 10).await;
                Ok(number)
            };
            async move { Ok(ctx.run_step("label", |_| label).await?) }
        });
        let place = |number: u64| {
            let checkout = checkout.with(CallOptions::new().timeout(5 * SECOND));
            async move { checkout.place(Uuid::from_u128(number.into()), number).await }
        };

        for number in 1..=ORDERS {
            tokio::spawn(place(number));
            sleep(SECOND / 100).await;
        }
        tokio::time::sleep_until(returns_at).await;
        assert_eq!(store.open_requests(), ORDERS as usize);

        // The new orders leave the backlog 15 calls per second.
        let mut new_orders = JoinSet::new();
        for number in ORDERS + 1..=ORDERS + 200 {
            new_orders.spawn(place(number));
            sleep(SECOND / 5).await;
        }
        let failed = new_orders.join_all().await.iter().filter(|result| result.is_err()).count();
        assert_eq!((failed, store.open_requests()), (0, 0), "{failure_time:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_starts_four_slow_orders_of_a_backlog_per_second() {
    discard_other_logs();
    let store = TestStore::new("checkout");
    let checkout = local_checkout(store.clone(), |ctx, number| async move {
        sleep(10 * SECOND).await;
        flaky_order(ctx, number).await
    });

    for number in 1..=BACKLOG {
        checkout.start().place(Uuid::from_u128(number.into()), number).await.unwrap();
    }

    // The second runs start within 50 s.
    sleep(45 * SECOND).await;
    assert!((80..=120).contains(&store.open_requests()), "{}", store.open_requests());
    sleep(30 * SECOND).await;
    assert_eq!(store.open_requests(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_long_outage_with_slow_failures_delays_another_order_by_about_two_minutes_at_most() {
    const ORDERS: u64 = 1200;

    discard_other_logs();
    let store = TestStore::new("checkout");
    let checkout = local_checkout(store.clone(), |ctx, number| async move {
        if number <= ORDERS {
            sleep(10 * SECOND).await;
            return provider_is_down().await;
        }
        flaky_order(ctx, number).await
    });

    // At 4 runs per second, these would keep the last order waiting for more than 3 min.
    for number in 1..=ORDERS {
        checkout.start().place(Uuid::from_u128(number.into()), number).await.unwrap();
        sleep(SECOND / 20).await;
    }
    sleep(15 * SECOND).await;
    checkout.place(Uuid::from_u128(20_000), ORDERS + 1).await.unwrap_err();

    sleep(2 * MINUTE).await;
    assert_eq!(store.open_requests(), ORDERS as usize);
}

#[tokio::test(start_paused = true)]
async fn an_old_order_of_a_lane_without_a_backlog_does_not_wait_behind_lasting_failures() {
    discard_other_logs();
    let store = TestStore::new("checkout");
    let checkout = local_checkout(store.clone(), |ctx, number| async move {
        if number <= 1000 {
            sleep(MINUTE).await;
            return provider_is_down().await;
        }
        sleep(3 * MINUTE * u32::from(!ctx.is_rerun())).await;
        flaky_order(ctx, number).await
    });

    for number in 1..=1001 {
        checkout.start().place(Uuid::from_u128(number.into()), number).await.unwrap();
    }
    sleep(3 * MINUTE + 3 * SECOND).await;
    assert_eq!(store.open_requests(), 1000);
}

#[tokio::test(start_paused = true)]
async fn slow_orders_continue_at_once_after_a_crash() {
    let order = |ctx: Context, _, cents| async move {
        sleep(30 * SECOND).await;
        Ok(ctx.run_step("label", async |_| Ok::<_, ShopError>(cents)).await?)
    };
    let mut shop = Shop::start().await;
    shop.deploy(order).await;
    shop.add_checkout(order).await;

    // From the first round, both workers know that the runs are slow.
    for first in [1000, 2000] {
        sleep(MINUTE).await;
        for number in first..first + 400 {
            let checkout = CheckoutClient::new(shop.client.clone());
            tokio::spawn(async move { checkout.start().place(Uuid::from_u128(number), 5).await });
            sleep(SECOND / 100).await;
        }
    }

    shop.checkouts[0].kill();
    shop.assert_finished_within(45 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn orders_that_fail_for_ever_do_not_delay_one_that_has_failed_once() {
    let mut shop = Shop::start().await;
    shop.deploy(failing_order).await;
    shop.open_backlog().await;
    sleep(2 * MINUTE).await;

    // Each run of the backlog now takes 30 s, so most of it is always overdue.
    shop.deploy(|ctx, tiers, cents| async move {
        if cents <= BACKLOG {
            sleep(30 * SECOND).await;
            return failing_order(ctx, tiers, cents).await;
        }
        plain_order(ctx, tiers, cents).await
    })
    .await;
    sleep(2 * MINUTE).await;

    shop.set_warehouse_down(true);
    shop.place(BACKLOG + 1).await.unwrap_err();
    shop.set_warehouse_down(false);

    sleep(3 * SECOND).await;
    shop.assert_books(&[BACKLOG + 1], 1);
}

#[tokio::test(start_paused = true)]
async fn a_new_backlog_of_steps_that_hang_does_not_delay_an_order_after_a_crash() {
    let order = |ctx: Context, tiers: Tiers, cents| async move {
        if cents <= BACKLOG {
            sleep(30 * SECOND * u32::from(ctx.is_rerun())).await;
            return failing_order(ctx, tiers, cents).await;
        }
        ctx.run_step("charge", |id| tiers.charge(id, cents)).await?;
        sleep(SECOND).await;
        ctx.run_step("ship", |id| tiers.ship(id)).await?;
        Ok(cents)
    };
    let mut shop = Shop::start().await;
    shop.deploy(order).await;
    shop.open_backlog().await;

    tokio::time::timeout(SECOND / 2, shop.place(BACKLOG + 1)).await.unwrap_err();
    let killed_at = Instant::now();
    shop.deploy(order).await;

    tokio::time::sleep_until(killed_at + 15 * SECOND).await;
    shop.assert_books(&[BACKLOG + 1], 1);
}

/// Fails in its first run.
async fn flaky_order(ctx: Context, cents: u64) -> Outcome {
    let label = async |_| if ctx.is_rerun() { Ok(cents) } else { provider_is_down().await };
    Ok(ctx.run_step("label", label).await?)
}

#[tokio::test(start_paused = true)]
async fn two_hundred_orders_whose_provider_hangs_do_not_delay_a_healthy_one() {
    let mut shop = Shop::start().await;
    shop.deploy(|ctx, _, cents| async move {
        if cents <= BACKLOG && ctx.is_rerun() {
            return Ok(ctx.run_step("label", |_| std::future::pending::<Outcome>()).await?);
        }
        flaky_order(ctx, cents).await
    })
    .await;
    shop.open_backlog().await;

    // The backlog moves from the lane of recent failures to that of lasting ones.
    for (id, pause) in [(ID, 5 * SECOND), (OTHER_ID, 11 * MINUTE)] {
        sleep(pause).await;
        CheckoutClient::new(shop.client.clone()).place(id, BACKLOG + 1).await.unwrap_err();

        sleep(3 * SECOND).await;
        assert_eq!(shop.store.open_requests(), BACKLOG as usize);
    }
}

#[tokio::test(start_paused = true)]
async fn no_backlog_grows_if_a_tenth_of_ten_slow_orders_per_second_fail_once() {
    discard_other_logs();
    let store = TestStore::new("checkout");
    let checkout = local_checkout(store.clone(), |ctx, number| async move {
        let label = async |_| {
            sleep(30 * SECOND).await;
            if number % 10 == 0 && !ctx.is_rerun() { provider_is_down().await } else { Ok(number) }
        };
        Ok(ctx.run_step("label", label).await?)
    });

    for number in 1..=1800 {
        let checkout = checkout.with(CallOptions::new().timeout(MINUTE));
        tokio::spawn(async move { checkout.place(Uuid::from_u128(number.into()), number).await });
        sleep(SECOND / 10).await;
    }

    // The last order that fails takes two runs, and the pause between them.
    sleep(63 * SECOND).await;
    assert_eq!(store.open_requests(), 0);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes a minute"]
async fn long_test_ten_thousand_orders_that_fail_for_ever_back_off_and_delay_no_other_one() {
    const ORDERS: u64 = 10_000;

    discard_other_logs();
    let (store, runs) = (TestStore::new("checkout"), Arc::new(Mutex::new(0)));
    let counter = Arc::clone(&runs);
    let checkout = local_checkout(store.clone(), move |ctx, number| {
        *counter.lock() += 1;
        async move { if number <= ORDERS { provider_is_down().await } else { flaky_order(ctx, number).await } }
    });

    for batch in 0..ORDERS / 500 {
        let calls = (batch * 500 + 1..=(batch + 1) * 500).map(|number| {
            let checkout = checkout.clone();
            async move { checkout.place(Uuid::from_u128(number.into()), number).await.unwrap_err() }
        });
        JoinSet::from_iter(calls).join_all().await;
    }
    sleep(2 * MINUTE).await;

    // The pause between two runs is now from 45 to 60 s.
    *runs.lock() = 0;
    sleep(45 * SECOND).await;
    assert!((1..=ORDERS).contains(&*runs.lock()), "{runs:?}");

    checkout.place(Uuid::from_u128(20_000), ORDERS + 1).await.unwrap_err();
    sleep(3 * SECOND).await;
    assert_eq!(store.open_requests(), ORDERS as usize);
}
