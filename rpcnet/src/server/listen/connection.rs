//! The server's side of a connection: starts the received calls and sends their responses.
//!
//! The task of the connection runs no code of the user. Each call has its own task: see [`scheduling`](crate::base::scheduling).

use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Poll, Waker},
    time::Duration,
};

use parking_lot::MutexGuard;
use tokio::{sync::Semaphore, task::AbortHandle, time::Instant};

use crate::{
    base::{
        Executed, Payload, Reason, ResponseKind, Status,
        scheduling::{release_woken_task, requeue},
        task,
        text::Printable,
    },
    call::{Cancellation, Context, DrainNotice, PeerInfo, Response},
    codec::Codecs,
    driver::{
        ConnectionDriver, ConnectionHandler, QueuedBytes, SharedConnection, SharedState,
        streams::{ConnectionRef, InboundStream, OutboundStreamTask},
    },
    server::{
        dispatcher::RequestDispatcher,
        full_limits::ReadUsage,
        routing::{
            handler::{CallPermits, ReceivedRequest},
            resumable::DrainCutoff,
        },
    },
    telemetry::errors,
    transport::{AcceptedConnection, Peer},
    wire::{CloseReason, Connection, ConnectionOutput, InboundUsage, IncomingCall, Role, StreamId},
};

type ServerConnection = Arc<SharedConnection<ServerState>>;

/// The state that the task of a connection shares with the tasks of its calls.
#[derive(Debug)]
struct ServerState {
    /// The client, for log events.
    peer: Peer,
    /// The tasks of calls that do not start until the client has read earlier responses.
    held_tasks: Vec<Waker>,
}

/// The size of the smallest batch of calls. A write takes as long as about five short calls.
const BATCH_CALLS_MIN: usize = 16;

/// The size of the largest batch of calls. Larger ones delay their first responses and save almost no time.
const BATCH_CALLS_MAX: usize = 128;

/// A handle that drains or closes a connection.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionHandle {
    shared: ServerConnection,
    permits: Arc<Semaphore>,
    calls_max: u32,
}

impl ConnectionHandle {
    /// Returns a handle for the connection, and a future that serves it.
    ///
    /// The future completes when the connection is closed and the last of its handlers has stopped. If it did not wait for the
    /// handlers, a client could exceed the limit of running calls by connecting again and again.
    pub(crate) fn start(
        AcceptedConnection { stream, peer, identity, subject, received }: AcceptedConnection,
        dispatcher: Arc<RequestDispatcher>,
        drain_notice: DrainNotice,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let now = Instant::now().into_std();
        let is_replay_only = drain_notice.is_draining();
        let shared = SharedConnection::new(
            Connection::new(Role::Acceptor, dispatcher.limits, now)
                .keyed_only(is_replay_only)
                .with_compression(dispatcher.compression)
                .with_server(dispatcher.ids(), dispatcher.methods_for_hello(), &dispatcher.admission.memory),
            ServerState { peer, held_tasks: Vec::new() },
        );
        let calls_max = dispatcher.limits.calls_max.min(StreamId::SLOTS_MAX);
        let permits = Arc::new(Semaphore::new(calls_max as usize));
        dispatcher.admission.connections.fetch_add(1, Relaxed);
        let number = dispatcher.admission.connections_opened.fetch_add(1, Relaxed) + 1;
        let connection = (dispatcher.ids().process, number);
        let handler = ServerConnectionHandler {
            shared: Arc::clone(&shared),
            dispatcher,
            peer_info: Arc::new(PeerInfo {
                address: peer.socket_addr(),
                identity,
                subject,
                accepted_at: Some(now),
                connection,
                drain_notice: Some(drain_notice),
                is_replay_only,
                http_caller: None,
                is_lookup_only: false,
            }),
            permits: Arc::clone(&permits),
            tasks: Vec::new(),
            has_woken_tasks: false,
            received_calls: VecDeque::new(),
            batch_calls: BATCH_CALLS_MIN,
            wakers: Vec::new(),
        };
        handler.dispatcher.connections.insert(&handler.peer_info, Arc::clone(&shared) as _);

        let handle = Self { shared: Arc::clone(&shared), permits: Arc::clone(&permits), calls_max };
        let mut driver = ConnectionDriver::new(stream, shared, handler);
        if !received.is_empty() {
            driver.handle_earlier_bytes(&received);
        }
        let serve = async move {
            driver.await;
            // This fails if `close` was called: the server then does not wait for the handlers.
            let _ = permits.acquire_many(calls_max).await;
        };
        (handle, serve)
    }

    /// Stops accepting calls and tells the client. The client closes the connection when its calls have finished.
    pub(crate) fn drain(&self) {
        self.shared.update(|state| state.connection.go_away("it is shutting down"));
    }

