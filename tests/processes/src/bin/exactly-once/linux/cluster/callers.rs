//! The callers. They share two clients, which do not know each other's calls, like two instances of an HTTP API.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use fastrand::Rng;
use parking_lot::Mutex;
use rpcnet::{CallError, CallOptions};
use rpcnet_cluster::{ResilientClient, WorkerRegistry};
use tokio::time::sleep;
use uuid::Uuid;

use super::super::{
    database::LedgerClient,
    results::{CallerResults, FailedAttempts, SettledOutcome},
    worker::{self, PaymentsClient},
};
use crate::linux::store::StoreKind;

/// The number of completed requests that can be repeated. A client recognizes its own retries among its last 65 536 calls.
const COMPLETED_MAX: usize = 2_000;

/// The timeout of a call with its retries. It is longer than the lease of a running request.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The client of the service that the workers run.
#[derive(Clone)]
enum Client {
    Payments(PaymentsClient<ResilientClient>),
    Ledger(LedgerClient<ResilientClient>),
}

impl Client {
    async fn pay(&self, id: Uuid, cents: u64) -> Result<u64, CallError> {
        match self {
            Self::Payments(client) => client.pay(id, cents).await,
            Self::Ledger(client) => client.pay(id, cents).await,
        }
    }
}

#[derive(Clone)]
pub(super) struct ClusterCaller {
    clients: [Client; 2],
    /// The last completed requests of all callers, with their responses and clients.
    completed: Arc<Mutex<VecDeque<(Uuid, u64, usize)>>>,
    results: CallerResults,
}

impl ClusterCaller {
    pub(super) fn new(kind: StoreKind, registries: [WorkerRegistry; 2], results: &CallerResults) -> Self {
        let mut numbers = 0..;
        let clients = registries.map(|registry| {
            let client = numbers.next().unwrap_or_default();
            let options = CallOptions::new().timeout(CALL_TIMEOUT).metadata(worker::client_metadata(client));
            let invoker = ResilientClient::new(registry);
            match kind {
                StoreKind::Postgres => Client::Ledger(LedgerClient::new(invoker).with(options)),
                _ => Client::Payments(PaymentsClient::new(invoker).with(options)),
            }
        });
        Self { clients, completed: Arc::default(), results: results.clone() }
    }

    pub(super) async fn call_until_stopped(self, mut rng: Rng) {
        while !self.results.is_stopped() {
            let (id, client) = (Uuid::from_u128(rng.u128(..)), rng.usize(0..2));
            match rng.u32(0..4) {
                0 => self.pay(id, client, &mut rng).await,
                1 => {
                    let (delay, mut other_rng) = (Duration::from_millis(rng.u64(0..10)), rng.fork());
                    let duplicate = async {
                        sleep(delay).await;
                        self.pay(id, 1 - client, &mut other_rng).await;
                    };
                    tokio::join!(self.pay(id, client, &mut rng), duplicate);
                }
                _ => self.repeat(client, &mut rng).await,
            }
            sleep(Duration::from_millis(rng.u64(0..10))).await;
        }
    }

    /// Sends a new request, or the duplicate of one.
    async fn pay(&self, id: Uuid, client: usize, rng: &mut Rng) {
        let outcome = self.call_until_settled(id, client, None, rng).await;
        if let SettledOutcome::Responded(response) = outcome {
            let mut completed = self.completed.lock();
            completed.push_back((id, response, client));
            if completed.len() > COMPLETED_MAX {
                completed.pop_front();
            }
        }
        self.results.record(id, client, outcome);
    }

    /// Repeats a completed request of either client.
    async fn repeat(&self, client: usize, rng: &mut Rng) {
        let request = {
            let completed = self.completed.lock();
            rng.choice(completed.iter()).copied()
        };
        if let Some((id, response, first_client)) = request {
            let outcome = self.call_until_settled(id, client, Some(first_client), rng).await;
            self.results.record_repeat(id, response, outcome);
        }
    }

    /// Retries a call until its outcome is known. `first_client` is set for the repeat of a completed request.
    async fn call_until_settled(
        &self,
        id: Uuid,
        client: usize,
        first_client: Option<usize>,
        rng: &mut Rng,
    ) -> SettledOutcome {
        let may_stop = first_client.is_none();
        let mut failed = match first_client {
            Some(first) => FailedAttempts::of_repeat(first == client, self.results.keeps_records()),
            None => FailedAttempts::new(),
        };

        loop {
            match self.clients[client].pay(id, 5).await {
                Ok(response) => return SettledOutcome::Responded(response),
                Err(error) => {
                    if let Some(outcome) = failed.record(&error, may_stop && self.results.is_stopped()) {
                        return outcome;
                    }
                }
            }
            sleep(Duration::from_millis(rng.u64(1..20))).await;
        }
    }
}
