//! Runs one call without a connection, in a task of the server. Ends the call and its stream at their deadline.

use std::{
    future::{pending, poll_fn},
    pin::Pin,
    sync::Arc,
    task::{Context as TaskContext, Poll, ready},
};

use bytes::Bytes;
use futures_core::Stream;
use tokio::{runtime::Handle, task::JoinSet, time::Instant};
use tracing::Instrument;

use crate::{
    base::{Executed, Reason, ResponseMark, Status, scheduling::requeue, watch},
    call::{Context, Failure, PeerInfo, Request, Response, nested_outcome::Attempts},
    codec::Codecs,
    server::{
        call::detached::aborted_status,
        dispatcher::RequestDispatcher,
        routing::{
            handler::{CallPermits, ReceivedRequest},
            resumable::DrainCutoff,
        },
    },
    streaming::{StreamSender, Streaming},
    wire::{CallHead, Reservation, flow_control::ItemQueue},
};

/// The size at which a stream passes its items to the reader although it has more. At most three such batches are unread.
const BATCH_BYTES: usize = 16 << 10;

/// A call from this process.
pub(super) struct LocalCall {
    pub(super) request: Request,
    pub(super) head: CallHead,
    pub(super) peer: Arc<PeerInfo>,
    pub(super) memory: Reservation,
    /// The runtime of the server. That of the caller can differ.
    pub(super) runtime: Handle,
    /// Aborts the call when it becomes true. The call holds it until its handler and its stream have ended.
    pub(super) is_stopped: Option<watch::Receiver<bool>>,
}

impl LocalCall {
    /// Runs and measures the call. Dropping the future cancels it.
    pub(super) async fn run(
        self,
        dispatcher: Arc<RequestDispatcher>,
        now: Instant,
    ) -> Result<Response, Failure> {
        let Self { mut request, head, peer, memory, runtime, is_stopped } = self;
        request.make_contiguous();
        if let (Some(mark), Some(notice)) = (request.options.get_resume_mark(), &peer.drain_notice) {
            let notice = notice.clone();
            mark.move_when(move || notice.is_draining());
        }

        let (deadline, origin) = request.deadline_with_origin(now.into_std());
        let lifetime = Lifetime { deadline: deadline.map(Instant::from_std), is_stopped };

        let context = Context::new(head, deadline, &peer);
        let mut served = dispatcher.measure_call(context.clone(), now);
        let options = request.options;
        let request = ReceivedRequest {
            context,
            payload: request.payload,
            items: request.items,
            response_codecs: Codecs::ALL,
            permits: CallPermits { memory, ..CallPermits::default() },
        };
        let mut result = if lifetime.deadline.is_some_and(|deadline| deadline <= now) {
            let message = "the deadline had passed when the call arrived";
            Err(Status::new(Reason::DeadlineExceeded, Executed::No, message))
        } else {
            run_in_task(dispatcher, request, &runtime, lifetime).await
        };

        let mark =
            result.as_ref().ok().and_then(|response| served.context.response_extras().mark_of(response));
        let is_not_executed = mark == Some(ResponseMark::NotExecuted);
        Attempts::record(&options, is_not_executed, result.as_ref().err());
        if is_not_executed && let Some(stream) = options.get_resume_mark() {
            stream.handle_not_executed();
        }
        served.finish_and_watch(&mut result);

        let response = origin.explain_result(result)?;
        if is_not_executed { Err(Failure::not_executed(response)) } else { Ok(response) }
    }
}

/// Runs a call in its own task. It then ends on time, and the caller continues, even if the handler blocks its thread.
async fn run_in_task(
    dispatcher: Arc<RequestDispatcher>,
    request: ReceivedRequest,
    runtime: &Handle,
    mut lifetime: Lifetime,
) -> Result<Response, Status> {
    let cutoff = dispatcher.drain_cutoff(&request.context);
    let context = request.context.clone();
    let call = dispatcher.dispatch(request)?;
    let _cancellation = context.cancellation();
    // A caller that no longer polls this call must not keep the services alive.
    drop(dispatcher);

    // The drain also waits for the handler of a cancelled call.
    let running = lifetime.is_stopped.clone();
    let call = async move {
        let _running = running;
        let result = call.await;
        context.mark_ended();
        result
    };

    // Dropping the set cancels the call.
    let mut task = JoinSet::new();
    task.spawn_on(call.in_current_span(), runtime);
    requeue().await;

    let response = tokio::select! {
        biased;
        Some(joined) = task.join_next() => joined.unwrap_or_else(|_| Err(aborted_status()))?,
        status = lifetime.ended(Executed::Unknown, "the deadline passed before the response arrived") => return Err(status),
    };
    let Some(items) = response.items else { return Ok(response) };

    let (sender, batches) = Streaming::channel(1);
    runtime.spawn(send_items(items, sender, lifetime, cutoff).in_current_span());
    requeue().await;

    let items = Streaming::from_results(BatchedItems { batches, batch: ItemQueue::default() });
    Ok(Response { items: Some(items), ..response })
}

/// The conditions that end a call.
struct Lifetime {
    deadline: Option<Instant>,
    is_stopped: Option<watch::Receiver<bool>>,
}

impl Lifetime {
    /// Waits until the deadline has passed or the server has stopped. The arguments describe the error for the deadline.
    async fn ended(&mut self, executed: Executed, message: &'static str) -> Status {
        let Self { deadline, is_stopped } = self;
        let stopped = async {
            match is_stopped {
                Some(is_stopped) => drop(is_stopped.wait_for(|is_stopped| *is_stopped).await),
                None => pending().await,
            }
            aborted_status()
        };

        let Some(deadline) = *deadline else { return stopped.await };
        let status = tokio::time::timeout_at(deadline, stopped).await;
        status.unwrap_or_else(|_| Status::new(Reason::DeadlineExceeded, executed, message))
    }
}

/// Passes a stream to the caller. It has its own task, so that it also ends while the caller does not read.
async fn send_items(
    mut items: Streaming<Bytes>,
    sender: StreamSender<ItemQueue>,
    mut lifetime: Lifetime,
    cutoff: Option<DrainCutoff>,
) {
    let cutoff = async { Some(cutoff?.await) };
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
            requeue().await;
        }
    };

    let end = tokio::select! {
        biased;
        status = lifetime.ended(Executed::Yes, "the deadline passed before the stream was complete") => Err(status),
        () = sender.closed() => return,
        end = send_all => end,
        Some(status) = cutoff => Err(status),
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
                return Poll::Ready(Some(Ok(item)));
            }
            match ready!(Pin::new(&mut self.batches).poll_next(cx)?) {
                Some(batch) => self.batch = batch,
                None => return Poll::Ready(None),
            }
        }
    }
}
