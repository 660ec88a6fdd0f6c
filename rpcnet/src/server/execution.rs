//! Runs the handler of a call: sets its context and catches its panics.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    task::{Poll, ready},
};

use bytes::Bytes;
use futures_core::Stream;
// Tokio's clock stands still in simulations. With the clock of the standard library, the speed of the machine would decide where
// handlers are polled, and the simulations would not be reproducible.
use tokio::time::Instant;

use super::{
    admission::{Admission, AdmissionResult, QueuedAdmission},
    handler::{HandlerFuture, ReceivedRequest},
    router::Route,
};
use crate::{
    base::{Executed, Reason, Status},
    call::{Context, Response},
    streaming::{ItemSource, PollFill, Streaming},
    wire::{Reservation, flow_control::ItemQueue},
};

/// A running call: a future that returns the response of its handler.
///
/// If the handler panics, only this call fails.
pub(crate) struct Execution {
    route: Arc<Route>,
    /// Declared before `request`, so that the permits are released after the destructors of the handler have run.
    stage: Stage,
    pub(crate) request: ReceivedRequest,
}

enum Stage {
    Queued(QueuedAdmission),
    Admitted,
    Running(HandlerFuture),
    Finished,
}

/// Decoding arguments of this size can take milliseconds.
const LARGE_ARGUMENTS_BYTES: usize = 256 << 10;

impl Execution {
    /// Admits a call, or queues it if the server is busy. Its arguments are decoded when it is polled after its admission.
    #[inline]
    pub(crate) fn admit(
        route: &Arc<Route>,
        mut request: ReceivedRequest,
        admission: &Arc<Admission>,
    ) -> Result<Self, Status> {
        let stage = match admission.admit()? {
            AdmissionResult::Admitted(permit) => {
                request.permits.server = Some(permit);
                Stage::Admitted
            }
            AdmissionResult::Queued(queued) => Stage::Queued(queued),
        };
        Ok(Self { route: Arc::clone(route), stage, request })
    }

    /// Waits in the queue. Fails if the client has given up meanwhile: the call does not run then.
    fn poll_admission(&mut self, cx: &mut std::task::Context<'_>) -> Poll<Result<(), Status>> {
        let Stage::Queued(queued) = &mut self.stage else { return Poll::Ready(Ok(())) };
        self.request.permits.server = Some(ready!(queued.as_mut().poll(cx)));
        self.stage = Stage::Admitted;
        let context = &self.request.context;
        if context.is_cancelled() || context.time_remaining().is_some_and(|left| left.is_zero()) {
            let message =
                "call rejected: it was cancelled or its deadline passed while it was queued on the server";
            return Poll::Ready(Err(Status::new(Reason::DeadlineExceeded, Executed::No, message)));
        }
        Poll::Ready(Ok(()))
    }

    /// Decodes the arguments at the first poll, and polls the method. Both run code of the user, which can panic.
    #[inline]
    fn poll_handler(&mut self, cx: &mut std::task::Context<'_>) -> Poll<Result<Response, Status>> {
        let Self { route, stage, request } = self;
        if let Stage::Admitted = stage {
            if request.payload.len() >= LARGE_ARGUMENTS_BYTES {
                wake_another_thread();
            }
            let handler = catch_unwind(AssertUnwindSafe(|| route.handler.handle(request)));
            *stage = Stage::Running(handler.map_err(|panic| decoding_panicked_status(route, panic))??);
            request.payload = Bytes::new();
        }
        let Stage::Running(handler) = stage else {
            unreachable!("an execution is not polled after it has returned")
        };
        let poll = AssertUnwindSafe(|| request.context.enter(|| handler.as_mut().poll(cx)));
        catch_unwind(poll).map_err(|panic| panicked_status(&route.name, panic))?
    }
}

impl Future for Execution {
    type Output = Result<Response, Status>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<Self::Output> {
        ready!(self.poll_admission(cx))?;
        let first_poll_at = matches!(self.stage, Stage::Admitted).then(Instant::now);
        let poll = self.poll_handler(cx);
        if let Some(started_at) = first_poll_at {
            self.route.cost.record(started_at.elapsed());
        }
        let mut result = ready!(poll);
        self.stage = Stage::Finished;
        if let Ok(response) = &mut result
            && let Some(items) = response.items.take()
        {
            let (route, context) = (Arc::clone(&self.route), self.request.context.clone());
            let _memory = std::mem::take(&mut self.request.permits.memory);
            response.items =
                Some(Streaming::from_source(ResponseItems { route, context, items, ended: false, _memory }));
        }
        Poll::Ready(result)
    }
}

