//! Records the events of an attempt in the load estimate and the health of its worker.

use std::time::{Duration, Instant};

use rpcnet::{
    Executed, MethodLayout, MethodName, Reason, Request, Response, ResponseKind, Status,
    workspace::{Failure, FailureKind, Reply},
};

use super::{
    call::Call,
    verdict::{Cost, Verdict},
};
use crate::{
    balance::AttemptOutcome,
    endpoint::{Endpoint, InFlightGuard, status_text},
    health::{EjectedMethod, Ending, ErrorSummary, HealthKey, HealthUpdate, Preference, Ticket, UsualTimes},
};

/// How the worker of an attempt was selected.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Routing {
    /// See [`HealthKey::selection`].
    pub(crate) selection: u64,
    pub(crate) preference: Preference,
    /// Whether the call is hedged. Its cancelled attempts then do not mean that the caller has given up.
    pub(crate) is_hedged: bool,
    /// Whether the attempt has started beside another one, which can be the cause of its error.
    pub(crate) is_parallel: bool,
}

impl Routing {
    /// The program has selected the worker itself.
    pub(crate) const DIRECT: Self = Self {
        selection: 0,
        preference: Preference { key: None, has_zone: false },
        is_hedged: false,
        is_parallel: false,
    };

    pub(super) fn of(call: &Call<'_>, is_parallel: bool) -> Self {
        let key = match call.request.request_id {
            Some(id) => call.route_key().or(Some(id.as_u64_pair().0 ^ id.as_u64_pair().1)),
            None => call.affinity(),
        };
        let preference = Preference { key, has_zone: call.shared.selection.prefers_zone() };
        Self {
            selection: call.shared.selection.id(),
            preference,
            is_hedged: call.hedge_policy().is_some(),
            is_parallel,
        }
    }
}

/// A running attempt, which counts as in flight. Dropping it before the response records it as cancelled.
#[derive(Debug)]
pub(super) struct AttemptRecorder {
    permit: InFlightGuard,
    key: HealthKey,
    name: MethodName,
    layout: Option<&'static MethodLayout>,
    ticket: Ticket,
    is_hedged: bool,
    is_parallel: bool,
    is_status: bool,
    /// Whether the response stream has ended at the deadline of its call.
    has_expired: bool,
    /// The start of the attempt, and later the end of its request stream.
    measured_from: Instant,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The request stream has not ended, or the call is a `status`. Its duration does not depend on the worker.
    Sending,
    Waiting,
    /// The method has returned a stream.
    Receiving,
    Ended,
}

impl AttemptRecorder {
    /// Starts an attempt. Call it after the connection is open: connecting does not show how fast the worker responds.
    #[inline]
    pub(super) fn start(permit: InFlightGuard, request: &Request, routing: Routing, now: Instant) -> Self {
        let key = HealthKey { method: request.method, selection: routing.selection };
        let is_status = request.verb() == Some(rpcnet::workspace::Verb::Status);
        let stage = if request.items.is_some() || is_status { Stage::Sending } else { Stage::Waiting };

        // A healthy worker can be silent for seconds: it waits for the lease of the worker that got the first attempt.
        let may_wait_for_lease = request.prior_attempt.is_some_and(|prior| prior.sent_to_other_target);

        let endpoint = permit.endpoint();
        endpoint.load().count_attempt();
        match stage {
            Stage::Sending => endpoint.load().handle_upload_started(now),
            _ => endpoint.load().handle_started(now),
        }
        let ticket = endpoint.update_health(now, (key, &request.name), no_response, |health| {
            let mut ticket = health.started(routing.preference);
            if stage == Stage::Waiting && !may_wait_for_lease {
                health.sent(&mut ticket);
            }
            ticket
        });

        let name = request.name.clone();
        Self {
            permit,
            key,
            name,
            // The response of a `start` does not have the type of its method.
            layout: if request.verb().is_none() { request.layout } else { None },
            ticket,
            is_hedged: routing.is_hedged,
            is_parallel: routing.is_parallel,
            is_status,
            has_expired: false,
            measured_from: now,
            stage,
        }
    }