    /// Returns the arrival of the last call, or `None` while calls are running, including cancelled ones.
    pub(crate) fn idle_since(&self) -> Option<std::time::Instant> {
        let has_handlers = self.permits.available_permits() < self.calls_max as usize;
        self.shared.lock().connection.idle_since().filter(|_| !has_handlers)
    }

    /// Closes the connection if it is idle, to make room for another one. Returns false if a call has just arrived.
    ///
    /// The client is told first that the server accepts no further calls, and has `grace` to close the connection itself.
    /// Otherwise it could not tell whether a call that it sends at this moment runs.
    pub(crate) fn retire(&self, grace: Duration) -> bool {
        let is_idle = self.shared.update(|state| {
            let is_idle = state.connection.idle_since().is_some();
            if is_idle {
                state.connection.go_away("it has too many connections, and this one was idle");
            }
            is_idle
        });
        if is_idle {
            let this = self.clone();
            task::spawn(async move {
                tokio::time::sleep(grace).await;
                this.close();
            });
        }
        is_idle
    }

    /// Closes the connection if it has no calls and no data to deliver. Its future still waits for the handlers of cancelled calls,
    /// because a write that blocks its thread is not detached yet.
    pub(crate) fn close_if_idle(&self) {
        let state = self.shared.lock();
        let is_delivering = state.connection.may_be_delivering(Instant::now().into_std());
        let is_idle = state.connection.is_closed() || state.connection.is_idle() && !is_delivering;
        drop(state);
        if is_idle {
            self.disconnect();
        }
    }

    /// Closes the connection at once and cancels its calls.
    pub(crate) fn close(&self) {
        self.disconnect();
        self.permits.close();
    }

    fn disconnect(&self) {
        self.shared.update(|state| state.connection.fail(CloseReason::ShutDown));
        self.shared.wake_driver();
    }
}

/// Handles the events of a connection for the server.
struct ServerConnectionHandler {
    shared: ServerConnection,
    dispatcher: Arc<RequestDispatcher>,
    /// The client of the connection, shared by the contexts of all calls.
    peer_info: Arc<PeerInfo>,
    /// One permit per call with a handler. A handler that cannot be aborted keeps its permit when its call is cancelled,
    /// although the call no longer occupies a slot.
    permits: Arc<Semaphore>,
    /// The tasks of the calls, by slot. The handle of a finished task can remain until the slot is used again.
    tasks: Vec<Option<(StreamId, CallTask)>>,
    /// Whether the task of a call was spawned or woken since the driver has last asked.
    has_woken_tasks: bool,
    /// Calls that have not started yet.
    received_calls: VecDeque<IncomingCall>,
    /// The number of calls that start between two writes: about half of the last read. The client then handles the first responses
    /// while the server runs the other calls. With one write per read, the two ends would wait for each other in turn.
    batch_calls: usize,
    /// The wakers of tasks that can continue. It is empty between two uses, and kept to reuse its memory.
    wakers: Vec<Waker>,
}

impl ConnectionHandler for ServerConnectionHandler {
    type RoleState = ServerState;

    fn handle_outputs(&mut self, mut state: MutexGuard<'_, SharedState<ServerState>>) {
        let held_calls = self.received_calls.len();
        while let Some(output) = state.connection.poll_output() {
            match output {
                ConnectionOutput::CallReceived(call) => self.received_calls.push_back(call),
                ConnectionOutput::CallCancelled(id) => self.abort(id),
                ConnectionOutput::Ready => {}
                ConnectionOutput::StreamReadable(_) | ConnectionOutput::StreamWritable(_) => {
                    self.wakers.extend(state.stream_wakers.take_for_output(&output));
                }
                ConnectionOutput::Closed(reason) => {
                    self.wakers.extend(state.stream_wakers.take_all());
                    log_close(state.role_state.peer, &reason, state.connection.has_received());
                    self.abort_all();
                }
                ConnectionOutput::ResponseReceived { .. } | ConnectionOutput::PeerDraining => {}
            }
        }
        // The client may have cancelled a call in the same read in which it arrived. Such a call does not start.
        self.received_calls.retain(|call| state.connection.is_call_running(call.id));
        if state.connection.has_pending_pong() {
            // An uploading client treats the pong as proof that its call was not rejected, so held calls must start first.
            self.batch_calls = usize::MAX;
        } else if self.received_calls.len() > held_calls {
            self.batch_calls = self.received_calls.len().div_ceil(2).clamp(BATCH_CALLS_MIN, BATCH_CALLS_MAX);
        }
        let received_at = Instant::from_std(state.connection.last_call_at);
        let can_start = state.connection.can_start_calls();
        if can_start {
            self.wakers.append(&mut state.role_state.held_tasks);
        }
        let rejection = state.connection.last_rejection.take().map(|status| (state.role_state.peer, status));
        drop(state);

        if let Some((peer, status)) = rejection {
            errors::handle_rejected_on_arrival(peer, &status);
        }
        self.has_woken_tasks |= !self.wakers.is_empty();
        self.wakers.drain(..).for_each(Waker::wake);
        if can_start {
            self.start_batch(received_at);
        }
    }

