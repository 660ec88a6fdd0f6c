//! SIGTERM and Ctrl-C, and the cases in which an app ends its process.

use std::{io, process::exit, thread, time::Duration};

use rpcnet::ServerLoad;
use rpcnet_cluster::ClusterMembership;
use tokio::{sync::watch, task::JoinSet, time::Instant};
use tracing::{info, warn};

use crate::run::leave;

/// The exit status of a process that a signal has ended, as shells report it.
const INTERRUPTED: i32 = 130;
#[cfg(unix)]
const TERMINATED: i32 = 143;

/// A Ctrl-C that follows sooner is the same one: the terminal has sent it, and a parent process has passed it on.
const REPEAT_DELAY_MIN: Duration = Duration::from_millis(200);

/// The time that the node has to leave before a signal ends the process.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The time that aborted handlers can delay the end of the runtime.
const EXIT_DELAY: Duration = Duration::from_secs(1);

/// The task that handles the signals. Dropping this cancels it.
#[derive(Debug)]
pub(crate) struct Signals {
    /// True after the first signal. It has a receiver while the app runs.
    is_stopping: watch::Sender<bool>,
    task: JoinSet<()>,
}

impl Signals {
    pub(crate) fn install(node: &ClusterMembership) -> io::Result<Self> {
        let mut signals = Self { is_stopping: watch::Sender::new(false), task: JoinSet::new() };

        signals.task.spawn(handle(Listener::new()?, signals.is_stopping.clone(), node.clone()));
        Ok(signals)
    }

    /// Lets the task run for the rest of the process.
    pub(crate) fn detach(mut self) -> Self {
        self.task.detach_all();
        self
    }

    /// While the receiver exists, a signal sets its value instead of ending the process.
    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        self.is_stopping.subscribe()
    }
}

async fn handle(mut listener: Listener, is_stopping: watch::Sender<bool>, node: ClusterMembership) {
    let mut first_at = None;

    let status = loop {
        let status = listener.recv().await;
        let since_first = first_at.get_or_insert_with(Instant::now).elapsed();

        // A process manager repeats SIGTERM without meaning more by it. It has SIGKILL for that.
        if is_stopping.send(true).is_err() || status == INTERRUPTED && since_first >= REPEAT_DELAY_MIN {
            break status;
        }
    };

    info!(status, "ending the process at once because of a signal");
    let _ = tokio::time::timeout(LEAVE_TIMEOUT, leave(&node)).await;
    exit(status);
}

/// Ends the process if handlers that the drain has aborted keep its runtime from stopping. A blocking one cannot be cancelled, and
/// the runtime would wait for it at the end of `main`. The work of the program before that is never cut short.
pub(crate) fn exit_if_handlers_outlive_runtime(load: ServerLoad) {
    if load.running() > 0 {
        let handlers = AbortedHandlers(load);
        tokio::spawn(async move {
            let _dropped_by_the_runtime = handlers;
            std::future::pending::<()>().await;
        });
    }
}

struct AbortedHandlers(ServerLoad);

impl Drop for AbortedHandlers {
    fn drop(&mut self) {
        let load = self.0.clone();

        thread::spawn(move || {
            thread::sleep(EXIT_DELAY);
            if load.running() > 0 {
                warn!(
                    handlers = load.running(),
                    "ending the process: blocking handlers still run after RPCNET_DRAIN_SECONDS"
                );
                exit(1);
            }
        });
    }
}

#[cfg(unix)]
struct Listener {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl Listener {
    fn new() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};

        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    /// Returns the exit status for the next signal.
    async fn recv(&mut self) -> i32 {
        tokio::select! {
            _ = self.interrupt.recv() => INTERRUPTED,
            _ = self.terminate.recv() => TERMINATED,
        }
    }
}

#[cfg(windows)]
struct Listener(tokio::signal::windows::CtrlC);

#[cfg(windows)]
impl Listener {
    fn new() -> io::Result<Self> {
        tokio::signal::windows::ctrl_c().map(Self)
    }

    /// Returns the exit status for the next signal.
    async fn recv(&mut self) -> i32 {
        self.0.recv().await;
        INTERRUPTED
    }
}
