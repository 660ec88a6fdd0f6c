//! Tests of ejection, readiness and slow start with few keys, rare calls, and workers that are full.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use rpcnet::{AppError, CallOptions};
use tokio::{task::JoinSet, time::sleep};

use super::test_workers::{TestWorkers, let_tasks_run, ms, worker_ip};
use crate::{
    Balancer, Ejection, LoadBalancing, ResilientClient, WorkerRegistry,
    base::{DRAINING_TAG, NOT_READY_TAG},
    membership::ClusterEvent::{NodeJoined, TagsChanged},
    registry::testing::{TestSource, node},
    status::{Evidence, diagnose},
    test_support::{environment::sweep_size, log::TestLog},
};

/// Workers with four slots for the method `get`, which responds with the number of the worker. They are past their slow start.
struct Shop {
    workers: TestWorkers,
    state: Arc<Mutex<ShopState>>,
}

#[derive(Default)]
struct ShopState {
    broken: Vec<u8>,
    /// The worker of each execution.
    executions: Vec<u8>,
}

impl Shop {
    async fn start(worker_count: u8, call_millis: u64, balancer: impl Into<Balancer>) -> Self {
        let workers = TestWorkers::with_workers([], balancer).await;
        let state = Arc::<Mutex<ShopState>>::default();

        for number in 1..=worker_count {
            let state = Arc::clone(&state);
            let get = move |article: Bytes| {
                let mut state = state.lock();
                state.executions.push(number);

                let is_broken = state.broken.contains(&number);
                async move {
                    if is_broken || article == "missing" {
                        return Err(AppError::msg(if is_broken { "no database" } else { "not found" }));
                    }
                    sleep(ms(call_millis)).await;
                    Ok(Bytes::from(vec![number]))
                }
            };

            let server = workers.server_builder(number).register("get", get).slots("database", 4, ["get"]);
            let server = server.bind(SocketAddr::new(worker_ip(number), 80)).await.unwrap();
            tokio::spawn(server.serve());
            workers.membership.send(NodeJoined(node(number, 1)));
        }

        sleep(ms(10_005)).await;
        Self { workers, state }
    }

    fn set_broken(&self, workers: &[u8]) {
        self.state.lock().broken = workers.to_vec();
    }

    async fn set_tag(&self, number: u8, tag: Option<&str>) {
        let mut node = node(number, 1);
        Arc::make_mut(&mut node.tags).extend(tag.map(|tag| (tag.to_owned(), "starting".to_owned())));
        self.workers.membership.send(TagsChanged(node));
        let_tasks_run().await;
    }

    fn take_executions(&self) -> Vec<u8> {
        std::mem::take(&mut self.state.lock().executions)
    }

    /// Returns the workers that `rpcnet why` and the live page report as ejected.
    fn diagnosed(&self) -> Vec<u8> {
        let is_ejected = |number: &u8| {
            let view = self.workers.registry.client_view(node(*number, 1).id);
            let evidence = Evidence { clients: vec![("client".to_owned(), view)], ..Evidence::default() };
            diagnose(&evidence).iter().any(|problem| problem.kind == "ejected")
        };
        (1..=self.workers.registry.worker_count() as u8).filter(is_ejected).collect()
    }
}

/// Starts a call at each interval. Returns the worker of each response, or `None` for an error.
async fn run_calls(
    client: &ResilientClient,
    article: &'static str,
    count: u64,
    interval: u64,
) -> Vec<Option<u8>> {
    let mut calls = JoinSet::new();
    for _ in 0..count {
        let client = client.clone();
        calls.spawn(async move { client.call("get", article).await.ok().map(|response| response[0]) });
        sleep(ms(interval)).await;
    }
    calls.join_all().await
}

fn count<T: PartialEq>(results: &[T], result: T) -> usize {
    results.iter().filter(|other| **other == result).count()
}

/// Returns a client with one key, and the worker of this key.
async fn client_with_key(shop: &Shop) -> (ResilientClient, u8) {
    let client = shop.workers.client().affinity("user-17");
    let owner = shop.workers.next_worker(&client).await;
    (client, owner)
}

/// Returns how many of 400 immediate calls a worker gets.
async fn share_of(shop: &Shop, number: u8) -> usize {
    let client = shop.workers.client();
    let mut calls = 0;
    for _ in 0..400 {
        calls += usize::from(shop.workers.next_worker(&client).await == number);
    }
    calls
}