    fn release_buffers(&mut self, state: &mut SharedState<ServerState>) {
        self.tasks.iter_mut().for_each(|slot| drop(slot.take_if(|(_, task)| task.handle.is_finished())));
        while self.tasks.pop_if(|slot| slot.is_none()).is_some() {}
        self.tasks.shrink_to_fit();
        state.role_state.held_tasks.shrink_to_fit();
        self.received_calls.shrink_to_fit();
    }

    fn is_unused(&self) -> bool {
        false
    }

    fn has_held_calls(&self) -> bool {
        !self.received_calls.is_empty() || !self.shared.lock().role_state.held_tasks.is_empty()
    }

    fn take_has_woken_tasks(&mut self) -> bool {
        std::mem::take(&mut self.has_woken_tasks)
    }
}

impl ServerConnectionHandler {
    /// Starts received calls. The remaining ones start after the next write, or when the client has read enough of the responses.
    fn start_batch(&mut self, received_at: Instant) {
        for _ in 0..self.batch_calls {
            let Some(call) = self.received_calls.pop_front() else { return };
            self.has_woken_tasks = true;
            self.start_call(call, received_at);
        }
    }

    /// Spawns the task of a call, which also sends its response. Rejects the call at once if that needs no code of the user.
    fn start_call(&mut self, call: IncomingCall, received_at: Instant) {
        let IncomingCall { id, mut head, deadline, payload, memory } = call;
        let items_follow = head.items_follow;

        let RequestDispatcher { gateways, router, .. } = &*self.dispatcher;
        let accepted = gateways.take_caller(&mut head, &self.peer_info, router).and_then(|peer| {
            let permit = Arc::clone(&self.permits).try_acquire_owned();
            Ok((peer, permit.map_err(|_| self.too_many_calls_error())?))
        });
        let (peer, permit) = match accepted {
            Ok(accepted) => accepted,
            Err(status) => {
                let context = Context::new(head, deadline, &self.peer_info);
                self.dispatcher.measure_call(context, received_at).finish(Err(&status));
                return send_error(&self.shared, id, status, None);
            }
        };

        let context = Context::new(head, deadline, peer.as_ref().unwrap_or(&self.peer_info));
        let request = ReceivedRequest {
            response_codecs: Codecs { attachments: true, ..Codecs::ALL },
            items: items_follow.then(|| InboundStream::open(Arc::clone(&self.shared), id)),
            context: context.clone(),
            payload,
            permits: CallPermits { memory, _connection: Some(permit), ..CallPermits::default() },
        };

        let mut served = self.dispatcher.measure_call(context, received_at);
        let mut call = match self.dispatcher.dispatch(request) {
            Ok(call) => call,
            Err(status) => {
                served.finish(Err(&status));
                return send_error(&self.shared, id, status, None);
            }
        };

        let shared = Arc::clone(&self.shared);
        let cutoff = self.dispatcher.drain_cutoff(&served.context);
        self.spawn(id, served.context.cancellation(), async move {
            wait_until_call_can_start(&shared).await;

            // The borrow, the block and the box keep the task small.
            let stream = {
                let mut result = (&mut call).await;
                served.context.mark_ended();
                served.finish_and_watch(&mut result);
                respond(&shared, id, &served.context, result)
                    .map(|stream| Box::pin(send_stream(stream, cutoff)))
            };
            if let Some(stream) = stream {
                stream.await;
            }
        });
    }

    fn too_many_calls_error(&self) -> Status {
        let max = self.dispatcher.limits.calls_max;
        let message = format!(
            "call rejected: {max} handlers are already running on this connection, including those of cancelled calls (limit: \
             `Limits::calls_max` of the server)"
        );
        Status::new(Reason::TooManyCalls, Executed::No, message)
    }

    /// Runs a call in a task, which is aborted if the client cancels the call.
    fn spawn(
        &mut self,
        id: StreamId,
        cancellation: Cancellation,
        call: impl Future<Output = ()> + Send + 'static,
    ) {
        if self.tasks.len() <= id.slot() {
            self.tasks.resize_with(id.slot() + 1, || None);
        }

        let task = CallTask { handle: task::spawn(call).abort_handle(), cancellation };
        if let Some((_, previous)) = self.tasks[id.slot()].replace((id, task)) {
            // The previous call of the slot has ended. This aborts its task in case it still runs.
            previous.abort();
        }
    }

