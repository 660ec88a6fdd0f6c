//! The calls that run to their end even if their client gives up: writes without a mark, those with `no_cancel`, and keyed ones.
//!
//! Such a handler runs in the task of its call. If that task or a layer drops it, it is *detached*: it moves to a new task, and outlives
//! its connection. A drain waits for it, and it is aborted when the server is dropped.

use std::{
    future::{pending, poll_fn},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context as TaskContext, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::oneshot,
    time::{Instant, Sleep, sleep},
};
use tracing::Instrument;

use super::execution::{Execution, poll_or_catch_panic};
use crate::{
    base::{Executed, Reason, ResponseKind, Status, shard, task, watch},
    call::{Context, Response},
    server::{
        admission::Admission,
        routing::{
            handler::{HandlerFuture, ReceivedRequest},
            route::Route,
        },
    },
};

/// The time for which a write without a mark can run after its client has given up, unless its call has a longer timeout. It is 30
/// default timeouts. A higher limit would keep a method whose handlers hang unavailable for longer.
const ABANDONED_TIME_MAX: Duration = Duration::from_secs(5 * 60);

/// The detached calls of a server.
#[derive(Debug)]
pub(crate) struct DetachedCalls {
    /// Each running call holds a receiver, and its task ends when the sender is dropped.
    running: [Mutex<Option<watch::Sender<()>>>; shard::COUNT],
    is_stopped: AtomicBool,
    admission: Arc<Admission>,
    server_has_layers: bool,
}

impl DetachedCalls {
    pub(crate) fn new(admission: Arc<Admission>, server_has_layers: bool) -> Self {
        Self { running: Default::default(), is_stopped: AtomicBool::new(false), admission, server_has_layers }
    }

    /// Starts a handler that is not keyed. It is detached only if its future is dropped.
    #[inline]
    pub(crate) fn run_to_end(
        self: &Arc<Self>,
        route: &Arc<Route>,
        mut request: ReceivedRequest,
    ) -> HandlerFuture {
        request.context.set_runs_to_end(true);
        if route.no_cancel {
            request.context.ignore_deadline();
        }

        Box::pin(Write { execution: Some(Execution::new(route, request)), calls: Arc::clone(self) })
    }

    /// Continues a future from [`run_to_end`](Self::run_to_end), or the layers around it, in a new task.
    #[cold]
    pub(crate) fn detach(&self, route: &Arc<Route>, context: Context, future: HandlerFuture) {
        context.cancel();

        // A client in the same process owns its server, and can be dropped together with its call.
        let server = (!context.is_in_process()).then(|| self.subscribe());
        let time_max = abandoned_time_max(route, &context);
        let future = Box::pin(AbandonedWrite {
            route: Arc::clone(route),
            context,
            since: Instant::now(),
            time_max,
            timer: None,
            future: Some(future),
        });
        drop(self.call(route, future, server).spawn());
    }

    /// Starts a keyed call. It has no deadline, because the calls of its handler would inherit that.
    #[inline]
    pub(crate) fn start<F>(
        &self,
        route: &Arc<Route>,
        mut request: ReceivedRequest,
        run: impl FnOnce(ReceivedRequest) -> F,
    ) -> HandlerFuture
    where
        F: Future<Output = Result<Response, Status>> + Send + 'static,
    {
        // Layers do not continue with a keyed call, so its handler would lose their task-local values when the client gives up.
        let is_lazy = request.context.has_connection() && !self.server_has_layers;
        if is_lazy {
            request.context.ignore_deadline();
        } else {
            request.context = request.context.fork(None);
        }

        let context = request.context.clone();
        let call = self.call(route, Box::pin(run(request)), Some(self.subscribe()));
        let place = if is_lazy { Place::Here(call) } else { Place::Task(call.spawn()) };
        Box::pin(DetachedResponse { context, place })
    }

    fn call(
        &self,
        route: &Arc<Route>,
        future: HandlerFuture,
        server: Option<watch::Receiver<()>>,
    ) -> DetachedCall {
        DetachedCall { future, route: Arc::clone(route), admission: Arc::clone(&self.admission), server }
    }

    fn subscribe(&self) -> watch::Receiver<()> {
        let mut running = shard::of_thread(&self.running).lock();
        if self.is_stopped.load(Relaxed) {
            return watch::Sender::new(()).subscribe();
        }
        running.get_or_insert_default().subscribe()
    }

    /// Waits until the calls that have started so far have ended. Dropping the future aborts them.
    pub(crate) async fn join(&self) {
        for calls in self.running.each_ref().map(|calls| calls.lock().take()).into_iter().flatten() {
            calls.closed().await;
        }
    }

    /// Waits until no call runs. The end of one task can detach its write again, as the timeout of a layer does.
    pub(crate) async fn join_all(&self) {
        while self.running.iter().any(|calls| calls.lock().is_some()) {
            self.join().await;
        }
    }

    /// Aborts the running calls, and those that are detached later. Dropping this value would not do, because they can own it.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
        drop(self.running.each_ref().map(|calls| calls.lock().take()));
    }
}

/// A handler that is detached if it is dropped while it runs.
struct Write {
    /// `None` after it was detached.
    execution: Option<Execution>,
    calls: Arc<DetachedCalls>,
}

impl Future for Write {
    type Output = Result<Response, Status>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Self::Output> {
        self.execution.as_mut().map_or(Poll::Pending, |execution| Pin::new(execution).poll(cx))
    }
}

