//! A response stream that continues with a new call when its server stops.
//!
//! This is above the [`CallInvoker`], so it works with each of them, and each call passes the layers of the client. The other
//! parts only end a stream with [`Reason::Draining`] or [`Reason::ConnectionLost`] if its call has a [`ResumeMark`]: a server that
//! drains, a channel whose server is silent, and a cluster client whose worker has failed.

mod position;
pub(crate) mod schedule;

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_core::Stream;
use tokio::{runtime::Handle, task::JoinSet, time::Instant};
use tracing::debug;

pub use self::position::PartOfPosition;
use self::{
    position::ReceivedItems,
    schedule::{IDLE_PROGRESS_TIME, ResumeSchedule, Step},
};
use super::{any_channel::AnyChannel, invoker::CallInvoker};
use crate::{
    base::{Executed, Reason, ResponseKind, ResumeMark, Status, text::Printable},
    call::{DeadlineOrigin, Request, Response},
    streaming::Streaming,
};

/// Returns the encoded arguments of a continuation, given those of the first call and the received items.
type ContinuationArguments =
    Box<dyn Fn(&Bytes, &mut dyn Iterator<Item = &[u8]>) -> Result<Bytes, String> + Send>;

/// The way in which the stream of a method continues.
pub struct Resumption {
    /// The mark of a continuation.
    pub mark: ResumeMark,
    /// Whether `arguments` needs all items, or only the last one.
    pub keeps_all: bool,
    /// Creates the arguments.
    pub arguments: ContinuationArguments,
}

impl Resumption {
    /// Makes a call, and returns a response whose stream is resumed.
    ///
    /// # Errors
    ///
    /// Returns the error of the first call.
    pub async fn invoke(self, invoker: AnyChannel, mut request: Request) -> Result<Response, Status> {
        request.options = request.options.resume_mark(ResumeMark::start());

        // The reader can be another task, which inherits nothing from the caller.
        let mut repeated = request.clone_without_items();
        repeated.options = repeated.options.or(&invoker.default_options());
        let (deadline, origin) = repeated.deadline_with_origin(Instant::now().into_std());
        repeated.options.capture_queue_terms(repeated.method_priority());
        repeated.options.capture_trace();
        repeated.options = repeated.options.inherit_deadline(false);

        let mut response = invoker.invoke(request).await?;
        response.items = response.items.map(|items| {
            Streaming::from_results(ResumingStream {
                invoker,
                request: repeated,
                deadline: deadline.map(Instant::from_std),
                origin,
                runtime: Handle::current(),
                received: ReceivedItems::new(self.keeps_all),
                resumption: self,
                schedule: ResumeSchedule::default(),
                state: State::Reading { items, opened_at: Instant::now() },
            })
        });
        Ok(response)
    }
}

struct ResumingStream {
    invoker: AnyChannel,
    /// The first call.
    request: Request,
    deadline: Option<Instant>,
    origin: DeadlineOrigin,
    runtime: Handle,
    resumption: Resumption,
    received: ReceivedItems,
    schedule: ResumeSchedule,
    state: State,
}

enum State {
    Reading {
        items: Streaming<Bytes>,
        opened_at: Instant,
    },
    /// The call has its own task. If the reader stopped polling it, its worker would seem to hang.
    Calling(JoinSet<Result<Response, Status>>),
}

impl Stream for ResumingStream {
    type Item = Result<Bytes, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();

        loop {
            let next = match &mut this.state {
                State::Reading { items, opened_at } => match ready!(Pin::new(items).poll_next(cx)) {
                    None => return Poll::Ready(None),
                    Some(Ok(item)) => {
                        this.received.push(&item);
                        this.schedule.handle_progress();
                        return Poll::Ready(Some(Ok(item)));
                    }
                    Some(Err(status)) => {
                        if opened_at.elapsed() >= IDLE_PROGRESS_TIME {
                            this.schedule.handle_progress();
                        }
                        // The method has responded, whatever the connection states.
                        this.handle_failure(status.with_executed(Executed::Yes), false)
                    }
                },
                State::Calling(call) => match ready!(call.poll_join_next(cx)) {
                    Some(Ok(Ok(response))) => this.handle_response(response),
                    Some(Ok(Err(status))) => this.handle_failure(status, true),
                    Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    _ => Err(this.abort("the runtime of its client has stopped")),
                },
            };
            this.state = next?;
        }
    }
}

impl ResumingStream {
    fn handle_response(&self, response: Response) -> Result<State, Status> {
        match response {
            Response { kind: ResponseKind::Ok, items, .. } => Ok(State::Reading {
                items: items.unwrap_or_else(Streaming::empty),
                opened_at: Instant::now(),
            }),
            error => {
                let text = error.error_text(self.request.layout);
                Err(self.abort(format_args!("the method returned an error: {text}")))
            }
        }
    }

    /// Handles the error of the stream, or with `is_of_call` that of the call which resumes it.
    fn handle_failure(&mut self, status: Status, is_of_call: bool) -> Result<State, Status> {
        let now = Instant::now();

        let why = match self.schedule.handle_failure(now.into_std(), &status, fastrand::f64()) {
            Step::CallAfter(delay) => match self.next_request() {
                Ok(request) => {
                    debug!(method = %Printable(&request.name), status = %Printable(&status), "resuming a stream");
                    return Ok(self.start_call(request, now + delay));
                }
                Err(why) => why,
            },
            Step::GiveUp(why) => why,
            Step::Fail if is_of_call => {
                let status = status.with_executed(Executed::Yes).with_context("cannot resume the stream");
                return Err(self.origin.explain(status));
            }
            Step::Fail => return Err(self.origin.explain(status)),
        };
        Err(self.abort(format_args!("{why}; last error: {}", status.message())).caused_by(status))
    }

    fn next_request(&self) -> Result<Request, String> {
        let mut request = self.request.clone_without_items();

        if !self.received.is_empty() {
            request.payload = (self.resumption.arguments)(&request.payload, &mut self.received.iter()?)?;
            request.options = request.options.resume_mark(self.resumption.mark.clone());
        }
        Ok(request)
    }

    fn start_call(&self, mut request: Request, at: Instant) -> State {
        let (invoker, deadline) = (self.invoker.clone(), self.deadline);
        let start_at = deadline.map_or(at, |deadline| deadline.min(at));

        let call = async move {
            // A timer would delay the call until its next tick.
            if start_at > Instant::now() {
                tokio::time::sleep_until(start_at).await;
            }
            if let Some(deadline) = deadline {
                let timeout = deadline.saturating_duration_since(Instant::now());
                request.options = request.options.timeout(timeout);
            }
            invoker.invoke(request).await
        };

        let mut task = JoinSet::new();
        task.spawn_on(call, &self.runtime);
        State::Calling(task)
    }

    /// Returns the error of a stream that cannot continue. If a handler passes it on, its own client does not resume either.
    fn abort(&self, why: impl std::fmt::Display) -> Status {
        let message = format!("{}: cannot resume the stream: {why}", self.request.name);
        Status::new(Reason::StreamAborted, Executed::Yes, message)
    }
}