#[tokio::test(start_paused = true)]
async fn the_only_key_leaves_its_broken_worker_and_returns_after_the_repair() {
    for interval in [100, 1_500, 30_000] {
        let shop = Shop::start(3, 50, LoadBalancing::Consistent).await;
        let (client, owner) = client_with_key(&shop).await;

        shop.set_broken(&[owner]);
        let results = run_calls(&client, "book", 40, interval).await;
        assert!(count(&results, None) <= 6, "a call per {interval} ms: {results:?}");
        assert_eq!(BTreeSet::from_iter(results.iter().flatten()).len(), 1, "the key moves to one worker");
        assert_eq!(shop.diagnosed(), [owner], "a call per {interval} ms");

        shop.set_broken(&[]);
        run_calls(&client, "book", 11_u64.max(20_000 / interval), interval).await;
        assert_eq!(run_calls(&client, "book", 10, interval).await, [Some(owner); 10]);
        assert!(shop.diagnosed().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_fails_on_all_workers_rarely_leaves_its_worker_and_ejects_none() {
    let log = TestLog::start();
    let shop = Shop::start(3, 50, LoadBalancing::Consistent).await;
    let (client, owner) = client_with_key(&shop).await;

    run_calls(&client, "missing", 300, 1_500).await;
    let executions = shop.take_executions();
    assert_eq!((executions.len(), count(&executions, owner)), (300, 293));
    assert_eq!(log.count(&["worker ejected"]), 0);
}

#[tokio::test(start_paused = true)]
async fn a_key_whose_article_appears_during_its_trial_returns_and_ejects_no_worker() {
    let log = TestLog::start();
    let shop = Shop::start(3, 50, LoadBalancing::Consistent).await;
    let (client, owner) = client_with_key(&shop).await;

    run_calls(&client, "missing", 4, 1_500).await;
    let results = run_calls(&client, "book", 40, 1_500).await;
    assert_ne!(results[0], Some(owner));
    assert_eq!(results[24..], [Some(owner); 16]);
    assert_eq!(log.count(&["worker ejected"]), 0);
}

#[tokio::test(start_paused = true)]
async fn a_failing_key_moves_no_other_key_and_stays_while_its_worker_serves_them() {
    let shop = Shop::start(3, 50, LoadBalancing::Consistent).await;
    let (client, owner) = client_with_key(&shop).await;

    let mut neighbours = (0..=u8::MAX).map(|key| client.affinity([key]));
    let neighbour = loop {
        let neighbour = neighbours.next().unwrap();
        if shop.workers.next_worker(&neighbour).await == owner {
            break neighbour;
        }
    };

    for failures in [4, 3, 3, 3, 3] {
        run_calls(&client, "missing", failures, 1_500).await;
        run_calls(&neighbour, "book", 1, 1_500).await;
    }
    assert_eq!(shop.take_executions(), [owner; 21]);
}

#[tokio::test(start_paused = true)]
async fn without_ejection_a_key_stays_with_its_broken_worker() {
    let balancer = Balancer::new(LoadBalancing::Consistent).ejection(Ejection::default().share_max(0.0));
    let shop = Shop::start(3, 50, balancer).await;
    let (client, owner) = client_with_key(&shop).await;

    shop.set_broken(&[owner]);
    assert_eq!(run_calls(&client, "book", 20, 1_500).await, [None; 20]);
}

#[tokio::test(start_paused = true)]
async fn two_broken_workers_of_three_are_ejected_at_any_rate() {
    for strategy in [LoadBalancing::PeakEwma, LoadBalancing::RoundRobin] {
        for (call_millis, interval, failed_max) in [(2, 1, 6), (50, 20, 6), (50, 1_500, 40), (50, 30_000, 40)]
        {
            let shop = Shop::start(3, call_millis, strategy).await;
            let client = shop.workers.client();

            shop.set_broken(&[1, 2]);
            run_calls(&client, "book", 200, interval).await;
            assert_eq!(shop.diagnosed(), [1, 2], "{strategy:?}, a call per {interval} ms");

            let failed = count(&run_calls(&client, "book", 300, interval).await, None);
            assert!(failed <= failed_max, "{strategy:?}, a call per {interval} ms: {failed} of 300 failed");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn ejected_workers_get_only_the_calls_that_the_last_one_has_no_room_for() {
    let balancer = Balancer::default().ejection(Ejection::default().duration(ms(600_000), ms(600_000)));
    let shop = Shop::start(3, 50, balancer).await;
    let client = shop.workers.client();

    shop.set_broken(&[1, 2]);
    run_calls(&client, "book", 200, 20).await;
    assert_eq!(shop.diagnosed(), [1, 2]);
    shop.set_broken(&[]);

    // The third worker serves 80 calls per second.
    assert_eq!(run_calls(&client, "book", 200, 5).await, [Some(3); 200], "a burst that fits its deadline");

    let hurried = client.with(CallOptions::new().timeout(ms(3_000)));
    assert_eq!(
        run_calls(&hurried, "book", 200, 1).await,
        [Some(3); 200],
        "a burst that needs most of its time"
    );

    let results = run_calls(&client.with(CallOptions::new().timeout(ms(2_000))), "book", 2_000, 6).await;
    let (failed, third) = (count(&results, None), count(&results, Some(3)));
    assert!(failed <= 20 && third >= 900, "{failed} calls failed, and the third worker served {third}");
}

#[tokio::test(start_paused = true)]
async fn workers_that_are_not_ready_get_calls_when_the_only_ready_one_is_full() {
    let shop = Shop::start(6, 50, LoadBalancing::default()).await;
    let client = shop.workers.client();
    for number in 1..=5 {
        shop.set_tag(number, Some(NOT_READY_TAG)).await;
    }

    // The sixth worker serves 80 calls per second.
    assert_eq!(run_calls(&client, "book", 200, 15).await, [Some(6); 200]);
    assert_eq!(run_calls(&client, "book", 30, 0).await, [Some(6); 30], "a short burst");

    let results = run_calls(&client, "book", 5_000, 3).await;
    let (failed, sixth) = (count(&results, None), count(&results, Some(6)));
    assert!(failed == 0 && sixth >= 1_100, "{failed} calls failed, and the sixth worker served {sixth}");
}

#[tokio::test(start_paused = true)]
async fn slow_start_begins_when_a_worker_has_loaded_or_is_ready_again() {
    for tag in [DRAINING_TAG, NOT_READY_TAG] {
        let shop = Shop::start(4, 50, LoadBalancing::RoundRobin).await;
        shop.set_tag(1, Some(tag)).await;
        sleep(ms(15_000)).await;

        shop.set_tag(1, None).await;
        let share = share_of(&shop, 1).await;
        assert!((1..30).contains(&share), "{tag}: {share} of 400 calls");

        sleep(ms(10_000)).await;
        shop.set_tag(1, Some("version")).await;
        assert_eq!(share_of(&shop, 1).await, 100, "another tag begins no slow start");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_start_begins_after_an_ejection_for_only_that_method() {
    let shop = Shop::start(4, 1, LoadBalancing::RoundRobin).await;
    let client = shop.workers.client();

    shop.set_broken(&[1]);
    run_calls(&client, "book", 100, 2).await;
    assert_eq!(shop.diagnosed(), [1]);

    shop.set_broken(&[]);
    while !shop.diagnosed().is_empty() {
        run_calls(&client, "book", 1, 10).await;
    }

    let share = count(&run_calls(&client, "book", 400, 2).await, Some(1));
    assert!((1..30).contains(&share), "{share} of 400 calls");
    assert_eq!(share_of(&shop, 1).await, 100, "another method");

    sleep(ms(10_000)).await;
    assert_eq!(count(&run_calls(&client, "book", 400, 2).await, Some(1)), 100);
}

#[tokio::test(start_paused = true)]
async fn slow_start_begins_when_a_worker_is_reachable_again_and_its_keys_return_at_once() {
    let shop = Shop::start(4, 50, LoadBalancing::Consistent).await;
    let (client, owner) = client_with_key(&shop).await;

    shop.workers.kill(owner);
    let_tasks_run().await;
    assert_ne!(shop.workers.next_worker(&client).await, owner);

    shop.workers.start_worker(owner).await;
    sleep(ms(15_000)).await;
    for _ in 0..10 {
        assert_eq!(shop.workers.next_worker(&client).await, owner);
    }

    let now = tokio::time::Instant::now().into_std();
    assert_eq!(shop.workers.worker(owner).endpoint().load().slow_start_factor(now, false), 0.1);
}

#[tokio::test(start_paused = true)]
async fn an_overload_of_all_workers_ejects_none_with_long_calls_or_many_clients() {
    let cases = [(5_000, 1, 3), (50, 50, 3), (5_000, 1, 2), (5_000, 10, 10), (50, 50, 5)];
    let capacity: u64 = sweep_size(200, 500);

    for (call_millis, client_count, load) in cases.into_iter().take(sweep_size(2, 5)) {
        let log = TestLog::start();
        let shop = Shop::start(3, call_millis, LoadBalancing::default()).await;
        let options = CallOptions::new().timeout(ms(12 * call_millis));

        let mut clients = JoinSet::new();
        for number in 0..client_count {
            let (source, membership) = TestSource::new();
            (1..=3).for_each(|number| membership.send(NodeJoined(node(number, 1))));
            let host = Arc::new(shop.workers.network.host([10, 0, 1, number as u8]));
            let client = ResilientClient::new(WorkerRegistry::from_source(source, host, Balancer::default()));

            let (client, interval) = (client.with(options.clone()), call_millis * client_count / (12 * load));
            clients.spawn(async move {
                sleep(ms(fastrand::u64(..interval))).await;
                (run_calls(&client, "book", capacity * load / client_count, interval).await, membership).0
            });
        }

        let results = clients.join_all().await.concat();
        assert!(count(&results, None) > 0, "the workers are overloaded");
        assert_eq!(log.count(&["worker ejected"]), 0, "calls of {call_millis} ms, {client_count} clients");
    }
}
