//! The well-behaved client, whose latency is measured.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use rpcnet::{CallOptions, ConnectError};
use tokio::{
    runtime::{Builder, Runtime},
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use uuid::Uuid;

use crate::{serve, service::TargetClient};

/// The interval between the starts of two calls. It does not depend on their duration.
const CALL_INTERVAL: Duration = Duration::from_millis(2);

const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// One of this number of calls is a keyed call.
const KEYED_CALL_INTERVAL: usize = 10;

/// One of this number of calls opens a new connection.
const NEW_CONNECTION_INTERVAL: usize = 50;

/// A client that runs on the thread that uses it.
pub(crate) struct WellBehavedClient {
    runtime: Runtime,
    client: TargetClient,
    addr: SocketAddr,
    /// Whether some calls open a new connection.
    reconnects: bool,
}

/// The measurements of the client.
#[derive(Debug, Default)]
pub(crate) struct ClientMetrics {
    latencies: Vec<Duration>,
    /// The number of successful calls over new connections. Their latency is not measured.
    new_connections: usize,
    pub(crate) failed_calls: usize,
    pub(crate) first_error: Option<String>,
}

impl WellBehavedClient {
    pub(crate) fn connect(addr: SocketAddr, reconnects: bool) -> Result<Self, Box<dyn std::error::Error>> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let client = runtime.block_on(connect_client(addr))?;
        Ok(Self { runtime, client, addr, reconnects })
    }

    /// Makes calls at a constant rate for this time, and waits until the last one has ended.
    pub(crate) fn call_for(&self, time: Duration) -> ClientMetrics {
        self.runtime.block_on(self.call_until(Instant::now() + time))
    }

    pub(crate) fn sleep(&self, time: Duration) {
        // The timer must be created within the runtime.
        self.runtime.block_on(async { tokio::time::sleep(time).await });
    }

    /// Returns whether the server accepts and serves a new connection.
    pub(crate) fn can_reconnect(&self) -> bool {
        self.runtime.block_on(call_over_new_connection(self.addr)).is_ok()
    }

    async fn call_until(&self, end: Instant) -> ClientMetrics {
        let (mut calls, mut ticks) = (JoinSet::new(), interval(CALL_INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        for number in 1.. {
            if Instant::now() >= end {
                break;
            }
            ticks.tick().await;
            if self.reconnects && number % NEW_CONNECTION_INTERVAL == 0 {
                let addr = self.addr;
                calls.spawn(async move { call_over_new_connection(addr).await.map(|()| None) });
                continue;
            }
            let client = self.client.clone();
            // The latency does not include the delay of the timer, which this process causes.
            let started_at = Instant::now();
            calls.spawn(async move {
                let response = match number % KEYED_CALL_INTERVAL {
                    0 => client.reserve(Uuid::new_v4()).await,
                    _ => client.echo("small".to_owned()).await.map(|_| ()),
                };
                response.map(|()| Some(started_at.elapsed())).map_err(|error| error.to_string())
            });
        }
        let mut metrics = ClientMetrics::default();
        while let Some(call) = calls.join_next().await {
            metrics.record(call.unwrap_or_else(|error| Err(error.to_string())));
        }
        metrics
    }
}

async fn connect_client(addr: SocketAddr) -> Result<TargetClient, ConnectError> {
    let client = TargetClient::connect(addr).await?;
    Ok(client.with(CallOptions::new().timeout(CALL_TIMEOUT).metadata(serve::client_metadata())))
}

/// Makes a call that opens a connection for itself.
async fn call_over_new_connection(addr: SocketAddr) -> Result<(), String> {
    let call = async {
        let client = connect_client(addr).await.map_err(|error| error.to_string())?;
        client.echo("again".to_owned()).await.map_err(|error| error.to_string())
    };
    let response = tokio::time::timeout(2 * CALL_TIMEOUT, call).await;
    response.map_err(|_| "a new connection timed out".to_owned())?.map(|_| ())
}

impl ClientMetrics {
    fn record(&mut self, call: Result<Option<Duration>, String>) {
        match call {
            Ok(Some(latency)) => self.latencies.push(latency),
            Ok(None) => self.new_connections += 1,
            Err(error) => {
                self.failed_calls += 1;
                self.first_error.get_or_insert(error);
            }
        }
    }

    /// Adds the measurements of another period.
    pub(crate) fn merge(&mut self, other: Self) {
        self.latencies.extend(other.latencies);
        self.new_connections += other.new_connections;
        self.failed_calls += other.failed_calls;
        self.first_error = self.first_error.take().or(other.first_error);
    }

    pub(crate) fn call_count(&self) -> usize {
        self.latencies.len() + self.new_connections + self.failed_calls
    }

    /// Returns the 99th percentile of the latencies.
    pub(crate) fn p99(&self) -> Duration {
        let mut sorted = self.latencies.clone();
        sorted.sort_unstable();
        let index = (sorted.len() * 99).div_ceil(100).saturating_sub(1);
        sorted.get(index).copied().unwrap_or_default()
    }
}
