//! Tests of calls while workers stop, disappear, restart or are missing.

use std::{net::SocketAddr, sync::atomic::Ordering, time::Duration};

use rpcnet::{AppError, CallError, CallOptions, Channel, Executed, Reason, Server};
use tokio::time::Instant;

use super::test_workers::{TestWorkers, let_tasks_run, ms, worker_ip};
use crate::{
    FailedAttempts, LoadBalancing, SelectorError,
    membership::ClusterEvent::{NodeFailed, NodeJoined, NodeLeft},
    registry::testing::node,
};

fn idempotent_options() -> CallOptions {
    CallOptions::new().idempotent(true)
}

/// Returns the labels of the workers that the failed call has tried.
fn tried_labels(error: &CallError) -> Vec<String> {
    let attempts = error.status().and_then(FailedAttempts::from_status);
    attempts.into_iter().flat_map(FailedAttempts::iter).map(|attempt| attempt.label.to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn an_idempotent_call_is_retried_immediately_when_its_worker_is_killed() {
    let workers = TestWorkers::with_workers(1..=3, LoadBalancing::RoundRobin).await;
    let client = workers.client().with(idempotent_options());
    let killed_worker = workers.worker_after(workers.next_worker(&client).await);
    let call = tokio::spawn(async move { client.call("work", vec![]).await });
    let_tasks_run().await;
    assert_eq!(workers.worker(killed_worker).in_flight(), 1);
    workers.kill(killed_worker);
    let killed_at = Instant::now();
    assert_ne!(*call.await.expect("no panic").expect("the call is retried"), [killed_worker]);
    assert!(
        killed_at.elapsed() < ms(110),
        "100 ms on the second worker and a round trip: {:?}",
        killed_at.elapsed()
    );
    assert_eq!(workers.in_flight(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_may_have_run_is_not_retried_and_reports_an_unknown_outcome() {
    let workers = TestWorkers::with_workers(1..=3, LoadBalancing::RoundRobin).await;
    let client = workers.client();
    let killed_worker = workers.worker_after(workers.next_worker(&client).await);
    let call = tokio::spawn(async move { client.call("work", vec![]).await });
    let_tasks_run().await;
    workers.kill(killed_worker);
    let killed_at = Instant::now();
    let error = call.await.expect("no panic").expect_err("the outcome is unknown");
    assert!(killed_at.elapsed() < ms(2), "reported immediately: {:?}", killed_at.elapsed());
    assert!(matches!(&error, CallError::OutcomeUnknown(_)), "{error}");
    let label = format!("worker-{killed_worker}");
    let text = error.to_string();
    assert!(text.contains("not retried: it may have run") && text.contains(&label), "{text}");
    assert_eq!((tried_labels(&error), error.reason()), (vec![label], Some(Reason::ConnectionLost)));
    assert_eq!(workers.call_count.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn after_a_worker_is_killed_one_failed_connection_ejects_it() {
    let workers = TestWorkers::with_workers(1..=3, LoadBalancing::RoundRobin).await;
    let client = workers.client();
    for _ in 0..3 {
        client.call("whoami", vec![]).await.expect("all workers are running");
    }
    workers.kill(2);
    let_tasks_run().await;
    let connect_count = workers.connect_count.load(Ordering::Relaxed);
    let started_at = Instant::now();
    for _ in 0..9 {
        client
            .call("whoami", vec![])
            .await
            .expect("two workers are running, and the call was not sent to the third");
    }
    assert!(
        started_at.elapsed() < ms(50),
        "within the shortest open time of the breaker: {:?}",
        started_at.elapsed()
    );
    assert_eq!(
        workers.connect_count.load(Ordering::Relaxed) - connect_count,
        1,
        "the first failed connection ejects the worker"
    );
    assert!(workers.worker(2).is_degraded() && workers.worker(1).is_healthy());
    let_tasks_run().await;
    assert_eq!(
        *workers.membership.reported_failures.lock(),
        [workers.worker(2).id],
        "the worker is reported once"
    );
}

#[tokio::test(start_paused = true)]
async fn a_restarted_server_gets_calls_again() {
    let workers = TestWorkers::with_workers(1..=2, LoadBalancing::RoundRobin).await;
    let client = workers.client();
    workers.kill(2);
    for _ in 0..4 {
        assert_eq!(*client.call("whoami", vec![]).await.expect("one worker is running"), [1]);
    }
    workers.start_worker(2).await;
    tokio::time::sleep(ms(160)).await;
    assert_eq!([workers.next_worker(&client).await, workers.next_worker(&client).await], [2, 1]);
    assert!(workers.worker(2).is_healthy());
}

#[tokio::test(start_paused = true)]
async fn a_new_process_of_a_worker_is_not_ejected_for_its_predecessor() {
    let workers = TestWorkers::with_workers(1..=1, LoadBalancing::RoundRobin).await;
    let client = workers.client();
    workers.kill(1);
    for _ in 0..8 {
        let _ = client
            .with(CallOptions::new().timeout(ms(300)))
            .call("whoami", vec![])
            .await
            .expect_err("the worker is not running");
    }
    assert!(workers.worker(1).is_degraded());
    workers.start_worker(1).await;
    workers.membership.send(NodeJoined(node(1, 2)));
    let_tasks_run().await;
    let started_at = Instant::now();
    assert_eq!(*client.call("whoami", vec![]).await.expect("the worker was restarted"), [1]);
    assert!(started_at.elapsed() < ms(10), "{:?}", started_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_worker_takes_at_most_half_of_the_time_of_an_idempotent_call() {
    let workers = TestWorkers::with_workers(1..=2, LoadBalancing::RoundRobin).await;
    let client = workers.client().with(CallOptions::new().timeout(ms(1_000)).idempotent(true));
    let other = workers.next_worker(&client).await;
    let unreachable = workers.next_worker(&client).await;
    assert_eq!(workers.next_worker(&client).await, other);
    workers.block_packets(unreachable);
    let started_at = Instant::now();
    assert_eq!(workers.next_worker(&client).await, other);
    assert!((ms(499)..ms(510)).contains(&started_at.elapsed()), "{:?}", started_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_worker_delays_a_single_call_by_the_connect_timeout() {
    let workers = TestWorkers::with_workers(1..=2, LoadBalancing::RoundRobin).await;
    let client = workers.client();
    let other = workers.next_worker(&client).await;
    workers.block_packets(workers.worker_after(other));
    let started_at = Instant::now();
    assert_eq!(workers.next_worker(&client).await, other, "the call was not sent to the unreachable worker");
    assert!((ms(999)..ms(1_010)).contains(&started_at.elapsed()), "{:?}", started_at.elapsed());
    for _ in 0..20 {
        client.call("whoami", vec![]).await.expect("the other worker is running");
    }
    tokio::time::sleep(ms(150)).await;
    // The worker is no longer ejected: one call probes it, and the others go to the other worker.
    let calls: Vec<_> = (0..20)
        .map(|_| {
            let client = client.clone();
            tokio::spawn(async move {
                let started_at = Instant::now();
                client.call("whoami", vec![]).await.expect("the worker responds");
                started_at.elapsed()
            })
        })
        .collect();
    let mut slow = 0;
    for call in calls {
        slow += u32::from(call.await.expect("no panic") > ms(100));
    }
    assert_eq!(slow, 1);
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_the_first_worker() {
    let workers = TestWorkers::with_workers([], LoadBalancing::RoundRobin).await;
    let client = workers.client().select("role=worker").unwrap();
    let call = tokio::spawn(async move { client.call("whoami", vec![]).await });
    tokio::time::sleep(ms(1_500)).await;
    workers.start_worker(1).await;
    workers.membership.send(NodeJoined(node(1, 1)));
    assert_eq!(*call.await.expect("no panic").expect("there is a worker now"), [1]);
}

#[tokio::test(start_paused = true)]
async fn without_workers_a_call_fails_after_the_ready_timeout_and_names_the_selector() {
    let workers = TestWorkers::with_workers(1..=2, LoadBalancing::RoundRobin).await;
    let client = workers.client().select("role=renderer").unwrap().ready_timeout(ms(700));
    let started_at = Instant::now();
    let error = client.call("whoami", vec![]).await.expect_err("no worker matches");
    assert_eq!(
        (started_at.elapsed(), error.executed(), error.reason()),
        (ms(700), Executed::No, Some(crate::reason::NO_WORKERS))
    );
    assert_eq!(
        error.to_string(),
        "unavailable: whoami: no worker matches `role=renderer`, after waiting for 700ms (`ready_timeout`); \
         nodes known to the registry: 2, workers: 2; their tags: role=worker"
    );
}

#[tokio::test(start_paused = true)]
async fn without_workers_a_call_with_a_short_timeout_reports_how_long_it_waited() {
    let workers = TestWorkers::with_workers([], LoadBalancing::RoundRobin).await;
    let client = workers.client().with(CallOptions::new().timeout(ms(300)));
    let error = client.call("whoami", vec![]).await.expect_err("there is no worker");
    let text =
        "no worker is available, after waiting for 300ms (the call's deadline; `ready_timeout` is 2s);";
    assert!(error.to_string().contains(text), "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_infinite_timeout_is_valid() {
    let workers = TestWorkers::with_workers(1..=1, LoadBalancing::RoundRobin).await;
    let without_timeout = CallOptions::new().timeout(Duration::MAX);
    for options in [without_timeout.clone(), without_timeout.idempotent(true)] {
        let client = workers.client().with(options).ready_timeout(Duration::MAX);
        assert_eq!(*client.call("whoami", vec![]).await.expect("the worker responds"), [1]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_error_lists_all_unreachable_workers() {
    let workers = TestWorkers::with_workers(1..=2, LoadBalancing::RoundRobin).await;
    let client = workers.client().ready_timeout(ms(0));
    (1..=2).for_each(|number| workers.kill(number));
    let error = client.call("whoami", vec![]).await.expect_err("no worker is running");
    assert_eq!((error.executed(), error.reason()), (Executed::No, Some(Reason::ConnectFailed)));
    let mut labels = tried_labels(&error);
    let [first, second] = [0, 1].map(|index| labels[index].trim_start_matches("worker-"));
    let text = format!(
        "unavailable: worker-{first}: cannot connect to 10.0.0.{first}:80: no server is listening at 10.0.0.{first}:80; \
         worker-{second} at 10.0.0.{second}:80: the same error; no worker could be reached in 2 attempts"
    );
    assert_eq!(error.to_string(), text);
    labels.sort();
    assert_eq!(labels, ["worker-1", "worker-2"]);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_selector_is_rejected_with_its_position() {
    let workers = TestWorkers::with_workers(1..=1, LoadBalancing::RoundRobin).await;
    let error = workers.client().select("role in worker").unwrap_err();
    assert!(matches!(error, SelectorError::Syntax { position: 9, .. }));
    assert!(error.to_string().contains("expected `(` after `in` at character 9, found `w`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_call_to_an_unknown_method_is_sent_once_to_each_worker() {
    let workers = TestWorkers::with_workers(1..=3, LoadBalancing::RoundRobin).await;
    let error = workers
        .client()
        .with(idempotent_options())
        .call("unknown", vec![])
        .await
        .expect_err("the method does not exist");
    assert_eq!((tried_labels(&error).len(), error.reason()), (3, Some(Reason::UnknownMethod)));
}

#[tokio::test(start_paused = true)]
async fn a_call_without_response_ends_at_its_deadline() {
    let workers = TestWorkers::with_workers(1..=3, LoadBalancing::LeastConnections).await;
    for (options, expected) in [
        (CallOptions::new(), ms(10_000)),
        (idempotent_options(), ms(10_000)),
        (CallOptions::new().timeout(ms(80)), ms(80)),
        (CallOptions::new().timeout(ms(80)).idempotent(true), ms(80)),
    ] {
        let started_at = Instant::now();
        let error = workers
            .client()
            .with(options.clone())
            .call("hang", vec![])
            .await
            .expect_err("the method never responds");
        assert!(
            (expected - ms(1)..expected + ms(3)).contains(&started_at.elapsed()),
            "{options:?}: {:?}",
            started_at.elapsed()
        );
        assert!(matches!(&error, CallError::OutcomeUnknown(_)), "{error}");
        assert_eq!(error.reason(), Some(Reason::DeadlineExceeded));
        assert_eq!(workers.in_flight(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn nested_calls_inherit_the_deadline() {
    let workers = TestWorkers::with_workers(1..=2, LoadBalancing::LeastConnections).await;
    let client = workers.client();
    let gateway = Server::builder().transport(workers.network.host(worker_ip(100))).register(
        "dispatch",
        move |bytes| {
            let client = client.clone();
            async move { client.call("hang", bytes).await.map_err(AppError::msg) }
        },
    );
    let addr = SocketAddr::new(worker_ip(100), 80);
    tokio::spawn(gateway.bind(addr).await.expect("the port is free").serve());
    let channel = Channel::builder(addr).transport(workers.network.host(worker_ip(101))).connect_lazy();
    let error = channel
        .with(CallOptions::new().timeout(ms(200)))
        .call("dispatch", vec![])
        .await
        .expect_err("the deadline passes");
    assert_eq!(error.reason(), Some(Reason::DeadlineExceeded));
    let_tasks_run().await;
    assert_eq!(workers.in_flight(), 0, "the nested call was cancelled");
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_shuts_down_finishes_its_calls_and_gets_no_new_ones() {
    let workers = TestWorkers::with_workers([], LoadBalancing::LeastConnections).await;
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    workers.start_worker(1).await;
    let server =
        workers.server_builder(2).bind(SocketAddr::new(worker_ip(2), 80)).await.expect("the port is free");
    tokio::spawn(server.serve_with_shutdown(async { drop(stopped.await) }));
    (1..=2).for_each(|number| workers.membership.send(NodeJoined(node(number, 1))));
    let_tasks_run().await;
    let client = workers.client();
    let call = || {
        let client = client.clone();
        tokio::spawn(async move { client.call("work", vec![]).await })
    };
    let before: Vec<_> = (0..20).map(|_| call()).collect();
    let_tasks_run().await;
    stop.send(()).expect("the server is running");
    let after: Vec<_> = (0..20).map(|_| call()).collect();
    let mut responses_per_worker = [0; 3];
    for call in before.into_iter().chain(after) {
        let response = call.await.expect("no panic").expect("no call is lost");
        responses_per_worker[usize::from(response[0])] += 1;
    }
    assert_eq!(responses_per_worker, [0, 30, 10]);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_leaves_keeps_its_connection_until_its_calls_have_ended() {
    for removal_event in [NodeLeft, NodeFailed] {
        let workers = TestWorkers::with_workers(1..=2, LoadBalancing::RoundRobin).await;
        let client = workers.client();
        let remaining = workers.next_worker(&client).await;
        let leaving = workers.worker_after(remaining);
        let call = tokio::spawn(async move { client.call("work", vec![]).await });
        let_tasks_run().await;
        let endpoint = std::sync::Arc::downgrade(workers.worker(leaving).endpoint());
        workers.membership.send(removal_event(node(leaving, 1)));
        let_tasks_run().await;
        assert_eq!(workers.registry.worker_count(), 1);
        for _ in 0..3 {
            assert_eq!(workers.next_worker(&workers.client()).await, remaining);
        }
        assert!(endpoint.upgrade().is_some_and(|endpoint| endpoint.in_flight() == 1));
        assert_eq!(
            *call.await.expect("no panic").expect("a membership change does not end calls"),
            [leaving]
        );
        let_tasks_run().await;
        assert!(endpoint.upgrade().is_none(), "the connection closes after its last call");
    }
}