    pub(super) fn endpoint(&self) -> &Endpoint {
        self.permit.endpoint()
    }

    /// Records that the request stream has ended.
    pub(super) fn handle_sent(&mut self) {
        let now = now();
        self.stage = Stage::Waiting;
        self.measured_from = now;

        self.endpoint().load().handle_started(now);
        self.update_health(now, no_response, |health, ticket| health.sent(ticket));
    }

    /// Records the outcome of the attempt. If the method has returned a stream, the attempt continues.
    #[inline]
    pub(super) fn handle_outcome(&mut self, outcome: Result<Reply, Failure>) -> Result<Response, Failure> {
        match &outcome {
            Ok(reply) if reply.is_replayed || self.is_status => self.handle_replayed(),
            Ok(reply) if reply.response.kind != ResponseKind::Ok => self.handle_error(&reply.response),
            Ok(reply) if reply.response.items.is_some() => self.handle_responded(true),
            Ok(reply) => {
                self.handle_item(&reply.response.payload);
                if self.stage != Stage::Ended {
                    self.handle_responded(false);
                }
            }
            Err(Failure { kind: FailureKind::NotExecuted(error), .. }) => self.handle_error(error),
            Err(failure) => self.handle_failed(&failure.status, Verdict::of_failure(failure)),
        }
        outcome.map(|reply| reply.response)
    }

    /// Ends the attempt without a result for its worker: the method has run at another time, and perhaps on another worker.
    #[cold]
    fn handle_replayed(&mut self) {
        let now = now();
        self.update_health(now, no_response, |health, ticket| health.ended(*ticket, Ending::Unrelated));
        self.update_load(now, now.saturating_duration_since(self.measured_from), AttemptOutcome::Ignored);
        self.stage = Stage::Ended;
    }

    /// Records the error that has ended the response stream.
    pub(super) fn handle_stream_error(&mut self, status: &Status, has_expired: bool) {
        self.has_expired = has_expired;
        self.handle_failed(status, Verdict::of_stream_end(status));
    }

    /// Records the failure of the call or of its response stream.
    fn handle_failed(&mut self, status: &Status, verdict: Verdict) {
        let outcome = if verdict.cost == Cost::AtCapacity {
            // The calls that fill the connection count already. Thousands of such errors would keep calls away long after them.
            Some(AttemptOutcome::Ignored)
        } else if verdict.is_overload && self.stage != Stage::Receiving {
            Some(AttemptOutcome::Overloaded { method: self.key.method, retry_after: status.retry_after() })
        } else {
            verdict.is_penalized.then(|| AttemptOutcome::Failed { retry_after: status.retry_after() })
        };
        self.end(verdict.health, outcome, || (status.code().name(), status_text(status)));
    }

    /// Records a failure if the client cannot decode this value of the method.
    #[inline]
    pub(super) fn handle_item(&mut self, message: &[u8]) {
        if let Some(Err(error)) = self.layout.map(|layout| layout.check_response(message)) {
            let status = Status::new(
                Reason::UndecodableResponse,
                Executed::Yes,
                format!("cannot decode the response of {} bytes: {error}", message.len()),
            );
            let summary = || (status.code().name(), status.error_text());
            self.end(Ending::Failed, None, summary);
        }
    }

    /// Records that the method has returned an error.
    fn handle_error(&mut self, response: &Response) {
        let layout = self.layout;
        let ending = if self.is_parallel { Ending::Unrelated } else { Ending::Failed };
        self.end(ending, None, || ("APP_ERROR", response.error_text(layout)));
    }

    fn handle_responded(&mut self, has_stream: bool) {
        let now = now();
        let elapsed = now.saturating_duration_since(self.measured_from);
        self.update_health(now, no_response, |health, ticket| {
            health.responded(ticket, elapsed);
            if !has_stream {
                health.ended(*ticket, Ending::Succeeded);
            }
        });

        self.update_load(now, elapsed, AttemptOutcome::Responded);
        self.stage = if has_stream { Stage::Receiving } else { Stage::Ended };
    }

