//! Hedging of slow calls.

use rpcnet::prelude::*;
use rpcnet_cluster::Hedge;
use rpcnet_cluster::{AttemptEnd, LoadBalancing, ResilientClient};
use tokio::time::Instant;

use super::{ComputeClient, ComputeCluster, ComputeHandler, HandlerBehavior, ms};

fn hedging_client(fixture: &ComputeCluster, after: u64) -> ResilientClient {
    let options = CallOptions::new().timeout(ms(8_000)).idempotent(true);
    fixture.client().hedge(Hedge::After(ms(after))).with(options)
}

#[tokio::test(start_paused = true)]
async fn hedges_a_slow_call_and_cancels_the_slower_attempt() {
    let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
    fixture.handlers[0].set_behavior(HandlerBehavior::Responds(ms(5_000)));
    let client = hedging_client(&fixture, 50);
    let mut hedged = 0;
    for _ in 0..18 {
        let (response, report) = client.call_with_report("compute", "x").await;
        assert_eq!(response.unwrap(), "x");
        assert!(report.elapsed < ms(80), "hedge after 50 ms and response after 10 ms expected: {report}");
        let [first, rest @ ..] = &report.attempts[..] else { panic!("{report}") };
        if &*first.label != "a" {
            assert!(rest.is_empty() && !first.is_hedge, "a fast call was hedged: {report}");
            continue;
        }
        let [second] = rest else { panic!("{report}") };
        assert!(
            matches!((&first.end, &second.end), (AttemptEnd::LostRace, AttemptEnd::Responded)),
            "{report}"
        );
        assert!(
            second.is_hedge && second.worker != first.worker,
            "the hedge went to the same worker: {report}"
        );
        hedged += 1;
        tokio::time::sleep(ms(5)).await;
        assert_eq!(
            (fixture.handlers[0].running_calls(), fixture.handlers[0].completed_calls()),
            (0, 0),
            "the slower attempt was not cancelled"
        );
    }
    assert!(hedged >= 5, "{hedged}");
    assert_eq!(fixture.in_flight_calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn waits_for_the_first_successful_response() {
    let fixture = ComputeCluster::new(2, LoadBalancing::RoundRobin).await;
    fixture.handlers[0].set_behavior(HandlerBehavior::Responds(ms(300)));
    fixture.handlers[1].set_behavior(HandlerBehavior::Panics(ms(1)));
    let client = hedging_client(&fixture, 50);
    for _ in 0..6 {
        let (response, report) = client.call_with_report("compute", "x").await;
        assert_eq!(response.unwrap(), "x", "{report}");
        let answered: Vec<_> =
            report.attempts.iter().filter(|attempt| matches!(attempt.end, AttemptEnd::Responded)).collect();
        assert!(answered.len() == 1 && &*answered[0].label == "a", "{report}");
    }
    assert_eq!(fixture.handlers[0].completed_calls(), 6, "a failed attempt cancelled the slower one");
}

#[tokio::test(start_paused = true)]
async fn keeps_hedges_within_their_budget_when_all_workers_are_slow() {
    let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
    fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Responds(ms(100))));
    let client = hedging_client(&fixture, 20);
    for _ in 0..400 {
        client.call("compute", "x").await.unwrap();
    }
    let hedges = fixture.started_calls() - 400;
    assert!((1..=10 + 400 / 20).contains(&hedges), "{hedges} hedges");
}

/// The method is only marked with `hedge`; the client has no hedging settings.
#[tokio::test(start_paused = true)]
async fn hedges_a_marked_method_after_its_usual_latency() {
    let fixture = ComputeCluster::new(4, LoadBalancing::RoundRobin).await;
    let compute = ComputeClient::new(fixture.client());
    for _ in 0..200 {
        compute.look().await.unwrap();
    }
    assert_eq!(fixture.started_calls(), 200, "calls with the usual latency were hedged");
    fixture.handlers[2].set_behavior(HandlerBehavior::Responds(ms(5_000)));
    for _ in 0..20 {
        let start = Instant::now();
        compute.look().await.unwrap();
        assert!(start.elapsed() < ms(60), "{:?}", start.elapsed());
    }
    let hedges = fixture.started_calls() - 220;
    assert!((4..=10).contains(&hedges), "{hedges}");
}

#[tokio::test(start_paused = true)]
async fn never_hedges_calls_that_must_not_run_twice() {
    let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
    fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Responds(ms(300))));
    let eager = fixture.client().hedge(Hedge::After(ms(1)));
    let compute = ComputeClient::new(eager.clone());
    compute.launch().await.unwrap();
    compute.charge(Uuid::from_u128(7)).await.unwrap();
    eager.call("compute", "x").await.unwrap();
    assert_eq!(
        (
            fixture.started_calls(),
            fixture.handlers.iter().map(ComputeHandler::completed_calls).sum::<usize>()
        ),
        (3, 3)
    );
    compute.square(3).await.unwrap();
    assert_eq!(fixture.started_calls(), 5, "the idempotent call was not hedged");
}
