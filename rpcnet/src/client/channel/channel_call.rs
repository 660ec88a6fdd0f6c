//! One call of a channel: selects the connection, waits for it if necessary, and awaits the response.

use std::{borrow::BorrowMut, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::trace;

use super::{
    super::{
        capacity::{CapacityWaiter, CapacityWaiters},
        connection::{ClientConnection, RejectedCall, RejectionCause},
        in_flight::InFlightCall,
        invoker::CallInvoker,
    },
    Channel,
    connections::ConnectionSet,
    reserve::{DisplacedCall, Reserve},
    resumable,
    stream_connections::StreamConnections,
};
use crate::{
    base::{Executed, Reason, Status, machine_sleep, text::Printable},
    call::{
        AttemptTerms, CallOptions, DeadlineOrigin, Failure, FailureKind, PriorAttempt, Reply, Request,
        Response, SentAttempt, SentCall, SentRequests, nested_outcome::Attempts, step_call::StepCall,
    },
    codec::{Codec, Codecs},
    descriptor::MethodLayout,
    streaming::{Streaming, replay::ReplayableBody},
    telemetry::{metrics::CallTimer, span::Destination},
    wire::{CloseReason, RetryHead, is_large_call},
};

/// The maximum number of retries of a call that did not run. One is enough if a server is replaced. Behind a load balancer,
/// the new connection can lead to another server that is shutting down.
const RETRIES_MAX: u8 = 3;

/// The shortest pause before a call checks the reserve again, although no event has woken it.
const RESERVE_PAUSE_MIN: Duration = Duration::from_millis(250);
const RESERVE_PAUSE_MAX: Duration = Duration::from_secs(4);

/// The first pause after which a call checks the capacity of a connection in the background. An event wakes only one call, whose runtime can be idle.
const BACKGROUND_PAUSE_MIN: Duration = Duration::from_secs(1);

/// A call of a channel.
#[derive(Debug)]
struct ChannelCall<'a> {
    channel: &'a Channel,
    request: &'a mut Request,
    terms: AttemptTerms,
    deadline: Option<Instant>,
    /// `None` if the channel has not recorded the attempt of a keyed call.
    recorded_attempt: Option<SentAttempt>,
    /// The client's stream after it was passed to a connection.
    body: ReplayableBody,
    retry_count: u8,
    /// Why the first attempt did not run, if the call is retried.
    first_failure: Option<Status>,
    keyed_connection: KeyedConnectionUse,
}

/// Whether a call has used the connection for keyed calls to a draining server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeyedConnectionUse {
    Unused,
    InUse,
    /// The server has no result for the call, which therefore needs another server.
    Rejected,
}

impl CallInvoker for Channel {
    #[inline]
    fn invoke(&self, request: Request) -> impl Future<Output = Result<Response, Status>> + Send {
        self.send(request, AttemptTerms::default(), |outcome, call, mut timer, origin| {
            let mut result = outcome.map(|reply| reply.response).or_else(Failure::into_result);
            SentCall::of(call.request).settle(&*call.channel.inner.request_ids, &mut result);
            timer.finish_and_watch(&mut result);
            origin.explain_result(result)
        })
    }

    fn default_options(&self) -> CallOptions {
        self.options.clone()
    }

    #[inline]
    fn codecs(&self, method: Option<&MethodLayout>) -> Codecs {
        let allowed = self.options.codecs();
        let method = method.filter(|_| allowed.named);
        method
            .and_then(|method| self.inner.connections.find(|set| set.main[0].codecs_for(method)))
            .unwrap_or(allowed)
    }

    #[inline]
    fn accepts_attachments(&self) -> bool {
        true
    }

    fn sent_requests(&self) -> SentRequests {
        SentRequests(Some(self.inner.request_ids.clone()))
    }

    fn destination(&self) -> Destination {
        Destination::Server(self.address().clone().into())
    }
}

impl Channel {
    /// Sends one attempt of a call. Its caller measures the call and explains its deadline. For `rpcnet-cluster`.
    #[doc(hidden)]
    #[inline]
    pub fn invoke_attempt(
        &self,
        mut request: impl BorrowMut<Request> + Send,
        terms: AttemptTerms,
    ) -> impl Future<Output = Result<Reply, Failure>> + Send {
        request.borrow_mut().measure = false;
        self.send(request, terms, |outcome, _, _, _| outcome)
    }

