//! Hundreds of long calls on one worker, while another worker gets repeats of them. A repeat runs again if a lease is lost.

use std::{net::SocketAddr, time::Duration};

use fastrand::Rng;
use rpcnet::{CallOptions, Channel};
use tokio::{task::JoinSet, time::sleep};
use uuid::Uuid;

use super::super::{
    results::{CallerResults, FailedAttempts, SettledOutcome},
    worker::{self, LEASE_DURATION, PaymentsClient},
};

const CALLS: usize = 300;
/// Each repeat polls the store, so only every tenth call has one.
const CALLS_PER_REPEAT: usize = 10;

/// The time in which the calls start.
const START_DURATION: Duration = Duration::from_secs(1);

/// Starts the calls and their repeats, and waits until they run. They end after two and a half leases.
pub(super) async fn start(workers: [SocketAddr; 2], results: &CallerResults, rng: &mut Rng) -> JoinSet<()> {
    let clients = [0, 1].map(|client| {
        let options = CallOptions::new().metadata(worker::client_metadata(client));
        PaymentsClient::new(Channel::builder(workers[client]).connect_lazy()).with(options)
    });

    let mut calls = JoinSet::new();
    for number in 0..CALLS {
        let id = Uuid::from_u128(rng.u128(..));
        let repeat_delay = START_DURATION + (2 * LEASE_DURATION).mul_f64(rng.f64());
        let repeat = number.is_multiple_of(CALLS_PER_REPEAT).then_some((1, repeat_delay));

        for (client, delay) in [(0, Duration::ZERO)].into_iter().chain(repeat) {
            let (payments, results) = (clients[client].clone(), results.clone());
            calls.spawn(async move {
                sleep(delay).await;
                results.record(id, client, call_until_settled(&payments, id).await);
            });
        }
    }

    sleep(START_DURATION).await;
    calls
}

async fn call_until_settled(payments: &PaymentsClient, id: Uuid) -> SettledOutcome {
    let mut failed = FailedAttempts::new();
    loop {
        match payments.pay_slowly(id, LEASE_DURATION * 5 / 2).await {
            Ok(response) => return SettledOutcome::Responded(response),
            Err(error) => {
                if let Some(outcome) = failed.record(&error, false) {
                    return outcome;
                }
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
}
