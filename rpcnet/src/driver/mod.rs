//! The task that connects the wire protocol to a transport. There is one task per connection, on both ends.
//!
//! Callers and handlers encode their messages into the connection under a short lock. Only this task uses the socket,
//! so a dropped future cannot leave a partial frame behind. The first message wakes the task, and all messages that are
//! queued until it runs leave in the same write.
//!
//! System calls are the largest cost of a small call. For this reason, all calls to a server share one
//! connection by default, and with it one buffer and one write.
//!
//! `streams` has the tasks of streams. `pause_check` reads before a write if the runtime may have been paused, and `queued_bytes` keeps the
//! `Drop` of a user's bytes out of the lock.

mod pause_check;
mod queued_bytes;
pub(crate) mod streams;

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, Sleep};
use tracing::{debug, trace};

use self::pause_check::PauseCheck;
pub(crate) use self::queued_bytes::QueuedBytes;
use crate::{
    base::WriteBatch,
    transport::{BoxStream, Retire, buffered_io::BufferedIo},
    wire::{CloseReason, Connection, Role},
};

/// A connection together with the state of its role (client or server), shared between the driver and its users.
#[derive(Debug)]
pub(crate) struct SharedConnection<S> {
    state: Mutex<SharedState<S>>,
}

#[derive(Debug)]
pub(crate) struct SharedState<S> {
    pub(crate) connection: Connection,
    pub(crate) role_state: S,
    /// The tasks that wait for streams of this connection.
    pub(crate) stream_wakers: streams::StreamWakers,
    /// The waker of the driver. Present while the driver is waiting.
    driver_waker: Option<Waker>,
}

impl<S> SharedConnection<S> {
    pub(crate) fn new(connection: Connection, role_state: S) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(SharedState {
                connection,
                role_state,
                stream_wakers: streams::StreamWakers::default(),
                driver_waker: None,
            }),
        })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, SharedState<S>> {
        self.state.lock()
    }

    /// Updates the state, and wakes the driver if the connection has data to send or events to handle.
    #[inline]
    pub(crate) fn update<T>(&self, update: impl FnOnce(&mut SharedState<S>) -> T) -> T {
        let mut state = self.state.lock();
        let result = update(&mut state);
        let driver = if state.connection.has_pending_work() { state.driver_waker.take() } else { None };
        drop(state);
        driver.into_iter().for_each(Waker::wake);
        result
    }

    /// Moves the bytes of the next write into `out`, and compresses them after the lock was released.
    #[inline]
    fn poll_transmit(&self, out: &mut WriteBatch) -> bool {
        let mut state = self.state.lock();
        let has_data = state.connection.poll_transmit(out);

        #[cfg(feature = "lz4")]
        if state.connection.compresses() {
            drop(state);
            crate::wire::compress_frames(out.make_contiguous());
        }
        has_data
    }

    /// Wakes the driver even if the connection has no pending work.
    pub(crate) fn wake_driver(&self) {
        let driver = self.state.lock().driver_waker.take();
        driver.into_iter().for_each(Waker::wake);
    }
}

/// The behaviour that differs between the client and the server end of a connection.
pub(crate) trait ConnectionHandler: Unpin {
    /// The state that this end stores next to the connection.
    type RoleState;