    /// Sends a call, and passes its outcome to `finish`. A further level of `async` would copy this large future.
    #[expect(
        clippy::manual_async_fn,
        reason = "the future of an `async fn` would reserve memory for the request twice"
    )]
    #[inline]
    fn send<T>(
        &self,
        mut request: impl BorrowMut<Request> + Send,
        terms: AttemptTerms,
        finish: impl FnOnce(Result<Reply, Failure>, &ChannelCall<'_>, CallTimer, DeadlineOrigin) -> T + Send,
    ) -> impl Future<Output = T> + Send {
        async move {
            let request: &mut Request = request.borrow_mut();
            let now = Instant::now();
            request.options = std::mem::take(&mut request.options).or(&self.options);
            let timer = CallTimer::start(request, now);
            let (deadline, origin) = request.deadline_with_origin(now.into_std());
            let mut call = ChannelCall {
                channel: self,
                request,
                terms,
                deadline: deadline.map(Instant::from_std),
                recorded_attempt: None,
                body: ReplayableBody::default(),
                retry_count: 0,
                first_failure: None,
                keyed_connection: KeyedConnectionUse::Unused,
            };

            let mut attempt_at = now;
            let result = loop {
                let result = match call.start(attempt_at).await {
                    // Boxed, because it is rare and needs more memory.
                    Ok(sent) if let Some(mark) = call.request.options.get_resume_mark() => {
                        Box::pin(resumable::await_response(sent, mark.clone())).await
                    }
                    Ok(sent) => sent.await,
                    Err(status) => Err(status.into()),
                };
                match result {
                    Err(failure) if call.prepare_retry(&failure.status) => attempt_at = Instant::now(),
                    result => break result,
                }
            };

            let is_rejected = matches!(result, Err(Failure { kind: FailureKind::NotExecuted(_), .. }));
            let is_query = terms.handover.is_some_and(|handover| handover.is_query());
            if !is_query {
                Attempts::record(
                    &call.request.options,
                    is_rejected,
                    result.as_ref().err().map(|failure| &failure.status),
                );
            }

            let explain = |failure: Failure| match failure.kind {
                // This is the usual reply to a query, and its text is never shown.
                FailureKind::Note(_) if is_query => failure,
                kind => Failure { kind, status: call.handle_failure(now, failure.status) },
            };
            finish(result.map_err(explain), &call, timer, origin)
        }
    }
}

impl<'a> ChannelCall<'a> {
    /// Returns whether this channel retries the call if it does not run. A client of several servers does this itself, on
    /// another server, unless only this one has the record of the call.
    fn is_retried_here(&self) -> bool {
        self.request.wait_for_capacity || self.request.prior_attempt.is_some()
    }

    /// Prepares a further attempt if the call did not run and a new connection can help. Returns false otherwise.
    #[cold]
    fn prepare_retry(&mut self, status: &Status) -> bool {
        let can_retry = self.retry_count < RETRIES_MAX && self.is_retried_here();
        if !can_retry || !needs_new_connection(status) || !self.body.reclaim() {
            return false;
        }

        if let Some(items) = std::mem::take(&mut self.body).replay() {
            self.request.items = Some(items);
        }
        if self.keyed_connection == KeyedConnectionUse::InUse && status.reason() == Reason::Draining {
            self.keyed_connection = KeyedConnectionUse::Rejected;
        }
        self.forget_attempt();
        self.retry_count += 1;
        self.first_failure.get_or_insert_with(|| status.clone());

        trace!(address = %self.channel.address(), method = %Printable(&self.request.name), status = %Printable(status.error_text()), "retrying a call that did not run");
        true
    }

    fn handle_failure(&mut self, started_at: Instant, status: Status) -> Status {
        let status = match self.first_failure.take() {
            Some(first) if status.reason() == Reason::ConnectFailed => {
                let message = format!("{}; the retry failed: {}", first.message(), status.message());
                first.with_message(message)
            }
            _ => status,
        };

        match (status.reason(), status.executed()) {
            (_, Executed::No) => self.forget_attempt(),
            // The connection may be dead.
            (Reason::DeadlineExceeded, Executed::Unknown) => self.channel.ping_if_silent_since(started_at),
            _ => {}
        }
        status.with_context(format_args!("{} at {}", self.request.name, self.channel.address()))
    }