    /// Cancels a call, if it is still the latest one of its slot.
    fn abort(&mut self, id: StreamId) {
        if let Some(slot) = self.tasks.get_mut(id.slot())
            && let Some((_, task)) = slot.take_if(|(current, _)| *current == id)
        {
            task.abort();
        }
    }

    fn abort_all(&mut self) {
        self.tasks.drain(..).flatten().for_each(|(_, task)| task.abort());
    }
}

/// The task of a call.
#[derive(Debug)]
struct CallTask {
    handle: AbortHandle,
    cancellation: Cancellation,
}

impl CallTask {
    fn abort(self) {
        self.handle.abort();
        drop(self.cancellation);
    }
}

impl Drop for ServerConnectionHandler {
    /// Cancels all calls. This also covers a connection whose task was aborted or panicked.
    fn drop(&mut self) {
        self.dispatcher.admission.connections.fetch_sub(1, Relaxed);
        self.dispatcher.connections.remove(&self.peer_info);
        self.abort_all();
    }
}

impl ReadUsage for SharedConnection<ServerState> {
    fn usage(&self) -> InboundUsage {
        self.lock().connection.inbound_usage()
    }
}

impl ConnectionRef for ServerConnection {
    type RoleState = ServerState;

    fn shared(&self) -> &SharedConnection<ServerState> {
        self
    }

    fn handle_reader_dropped(&self, id: StreamId) {
        self.update(|state| state.connection.stop_reading(id));
        release_woken_task();
    }

    /// The credit for the items can have woken the task of the connection, and the handler can block next.
    fn handle_items_read(&self) {
        release_woken_task();
    }
}

/// Waits while too many responses are unsent. The earlier calls of a batch can have added them since this call got its task.
async fn wait_until_call_can_start(shared: &ServerConnection) {
    poll_fn(|cx| {
        let mut state = shared.lock();
        if state.connection.can_start_calls() {
            return Poll::Ready(());
        }
        state.role_state.held_tasks.push(cx.waker().clone());
        Poll::Pending
    })
    .await;
}

/// Sends the response of a call. If a stream follows, returns the task that sends it.
#[inline]
fn respond(
    shared: &ServerConnection,
    id: StreamId,
    context: &Context,
    result: Result<Response, Status>,
) -> Option<OutboundStreamTask<ServerConnection>> {
    let take_source = || context.response_extras().source.take();
    let response = result.map_err(|status| send_error(shared, id, status, take_source())).ok()?;

    let mut extras = context.response_extras();
    let mark = extras.mark_of(&response);
    let mut attachments = std::mem::take(&mut extras.attachments);
    let source = extras.source.take().filter(|_| response.kind != ResponseKind::Ok);
    drop(extras);

    let Response { kind, mut payload, items } = response;
    if !attachments.is_empty() {
        let permit = shared.lock().connection.permit_attachments(attachments.len());
        if permit.is_some() {
            attachments = QueuedBytes::wrap(&attachments, permit);
        } else {
            payload = Payload { copied: &payload, attachments: &attachments }.to_contiguous();
            attachments.clear();
        }
    }

    let response = Ok((kind, payload, mark));
    let sends_items = shared.update(|state| {
        state.connection.send_response_with(id, response, &attachments, source.as_deref(), items.is_some())
    });
    // If the client does not want the stream, it is dropped here, after the lock was released: it may read from a stream of this
    // connection, whose drop takes the lock.
    items.filter(|_| sends_items).map(|items| OutboundStreamTask::new(Arc::clone(shared), id, items))
}

/// Sends a response stream until its end, or until a drain cuts it off. That also ends a stream whose client does not read.
async fn send_stream(mut stream: OutboundStreamTask<ServerConnection>, cutoff: Option<DrainCutoff>) {
    // The response has woken the task of the connection, and the stream can block.
    requeue().await;

    tokio::select! {
        biased;
        () = &mut stream => {}
        Some(status) = async { Some(cutoff?.await) } => stream.abort(status),
    }
}

fn send_error(shared: &ServerConnection, id: StreamId, status: Status, source: Option<Box<str>>) {
    let peer = shared.lock().role_state.peer;
    tracing::debug!(%peer, reason = ?status.reason(), executed = ?status.executed(), status = %Printable(status.error_text()), "call failed");

    shared
        .update(|state| state.connection.send_response_with(id, Err(status), &[], source.as_deref(), false));
}

fn log_close(peer: Peer, reason: &CloseReason, has_received: bool) {
    // Health checks often only open and close the port.
    let is_normal = !has_received || matches!(reason, CloseReason::PeerClosed | CloseReason::ShutDown);

    if !is_normal && let Some(suppressed) = peer.line_due("closed connection", reason) {
        tracing::info!(%peer, reason = %Printable(&reason), suppressed, "connection closed");
    } else {
        tracing::debug!(%peer, reason = %Printable(&reason), "connection closed");
    }
}