impl Drop for Write {
    #[inline]
    fn drop(&mut self) {
        let continues =
            |execution: &mut Execution| execution.is_running() && execution.request.context.runs_to_end();

        if let Some(execution) = self.execution.take_if(continues) {
            let (route, context) = (Arc::clone(&execution.route), execution.request.context.clone());
            self.calls.detach(&route, context, Box::pin(execution));
        }
    }
}

/// A [`Write`] without a client, or the layers around it. Dropping it aborts the handler.
struct AbandonedWrite {
    route: Arc<Route>,
    context: Context,
    since: Instant,
    time_max: Option<Duration>,
    /// Created at the first poll, because a call can be dropped outside of a runtime.
    timer: Option<Pin<Box<Sleep>>>,
    /// `None` after its end.
    future: Option<HandlerFuture>,
}

impl AbandonedWrite {
    /// Returns an error when the write has run for too long.
    fn poll_time_max(&mut self, cx: &mut TaskContext<'_>) -> Poll<Status> {
        let Some(limit) = self.time_max else { return Poll::Pending };

        // A timer is never ready in a task whose handler uses up its budget at each poll.
        if self.since.elapsed() < limit {
            ready!(self.timer.get_or_insert_with(|| Box::pin(sleep(limit))).as_mut().poll(cx));
        }

        self.route.errors.handle_endless_write(limit);
        Poll::Ready(Status::new(Reason::DeadlineExceeded, Executed::Unknown, "the write was aborted"))
    }
}

impl Future for AbandonedWrite {
    type Output = Result<Response, Status>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Self::Output> {
        let poll = self.future.as_mut().map_or(Poll::Pending, |future| future.as_mut().poll(cx));
        let Poll::Ready(result) = poll else { return self.poll_time_max(cx).map(Err) };
        self.future = None;

        // No connection takes them, and tasks of the handler can keep its context.
        let _attachments = std::mem::take(&mut self.context.response_extras().attachments);
        if result.as_ref().is_ok_and(|response| response.kind == ResponseKind::Ok) {
            self.route.errors.handle_late_success(self.since.elapsed());
        }
        Poll::Ready(result)
    }
}

impl Drop for AbandonedWrite {
    fn drop(&mut self) {
        // Otherwise dropping the layers would detach the handler again.
        if self.future.is_some() {
            self.context.set_runs_to_end(false);
        }
    }
}

struct DetachedCall {
    future: HandlerFuture,
    route: Arc<Route>,
    admission: Arc<Admission>,
    /// `None` if no server can abort the call. Declared last, so that a drain also waits for the destructors of the call.
    server: Option<watch::Receiver<()>>,
}

impl DetachedCall {
    fn spawn(self) -> oneshot::Receiver<Result<Response, Status>> {
        let (sender, receiver) = oneshot::channel();

        // Without a runtime, the server has ended too.
        if Handle::try_current().is_ok() {
            task::spawn(self.run(sender).in_current_span());
        }
        receiver
    }

    #[expect(
        clippy::manual_async_fn,
        reason = "the future of an `async fn` would have room for each argument twice"
    )]
    fn run(mut self, mut sender: oneshot::Sender<Result<Response, Status>>) -> impl Future<Output = ()> {
        async move {
            let Self { future, route, admission, server } = &mut self;
            let mut call = poll_fn(|cx| poll_or_catch_panic(&route.name, || future.as_mut().poll(cx)));

            let result = tokio::select! {
                biased;
                Some(_) = async { server.as_mut()?.changed().await.err() } => return,
                result = &mut call => result,
                () = async {
                    sender.closed().await;
                    let _abandoned = route.admission_index.get().map(|method| admission.count_abandoned(*method));
                    pending::<()>().await;
                } => return,
            };

            // The permits of the call are free before its client can send the next one.
            drop(self.future);
            drop(sender.send(result));
        }
    }
}

/// Returns the time for which a write can run without a client. `no_cancel` is the mark for a job of any length, and a `blocking` handler
/// cannot be aborted.
fn abandoned_time_max(route: &Route, context: &Context) -> Option<Duration> {
    let method = route.method?.descriptor;
    let timeout = method.timeout.max(context.time_remaining()).unwrap_or_default();
    (route.is_unmarked_write && !method.blocking).then_some(timeout.max(ABANDONED_TIME_MAX))
}

/// The response of a keyed call. Dropping it tells the handler that the client gave up.
struct DetachedResponse {
    context: Context,
    place: Place,
}

enum Place {
    /// The call runs in the task that awaits its response. It moves to a new task if the response is dropped.
    Here(DetachedCall),
    Task(oneshot::Receiver<Result<Response, Status>>),
    Ended,
}

impl Future for DetachedResponse {
    type Output = Result<Response, Status>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Self::Output> {
        let result = match &mut self.place {
            Place::Here(call) => {
                ready!(poll_or_catch_panic(&call.route.name, || call.future.as_mut().poll(cx)))
            }
            Place::Task(response) => {
                ready!(Pin::new(response).poll(cx)).unwrap_or_else(|_| Err(aborted_status()))
            }
            Place::Ended => unreachable!("the response is not polled after its end"),
        };

        self.place = Place::Ended;
        Poll::Ready(result)
    }
}

impl Drop for DetachedResponse {
    fn drop(&mut self) {
        if matches!(self.place, Place::Ended) {
            return;
        }

        self.context.cancel();
        if let Place::Here(call) = std::mem::replace(&mut self.place, Place::Ended) {
            drop(call.spawn());
        }
    }
}

pub(crate) fn aborted_status() -> Status {
    let message = "the call was aborted because the server or its runtime was shut down";
    Status::new(Reason::ConnectionLost, Executed::Unknown, message)
}