    /// Queues the call on a connection. Connects if there is no connection or the current one accepts no calls.
    async fn start(&mut self, now: Instant) -> Result<InFlightCall, Status> {
        if self.deadline.is_some_and(|deadline| deadline <= now) {
            let message = "the deadline had passed before the call was sent";
            return Err(Status::new(Reason::DeadlineExceeded, Executed::No, message));
        }
        let index = self.channel.inner.next_index();
        let started = std::future::poll_fn(|cx| {
            let current = self.channel.inner.connections.find(|set| set.main[index].current());
            Poll::Ready(current.map(|current| self.try_start(now, current, cx)))
        });
        match started.await {
            Some(Ok(call)) => Ok(call),
            Some(Err(RejectedCall { status, cause: RejectionCause::InvalidCall })) => Err(status),
            // Boxed, because otherwise the future of every call would reserve the memory that connecting needs.
            _ => Box::pin(self.connect_and_start(index)).await,
        }
    }

    /// Connects the main connection with this index if necessary, and waits until a connection has capacity for the call.
    async fn connect_and_start(&mut self, index: usize) -> Result<InFlightCall, Status> {
        let started_at = Instant::now();
        // A stream can have no deadline, but must not wait forever.
        let give_up_at = self.deadline.unwrap_or(started_at + CallOptions::TIMEOUT_DEFAULT);
        loop {
            let (set, current) = self.wait_for_connection(index).await?;

            let needs_room = self.request.streaming && current.needs_room_for_streams();
            let further_freed = needs_room.then(|| self.register_at(set.streams.capacity()));
            if needs_room
                && let Ok(Some(call)) =
                    timeout_at(give_up_at, self.start_on_further_connection(&set.streams)).await
            {
                set.streams.wake_next();
                return Ok(call);
            }

            let freed = self.register_at(current.capacity());
            let now = Instant::now();
            let started =
                std::future::poll_fn(|cx| Poll::Ready(self.try_start(now, current.clone(), cx))).await;
            let status = match started {
                Ok(call) => {
                    current.capacity().notify_one();
                    // This call may have used up the event that another one needs.
                    set.streams.wake_next();
                    return Ok(call);
                }
                Err(rejected) if rejected.cause != RejectionCause::AtCapacity => return Err(rejected.status),
                Err(rejected) => rejected.status,
            };
            if !self.request.wait_for_capacity {
                return Err(status);
            }
            // Other calls have taken the last streams since the check.
            if !needs_room && self.request.streaming && current.needs_room_for_streams() {
                continue;
            }

            let is_in_background = set.main[index].connector.is_in_background;
            // The pauses double, so that a long backlog causes few checks.
            let background_pause = started_at.elapsed().max(BACKGROUND_PAUSE_MIN);
            let mut waits_since = now;
            let woken = tokio::select! {
                biased;
                woken = timeout_at(give_up_at, freed.or(further_freed)) => woken,
                Some(call) = self.start_in_reserve(&set.reserve, &current, give_up_at, &mut waits_since) => {
                    return Ok(call);
                }
                () = sleep(background_pause), if is_in_background => Ok(()),
            };
            if woken.is_err() {
                let waited = started_at.elapsed();
                return Err(status.with_context(format_args!("no capacity within {waited:?}")));
            }
            self.terms.add_wait(waits_since.elapsed());
        }
    }