    /// Handles the events of the connection. Must release the lock before it runs user code.
    fn handle_outputs(&mut self, state: MutexGuard<'_, SharedState<Self::RoleState>>);

    /// Called after data was taken from the outbox, so that it has room again.
    fn handle_data_taken(&self) {}

    /// Frees the unused memory of this end's queues and tables.
    fn release_buffers(&mut self, state: &mut SharedState<Self::RoleState>);

    /// Returns whether the connection can be closed when it is idle.
    fn is_unused(&self) -> bool;

    /// Returns whether received calls are held back until earlier responses have been written.
    fn has_held_calls(&self) -> bool {
        false
    }

    /// Returns whether tasks of calls were spawned or woken since the last call of this method. They can block their thread.
    fn take_has_woken_tasks(&mut self) -> bool {
        false
    }
}

/// The task of a connection.
pub(crate) struct ConnectionDriver<H: ConnectionHandler> {
    shared: Arc<SharedConnection<H::RoleState>>,
    handler: H,
    buffered_io: BufferedIo,
    timer: Pin<Box<Sleep>>,
    /// Whether the task has yielded to other tasks since it was woken.
    has_yielded: bool,
    overdue: OverdueTimers,
    /// `None` unless this is a client whose runtime can pause.
    pause_check: Option<PauseCheck>,
    /// When the unused memory of the connection is freed. `None` if nothing was sent or received since the last time.
    release_buffers_at: Option<Instant>,
}

/// The time after which a connection frees its unused memory. A busy connection allocates its buffers again after each period,
/// which takes less than a millisecond.
const BUFFER_LIFETIME: Duration = Duration::from_secs(5);

/// The progress of reading after a timer has expired.
///
/// If the thread was busy, a response can have arrived before its deadline although it has not been read. So the driver
/// first reads what the transport has received, and then fires the timers.
#[derive(Debug, Default)]
struct OverdueTimers {
    /// Whether the runtime has polled the sockets since the timer expired.
    has_polled_sockets: bool,
    /// The number of bytes read since the timer expired.
    read_bytes: usize,
}

/// The maximum number of reads before other tasks can run.
const READS_PER_POLL: usize = 16;

/// The number of received bytes after which other tasks can run. A fast peer fills the read buffer of 256 KiB with each
/// read, and the hundreds of calls in it take about a millisecond.
const READ_BYTES_PER_POLL: usize = 64 << 10;

/// The number of bytes after which expired timers fire although the transport has more data. More than the receive
/// buffer of a socket usually contains, so that everything that arrived before the deadline has been read.
const READ_BYTES_BEFORE_TIMERS: usize = 8 << 20;

/// The next step of the driver when the transport has no more data.
enum PollState {
    /// Wait until the task is woken.
    Sleep,
    /// Continue immediately.
    Ready,
}

impl<H: ConnectionHandler> ConnectionDriver<H> {
    pub(crate) fn new(stream: BoxStream, shared: Arc<SharedConnection<H::RoleState>>, handler: H) -> Self {
        let timer = Box::pin(tokio::time::sleep_until(Instant::now()));
        let pause_check = PauseCheck::new(shared.lock().connection.role());
        Self {
            shared,
            handler,
            buffered_io: BufferedIo::new(stream),
            timer,
            has_yielded: false,
            release_buffers_at: None,
            overdue: OverdueTimers::default(),
            pause_check,
        }
    }

    /// Processes bytes that were read from the stream before the driver got it.
    pub(crate) fn handle_earlier_bytes(&mut self, bytes: &[u8]) {
        self.buffered_io.read_buffer().extend_from_slice(bytes);
        self.handle_read_buffer();
    }

    fn handle_read_buffer(&mut self) {
        self.schedule_buffer_release();
        let now = Instant::now();
        if let Some(check) = &mut self.pause_check {
            check.handle_received(now);
        }

        let mut state = self.shared.lock();
        state.connection.handle_bytes(now.into_std(), self.buffered_io.read_buffer());
        self.handler.handle_outputs(state);
    }

    /// Returns whether a timer has expired.
    fn has_expired_timer(&self) -> bool {
        let timeout = self.shared.lock().connection.next_timeout();
        timeout.is_some_and(|timeout| timeout <= Instant::now().into_std())
    }

    /// Fires expired timers while the transport still has data to read, because that can take arbitrarily long. `read` is
    /// the number of bytes that were just read.
    fn poll_timers_while_reading(&mut self, read: usize) {
        if !self.has_expired_timer() {
            self.overdue = OverdueTimers::default();
            return;
        }
        self.overdue.read_bytes += read;
        if self.overdue.read_bytes >= READ_BYTES_BEFORE_TIMERS {
            self.poll_timers();
        }
    }

    /// Lets the runtime poll the sockets before expired timers fire. Returns true if the task has to yield for this.
    ///
    /// The transport reports that it has no data until the runtime has polled the sockets, which it cannot do while the
    /// thread is busy.
    fn yield_before_timers(&mut self, cx: &mut Context<'_>) -> bool {
        if self.overdue.has_polled_sockets || !self.has_expired_timer() {
            return false;
        }
        self.overdue.has_polled_sockets = true;
        // Unlike `wake_by_ref`, this wakes the task after the runtime has polled the sockets.
        std::pin::pin!(tokio::task::yield_now()).poll(cx).is_pending()
    }

    /// Fires expired timers.
    fn poll_timers(&mut self) {
        self.overdue = OverdueTimers::default();
        let now = Instant::now().into_std();
        let mut state = self.shared.lock();
        if self.release_buffers_at.take_if(|at| at.into_std() <= now).is_some() {
            self.buffered_io.release_buffers();
            state.connection.release_buffers();
            self.handler.release_buffers(&mut state);
        }
        if state.connection.next_timeout().is_some_and(|timeout| timeout <= now) {
            state.connection.handle_timeout(now);
            self.handler.handle_outputs(state);
        }
    }

