//! Tests of the limit for the retries and hedges of many calls together.

use super::*;
use crate::test_support::environment::sweep_size;

/// A random attempt: whether it is hedged, its duration in milliseconds, and its failure, if any.
type RandomAttempt = (bool, u64, Option<(Reason, Executed)>);

/// A client that makes one call after the other.
struct TestClient {
    now: Instant,
    budget: Budget,
    endpoints: Vec<EndpointStatus>,
    policy: RetryPolicy,
    /// The number of attempts that reached a worker, or may have, without the first attempt of each call.
    retries: usize,
}

impl TestClient {
    fn call(&mut self, attempts: &[RandomAttempt]) {
        self.budget.deposit(self.now);
        let mut schedule = RetrySchedule::new(self.now, self.now + ms(500), Idempotent, self.policy);
        let (mut running, mut sent_attempts) = (Vec::new(), 0_usize);
        for (is_hedged, duration, failure) in attempts {
            if running.is_empty() {
                match schedule.next_decision(self.now, &self.endpoints) {
                    RetryDecision::Wait { until } => {
                        self.now = until;
                        continue;
                    }
                    RetryDecision::GiveUp(_) => break,
                    RetryDecision::Attempt { indexes, .. } => {
                        running.push(self.endpoints[indexes[0]].instance);
                        schedule.handle_started(running[0]);
                    }
                }
            }
            if *is_hedged
                && let Some(indexes) =
                    schedule.parallel_candidates(self.now, Parallel::Hedge, &self.endpoints)
                && self.budget.withdraw(self.now)
            {
                running.push(self.endpoints[indexes[0]].instance);
                schedule.handle_parallel_started(running[1]);
            }
            self.now += ms(*duration);
            let Some((reason, executed)) = failure else { break };
            let status = Status::new(*reason, *executed, "");
            sent_attempts += usize::from(Verdict::of(&status).cost == Cost::Budget);
            schedule.handle_failure(self.now, running.remove(0), (&status).into(), &mut self.budget, 0.9);
        }
        self.retries += (sent_attempts + running.len()).saturating_sub(1);
    }
}

fn any_attempt() -> impl Strategy<Value = RandomAttempt> {
    let failure = any_failure().prop_map(|(_, reason, executed)| (reason, executed));
    (any::<bool>(), 0..20_u64, prop::option::weighted(0.9, failure))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sweep_size(64, 256)))]

    #[test]
    fn retries_and_hedges_of_all_calls_stay_within_the_budget(
        ratio_tenths in 0..=10_u32,
        retries_per_second_min in 0..3_u32,
        attempts_max in 1..6_u32,
        calls in prop::collection::vec((0..50_u64, prop::collection::vec(any_attempt(), 8)), 1..40),
    ) {
        let now = Instant::now();
        let mut client = TestClient {
            now,
            budget: Budget::new(now, f64::from(ratio_tenths) / 10.0, retries_per_second_min),
            endpoints: TestCall::with_workers(3, Idempotent).endpoints,
            policy: RetryPolicy { attempts_max, backoff: Backoff { base: ms(1), cap: ms(5) }, ..POLICY },
            retries: 0,
        };
        let mut call_count = 0;
        for (pause, attempts) in &calls {
            client.now += ms(*pause);
            client.call(attempts);
            call_count += 1;
            prop_assert!(client.now < now + Duration::from_secs(10), "no deposit expires during the test");
            let allowed = call_count * ratio_tenths as usize / 10 + retries_per_second_min as usize * 10;
            prop_assert!(client.retries <= allowed, "{} retries, {} allowed", client.retries, allowed);
        }
    }
}
