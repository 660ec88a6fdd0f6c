//! Tests that the trouble of one method, selection or caller does not affect other calls.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use rpcnet::{CallOptions, Code, Executed, Metadata, Reason, Status, layer::AuthorizeLayer};
use tokio::time::sleep;

use super::test_workers::{TestWorkers, let_tasks_run, ms, worker_ip};
use crate::{
    Balancer, ClusterEvent::NodeJoined, Ejection, Hedge, LoadBalancing, ResilientClient, reason::QUORUM_LOST,
    registry::testing::node,
};

/// Returns the status with which a worker rejects a call, given its number, the method and the caller's token.
type Rule = Box<dyn Fn(u8, &str, Option<&str>) -> Option<Status> + Send>;

/// Workers with the methods `search` and `checkout`. Workers 1 and 2 have the tag `shard=a`, and further ones `shard=b`.
struct TestShop {
    workers: TestWorkers,
    rule: Arc<Mutex<Rule>>,
}

impl TestShop {
    async fn start(worker_count: u8, balancing: LoadBalancing) -> Self {
        let balancer = Balancer::new(balancing).ejection(Ejection::default().share_max(0.0));
        let workers = TestWorkers::with_workers([], balancer).await;

        let shop = Self { workers, rule: Arc::new(Mutex::new(Box::new(|_, _, _| None))) };
        for number in 1..=worker_count {
            shop.add_worker(number).await;
        }
        shop
    }

    async fn add_worker(&self, number: u8) {
        let rule = Arc::clone(&self.rule);
        let layer = AuthorizeLayer::new(move |request| {
            rule.lock()(number, request.method(), request.context().metadata().get("authorization"))
                .map_or(Ok(()), Err)
        });

        let respond = move |_: Bytes| async move { Ok(Bytes::from(vec![number])) };
        let server =
            self.workers.server_builder(number).register("search", respond).register("checkout", respond);
        tokio::spawn(server.layer(layer).bind(SocketAddr::new(worker_ip(number), 80)).await.unwrap().serve());

        let mut node = node(number, 1);
        Arc::make_mut(&mut node.tags).insert("shard".into(), if number <= 2 { "a" } else { "b" }.into());
        self.workers.membership.send(NodeJoined(node));
        let_tasks_run().await;
    }

    fn reject(&self, rule: impl Fn(u8, &str, Option<&str>) -> Option<Status> + Send + 'static) {
        *self.rule.lock() = Box::new(rule);
    }
}

fn rejection(reason: Reason) -> Status {
    Status::new(reason, Executed::No, "rejected")
}

/// Makes 300 calls at the same time, each with the client for its number. Returns their errors.
async fn errors_with(client: impl Fn(u32) -> ResilientClient, method: &str) -> Vec<String> {
    let client = &client;
    let call = |number| async move {
        sleep(ms(u64::from(number))).await;
        client(number).call(method, "").await.err().map(|error| error.to_string())
    };
    futures_util::future::join_all((0..300).map(call)).await.into_iter().flatten().collect()
}

async fn errors(client: &ResilientClient, method: &str) -> Vec<String> {
    errors_with(|_| client.clone(), method).await
}

fn count_throttled(errors: &[String]) -> usize {
    errors.iter().filter(|error| error.contains("throttled")).count()
}