    /// Yields once if several calls are in flight. Returns true if the task has to yield.
    ///
    /// The scheduler runs a newly woken task before tasks that were woken earlier. Without yielding, the first of many
    /// callers or handlers would cause a system call for its message alone. The task also yields if it has nothing to
    /// write yet: without that, a busy connection causes twice as many context switches.
    fn yield_once(&mut self, cx: &mut Context<'_>) -> bool {
        let mut state = self.shared.lock();
        // The task is running, so new messages need not wake it. `register_wakeups` looks for them before it waits again.
        state.driver_waker = None;
        if self.has_yielded || state.connection.calls_in_flight() <= 1 {
            self.has_yielded = false;
            return false;
        }
        self.has_yielded = true;
        cx.waker().wake_by_ref();
        true
    }

    /// Reads what has arrived while the runtime may have been paused. Ready when the driver can write.
    fn poll_pause_check(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(check) = &mut self.pause_check else { return Poll::Ready(()) };

        // A blocked write continues only after the runtime has polled the socket.
        let starts_call =
            || !self.buffered_io.is_writing() && self.shared.lock().connection.has_unsent_call();
        if ready!(check.poll_must_read(cx, starts_call)) {
            for _ in 0..READS_PER_POLL {
                if self.read(cx).is_none() || self.shared.lock().connection.is_closed() {
                    break;
                }
            }
        }
        Poll::Ready(())
    }

    fn write(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let shared = &self.shared;
        let mut has_taken_data = false;
        let written = self.buffered_io.poll_write(cx, |out| {
            let has_data = shared.poll_transmit(out);
            has_taken_data |= has_data;
            has_data
        });
        if has_taken_data {
            self.handler.handle_data_taken();
            self.schedule_buffer_release();
        }

        let mut state = self.shared.lock();
        if self.buffered_io.take_write_resumed() {
            state.connection.handle_write_progress(Instant::now().into_std());
        }

        // Writers of streams may have waited for room in the outbox.
        if state.connection.has_output() {
            self.handler.handle_outputs(state);
        }
        match written {
            Poll::Ready(result) => result,
            Poll::Pending => Ok(()),
        }
    }

    fn schedule_buffer_release(&mut self) {
        self.release_buffers_at.get_or_insert_with(|| Instant::now() + BUFFER_LIFETIME);
    }

    /// Writes pending output, and starts held calls if the peer reads the responses.
    fn write_and_resume(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.write(cx)?;

        let state = self.handler.has_held_calls().then(|| self.shared.lock());
        if let Some(state) = state.filter(|state| state.connection.can_start_calls()) {
            self.handler.handle_outputs(state);
        }
        Ok(())
    }

    /// Reads once from the transport. Returns the number of received bytes, or `None` if no data is available.
    fn read(&mut self, cx: &mut Context<'_>) -> Option<usize> {
        let mut state = self.shared.lock();
        if !state.connection.wants_read() {
            trace!("reading paused: the peer does not read its responses");
            return None;
        }
        let lent = state.connection.lend_buffer();
        drop(state);

        let result = if let Some((mut buffer, missing)) = lent {
            let before = buffer.len();
            let result = self.buffered_io.poll_read_into(cx, &mut buffer, missing);
            let count = buffer.len() - before;
            self.shared.lock().connection.return_buffer(Instant::now().into_std(), buffer, count);
            result
        } else {
            self.buffered_io.poll_read(cx)
        };
        match result {
            Poll::Ready(Ok(0)) => self.handle_transport_closed(None),
            Poll::Ready(Ok(received)) => {
                self.handle_read_buffer();
                return Some(received);
            }
            Poll::Ready(Err(error)) if Retire::is_in(&error) => {
                let mut state = self.shared.lock();
                state.connection.retire(&error.to_string());
                self.handler.handle_outputs(state);
            }
            Poll::Ready(Err(error)) => self.handle_transport_closed(Some(error)),
            Poll::Pending => return None,
        }
        Some(0)
    }

    /// Makes another thread poll the sockets if this thread is about to run the task of a call.
    ///
    /// The scheduler runs the most recently spawned task on the same thread and does not wake another thread for it.
    /// Until that task is done, no thread would notice readable sockets. For a task that was woken while it ran, the
    /// scheduler does wake another thread.
    fn yield_to_reactor(&mut self, cx: &mut Context<'_>) {
        if self.handler.take_has_woken_tasks() {
            cx.waker().wake_by_ref();
        }
    }