impl Drop for Execution {
    /// Cancels the context if the handler has not returned, so that tasks which the handler spawned can stop too.
    fn drop(&mut self) {
        if !matches!(self.stage, Stage::Finished) {
            self.request.context.cancel();
        }
    }
}

/// The response stream of a handler. It runs in the context of the call, and a panic ends only this stream.
struct ResponseItems {
    route: Arc<Route>,
    context: Context,
    items: Streaming<Bytes>,
    ended: bool,
    /// The stream can own the arguments.
    _memory: Reservation,
}

impl ResponseItems {
    /// Runs code of the handler in its context. Returns an error if it panics.
    fn run_in_context<T>(&mut self, run: impl FnOnce(&mut Streaming<Bytes>) -> T) -> Result<T, Status> {
        let Self { route, context, items, .. } = self;
        let run = AssertUnwindSafe(|| context.enter(|| run(items)));
        catch_unwind(run).map_err(|panic| panicked_status(&route.name, panic))
    }
}

impl ItemSource<Bytes> for ResponseItems {
    fn poll_item(
        mut self: Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> Poll<Option<Result<Bytes, Status>>> {
        let poll = self.run_in_context(|items| Pin::new(items).poll_next(cx));
        let poll = poll.unwrap_or_else(|status| Poll::Ready(Some(Err(status))));
        self.ended = !matches!(poll, Poll::Pending | Poll::Ready(Some(Ok(_))));
        poll.map_err(as_executed)
    }

    fn poll_fill(
        mut self: Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
        queue: &mut ItemQueue,
        bytes: usize,
    ) -> PollFill {
        let poll = self.run_in_context(|items| items.poll_fill(cx, queue, bytes));
        let poll = poll.unwrap_or_else(|status| Poll::Ready(Some(Err(status))));
        self.ended = matches!(poll, Poll::Ready(Some(_)));
        poll.map_err(as_executed)
    }
}

impl Drop for ResponseItems {
    fn drop(&mut self) {
        if !self.ended {
            self.context.cancel();
        }
    }
}

/// Corrects the error of a response stream, which can come from another call that did not run. This method has run.
fn as_executed(status: Status) -> Status {
    if status.executed() == Executed::No { status.with_executed(Executed::Yes) } else { status }
}

pub(super) fn panicked_status(method: &str, panic: Box<dyn Any + Send>) -> Status {
    log_panic(method, "handler panicked", panic);
    let message = "the handler panicked, and changes that it made before remain; see the log of the server";
    Status::new(Reason::Panicked, Executed::Yes, message)
}

/// Makes another thread poll the sockets while this thread is busy.
///
/// The scheduler only wakes another thread if a task has to wait for this one. The second of two new tasks makes the first one wait.
fn wake_another_thread() {
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        (0..2).for_each(|_| drop(runtime.spawn(async {})));
    }
}

/// The status for a panic before the method started, such as in an implementation of `Deserialize`.
fn decoding_panicked_status(route: &Route, panic: Box<dyn Any + Send>) -> Status {
    log_panic(&route.name, "decoding the arguments panicked", panic);
    let message = "call rejected: decoding its arguments panicked; see the log of the server";
    Status::new(Reason::UndecodableArguments, Executed::No, message)
}

