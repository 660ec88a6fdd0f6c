//! More calls than the connections to the workers accept at the same time.

use std::time::Duration;

use rpcnet::Executed;
use tokio::task::JoinSet;

use super::test_workers::TestWorkers;
use crate::LoadBalancing;

#[tokio::test(start_paused = true)]
async fn calls_wait_when_the_connections_to_all_workers_have_reached_their_limits() {
    let workers = TestWorkers::with_workers([1, 2], LoadBalancing::RoundRobin).await;
    // The wait for capacity must not depend on the time that a call waits for unreachable workers.
    let client = workers.client().ready_timeout(Duration::ZERO);
    for (calls, argument_bytes) in [(10_000, 1), (300, 1 << 20)] {
        let mut running = JoinSet::new();
        for _ in 0..calls {
            let client = client.clone();
            running.spawn(async move { client.call("whoami", vec![0; argument_bytes]).await });
        }
        let errors: Vec<_> = running.join_all().await.into_iter().filter_map(Result::err).collect();
        assert!(errors.is_empty(), "{} failed: {}", errors.len(), errors[0]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_call_without_capacity_names_the_limit() {
    let workers = TestWorkers::with_workers([1], LoadBalancing::RoundRobin).await;
    let client = workers.client();
    let mut running = JoinSet::new();
    for _ in 0..5_000 {
        let client = client.clone();
        running.spawn(async move { client.call("hang", vec![]).await });
    }
    let errors: Vec<_> = running.join_all().await.into_iter().filter_map(Result::err).collect();
    let unsent: Vec<_> = errors.iter().filter(|error| error.executed() == Executed::No).collect();
    assert_eq!((errors.len(), unsent.len()), (5_000, 5_000 - 4_096));
    for error in unsent {
        let text = error.to_string();
        assert!(text.contains("`Limits::calls_max`") && !text.contains("could be reached"), "{text}");
    }
}