    fn handle_transport_closed(&mut self, error: Option<io::Error>) {
        let mut state = self.shared.lock();

        // A proxy without a backend closes before the hello, and each transport reports this in its own way. A resumable stream would
        // treat an error in the handshake as a rejected certificate, and give up.
        let is_plain_close = |error: &io::Error| {
            use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset};
            state.connection.is_handshaking()
                && matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset)
        };
        let error = error.filter(|error| !is_plain_close(error)).map(|error| error.to_string());

        state.connection.handle_transport_closed(self.buffered_io.read_buffer(), error);
        self.handler.handle_outputs(state);
    }

    /// Sets the timer and stores the waker, unless there is more work to do.
    fn register_wakeups(&mut self, cx: &mut Context<'_>) -> PollState {
        if self.yield_before_timers(cx) {
            return PollState::Sleep;
        }
        self.poll_timers();
        let mut state = self.shared.lock();
        if state.connection.is_closed() {
            return PollState::Ready;
        }
        let timeout = state.connection.next_timeout().map(Instant::from_std);
        if let Some(timeout) = timeout.into_iter().chain(self.release_buffers_at).min() {
            // An early wake-up is harmless and cheaper than a change of the timer for each call.
            if self.timer.is_elapsed() || timeout < self.timer.deadline() {
                self.timer.as_mut().reset(timeout);
            }
            if self.timer.as_mut().poll(cx).is_ready() {
                return PollState::Ready;
            }
        }
        if state.connection.has_output() || state.connection.has_transmit() && !self.buffered_io.is_writing()
        {
            return PollState::Ready;
        }
        // Unsent data belongs to calls that have ended. A server that never reads it must not keep the connection open.
        if self.handler.is_unused() && state.connection.calls_in_flight() == 0 {
            debug!("closing an idle connection that is not used any more");
            state.connection.fail(CloseReason::ShutDown);
            self.handler.handle_outputs(state);
            return PollState::Ready;
        }
        state.driver_waker = Some(cx.waker().clone());
        PollState::Sleep
    }

    /// Writes and reads until the transport has no more data, or other tasks should run. Ready when the connection is closed.
    fn poll_transport(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut received = 0;
        for _ in 0..READS_PER_POLL {
            let written = self.write_and_resume(cx);
            let read = self.read(cx);
            let drained = read.is_none();
            // Read the remaining data before a write error is reported: the peer may have sent the reason for closing
            // the connection.
            if drained && let Err(error) = written {
                self.handle_transport_closed(Some(error));
            }
            if self.shared.lock().connection.is_closed() {
                // Send the remaining data, such as the hello after a failed handshake, if the socket accepts it
                // immediately.
                let _ = self.write(cx);
                let _ = self.buffered_io.poll_shutdown(cx);
                return Poll::Ready(());
            }
            if drained && matches!(self.register_wakeups(cx), PollState::Sleep) {
                self.yield_to_reactor(cx);
                return Poll::Pending;
            }
            received += read.unwrap_or(0);
            // The calls run before the next write, so that it contains their responses.
            if self.handler.take_has_woken_tasks() || received >= READ_BYTES_PER_POLL {
                break;
            }
        }
        self.poll_timers_while_reading(received);
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<H: ConnectionHandler> Drop for ConnectionDriver<H> {
    /// Closes the connection if the task ends early, for example because its runtime was shut down or the transport
    /// panicked. Otherwise callers would wait forever.
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        if !state.connection.is_closed() {
            let reason = if std::thread::panicking() {
                CloseReason::TransportFailed("the task of the connection panicked".to_owned())
            } else if state.connection.role() == Role::Acceptor {
                // The server was dropped.
                CloseReason::ShutDown
            } else {
                CloseReason::RuntimeShutDown
            };
            debug!(%reason, "the task of the connection ended early");
            state.connection.fail(reason);
        }
        self.handler.handle_outputs(state);

        // Dropped without the lock: a runtime that shuts down spawns no task for `QueuedBytes`.
        let unsent = self.shared.lock().connection.discard_transfers();
        drop(unsent);
    }
}

impl<H: ConnectionHandler> Future for ConnectionDriver<H> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        if this.yield_once(cx) {
            return Poll::Pending;
        }
        ready!(this.poll_pause_check(cx));
        this.poll_transport(cx)
    }
}
