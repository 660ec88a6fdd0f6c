//! A response stream that continues with a new call when its server stops.
//!
//! This is above the [`CallInvoker`], so it works with each of them, and each call passes the layers of the client.
//!
//! A stream that has broken is called again, as the `schedule` decides. One that still works *moves* when its [`ResumeMark`] asks for
//! that: it stays open until another server has accepted its continuation. Two servers can produce different items after the same
//! position, so each further item of the old stream cancels the move.

mod position;
pub(crate) mod schedule;

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_core::Stream;
use tokio::{
    runtime::Handle,
    task::JoinSet,
    time::{Instant, sleep},
};
use tracing::debug;

pub use self::position::PartOfPosition;
use self::{
    position::ReceivedItems,
    schedule::{ResumeSchedule, Step, move_check_delay},
};
use super::{any_channel::AnyChannel, invoker::CallInvoker};
use crate::{
    base::{Code, Executed, Reason, ResponseKind, ResumeMark, Status, text::Printable, time::saturating_add},
    call::{self, DeadlineOrigin, Request, Response},
    streaming::{ItemSource, Streaming},
};

/// The time for which a move holds back the items of the old stream. It covers a new connection and a call that need not wait.
const MOVE_HOLD_TIME: Duration = Duration::from_millis(250);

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
        // The reader can be another task, which inherits nothing from the caller.
        let mut repeated = request.clone_without_items();
        repeated.options = repeated.options.or(&invoker.default_options());
        let (deadline, origin) = repeated.deadline_with_origin(Instant::now().into_std());
        repeated.options.capture_queue_terms(repeated.method_priority());
        repeated.options.capture_trace();
        repeated.options = repeated.options.inherit_deadline(false);

        let mark = ResumeMark::start();
        request.options = request.options.resume_mark(mark.clone());
        let response = invoker.invoke(request).await?;
        if response.items.is_none() {
            return Ok(response);
        }

        let mut stream = ResumingStream {
            invoker,
            request: repeated,
            deadline: deadline.map(Instant::from_std),
            origin,
            runtime: Handle::current(),
            received: ReceivedItems::new(self.keeps_all),
            start_position: None,
            resumption: self,
            schedule: ResumeSchedule::default(),
            open: None,
            interruption: None,
            tasks: JoinSet::new(),
        };
        stream.switch_to(response, mark);
        if let Some(handler) = call::Context::current().filter(|_| stream.start_position.is_some()) {
            handler.response_extras().has_nested_position = true;
        }

        Ok(Response {
            kind: ResponseKind::Ok,
            payload: Bytes::new(),
            items: Some(Streaming::from_source(stream)),
        })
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
    /// The position that the server has stated, until the first item.
    start_position: Option<Bytes>,
    schedule: ResumeSchedule,
    open: Option<OpenStream>,
    /// The last failure, while no stream is open.
    interruption: Option<Status>,
    /// A call has its own task. If the reader stopped polling it, its worker would seem to hang.
    tasks: JoinSet<Event>,
}

struct OpenStream {
    items: Streaming<Bytes>,
    mark: ResumeMark,
    opened_at: Instant,
    phase: Phase,
    moves: u32,
}

#[derive(PartialEq, Eq)]
enum Phase {
    Staying,
    /// A continuation is on its way, and the items wait.
    Holding,
    /// The continuation takes long, and is cancelled by the next item.
    Moving,
}

enum Event {
    ShouldMove,
    HoldEnded,
    Called(Result<Response, Status>, ResumeMark),
}

impl ItemSource<Bytes> for ResumingStream {
    fn poll_item(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let this = self.get_mut();

        loop {
            match ready!(this.poll_open(cx))? {
                None => return Poll::Ready(None),
                Some(Ok(item)) => {
                    if this.open.as_ref().is_some_and(|open| open.phase != Phase::Staying) {
                        this.stay();
                    }
                    this.received.push(&item);
                    this.start_position = None;
                    this.schedule.handle_progress();
                    return Poll::Ready(Some(Ok(item)));
                }
                Some(Err(status)) => {
                    this.close();
                    let step = this.schedule.handle_stream_error(&status, fastrand::f64());
                    this.resume(step, status)?;
                }
            }
        }
    }

    fn interruption(&self) -> Option<Status> {
        self.interruption.clone()
    }

    fn take_position(self: Pin<&mut Self>) -> Option<Result<Bytes, Status>> {
        self.get_mut().start_position.take().map(Ok)
    }
}

impl ResumingStream {
    /// Handles the events of the tasks, and reads the open stream. The outer error ends the resumption.
    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Result<Bytes, Status>>, Status>> {
        // Without a position, a continuation can mean "from now on", and would skip the items that have arrived.
        if let Some(open) = self.open.as_mut().filter(|_| self.received.is_empty())
            && let Poll::Ready(item) = Pin::new(&mut open.items).poll_next(cx)
        {
            return Poll::Ready(Ok(item));
        }

        while let Poll::Ready(Some(event)) = self.tasks.poll_join_next(cx) {
            match event {
                Ok(event) => self.handle_event(event)?,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The items that have arrived can still be read.
                Err(_) if self.open.is_some() => self.handle_event(Event::HoldEnded)?,
                Err(_) => Err(self.abort("the runtime of its client has stopped"))?,
            }
        }

        let open = self.open.as_mut().filter(|open| open.phase != Phase::Holding);
        open.map_or(Poll::Pending, |open| Pin::new(&mut open.items).poll_next(cx).map(Ok))
    }

