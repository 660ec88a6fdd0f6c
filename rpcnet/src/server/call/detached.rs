//! The calls that run to their end even if their client gives up: keyed ones, and those with `no_cancel`.
//!
//! They outlive their connection. A drain waits for them, and they are aborted when the server is dropped.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context as TaskContext, Poll, ready},
};

use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::oneshot};
use tracing::Instrument;

use super::execution::poll_or_catch_panic;
use crate::{
    base::{Executed, Reason, Status, shard, task, watch},
    call::{Context, Response},
    server::{
        admission::Admission,
        routing::{
            handler::{HandlerFuture, ReceivedRequest},
            route::Route,
        },
    },
};

/// The detached calls of a server.
#[derive(Debug)]
pub(crate) struct DetachedCalls {
    /// Each running call holds a receiver, and its task ends when the sender is dropped.
    running: [Mutex<Option<watch::Sender<()>>>; shard::COUNT],
    admission: Arc<Admission>,
    server_has_layers: bool,
}

impl DetachedCalls {
    pub(crate) fn new(admission: Arc<Admission>, server_has_layers: bool) -> Self {
        Self { running: Default::default(), admission, server_has_layers }
    }

    /// Starts a call that continues if the client gives up. It has no deadline, because the calls of its handler would inherit that.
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
        let is_lazy = self.detaches_lazily(&request.context);
        if is_lazy {
            request.context.ignore_deadline();
        } else {
            request.context = request.context.fork(None);
        }

        let context = request.context.clone();
        let call = self.register(route, Box::pin(run(request)));
        Box::pin(if is_lazy { call.run_in_place(context) } else { call.run_in_task(context) })
    }

    /// Returns whether a call that continues without its client gets no second task until the client gives up.
    ///
    /// A layer can have task-local values, which the handler would lose at that moment. It can also end the call while the handler
    /// blocks its thread.
    #[inline]
    pub(crate) fn detaches_lazily(&self, context: &Context) -> bool {
        context.head().request_id.is_some() && context.has_connection() && !self.server_has_layers
    }

    fn register(&self, route: &Arc<Route>, future: HandlerFuture) -> DetachedCall {
        let server = shard::of_thread(&self.running).lock().get_or_insert_default().subscribe();
        DetachedCall { future, route: Arc::clone(route), admission: Arc::clone(&self.admission), server }
    }

    /// Waits until the calls that have started so far have ended. Dropping the future aborts them.
    pub(crate) async fn join(&self) {
        for calls in self.running.each_ref().map(|calls| calls.lock().take()).iter().flatten() {
            calls.closed().await;
        }
    }
}

struct DetachedCall {
    future: HandlerFuture,
    route: Arc<Route>,
    admission: Arc<Admission>,
    /// Declared last, so that a drain also waits for the destructors of the call.
    server: watch::Receiver<()>,
}

impl DetachedCall {
    /// Runs the call in the task that awaits its response. It moves to a new task if the response is dropped.
    fn run_in_place(self, context: Context) -> DetachedResponse {
        DetachedResponse { context, place: Place::Here(self) }
    }

    fn run_in_task(self, context: Context) -> DetachedResponse {
        DetachedResponse { context, place: Place::Task(self.spawn()) }
    }

    fn spawn(self) -> oneshot::Receiver<Result<Response, Status>> {
        let (sender, receiver) = oneshot::channel();

        // Without a runtime, the server has ended too.
        if Handle::try_current().is_ok() {
            task::spawn(self.run(sender).in_current_span());
        }
        receiver
    }

    async fn run(mut self, mut sender: oneshot::Sender<Result<Response, Status>>) {
        let Self { future, route, admission, server } = &mut self;
        let mut call = poll_fn(|cx| poll_or_catch_panic(&route.name, || future.as_mut().poll(cx)));
        let count_if_abandoned = async {
            sender.closed().await;
            let _abandoned = route.admission_index.get().map(|method| admission.count_abandoned(*method));
            std::future::pending::<()>().await;
        };

        let result = tokio::select! {
            biased;
            _ = server.changed() => return,
            result = &mut call => result,
            () = count_if_abandoned => return,
        };

        // The permits of the call are free before its client can send the next one.
        drop(self.future);
        drop(sender.send(result));
    }
}

/// The response of a detached call. Dropping it tells the handler that the client gave up.
struct DetachedResponse {
    context: Context,
    place: Place,
}

enum Place {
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

        self.context.mark_ended();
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
