//! `rpcnet bench` and `rpcnet top`.

use serde_json::Value;

use crate::test_cluster::{Running, TestCluster};

#[test]
fn bench_sends_each_scheduled_call_and_counts_errors_by_kind() {
    let mut cluster = TestCluster::new();
    let _workers = [cluster.start("shop-1", "worker"), cluster.start("shop-2", "broken")];
    let bench = |arguments: &[&str]| {
        cluster.run(&[&["bench", "--rate", "200", "--duration", "500ms"], arguments].concat())
    };

    let report = bench(&["Orders/double", "[1]", "--json"]).expect(0, &[]).json();
    let in_histogram: u64 =
        report["histogram"].as_array().unwrap().iter().map(|bucket| bucket["calls"].as_u64().unwrap()).sum();
    assert_eq!((report["succeeded"].as_u64(), in_histogram), (Some(100), 100));

    bench(&["Orders/double", "[1]"]).expect(0, &["100 succeeded, 0 failed", "p99", "█"]);
    bench(&["Orders/worker", "--worker", "shop-2"])
        .expect(1, &["100 failed", "APP_ERROR", "password is wrong"]);
    bench(&["Orders/double", "[]"]).expect(2, &["number"]);
    bench(&["Orders/sum"]).expect(2, &["has a stream"]);

    // A closed loop would wait for each timeout before its next call.
    let report =
        bench(&["Orders/hang", "--worker", "shop-1", "--timeout", "300ms", "--json"]).expect(1, &[]).json();
    assert_eq!(report["errors"]["DEADLINE_EXCEEDED"]["calls"], 100);
}

#[test]
fn bench_calls_a_worker_that_joins_after_its_start() {
    let mut cluster = TestCluster::new();
    let first = cluster.start("a", "rooms");

    let _bench =
        Running::start(&mut cluster.command(&["bench", "Rooms/greet", "--rate", "50", "--duration", "2m"]));
    first.process.wait_for_line(|line| line == "hello");

    let second = cluster.start("b", "rooms");
    second.process.wait_for_line(|line| line == "hello");
}

#[test]
fn top_shows_rates_and_follows_a_kill_and_a_restart() {
    let mut cluster = TestCluster::new();
    let _first = cluster.start("shop-1", "worker");
    let second = cluster.start("shop-2", "worker");
    let _client = cluster.start("gateway", "client role=shop");

    cluster.wait_for(
        &["top", "-n", "1", "--interval", "200ms"],
        &["2 workers", "shop-2", "P99", "Orders/worker"],
    );

    let top = Running::start(&mut cluster.command(&["top", "--json", "--interval", "200ms"]));
    let wait_for = |is_wanted: &dyn Fn(&[Value]) -> bool| {
        top.wait_for_line(|line| {
            is_wanted(serde_json::from_str::<Value>(line).unwrap()["workers"].as_array().unwrap())
        });
    };
    let has_calls = |worker: &Value| {
        worker["calls"]["calls_per_second"].as_f64() > Some(0.0)
            && worker["calls"]["p50_ms"].is_number()
            && worker["saturation"].is_number()
    };

    wait_for(&|workers| workers.iter().all(has_calls));
    drop(second);
    wait_for(&|workers| has_calls(&workers[0]) && workers[1]["problems"][0]["kind"] == "failed");

    let _restarted = cluster.start("shop-2", "worker");
    wait_for(&|workers| workers.len() == 2 && workers.iter().all(has_calls));
}
