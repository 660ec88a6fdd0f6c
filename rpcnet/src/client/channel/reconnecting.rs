//! A connection of a channel that is opened when it is needed, and again after it was lost.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    runtime::{self, Handle},
    time::Instant,
};
use tracing::debug;

use super::{
    super::{
        connect::{ConnectError, Connector},
        connection::ClientConnection,
    },
    backoff::ReconnectBackoff,
};
use crate::{
    base::{background, task, text::Printable, watch},
    codec::Codecs,
    descriptor::MethodLayout,
};

#[derive(Debug)]
pub(super) struct ReconnectingConnection {
    pub(super) connector: Connector,
    current: Mutex<Option<Arc<ClientConnection>>>,
    connecting: Mutex<ConnectState>,
}

#[derive(Debug, Default)]
struct ConnectState {
    /// The attempts in progress, at most one per runtime. Each receiver gets the result of its attempt.
    in_progress: Vec<(runtime::Id, watch::Receiver<Option<ConnectResult>>)>,
    backoff: ReconnectBackoff,
    /// The error of the last attempt, if it failed.
    last_error: Option<ConnectError>,
}

type ConnectResult = Result<Arc<ClientConnection>, ConnectError>;

impl ReconnectingConnection {
    pub(super) fn new(connector: Connector) -> Arc<Self> {
        Arc::new(Self { connector, current: Mutex::default(), connecting: Mutex::default() })
    }

    /// Returns the current connection, which may have closed. Returns `None` if it belongs to another runtime.
    pub(super) fn current(&self) -> Option<Arc<ClientConnection>> {
        self.current.lock().clone().filter(|connection| connection.serves_caller())
    }

    /// Returns the codecs of a call to the server, or `None` if the current task has no connection.
    #[inline]
    pub(super) fn codecs_for(&self, method: &MethodLayout) -> Option<Codecs> {
        let current = self.current.lock();
        let connection = current.as_ref().filter(|connection| connection.serves_caller())?;
        Some(method.codecs_for(connection.server_methods()))
    }

    /// Returns the connection if it accepts calls of the current task, and the server responds.
    pub(super) fn current_if_usable(&self) -> Option<Arc<ClientConnection>> {
        self.usable_in_any_runtime().filter(|connection| connection.serves_caller())
    }

    /// Returns the connection if it accepts calls and the server responds. Removes a connection that accepts no calls, so that
    /// it closes after its last call.
    pub(super) fn usable_in_any_runtime(&self) -> Option<Arc<ClientConnection>> {
        let mut current = self.current.lock();
        if current.as_ref()?.is_usable() {
            return current.clone();
        }

        current.take_if(|connection| !connection.is_open());
        None
    }

    /// Returns whether a runtime on which the current task cannot rely has opened the connection, or is opening it.
    pub(super) fn belongs_to_other_runtime(&self) -> bool {
        // Read first, because an attempt ends after it has set the connection.
        let is_connecting = self.has_attempt(|runtime| !background::can_rely_on(runtime));

        match &*self.current.lock() {
            Some(connection) if connection.is_open() => !connection.serves_caller(),
            _ => is_connecting,
        }
    }

    /// Returns whether an attempt is in progress for which the current task can wait.
    pub(super) fn is_connecting(&self) -> bool {
        self.has_attempt(background::can_rely_on)
    }

    fn has_attempt(&self, is_in: impl Fn(runtime::Id) -> bool) -> bool {
        let state = self.connecting.lock();
        state.in_progress.iter().any(|(runtime, attempt)| attempt.has_changed().is_ok() && is_in(*runtime))
    }

    /// Removes the connection, which stays open for its calls.
    pub(super) fn take(&self) -> Option<Arc<ClientConnection>> {
        self.current.lock().take()
    }

    /// Closes the connection immediately.
    pub(super) fn disconnect(&self) {
        if let Some(connection) = self.take() {
            connection.shut_down();
        }
    }

