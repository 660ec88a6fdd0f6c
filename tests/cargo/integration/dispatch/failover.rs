//! Failover to another worker after a failed attempt.

use rpcnet_cluster::ResilientClient;
use std::collections::BTreeMap;

use rpcnet::{Executed, Reason, prelude::*};
use rpcnet_cluster::{Balancer, Candidate, FailedAttempts, LoadBalancing, PickContext, Strategy};

use super::{ComputeCluster, HandlerBehavior, attempted_workers, failed_attempts, ms};

fn idempotent_client(cluster: &ComputeCluster, attempts: u32) -> ResilientClient {
    cluster.client().attempts_max(attempts).with(CallOptions::new().idempotent(true))
}

#[tokio::test(start_paused = true)]
async fn tries_every_worker_before_it_tries_one_again() {
    for balancing in [LoadBalancing::RoundRobin, LoadBalancing::PeakEwma, LoadBalancing::Consistent] {
        for attempts in 1..=7 {
            let fixture = ComputeCluster::new(3, balancing).await;
            fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Panics(ms(1))));
            let client = idempotent_client(&fixture, attempts as u32);
            let (response, report) = client.call_with_report("compute", "x").await;
            let (error, tried) = (response.unwrap_err(), attempted_workers(&report));
            assert_eq!(tried.len(), attempts, "{balancing:?}: {report}");
            for round in tried.chunks(3) {
                let mut once = round.to_vec();
                once.sort();
                once.dedup();
                assert_eq!(once.len(), round.len(), "{balancing:?}: {tried:?}");
            }
            assert_eq!(failed_attempts(&error).len(), attempts);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lists_every_failed_attempt_in_the_error() {
    let fixture = ComputeCluster::with_settings(
        3,
        LoadBalancing::RoundRobin,
        |node| node,
        |server| server.concurrent_calls_max(1).queued_calls_max(0),
    )
    .await;
    fixture.handlers[0].set_behavior(HandlerBehavior::Panics(ms(1)));
    fixture.handlers[1].set_behavior(HandlerBehavior::Responds(ms(60_000)));
    let registry = fixture.gateway.registry();
    let busy = registry.workers().into_iter().find(|worker| &*worker.label == "b").unwrap();
    let busy = tokio::spawn(async move { busy.call("compute", "x").await });
    fixture.workers[2].kill();
    tokio::time::sleep(ms(5)).await;

    let error = idempotent_client(&fixture, 3).call("compute", "x").await.unwrap_err();
    assert_ne!(error.executed(), Executed::No, "one worker started the call");
    let found: BTreeMap<_, _> = failed_attempts(&error).into_iter().collect();
    let expected = [("a", Reason::Panicked), ("b", Reason::Overloaded), ("c", Reason::ConnectFailed)];
    assert_eq!(found, expected.map(|(label, reason)| (label.to_owned(), reason)).into());
    let text = error.to_string();
    for (label, why) in [("a", "panicked"), ("b", "queued_calls_max"), ("c", "no server is listening")] {
        let (_, description) =
            text.split_once(&format!("{label}: ")).unwrap_or_else(|| panic!("{label}: {text}"));
        assert!(description.split("; ").next().unwrap().contains(why), "{label}: {why}: {text}");
    }
    let attempts = error.status().and_then(FailedAttempts::from_status).unwrap();
    assert!(attempts.iter().all(|attempt| attempt.addr.port() == 7_000 && attempt.elapsed < ms(10)));
    busy.abort();
}

/// Always selects the first candidate, as a custom strategy may do.
#[derive(Debug)]
struct FirstCandidate;

impl Strategy for FirstCandidate {
    fn pick(&mut self, _: &[Candidate<'_>], _: &mut PickContext<'_>) -> usize {
        0
    }
}

#[tokio::test(start_paused = true)]
async fn leaves_a_failing_worker_with_a_deterministic_strategy() {
    let deterministic: [Balancer; 2] =
        [Balancer::custom(|| FirstCandidate), LoadBalancing::Consistent.into()];
    for balancing in deterministic {
        let fixture = ComputeCluster::new(3, balancing).await;
        let client = idempotent_client(&fixture, 3).affinity("customer-7");
        let (_, report) = client.call_with_report("compute", "x").await;
        let own = attempted_workers(&report)[0].clone();
        let index = ["a", "b", "c"].iter().position(|label| *label == own).unwrap();
        fixture.handlers[index].set_behavior(HandlerBehavior::Panics(ms(1)));
        let (response, report) = client.call_with_report("compute", "x").await;
        assert_eq!(response.unwrap(), "x", "no other worker responded");
        assert_eq!((report.attempts.len(), &attempted_workers(&report)[0]), (2, &own), "{report}");
    }
}

/// The call ends by its deadline although it has attempts left.
#[tokio::test(start_paused = true)]
async fn ends_failover_when_all_workers_have_failed() {
    let fixture = ComputeCluster::new(3, Balancer::custom(|| FirstCandidate)).await;
    fixture.workers.iter().for_each(rpcnet_cluster::testkit::TestNode::kill);
    let start = tokio::time::Instant::now();
    let error = idempotent_client(&fixture, 1_000).call("compute", "x").await.unwrap_err();
    assert_eq!(error.executed(), Executed::No, "{error}");
    assert!(start.elapsed() <= CallOptions::TIMEOUT_DEFAULT, "{:?}", start.elapsed());
}
