//! Continuous load: half of the callers use one long-lived connection each, the others open new connections all the time.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use rpcnet::{Address, Channel, transport::tls::Tls};
use tokio::{sync::Notify, task::JoinSet};

/// The number of calls on each short-lived connection.
const CALLS_PER_CONNECTION: u64 = 5;

/// The number of errors that are kept for the report.
const ERRORS_KEPT_MAX: usize = 10;

/// The running callers.
pub(crate) struct CallLoad {
    callers: JoinSet<()>,
    counters: Arc<LoadCounters>,
}

#[derive(Default)]
struct LoadCounters {
    calls: AtomicU64,
    failed: AtomicU64,
    connections: AtomicU64,
    longest_call_micros: AtomicU64,
    errors: Mutex<Vec<String>>,
    is_stopped: AtomicBool,
    connection_opened: Notify,
}

/// The result of the load.
pub(crate) struct LoadReport {
    pub(crate) calls: u64,
    pub(crate) failed: u64,
    pub(crate) connections: u64,
    pub(crate) longest_call: Duration,
    pub(crate) errors: Vec<String>,
}

impl CallLoad {
    pub(crate) fn start(callers: u64, address: Address, tls: Tls) -> Self {
        let (mut tasks, counters) = (JoinSet::new(), Arc::new(LoadCounters::default()));
        for caller in 0..callers {
            tasks.spawn(run_caller(address.clone(), tls.clone(), Arc::clone(&counters), caller % 2 == 0));
        }
        Self { callers: tasks, counters }
    }

    /// Waits until `count` more connections have been opened.
    pub(crate) async fn wait_for_connections(&self, count: u64) {
        let goal = self.counters.connections.load(Ordering::Relaxed) + count;
        while self.counters.connections.load(Ordering::Relaxed) < goal {
            self.counters.connection_opened.notified().await;
        }
    }

    pub(crate) fn progress_line(&self) -> String {
        let value = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let LoadCounters { calls, failed, connections, .. } = &*self.counters;
        format!("calls={} failed={} connections={}", value(calls), value(failed), value(connections))
    }

    pub(crate) async fn finish(mut self) -> LoadReport {
        self.counters.is_stopped.store(true, Ordering::Relaxed);
        while self.callers.join_next().await.is_some() {}
        LoadReport {
            calls: self.counters.calls.load(Ordering::Relaxed),
            failed: self.counters.failed.load(Ordering::Relaxed),
            connections: self.counters.connections.load(Ordering::Relaxed),
            longest_call: Duration::from_micros(self.counters.longest_call_micros.load(Ordering::Relaxed)),
            errors: self.counters.errors.lock().map(|errors| errors.clone()).unwrap_or_default(),
        }
    }
}

async fn run_caller(address: Address, tls: Tls, counters: Arc<LoadCounters>, is_long_lived: bool) {
    while !counters.is_stopped.load(Ordering::Relaxed) {
        let channel = match Channel::builder(address.clone()).transport(tls.clone()).connect().await {
            Ok(channel) => channel,
            Err(error) => {
                counters.record_failure(&error);
                tokio::task::yield_now().await;
                continue;
            }
        };
        counters.connections.fetch_add(1, Ordering::Relaxed);
        counters.connection_opened.notify_one();
        let mut calls = 0;
        while !counters.is_stopped.load(Ordering::Relaxed) && (is_long_lived || calls < CALLS_PER_CONNECTION)
        {
            counters.call_once(&channel).await;
            calls += 1;
        }
    }
}

impl LoadCounters {
    async fn call_once(&self, channel: &Channel) {
        let started_at = Instant::now();
        let response = channel.call("echo", "hello").await;
        self.calls.fetch_add(1, Ordering::Relaxed);
        let micros = u64::try_from(started_at.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.longest_call_micros.fetch_max(micros, Ordering::Relaxed);
        match response {
            Ok(response) if response == "hello" => {}
            Ok(response) => self.record_failure(&format!("wrong response: {response:?}")),
            Err(error) => self.record_failure(&error),
        }
    }

    fn record_failure(&self, error: &impl ToString) {
        self.failed.fetch_add(1, Ordering::Relaxed);
        if let Ok(mut errors) = self.errors.lock()
            && errors.len() < ERRORS_KEPT_MAX
        {
            errors.push(error.to_string());
        }
    }
}
