//! The callers. They retry each call until its outcome is known, and repeat running and completed requests.

use std::time::{Duration, Instant};

use fastrand::Rng;
use rpcnet::{CallOptions, Channel};
use tokio::time::sleep;
use uuid::Uuid;

use super::super::{
    results::{CallerResults, FailedAttempts, SettledOutcome},
    worker::{PaymentsClient, client_metadata},
};

pub(super) struct RetryingCaller {
    address: String,
    /// The number of the client in the log of the executions.
    number: usize,
    client: PaymentsClient<Channel>,
    results: CallerResults,
}

impl RetryingCaller {
    pub(super) fn new(address: &str, results: &CallerResults) -> Self {
        Self {
            address: address.to_owned(),
            number: 0,
            client: connect_lazily(address),
            results: results.clone(),
        }
    }

    pub(super) async fn call_until_stopped(mut self, mut rng: Rng) {
        let mut completed = Vec::new();
        let mut other = Self { number: 1, ..Self::new(&self.address, &self.results) };
        while !self.results.is_stopped() {
            let id = Uuid::from_u128(rng.u128(..));
            let (mut other_rng, has_duplicate) = (rng.fork(), rng.u32(0..4) == 0);
            let duplicate = async {
                if has_duplicate {
                    let outcome = other.call_until_settled(id, None, &mut other_rng).await;
                    other.results.record(id, other.number, outcome);
                }
            };

            let (outcome, ()) = tokio::join!(self.call_until_settled(id, None, &mut rng), duplicate);
            if let SettledOutcome::Responded(response) = outcome {
                completed.push((id, response, Instant::now()));
            }
            self.results.record(id, self.number, outcome);
            if rng.u32(0..3) == 0 && !completed.is_empty() {
                let (id, response, completed_at) = completed[rng.usize(0..completed.len())];
                let outcome = self.call_until_settled(id, Some(completed_at), &mut rng).await;
                self.results.record_repeat(id, response, outcome);
            }
        }
    }

    /// Repeats all completed requests.
    pub(super) async fn repeat_all(mut self) {
        let mut rng = Rng::with_seed(1);
        for (id, response) in self.results.responses() {
            let outcome = self.call_until_settled(id, Some(Instant::now()), &mut rng).await;
            self.results.record_repeat(id, response, outcome);
        }
    }

    /// Retries a call until its outcome is known. `first_sent_at` is set for the repetition of a completed request.
    async fn call_until_settled(
        &mut self,
        id: Uuid,
        first_sent_at: Option<Instant>,
        rng: &mut Rng,
    ) -> SettledOutcome {
        let sent_at = first_sent_at.unwrap_or_else(Instant::now);
        let mut failed =
            first_sent_at.map_or_else(FailedAttempts::new, |_| FailedAttempts::of_repeat(true, true));
        loop {
            let mut options = CallOptions::new().metadata(client_metadata(self.number));
            if failed.may_have_run() {
                options = options.first_sent_at(sent_at);
            }
            match self.client.with(options).pay(id, 5).await {
                Ok(response) => return SettledOutcome::Responded(response),
                Err(error) => {
                    let may_stop = self.results.is_stopped() && first_sent_at.is_none();
                    if let Some(outcome) = failed.record(&error, may_stop) {
                        return outcome;
                    }
                    // The old channel would delay its reconnects more and more, because the worker is killed so often.
                    self.client = connect_lazily(&self.address);
                }
            }
            sleep(Duration::from_millis(rng.u64(1..20))).await;
        }
    }
}

fn connect_lazily(address: &str) -> PaymentsClient<Channel> {
    PaymentsClient::new(Channel::builder(address).connect_lazy())
        .with(CallOptions::new().timeout(Duration::from_secs(5)))
}
