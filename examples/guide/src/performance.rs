//! Measures the latency of a service with a closed and with an open loop.

use std::{sync::Arc, time::Duration};

use rpcnet::prelude::*;
use tokio::{sync::Mutex, task::JoinSet, time::Instant};

#[rpc_trait]
trait Ledger {
    #[rpc(read)]
    async fn balance(&self, account: u64) -> rpcnet::Result<u64>;
}

/// Serves one request at a time within 1 ms. One request in a thousand takes 500 ms.
#[derive(Default)]
struct SlowLedger {
    calls_served: Arc<Mutex<u32>>,
}

impl Ledger for SlowLedger {
    async fn balance(&self, account: u64) -> rpcnet::Result<u64> {
        let mut served = self.calls_served.lock().await;
        *served += 1;
        let pause = *served % 1_000 == 500;
        tokio::time::sleep(Duration::from_millis(if pause { 500 } else { 1 })).await;
        Ok(account)
    }
}

/// Sends one call after the other. While it waits for a slow call, it sends no others.
async fn closed_loop(client: &LedgerClient<impl rpcnet::CallInvoker>, calls: u32) -> Vec<Duration> {
    let mut latencies = Vec::new();
    for account in 0..calls {
        let started_at = Instant::now();
        if client.balance(account.into()).await.is_ok() {
            latencies.push(started_at.elapsed());
        }
    }
    latencies
}

/// Sends a call at each `interval`, even if earlier calls are still running. Measures from the scheduled time.
async fn open_loop(
    client: &LedgerClient<impl rpcnet::CallInvoker + 'static>,
    calls: u32,
    interval: Duration,
) -> Vec<Duration> {
    // ANCHOR: open
    let (started_at, mut running) = (Instant::now(), JoinSet::new());
    for account in 0..calls {
        let (client, scheduled_at) = (client.clone(), started_at + interval * account);
        tokio::time::sleep_until(scheduled_at).await;
        running.spawn(async move { client.balance(account.into()).await.map(|_| scheduled_at.elapsed()) });
    }
    running.join_all().await.into_iter().flatten().collect()
    // ANCHOR_END: open
}

/// Returns the latency that `percent` of the calls do not exceed.
fn percentile(latencies: &mut [Duration], percent: usize) -> Duration {
    latencies.sort_unstable();
    latencies[(latencies.len() - 1) * percent / 100]
}

#[tokio::test(start_paused = true)]
async fn only_the_open_loop_measures_the_effect_of_a_pause() {
    let client = LedgerClient::in_process(SlowLedger::default());
    let mut closed = closed_loop(&client, 1_000).await;
    let mut open = open_loop(&client, 1_000, Duration::from_millis(2)).await;
    assert_eq!((closed.len(), open.len()), (1_000, 1_000));
    // In the closed loop, one call in a thousand is slow. In the open loop, many calls wait behind it.
    assert!(percentile(&mut closed, 99) <= Duration::from_millis(2));
    assert!(percentile(&mut open, 75) >= Duration::from_millis(100));
    assert!(percentile(&mut open, 99) >= Duration::from_millis(450));
}
