//! The cost of many simultaneous keyed calls.

use std::{future::poll_fn, pin::pin, time::Instant};

use rpcnet::{RequestIdTracker, prelude::Uuid};
use rpcnet_cluster::{LoadBalancing, health_dashboard};
use tokio::task::JoinSet;

use super::{ComputeClient, ComputeCluster};

#[test]
fn a_refused_attempt_costs_about_the_same_among_few_and_many_request_ids() {
    let fastest_refusal = |count| {
        let (tracker, now) = (RequestIdTracker::new(), Instant::now());
        for id in 0..count {
            tracker.record_attempt(now, Uuid::from_u128(id), (), None);
        }

        let refuse = |batch: u128| {
            let started_at = Instant::now();
            (0..10).for_each(|index| tracker.forget(Uuid::from_u128(10 * batch + index)));
            started_at.elapsed()
        };
        (0..20).map(refuse).min().unwrap()
    };

    let (few, many) = (fastest_refusal(600), fastest_refusal(60_000));
    assert!(many < 20 * few, "{few:?} and {many:?}");
}

/// Returns how often these simultaneous callers are polled. Each attempt, query and wake-up counts.
async fn count_polls(callers: u128) -> usize {
    let mut limits = rpcnet::Limits::default();
    limits.calls_max = 8;
    let fixture = ComputeCluster::with_settings(
        3,
        LoadBalancing::PeakEwma,
        |node| node,
        |server| server.limits(limits),
    )
    .await;
    let client = fixture.client();
    let compute = ComputeClient::new(client.clone());

    let count = |id| {
        let compute = compute.clone();
        async move {
            let mut call = pin!(compute.charge(Uuid::from_u128(id)));
            let mut polls = 0;
            let counted = poll_fn(|cx| {
                polls += 1;
                call.as_mut().poll(cx)
            });
            counted.await.unwrap();
            polls
        }
    };
    let polls = (1..=callers).map(count).collect::<JoinSet<usize>>().join_all().await.iter().sum();

    let attempts: u64 =
        health_dashboard(client.registry()).workers().iter().map(|worker| worker.attempts).sum();
    assert_eq!(u128::from(attempts), callers, "a full connection moves no request id");
    polls
}

#[tokio::test(start_paused = true)]
async fn ten_times_the_callers_at_full_connections_need_about_ten_times_the_steps() {
    let (few, many) = (count_polls(100).await, count_polls(1_000).await);
    assert!(many < 15 * few, "{few} and {many} polls");
}