    fn end(&mut self, ending: Ending, outcome: Option<AttemptOutcome>, error: impl Fn() -> ErrorSummary) {
        // A stream can continue after an undecodable item.
        if self.stage == Stage::Ended {
            return;
        }

        // The deadline is the usual end of a subscription. The health still compares it, and so finds a worker whose streams alone hang.
        if !self.has_expired && !matches!(ending, Ending::Succeeded | Ending::Cancelled | Ending::Full) {
            self.endpoint().load().count_failed_attempt();
            self.endpoint().sample_call_error(|| error().1);
        }

        let now = now();
        let elapsed = now.saturating_duration_since(self.measured_from);
        let for_health =
            if ending == Ending::Cancelled && self.is_hedged { Ending::Unrelated } else { ending };
        let usual = self.update_health(now, error, |health, ticket| {
            if ending == Ending::Succeeded {
                health.stream_completed(elapsed);
            }
            health.ended(*ticket, for_health)
        });

        // The time since the start is a response time only if the attempt was waiting for the response.
        let is_waiting = self.stage == Stage::Waiting;
        let outcome = match (ending, outcome) {
            (Ending::Succeeded, _) => AttemptOutcome::Ignored,
            (Ending::Cancelled | Ending::TimedOut, _) if !is_waiting => AttemptOutcome::Ignored,
            (Ending::Cancelled, _) => AttemptOutcome::Cancelled,
            (Ending::TimedOut, _) if usual.is_some_and(|usual| elapsed <= usual.slow_response()) => {
                AttemptOutcome::Cancelled
            }
            (Ending::TimedOut, _) => AttemptOutcome::TimedOut,
            (_, Some(outcome)) => outcome,
            (_, None) => as_usual_call(usual, elapsed, ending == Ending::Full),
        };

        self.update_load(now, elapsed, outcome);
        self.stage = Stage::Ended;
    }

    fn update_load(&self, now: Instant, elapsed: Duration, outcome: AttemptOutcome) {
        let load = self.endpoint().load();
        match (self.stage, outcome) {
            (Stage::Waiting, _) => load.handle_ended(now, elapsed, outcome),
            (_, AttemptOutcome::Responded) => load.handle_outcome(now, elapsed, outcome),
            _ => load.handle_outcome(now, Duration::ZERO, outcome),
        }
    }

    fn update_health<T>(
        &mut self,
        now: Instant,
        error: impl FnOnce() -> ErrorSummary,
        record: impl FnOnce(&mut HealthUpdate<'_>, &mut Ticket) -> T,
    ) -> T {
        let record = |health: &mut HealthUpdate<'_>| record(health, &mut self.ticket);
        self.permit.endpoint().update_health(now, (self.key, &self.name), error, record)
    }
}

impl Drop for AttemptRecorder {
    fn drop(&mut self) {
        match self.stage {
            Stage::Sending | Stage::Waiting => self.end(Ending::Cancelled, None, no_response),
            Stage::Receiving => self.end(Ending::Succeeded, None, no_response),
            Stage::Ended => {}
        }
    }
}

/// Returns the outcome with which an error costs its worker as much as a successful call.
fn as_usual_call(usual: Option<UsualTimes>, elapsed: Duration, is_full: bool) -> AttemptOutcome {
    AttemptOutcome::Errored {
        usual_latency: usual.map_or(Duration::ZERO, UsualTimes::slow_response),
        time_saved: usual.map_or(Duration::ZERO, |usual| usual.call().saturating_sub(elapsed)),
        is_full,
    }
}

fn no_response() -> ErrorSummary {
    (EjectedMethod::NO_RESPONSE, "no response in the time in which other workers respond".to_owned())
}

pub(super) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}
