//! Runs the calls that a gateway in this process makes on behalf of its clients.
//!
//! They reach the dispatcher without a connection, which would cost more than a short handler. This file does the other jobs of a
//! connection: it reserves memory, limits the size of messages, ends calls at their deadline, and delays the drain.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context as TaskContext, Poll, ready},
};

use bytes::Bytes;
use futures_core::Stream;
use tokio::{runtime::Handle, sync::watch, task::JoinSet, time::Instant};

use super::{
    dispatcher::RequestDispatcher,
    execution::panicked_status,
    handler::{CallPermits, ReceivedRequest},
    started_call::StartedCall,
};
use crate::{
    base::{Executed, Reason, Status},
    call::{Context, DrainNotice, PeerInfo, PriorAttempt, Request, Response},
    client::channel::build_retry_head,
    codec::Codecs,
    streaming::{StreamSender, Streaming},
    transport::{Identity, Peer},
    wire::{CallHead, ConnectionMemory, Limits, check_arguments_len, flow_control::ItemQueue},
};

/// The size of the items that a stream passes to its reader at once. At most three such batches are unread.
const BATCH_BYTES: usize = 16 << 10;

/// The local calls of a running server.
#[derive(Debug)]
pub(super) struct LocalCalls {
    /// Weak, because the handles of a server must not keep its services and its store alive.
    dispatcher: Weak<RequestDispatcher>,
    /// The runtime of the server. That of the gateway can differ.
    runtime: Handle,
    memory: ConnectionMemory,
    drain_notice: DrainNotice,
    /// True once the server has stopped. Each running call holds a receiver.
    is_stopped: watch::Sender<bool>,
}

impl LocalCalls {
    pub(super) fn new(dispatcher: &Arc<RequestDispatcher>, drain_notice: DrainNotice) -> Self {
        // The calls belong to many clients, so only the limit of the whole server applies.
        let limits = Limits { buffered_bytes_max: usize::MAX / 2, ..dispatcher.limits };
        Self {
            dispatcher: Arc::downgrade(dispatcher),
            runtime: Handle::current(),
            memory: ConnectionMemory::new(&dispatcher.admission.memory, &limits),
            drain_notice,
            is_stopped: watch::Sender::new(false),
        }
    }

    /// Waits until no call and no stream is running.
    pub(super) async fn finished(&self) {
        self.is_stopped.closed().await;
    }

    /// Aborts the running calls and streams.
    pub(super) fn stop(&self) {
        self.is_stopped.send_replace(true);
    }

    /// Runs a call. A draining server accepts only keyed calls, and only while `accepts_replays` returns true.
    pub(super) async fn invoke(
        &self,
        peer: Peer,
        identity: Option<Identity>,
        request: Request,
        accepts_replays: impl FnOnce() -> bool,
    ) -> Result<Response, Status> {
        let now = Instant::now();
        let (deadline, origin) = request.deadline_with_origin(now.into_std());
        let name = request.name.clone();

        // The call counts as running before the check, so that a drain which starts in between waits for it.
        let lifetime =
            Lifetime { deadline: deadline.map(Instant::from_std), is_stopped: self.is_stopped.subscribe() };
        let is_replay_only = self.drain_notice.is_draining();
        let is_accepted = !is_replay_only || request.request_id.is_some() && accepts_replays();
        let dispatcher = self.dispatcher.upgrade().filter(|_| is_accepted).ok_or_else(not_serving)?;

        let peer = Arc::new(PeerInfo {
            address: peer.socket_addr(),
            identity,
            subject: None,
            accepted_at: Some(now.into_std()),
            drain_notice: Some(self.drain_notice.clone()),
            is_replay_only,
            http_caller: None,
        });
        let request = self.receive(&dispatcher, &peer, request, now, deadline);
        let request = request.map_err(|status| status.with_context(&name))?;

        let mut timer = dispatcher.start_timer(request.context.head().method, now);
        let result = self.run(dispatcher, request, lifetime, now, &name).await;
        timer.finish(result.as_ref());

        origin.explain_result(result).map_err(|status| status.with_context(name))
    }

    /// Checks a request against the limits, and creates its context.
    fn receive(
        &self,
        dispatcher: &RequestDispatcher,
        peer: &Arc<PeerInfo>,
        request: Request,
        now: Instant,
        deadline: Option<std::time::Instant>,
    ) -> Result<ReceivedRequest, Status> {
        let declared = request.options.get_first_sent_at();
        let declared =
            declared.map(|first_sent_at| PriorAttempt { first_sent_at, sent_to_other_target: false });
        let prior = PriorAttempt::merge(declared, request.prior_attempt);
        let retry = request.request_id.and_then(|_| build_retry_head(prior, now));
        let mut head = CallHead { retry, ..request.head(None) };

        check_arguments_len(request.payload.len(), &dispatcher.limits)?;
        let memory = self.memory.reserve_call(&head, head.encoded_len(), request.payload.len(), true)?;
        let http_peer = dispatcher.gateways.take_http_caller(&mut head, peer, &dispatcher.router)?;

        Ok(ReceivedRequest {
            context: Context::new(head, deadline, http_peer.as_ref().unwrap_or(peer)),
            payload: request.payload,
            items: request.items,
            response_codecs: Codecs::ALL,
            permits: CallPermits { memory, ..CallPermits::default() },
        })
    }