/// Logs a panic of the user's code with `event` as the message, and drops its payload.
pub(crate) fn log_panic(method: &str, event: &'static str, panic: Box<dyn Any + Send>) {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message");
    tracing::error!(method, panic = text, "{event}");
    // The payload can be any type of the user, and its destructor can panic again.
    if let Err(second_panic) = catch_unwind(AssertUnwindSafe(|| drop(panic))) {
        std::mem::forget(second_panic);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::Write as _,
        net::{TcpListener, TcpStream},
        sync::mpsc,
        time::Duration,
    };

    use parking_lot::Mutex;
    use tokio::io::AsyncReadExt as _;

    use super::*;
    use crate::{
        server::{handler, router::Router},
        wire::CallHead,
    };

    /// Returns a method that runs `work`, and an admitted call of it.
    fn test_execution(work: impl Fn() + Clone + Send + Sync + 'static) -> (Arc<Route>, Execution) {
        let mut router = Router::default();
        let handler = handler::untyped_handler(move |bytes| {
            let work = work.clone();
            async move {
                work();
                Ok(bytes)
            }
        });
        router.add_untyped("resize", handler).expect("the router was empty");
        let route = router.find(crate::MethodId::from_name("resize")).expect("the method was just added");
        (Arc::clone(route), admit(route, Bytes::new()))
    }

    fn admit(route: &Arc<Route>, payload: Bytes) -> Execution {
        let context = Context::new(CallHead::plain("resize"), None, &Arc::default());
        let request = ReceivedRequest {
            context,
            payload,
            response_codecs: crate::codec::Codecs::ALL,
            items: None,
            permits: Default::default(),
        };
        Execution::admit(route, request, &Admission::new(1, 0, crate::wire::ServerMemory::new(0)))
            .expect("no other call is running")
    }

    fn completes_at_once(execution: &mut Execution) -> bool {
        Pin::new(execution).poll(&mut std::task::Context::from_waker(std::task::Waker::noop())).is_ready()
    }

    /// Returns two ends of a connection, the second one for use in `runtime`.
    fn connect_sockets(runtime: &tokio::runtime::Runtime) -> (TcpStream, tokio::net::TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (server, _) = listener.accept().unwrap();
        server.set_nonblocking(true).unwrap();
        let _runtime = runtime.enter();
        (client, tokio::net::TcpStream::from_std(server).unwrap())
    }

    /// Makes a socket readable when it decodes arguments, and waits until a task has read from it.
    struct SocketDecoder {
        socket: TcpStream,
        was_read: Mutex<mpsc::Receiver<()>>,
    }

    impl handler::Handler for SocketDecoder {
        fn handle(&self, _: &mut ReceivedRequest) -> Result<HandlerFuture, Status> {
            (&self.socket).write_all(&[1]).unwrap();
            let was_read = self.was_read.lock().recv_timeout(Duration::from_secs(10));
            was_read.expect("another thread polls the sockets");
            Ok(Box::pin(std::future::pending()))
        }
    }

    #[test]
    fn other_threads_poll_the_sockets_while_large_arguments_are_decoded() {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let (socket, mut readable) = connect_sockets(&runtime);
        let (read_sender, was_read) = mpsc::channel();
        runtime.spawn(async move {
            while readable.read_u8().await.is_ok() {
                read_sender.send(()).unwrap();
            }
        });
        let mut router = Router::default();
        router
            .add_untyped("resize", Arc::new(SocketDecoder { socket, was_read: Mutex::new(was_read) }))
            .unwrap();
        let route = Arc::clone(router.find(crate::MethodId::from_name("resize")).unwrap());
        // The socket makes the call start on the thread that polls the sockets.
        let (mut calls, mut received) = connect_sockets(&runtime);
        let (decoded_sender, decoded) = mpsc::channel();
        runtime.spawn(async move {
            while received.read_u8().await.is_ok() {
                let mut execution = admit(&route, vec![0; LARGE_ARGUMENTS_BYTES].into());
                decoded_sender.send(!completes_at_once(&mut execution)).unwrap();
            }
        });
        for _ in 0..20 {
            calls.write_all(&[1]).unwrap();
            assert_eq!(decoded.recv(), Ok(true), "decoding failed");
        }
    }

    fn busy_wait() {
        let started_at = std::time::Instant::now();
        while started_at.elapsed().as_millis() < 5 {
            std::hint::spin_loop();
        }
    }

    #[test]
    fn time_before_the_first_poll_does_not_count_as_cost() {
        let (route, mut execution) = test_execution(|| ());
        busy_wait();
        let poll_started_at = Instant::now();
        assert!(completes_at_once(&mut execution));
        assert!(route.cost.average() <= poll_started_at.elapsed(), "the cost includes time before the poll");
    }

    #[test]
    fn slow_handler_is_not_cheap() {
        let (route, mut execution) = test_execution(busy_wait);
        assert!(completes_at_once(&mut execution));
        assert!(completes_at_once(&mut admit(&route, Bytes::new())));
        assert!(!route.cost.is_cheap());
    }

    #[tokio::test(start_paused = true)]
    async fn handler_has_no_cost_while_the_clock_is_paused() {
        let (route, mut execution) = test_execution(busy_wait);
        assert!(completes_at_once(&mut execution));
        assert!(route.cost.average().is_zero(), "the cost depends on the speed of the machine");
    }
}