    /// Returns the open connection, or opens one.
    pub(super) async fn connect(self: &Arc<Self>) -> ConnectResult {
        if let Some(connection) = self.current_if_usable() {
            return Ok(connection);
        }
        let mut attempt = self.start_connecting(&self.connector.runtime()?);
        let result = match attempt.wait_for(Option::is_some).await {
            Ok(Some(result)) => result,
            // The task has ended without a result: its runtime shut down, or the transport panicked.
            Ok(None) | Err(_) => Err(self.connector.task_aborted_error()),
        };
        // An unresponsive connection may have recovered in the meantime.
        result.or_else(|error| self.current_if_usable().ok_or(error))
    }

    /// Like [`connect`](Self::connect), but returns the last error if the delay after a failure has not passed.
    pub(super) async fn connect_unless_backing_off(self: &Arc<Self>) -> ConnectResult {
        if let Some(connection) = self.current_if_usable() {
            return Ok(connection);
        }
        match self.active_backoff() {
            Some((_, error)) => Err(error),
            None => self.connect().await,
        }
    }

    /// Waits until the delay after a failure has passed.
    pub(super) async fn wait_for_backoff(&self) {
        if let Some((retry_at, _)) = self.active_backoff() {
            tokio::time::sleep_until(retry_at).await;
        }
    }

    /// Returns the error of the last attempt to connect, if it failed.
    pub(super) fn last_error(&self) -> Option<ConnectError> {
        self.connecting.lock().last_error.clone()
    }

    /// Returns the time of the next attempt and the last error, or `None` if an attempt can start now.
    fn active_backoff(&self) -> Option<(Instant, ConnectError)> {
        let state = self.connecting.lock();
        let retry_at = state.backoff.next_retry_at(Instant::now().into_std())?;
        Some((Instant::from_std(retry_at), state.last_error.clone()?))
    }

    /// Starts to connect, unless an attempt is in progress. Returns the receiver of its result.
    ///
    /// The attempt runs in its own task. All calls that need the connection wait for it, and it continues if one of them is
    /// cancelled. Calls of another runtime start their own attempt, because this runtime may not be running.
    fn start_connecting(self: &Arc<Self>, runtime: &Handle) -> watch::Receiver<Option<ConnectResult>> {
        let mut state = self.connecting.lock();
        // `has_changed` fails if the task has ended.
        state.in_progress.retain(|(_, attempt)| attempt.has_changed().is_ok());
        if let Some((_, attempt)) = state.in_progress.iter().find(|(id, _)| *id == runtime.id()) {
            return attempt.clone();
        }
        let (result_sender, attempt) = watch::channel(None);
        state.in_progress.push((runtime.id(), attempt.clone()));

        let _entered = runtime.enter();
        task::spawn(Arc::clone(self).run_attempt(result_sender));
        attempt
    }

    async fn run_attempt(self: Arc<Self>, result_sender: watch::Sender<Option<ConnectResult>>) {
        debug!(address = %self.connector.address, "connecting");
        let result = self.connector.connect().await;
        self.handle_connect_result(&result);
        result_sender.send_replace(Some(result));
        // Its value would keep the connection open.
        drop(result_sender);

        // The woken call uses the new connection, or starts the next attempt.
        if let Some(waiters) = &self.connector.stream_waiters {
            self.wait_for_backoff().await;
            waiters.notify_one();
        }
    }

    fn handle_connect_result(&self, result: &ConnectResult) {
        if let Ok(connection) = result {
            let replaced = self.current.lock().replace(connection.clone());
            // Calls that wait for capacity of an unresponsive connection can use the new one.
            if let Some(replaced) = replaced {
                replaced.capacity().notify_all();
            }
        }
        let backoff = self.update_connect_state(result);
        let address = &self.connector.address;
        match result {
            Ok(_) => debug!(%address, "connected"),
            Err(error) => debug!(%address, error = %Printable(&error), ?backoff, "connect failed"),
        }
    }

    /// Returns the delay until the next attempt, which is zero after a success.
    fn update_connect_state(&self, result: &ConnectResult) -> Duration {
        let runtime = Handle::current().id();
        let mut state = self.connecting.lock();
        // Its receiver would keep the connection open.
        state.in_progress.retain(|(id, _)| *id != runtime);
        state.last_error = result.as_ref().err().cloned();
        match result {
            Ok(_) => {
                state.backoff.handle_success();
                Duration::ZERO
            }
            Err(_) => state.backoff.handle_failure(Instant::now().into_std(), fastrand::f64()),
        }
    }
}