    /// Runs a call. Only a short handler that does not wait runs in the task of the gateway.
    async fn run(
        &self,
        dispatcher: Arc<RequestDispatcher>,
        request: ReceivedRequest,
        mut lifetime: Lifetime,
        now: Instant,
        name: &str,
    ) -> Result<Response, Status> {
        if lifetime.deadline.is_some_and(|deadline| deadline <= now) {
            let message = "the deadline had passed when the call arrived";
            return Err(Status::new(Reason::DeadlineExceeded, Executed::No, message));
        }

        let started = if Handle::current().id() == self.runtime.id() {
            let started = dispatcher.start(request)?;
            // A gateway that no longer polls this call must not keep the services alive.
            drop(dispatcher);
            started
        } else {
            let response = Box::pin(async move { dispatcher.start(request)?.response().await });
            StartedCall::Pending { response, may_block: false, polled: None }
        };
        let response = match started {
            StartedCall::Completed(response) => response,
            // Boxed, so that short calls do not pay for the size of this future.
            StartedCall::Pending { response, .. } => {
                Box::pin(self.run_in_task(response, &mut lifetime, name)).await?
            }
        };

        check_response_len("the response", &response.payload)?;
        let items = response.items.map(|items| {
            let (sender, batches) = Streaming::channel(1);
            self.runtime.spawn(send_items(items, sender, lifetime));
            Streaming::from_results(BatchedItems { batches, batch: ItemQueue::default() })
        });
        Ok(Response { items, ..response })
    }

    /// Runs a call in a task of the server. The call then ends on time even if its handler blocks a thread.
    async fn run_in_task(
        &self,
        call: impl Future<Output = Result<Response, Status>> + Send + 'static,
        lifetime: &mut Lifetime,
        name: &str,
    ) -> Result<Response, Status> {
        // The drain also waits for the handler of a cancelled call.
        let running = lifetime.is_stopped.clone();
        let call = async move {
            let _running = running;
            call.await
        };

        // Dropping the set cancels the call.
        let mut task = JoinSet::new();
        task.spawn_on(call, &self.runtime);

        tokio::select! {
            biased;
            Some(joined) = task.join_next() => joined.unwrap_or_else(|error| match error.try_into_panic() {
                Ok(panic) => Err(panicked_status(name, panic)),
                Err(_) => Err(aborted()),
            }),
            status = lifetime.ended("the deadline passed before the response arrived") => Err(status),
        }
    }
}

/// The conditions that end a call. The drain waits until it is dropped.
struct Lifetime {
    deadline: Option<Instant>,
    is_stopped: watch::Receiver<bool>,
}

impl Lifetime {
    /// Waits until the deadline has passed or the server has stopped.
    async fn ended(&mut self, timeout_message: &'static str) -> Status {
        let stopped = self.is_stopped.wait_for(|is_stopped| *is_stopped);
        let has_timed_out = match self.deadline {
            Some(deadline) => tokio::time::timeout_at(deadline, stopped).await.is_err(),
            None => {
                drop(stopped.await);
                false
            }
        };

        if has_timed_out {
            Status::new(Reason::DeadlineExceeded, Executed::Unknown, timeout_message)
        } else {
            aborted()
        }
    }
}

/// Passes a stream to the gateway. It has its own task, so that it also ends while the client of the gateway does not read.
async fn send_items(mut items: Streaming<Bytes>, sender: StreamSender<ItemQueue>, mut lifetime: Lifetime) {
    let send_all = async {
        loop {
            let mut batch = ItemQueue::default();
            let end = poll_fn(|cx| match items.poll_fill(cx, &mut batch, BATCH_BYTES) {
                // The next item can take arbitrarily long.
                Poll::Pending if !batch.is_empty() => Poll::Ready(None),
                poll => poll,
            });
            let end = end.await;

            if !batch.is_empty() && sender.send(batch).await.is_err() {
                return Ok(());
            }
            if let Some(end) = end {
                return end;
            }
        }
    };

    let end = tokio::select! {
        biased;
        status = lifetime.ended("the deadline passed before the stream was complete") => Err(status),
        () = sender.closed() => return,
        end = send_all => end,
    };
    match end {
        Ok(()) => sender.finish(),
        Err(status) => sender.fail(status),
    }
}

/// The reading end of [`send_items`].
struct BatchedItems {
    batches: Streaming<ItemQueue>,
    batch: ItemQueue,
}

impl Stream for BatchedItems {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(item) = self.batch.pop() {
                return Poll::Ready(Some(check_response_len("an item", &item).map(|()| item)));
            }
            match ready!(Pin::new(&mut self.batches).poll_next(cx)?) {
                Some(batch) => self.batch = batch,
                None => return Poll::Ready(None),
            }
        }
    }
}

/// Applies the limit of a client with default settings, which a forwarded call has too.
fn check_response_len(subject: &str, message: &Bytes) -> Result<(), Status> {
    let (len, max) = (message.len(), Limits::default().message_bytes_max);
    if len <= max as usize {
        return Ok(());
    }

    let message = format!(
        "{subject} has {len} bytes, but the client accepts at most {max}; return a stream of smaller items"
    );
    Err(Status::new(Reason::MessageTooLarge, Executed::Yes, message))
}

pub(super) fn not_serving() -> Status {
    let message = "the server has not started to serve, or is shutting down; retry later or on another node";
    Status::new(Reason::Draining, Executed::No, message)
}

fn aborted() -> Status {
    let message = "the call was aborted because the server or its runtime was shut down";
    Status::new(Reason::ConnectionLost, Executed::Unknown, message)
}