    fn handle_event(&mut self, event: Event) -> Result<(), Status> {
        match event {
            Event::ShouldMove => self.start_move(),
            Event::HoldEnded => self.open.iter_mut().for_each(|open| open.phase = Phase::Moving),

            // The stream would have to leave the new server too.
            Event::Called(_, mark) if self.open.is_some() && mark.should_move() => self.stay(),
            Event::Called(Ok(response), mark) if response.kind == ResponseKind::Ok => {
                self.switch_to(response, mark);
            }
            Event::Called(..) if self.open.is_some() => self.stay(),

            Event::Called(Ok(error), mark) => {
                let text = error.print_error(self.request.layout).text;
                let message = format!("the method returned an error: {text}");
                if !mark.was_not_executed() {
                    return Err(self.abort(message));
                }

                let status = Status::with_code(Code::Aborted, Reason::Unspecified, Executed::No, message);
                let step =
                    self.schedule.handle_not_executed(Instant::now().into_std(), &status, fastrand::f64());
                self.resume(step, status)?;
            }
            Event::Called(Err(status), _) => {
                match self.schedule.handle_call_error(Instant::now().into_std(), &status, fastrand::f64()) {
                    Step::Fail => self.resume(Step::Fail, status.with_context("cannot resume the stream"))?,
                    step => self.resume(step, status)?,
                }
            }
        }
        Ok(())
    }

    fn switch_to(&mut self, response: Response, mark: ResumeMark) {
        self.close();
        // The position of `Streaming::starting_after`.
        if !response.payload.is_empty() && self.received.is_empty() && !self.resumption.keeps_all {
            self.received.push(&response.payload);
            self.start_position = Some(response.payload);
        }

        let items = response.items.unwrap_or_else(Streaming::empty);
        self.open =
            Some(OpenStream { items, mark, opened_at: Instant::now(), phase: Phase::Staying, moves: 0 });
        self.interruption = None;
        self.stay();
    }

    fn close(&mut self) {
        if let Some(open) = self.open.take() {
            self.schedule.handle_closed(open.opened_at.elapsed());
        }
    }

    /// Cancels a move, and reads the open stream until it should move.
    fn stay(&mut self) {
        let Some(open) = &mut self.open else { return };
        open.phase = Phase::Staying;

        let (mark, moves) = (open.mark.clone(), open.moves);
        self.replace_tasks(async move {
            loop {
                sleep(move_check_delay(moves, fastrand::f64())).await;
                if mark.should_move() {
                    return Event::ShouldMove;
                }
            }
        });
    }

    /// A stream without a usable position stays, because it can still finish.
    fn start_move(&mut self) {
        let (Ok(()), Some(open)) = (self.start_call(Duration::ZERO), &mut self.open) else { return };
        open.phase = Phase::Holding;
        open.moves = open.moves.saturating_add(1);

        let hold = async {
            sleep(MOVE_HOLD_TIME).await;
            Event::HoldEnded
        };
        self.tasks.spawn_on(hold, &self.runtime);
    }

    /// Takes the next step after the failure `status`. Returns an error if the stream ends.
    fn resume(&mut self, step: Step, status: Status) -> Result<(), Status> {
        // The method has responded, whatever the connection states.
        let status = status.with_executed(Executed::Yes);

        let started = match step {
            // An invoker can fail before it looks at the timeout.
            Step::CallAfter(_) if self.deadline.is_some_and(|deadline| deadline <= Instant::now()) => {
                let message = format!("cannot resume the stream before its deadline: {}", status.message());
                return Err(Status::new(Reason::DeadlineExceeded, Executed::Yes, message));
            }
            Step::CallAfter(delay) => self.start_call(delay),
            Step::GiveUp(why) => Err(why),
            Step::Fail => return Err(self.origin.explain(status)),
        };
        if let Err(why) = started {
            return Err(self
                .abort(format_args!("{why}; last error: {}", status.message()))
                .caused_by(status));
        }

        debug!(method = %Printable(&self.request.name), status = %Printable(status.error_text()), "resuming a stream");
        self.interruption = Some(status);
        Ok(())
    }

    /// Starts a continuation after `delay`, or returns why it has no position.
    fn start_call(&mut self, delay: Duration) -> Result<(), String> {
        let mut request = self.request.clone_without_items();
        let mark = if self.received.is_empty() {
            ResumeMark::start().repeat()
        } else {
            request.payload = (self.resumption.arguments)(&request.payload, &mut self.received.iter()?)?;
            self.resumption.mark.repeat()
        };
        request.options = request.options.resume_mark(mark.clone());

        let (invoker, deadline) = (self.invoker.clone(), self.deadline);
        let at = Instant::from_std(saturating_add(Instant::now().into_std(), delay));
        let start_at = deadline.map_or(at, |deadline| deadline.min(at));

        self.replace_tasks(async move {
            // A timer would delay the call until its next tick.
            if start_at > Instant::now() {
                tokio::time::sleep_until(start_at).await;
            }
            if let Some(deadline) = deadline {
                let timeout = deadline.saturating_duration_since(Instant::now());
                request.options = request.options.timeout(timeout);
            }
            Event::Called(invoker.invoke(request).await, mark)
        });
        Ok(())
    }

    fn replace_tasks(&mut self, task: impl Future<Output = Event> + Send + 'static) {
        self.tasks = JoinSet::new();
        self.tasks.spawn_on(task, &self.runtime);
    }

    /// Returns the error of a stream that cannot continue. If a handler passes it on, its own client does not resume either.
    fn abort(&self, why: impl std::fmt::Display) -> Status {
        let message = format!("{}: cannot resume the stream: {why}", self.request.name);
        Status::new(Reason::StreamAborted, Executed::Yes, message)
    }
}