    fn register_at<'c>(&self, waiters: &'c CapacityWaiters) -> CapacityWaiter<'c> {
        let is_large =
            is_large_call(self.request.head(None, self.terms).encoded_len(), self.request.arguments_len());
        waiters.register(self.request.streaming, is_large, self.request.flow().0)
    }

    /// Waits until the reserve takes the call. Returns `None` if the call can only wait for `full`.
    async fn start_in_reserve(
        &mut self,
        reserve: &Reserve,
        full: &ClientConnection,
        give_up_at: Instant,
        waits_since: &mut Instant,
    ) -> Option<InFlightCall> {
        let started_at = Instant::now();
        // The pauses double, so that a long backlog causes few checks. They shrink again before the deadline, so that the call finds
        // room in time.
        let pause = || {
            let time_left = give_up_at.saturating_duration_since(Instant::now());
            started_at.elapsed().min(time_left / 2).clamp(RESERVE_PAUSE_MIN, RESERVE_PAUSE_MAX)
        };

        loop {
            let displaced = DisplacedCall::new(self.request, self.terms, full)?;
            if !displaced.fits_empty_reserve() {
                // Other callers that wait ahead of this call would have opened the reserve.
                if displaced.is_of_only_caller() && reserve.connection.current().is_none() {
                    return None;
                }

                // Its caller can hold less later.
                sleep(pause()).await;
                continue;
            }

            let Ok(connection) = reserve.connection.connect_unless_backing_off().await else {
                sleep(pause()).await;
                continue;
            };
            let connection = full.select_reserve(connection);

            // Behind a load balancer, the connection can lead to a server without the record of this call.
            if self.request.request_id.is_some()
                && connection.server_ids().records != full.server_ids().records
            {
                return None;
            }

            let freed = self.register_at(connection.capacity());
            let now = Instant::now();
            self.terms.add_wait(now - *waits_since);
            *waits_since = now;

            let start = std::future::poll_fn(|cx| {
                let _starting = reserve.starting.lock();
                Poll::Ready(displaced.fits(&connection).then(|| self.try_start(now, connection.clone(), cx)))
            });
            if let Some(Ok(call)) = start.await {
                connection.capacity().notify_one();
                return Some(call);
            }

            // A call of a caller that holds more can use up the event that this one needs.
            let _ = timeout(pause(), freed).await;
        }
    }

    /// Starts a call with streams for which the channel's own connection has no room.
    async fn start_on_further_connection(&mut self, connections: &StreamConnections) -> Option<InFlightCall> {
        loop {
            let further = connections.find_room(self.request.wait_for_capacity).await?;
            let start =
                std::future::poll_fn(|cx| Poll::Ready(self.try_start(Instant::now(), further.clone(), cx)));

            match start.await {
                // Other calls have filled it first.
                Err(_) if further.needs_room_for_streams() => {}
                started => return started.ok(),
            }
        }
    }

    /// Waits for an open connection until the deadline.
    async fn wait_for_connection(
        &mut self,
        index: usize,
    ) -> Result<(&'a ConnectionSet, Arc<ClientConnection>), Status> {
        let Some(deadline) = self.deadline else { return self.connect(index).await };
        timeout_at(deadline, self.connect(index)).await.unwrap_or_else(|_| {
            let last_error = self.channel.inner.connections.of_caller().main[index].last_error();
            let last_error = last_error.map(|error| format!("; last error: {error}")).unwrap_or_default();
            let message = format!("the deadline passed before the connection was open{last_error}");
            Err(Status::new(Reason::DeadlineExceeded, Executed::No, message))
        })
    }

    /// Returns an open connection and its set. With `wait_for_ready`, failed attempts to connect are repeated.
    async fn connect(&mut self, index: usize) -> Result<(&'a ConnectionSet, Arc<ClientConnection>), Status> {
        let may_have_record =
            self.request.request_id.is_some() && self.keyed_connection != KeyedConnectionUse::Rejected;

        loop {
            let set = self.channel.inner.connections.of_caller();
            let error = match set.main[index].connect_unless_backing_off().await {
                Ok(current) => return Ok((set, current)),
                Err(error) => error,
            };

            if may_have_record
                && error.may_be_draining()
                && let Ok(keyed) = set.keyed.connect_unless_backing_off().await
            {
                self.keyed_connection = KeyedConnectionUse::InUse;
                return Ok((set, keyed));
            }

            if !self.request.options.get_wait_for_ready() {
                return Err(error.into());
            }
            set.main[index].wait_for_backoff().await;
        }
    }

    /// Queues the call on this connection, if it accepts the call now.
    fn try_start(
        &mut self,
        now: Instant,
        connection: Arc<ClientConnection>,
        cx: &std::task::Context<'_>,
    ) -> Result<InFlightCall, RejectedCall> {
        let invalid = |status| RejectedCall { status, cause: RejectionCause::InvalidCall };
        self.request.adapt_to(connection.server_methods(), self.terms).map_err(invalid)?;
        let timeout = self.deadline.map(|deadline| deadline.saturating_duration_since(now));
        let mut head = self.request.head(timeout, self.terms);
        if head.request_id.is_some() && !head.is_query() {
            head.retry = self.record_attempt(now, &connection);
        }
        let result = connection.start_call(now, &mut head, self.request.arguments(), cx.waker());
        match &result {
            Ok(call) => {
                if let Some(items) = self.take_items() {
                    // The arguments are not in bincode if the server has not announced this version of the method.
                    call.send_items(items, Codec::of_message(&self.request.payload) != Codec::Bincode);
                }
            }
            Err(_) => self.forget_attempt(),
        }
        result
    }

    /// Returns the client's stream for the attempt that has started.
    #[inline]
    fn take_items(&mut self) -> Option<Streaming<Bytes>> {
        let items = self.request.items.take()?;
        if !self.is_retried_here() {
            return Some(items);
        }

        self.body = ReplayableBody::new(Some(items));
        self.body.replay()
    }

    /// Records an attempt of a keyed call, and returns the earlier ones.
    ///
    /// Several servers can share an address, and a restarted server has lost its records unless it has a store. So an
    /// attempt belongs to the records of the server that the connection leads to, not to the address.
    fn record_attempt(&mut self, now: Instant, connection: &ClientConnection) -> Option<Box<RetryHead>> {
        let id = self.request.request_id?;
        let (history, tracking_id) = (&self.channel.inner.request_ids, self.request.tracking_id()?);
        let (own, attempt) =
            history.handle_sent(now.into_std(), tracking_id, connection.server_ids().records);
        self.recorded_attempt = Some(attempt);
        // It is not known where another client has sent the call. A client of one address assumes that it was the same server.
        let declared = self.request.options.get_first_sent_at();
        let declared =
            declared.map(|first_sent_at| PriorAttempt { first_sent_at, sent_to_other_target: false });
        // A client of several servers has added its attempts at the others.
        let prior = PriorAttempt::merge(PriorAttempt::merge(own, declared), self.request.prior_attempt);
        let mut retry = build_retry_head(StepCall::attempts_to_cover(self.request, prior), now)?;

        // A step has its age from the store of its request.
        let has_unknown_age = self.request.options.step().is_none() && history.is_untraceable(tracking_id);
        if has_unknown_age || own.is_some_and(|own| own.sent_to_other_target) {
            // A shared store accepts retries from other processes, but not if they are older than its records.
            retry.first_attempt_age = Duration::MAX;
        }
        trace!(address = %self.channel.address(), method = %Printable(&self.request.name), request_id = %id, "retrying keyed call");
        Some(retry)
    }

    /// Records that the attempt certainly did not run.
    fn forget_attempt(&mut self) {
        if let Some(id) = self.request.tracking_id()
            && let Some(attempt) = self.recorded_attempt.take()
        {
            self.channel.inner.request_ids.handle_rejected(id, attempt);
        }
    }
}