#[tokio::test(start_paused = true)]
async fn a_client_is_throttled_after_most_of_its_calls_were_rejected() {
    let shop = TestShop::start(1, LoadBalancing::RoundRobin).await;
    let client = shop.workers.client();
    shop.reject(|_, _, _| Some(rejection(Reason::Overloaded)));
    errors(&client, "search").await;

    let mut throttled = 0;
    for _ in 0..1_000 {
        let error = client.call("search", "").await.unwrap_err();
        assert_eq!((error.reason(), error.executed()), (Some(Reason::Overloaded), Executed::No));
        throttled += usize::from(error.to_string().contains("throttled"));
    }
    assert!((650..=850).contains(&throttled), "{throttled} of 1000 calls");

    let unthrottled = client.resilience(crate::Resilience::default().throttle(false));
    assert_eq!(count_throttled(&errors(&unthrottled, "search").await), 0);

    shop.reject(|_, _, _| None);
    sleep(ms(10_000)).await;
    assert_eq!(errors(&client, "search").await.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_method_does_not_throttle_another() {
    let shop = TestShop::start(2, LoadBalancing::RoundRobin).await;
    let client = shop.workers.client();
    shop.reject(|_, method, _| (method == "search").then(|| rejection(Reason::Overloaded)));

    assert!(count_throttled(&errors(&client, "search").await) > 100);
    assert_eq!(errors(&client, "checkout").await.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_method_leaves_the_retries_and_hedges_of_another() {
    let shop = TestShop::start(2, LoadBalancing::RoundRobin).await;
    let client = shop.workers.client().with(CallOptions::new().idempotent(true));
    shop.reject(|worker, method, _| {
        (method == "search" || method == "checkout" && worker == 1).then(|| rejection(Reason::Overloaded))
    });
    errors(&client, "search").await;

    for _ in 0..20 {
        client.call("checkout", "").await.unwrap();
    }
    let (_, report) = client.hedge(Hedge::After(ms(10))).call_with_report("work", "").await;
    assert!(report.is_hedged(), "{report}");
}

#[tokio::test(start_paused = true)]
async fn overloaded_workers_keep_no_call_from_one_that_has_room() {
    let shop = TestShop::start(4, LoadBalancing::RoundRobin).await;
    shop.reject(|worker, _, _| (worker < 4).then(|| rejection(Reason::Overloaded)));

    // The first call does not know yet which workers are overloaded.
    let client = shop.workers.client();
    let _ = client.call("search", "").await;
    assert_eq!(errors(&client, "search").await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_flood_keeps_no_quiet_origin_from_a_worker_that_has_room_for_it() {
    let shop = TestShop::start(2, LoadBalancing::RoundRobin).await;
    shop.reject(|worker, _, token| (worker == 1 || token.is_none()).then(|| rejection(Reason::Overloaded)));

    let flood = shop.workers.client();
    let metadata = Metadata::new().with("authorization", "quiet").unwrap();
    let quiet = flood.with(CallOptions::new().origin("quiet").metadata(metadata));

    let (flood_errors, quiet_errors) = tokio::join!(errors(&flood, "search"), errors(&quiet, "search"));
    assert_eq!((flood_errors.len(), quiet_errors.len()), (300, 0));
}

#[tokio::test(start_paused = true)]
async fn many_origins_do_not_multiply_their_attempts_while_all_workers_are_overloaded() {
    let shop = TestShop::start(3, LoadBalancing::RoundRobin).await;
    let attempts = Arc::new(Mutex::new(0_u32));
    let counter = Arc::clone(&attempts);
    shop.reject(move |_, _, _| {
        *counter.lock() += 1;
        Some(rejection(Reason::Overloaded))
    });

    let gateway = shop.workers.client();
    for number in 0..1_000_u32 {
        gateway.with(CallOptions::new().origin(number)).call("search", "").await.unwrap_err();
    }

    // With free retries, each call would try all three workers.
    let attempts = *attempts.lock();
    assert!(attempts < 2_200, "{attempts}");
}

#[tokio::test(start_paused = true)]
async fn a_worker_with_weight_0_is_no_way_around_an_overload() {
    let shop = TestShop::start(2, LoadBalancing::RoundRobin).await;
    let mut idle = node(2, 1);
    Arc::make_mut(&mut idle.tags).insert("weight".to_owned(), "0".to_owned());
    shop.workers.membership.send(NodeJoined(idle));
    shop.reject(|_, _, _| Some(rejection(Reason::Overloaded)));
    let_tasks_run().await;

    assert!(count_throttled(&errors(&shop.workers.client(), "search").await) > 100);
}

#[tokio::test(start_paused = true)]
async fn without_any_retry_budget_a_rejected_call_does_not_go_to_a_worker_with_room() {
    let shop = TestShop::start(2, LoadBalancing::RoundRobin).await;
    shop.reject(|worker, _, _| (worker == 1).then(|| rejection(Reason::Overloaded)));

    let resilience = crate::Resilience::default().retry_ratio(0.0).retries_per_second_min(0);
    assert_eq!(errors(&shop.workers.client().resilience(resilience), "search").await.len(), 150);
}

#[tokio::test(start_paused = true)]
async fn only_an_overload_throttles() {
    let no_quorum = Status::with_code(Code::FailedPrecondition, QUORUM_LOST, Executed::No, "no quorum");
    let quota =
        Status::with_code(Code::ResourceExhausted, Reason::Unspecified, Executed::No, "a caller's quota");
    let no_store = rejection(Reason::StoreUnavailable);

    for status in [no_quorum, quota, no_store.clone().with_retry_after(ms(100)), no_store] {
        let shop = TestShop::start(2, LoadBalancing::RoundRobin).await;
        let client = shop.workers.client();

        shop.reject(move |_, _, _| Some(status.clone()));
        assert_eq!(count_throttled(&errors(&client, "checkout").await), 0);

        shop.reject(|_, _, _| None);
        assert_eq!(errors(&client, "checkout").await.len(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_method_does_not_move_the_keys_of_another() {
    for reason in [Reason::StoreUnavailable, QUORUM_LOST, Reason::Panicked] {
        let shop = TestShop::start(2, LoadBalancing::Consistent).await;
        let client = shop.workers.client().affinity("user-17");
        let owner = client.call("search", "").await.unwrap()[0];

        shop.reject(move |worker, method, _| {
            (worker == owner && method == "checkout").then(|| rejection(reason))
        });
        for _ in 0..10 {
            let _ = client.call("checkout", "").await;
        }
        assert_eq!(client.call("search", "").await.unwrap()[0], owner, "{reason:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn clients_that_select_the_same_workers_share_their_throttle() {
    let shop = TestShop::start(4, LoadBalancing::RoundRobin).await;
    let client = shop.workers.client();
    shop.reject(|worker, _, _| (worker <= 2).then(|| rejection(Reason::Overloaded)));

    let select = |number| client.select(&format!("shard=a,tenant!={number}")).unwrap();
    assert!(count_throttled(&errors_with(select, "search").await) > 100);

    assert_eq!(errors(&client.select("shard=b").unwrap(), "search").await.len(), 0, "other workers");
}

#[tokio::test(start_paused = true)]
async fn the_throttle_outlasts_a_change_of_the_workers_and_many_unknown_names() {
    let shop = TestShop::start(2, LoadBalancing::RoundRobin).await;
    let client = shop.workers.client().attempts_max(1);
    shop.reject(|_, method, _| (method == "search").then(|| rejection(Reason::Overloaded)));
    errors(&client, "search").await;

    shop.add_worker(3).await;
    let names: Vec<_> = (0..5_000).map(|number| format!("unknown-{number}")).collect();
    for names in names.chunks(100) {
        futures_util::future::join_all(names.iter().map(|name| client.call(name, ""))).await;
    }

    let mut throttled = 0;
    for _ in 0..20 {
        throttled += count_throttled(&[client.call("search", "").await.unwrap_err().to_string()]);
    }
    assert!(throttled >= 10, "{throttled} of 20 calls");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_selects_for_each_call_keeps_its_throttle_when_a_worker_joins() {
    let shop = TestShop::start(2, LoadBalancing::RoundRobin).await;
    let client = shop.workers.client();
    let select = |_| client.select("role=worker").unwrap();
    shop.reject(|_, _, _| Some(rejection(Reason::Overloaded)));
    errors_with(select, "search").await;

    shop.add_worker(3).await;
    let mut errors = Vec::new();
    for number in 0..10 {
        errors.push(select(number).call("search", "").await.unwrap_err().to_string());
    }
    assert!(count_throttled(&errors) > 0);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_all_workers_deny_leaves_the_retries_of_another() {
    let shop = TestShop::start(2, LoadBalancing::RoundRobin).await;
    let client = shop.workers.client();
    let with_token = |token| {
        client.with(CallOptions::new().metadata(Metadata::new().with("authorization", token).unwrap()))
    };
    shop.reject(|worker, _, token| {
        (worker == 1 || token != Some("valid")).then(|| rejection(Reason::Unauthenticated))
    });

    for _ in 0..10 {
        with_token("expired").call("search", "").await.unwrap_err();
        with_token("valid").call("search", "").await.unwrap();
        with_token("valid").call("search", "").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn refused_calls_are_retried_again_after_a_success() {
    let shop = TestShop::start(2, LoadBalancing::RoundRobin).await;
    let client = shop.workers.client();

    shop.reject(|_, _, _| Some(rejection(Reason::PermissionDenied)));
    client.call("search", "").await.unwrap_err();
    shop.reject(|_, _, _| None);
    client.call("search", "").await.unwrap();

    shop.reject(|worker, _, _| (worker == 1).then(|| rejection(Reason::PermissionDenied)));
    assert_eq!(errors(&client, "search").await.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_hedges_of_a_method_pause_for_a_second_after_its_overload() {
    let shop = TestShop::start(2, LoadBalancing::RoundRobin).await;
    let client = shop.workers.client().with(CallOptions::new().idempotent(true)).hedge(Hedge::After(ms(10)));
    shop.reject(|_, _, _| Some(rejection(Reason::Overloaded)));
    client.call("work", "").await.unwrap_err();

    shop.reject(|_, _, _| None);
    assert!(!client.call_with_report("work", "").await.1.is_hedged());
    sleep(ms(1_000)).await;
    assert!(client.call_with_report("work", "").await.1.is_hedged());
}

#[tokio::test(start_paused = true)]
async fn only_the_overloaded_method_avoids_its_worker() {
    for balancing in [LoadBalancing::PeakEwma, LoadBalancing::LeastConnections] {
        let shop = TestShop::start(2, balancing).await;
        let client = shop.workers.client().attempts_max(1);
        sleep(ms(10_000)).await;
        let calls_at_first = async |method, count| {
            let responses = futures_util::future::join_all((0..count).map(|_| client.call(method, ""))).await;
            responses.iter().flatten().filter(|response| response[0] == 1).count()
        };
        calls_at_first("work", 20).await;

        shop.reject(|worker, method, _| {
            (worker == 1 && method == "search").then(|| rejection(Reason::Overloaded))
        });
        calls_at_first("search", 20).await;
        shop.reject(|_, _, _| None);

        assert_eq!(calls_at_first("search", 4).await, 0, "{balancing:?}");
        let others = calls_at_first("work", 20).await;
        assert!((9..=11).contains(&others), "{balancing:?}: {others} of 20 calls");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_overloaded_method_leaves_the_zone() {
    let workers = TestWorkers::with_workers([], Balancer::default().zone("zone-1")).await;
    let shop = TestShop { workers, rule: Arc::new(Mutex::new(Box::new(|_, _, _| None))) };
    for number in 1..=2 {
        shop.add_worker(number).await;
        let mut node = node(number, 1);
        Arc::make_mut(&mut node.tags).insert("zone".into(), format!("zone-{number}"));
        shop.workers.membership.send(NodeJoined(node));
    }
    sleep(ms(10_000)).await;
    shop.reject(|worker, method, _| {
        (worker == 1 && method == "search").then(|| rejection(Reason::Overloaded))
    });

    let client = shop.workers.client();
    for _ in 0..10 {
        assert_eq!(client.call("search", "").await.unwrap()[0], 2);
        assert_eq!(client.call("work", "").await.unwrap()[0], 1);
    }
}