/// Returns whether a call did not run because its connection was draining or closed. A connection that the program has closed
/// does not count: [`Channel::disconnect`] fails its calls.
fn needs_new_connection(status: &Status) -> bool {
    let close_reason = status.cause().and_then(|cause| cause.downcast_ref());

    status.executed() == Executed::No
        && matches!(status.reason(), Reason::Draining | Reason::ConnectionLost)
        && close_reason != Some(&CloseReason::ShutDown)
}

/// Describes the earlier attempts of a keyed call. Returns `None` for the first attempt.
pub(crate) fn build_retry_head(prior_attempt: Option<PriorAttempt>, now: Instant) -> Option<Box<RetryHead>> {
    let now = now.into_std();
    let first_sent_at = prior_attempt.map_or(now, |prior| prior.first_sent_at);
    // Also called for the first attempt, so that an earlier sleep of the machine does not count for its retries.
    let asleep = machine_sleep::time_asleep(now, first_sent_at);
    prior_attempt.map(|prior| {
        Box::new(RetryHead {
            first_attempt_age: now.saturating_duration_since(first_sent_at).saturating_add(asleep),
            // Set by the connection that sends the call.
            connection_age: Duration::ZERO,
            may_have_run_elsewhere: prior.sent_to_other_target,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_of_a_retry_includes_the_time_that_the_machine_slept() {
        const MINUTE: Duration = Duration::from_secs(60);
        let now = Instant::now();
        // So long ago that it does not affect the retries of other tests.
        let first_sent_at = (now - 60 * MINUTE).into_std();
        machine_sleep::simulate_sleep(first_sent_at + MINUTE, 10 * MINUTE);
        assert!(build_retry_head(None, now).is_none(), "the first attempt");
        let prior = PriorAttempt { first_sent_at, sent_to_other_target: false };
        let head = build_retry_head(Some(prior), now).expect("a retry");
        assert_eq!(head.first_attempt_age, 70 * MINUTE);
    }
}
