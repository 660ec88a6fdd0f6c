//! Decides whether and when a broken stream is resumed. Contains no I/O.
//!
//! Each resumption is a new call, whose attempts and retry budget are those of its invoker. It replaces a stream that has ended,
//! so it adds no load. The schedule repeats a failed call until the deadline of the stream, unless waiting cannot help.

use std::{
    error::Error,
    io::ErrorKind,
    time::{Duration, Instant},
};

use crate::{
    base::{Code, Executed, Reason, Status},
    client::connect::ConnectError,
    wire::CloseReason,
};

/// The time after which an open stream without items counts as making progress. A subscription can be idle for hours.
pub(crate) const IDLE_PROGRESS_TIME: Duration = Duration::from_secs(10);

/// The number of lost connections without progress that ends a stream. Its next item may be what crashes the workers.
const LOSSES_MAX: u32 = 3;

/// The number of breaks of any kind without progress that ends a stream. In a rolling restart, a stream can move to the worker
/// that drains next.
const BREAKS_MAX: u32 = 20;

/// The time for which a stream waits for a server whose version and certificate fit. After an upgrade, none will return.
const INCOMPATIBLE_WAIT_MAX: Duration = Duration::from_secs(30);

/// The time for which a stream waits while its method returns errors with `not_executed`. It covers the failover of a database. A method
/// can also mark the rejection of a position in this way, and the reader must then get that error.
const NOT_EXECUTED_WAIT_MAX: Duration = Duration::from_secs(60);

const DELAY_MIN: Duration = Duration::from_millis(20);
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The next step after a failure.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    CallAfter(Duration),
    /// The failure is a result, such as an error of the handler or the deadline.
    Fail,
    /// The failure has repeated too often.
    GiveUp(String),
}

/// The failures of a stream since its last progress.
#[derive(Debug, Default)]
pub(super) struct ResumeSchedule {
    breaks: u32,
    losses: u32,
    /// The number of failures since the last break that can end by themselves.
    waits: u32,
    /// Since when all calls have found only incompatible servers.
    incompatible_since: Option<Instant>,
    not_executed_since: Option<Instant>,
    /// The time for which it was open since the last failure, over all renewals of its credentials.
    open_time: Duration,
}

impl ResumeSchedule {
    pub(super) fn handle_progress(&mut self) {
        *self = Self::default();
    }

    /// Records that the stream of one call has ended after `open_time`.
    pub(super) fn handle_closed(&mut self, open_time: Duration) {
        self.open_time += open_time;
        if self.open_time >= IDLE_PROGRESS_TIME {
            self.handle_progress();
        }
    }

    /// Handles the error that has ended a stream. `random` is in `0.0..1.0`.
    pub(super) fn handle_stream_error(&mut self, status: &Status, random: f64) -> Step {
        (self.incompatible_since, self.not_executed_since) = (None, None);

        match (status.reason(), status.code()) {
            _ if is_closed_by_program(status) => Step::Fail,
            (Reason::ConnectionLost, _) => self.handle_break(true, random),
            // A handler can pass on the rejection of a token, and the next call can have a fresh one.
            (Reason::Draining, _) | (_, Code::Unauthenticated) => self.handle_break(false, random),
            // The credentials have expired.
            (Reason::Unauthenticated, Code::Unavailable) => Step::CallAfter(Duration::ZERO),
            (_, Code::Unavailable) => self.wait(status, random),
            _ => Step::Fail,
        }
    }

    /// Handles the error of a call that resumes the stream.
    pub(super) fn handle_call_error(&mut self, now: Instant, status: &Status, random: f64) -> Step {
        let incompatible_since = self.incompatible_since.take().unwrap_or(now);
        let is_incompatible = status.code() == Code::Unimplemented || is_connection_rejected(status);

        match (status.reason(), status.code()) {
            _ if is_closed_by_program(status) => Step::Fail,
            (Reason::MessageTooLarge, _) => Step::Fail,
            // After an attempt that may have run, the last failure of a cluster client can be that of a stopped worker.
            (Reason::ConnectionLost | Reason::ConnectFailed, _) if status.executed() != Executed::No => {
                self.handle_break(true, random)
            }
            (_, Code::Unavailable | Code::ResourceExhausted) if !is_incompatible => self.wait(status, random),

            // In a rolling upgrade, the workers that can continue the stream may be restarting.
            _ if is_incompatible && now < incompatible_since + INCOMPATIBLE_WAIT_MAX => {
                self.incompatible_since = Some(incompatible_since);
                self.wait(status, random)
            }
            _ if is_incompatible => {
                Step::GiveUp(format!("no server could continue it for {INCOMPATIBLE_WAIT_MAX:?}"))
            }
            _ => Step::Fail,
        }
    }

    /// Handles an error that the method has marked as not executed.
    pub(super) fn handle_not_executed(&mut self, now: Instant, status: &Status, random: f64) -> Step {
        self.incompatible_since = None;

        if now < *self.not_executed_since.get_or_insert(now) + NOT_EXECUTED_WAIT_MAX {
            self.wait(status, random)
        } else {
            Step::GiveUp(format!("no server has executed it for {NOT_EXECUTED_WAIT_MAX:?}"))
        }
    }

    fn handle_break(&mut self, is_loss: bool, random: f64) -> Step {
        self.waits = 0;
        self.open_time = Duration::ZERO;
        self.losses += u32::from(is_loss);
        self.breaks += 1;

        match self.breaks {
            breaks if breaks >= BREAKS_MAX || self.losses >= LOSSES_MAX => {
                Step::GiveUp(format!("it broke {breaks} times without a new item"))
            }
            1 => Step::CallAfter(Duration::ZERO),
            breaks => Step::CallAfter(delay(breaks - 2, random)),
        }
    }

    fn wait(&mut self, status: &Status, random: f64) -> Step {
        let backoff = delay(self.waits, random);
        self.open_time = Duration::ZERO;
        self.waits = self.waits.saturating_add(1);
        Step::CallAfter(backoff.saturating_add(status.retry_after().unwrap_or_default()))
    }
}

/// Returns the pause before an open stream checks whether it should move. It spreads the streams of a server, and grows with the moves
/// that have failed.
pub(super) fn move_check_delay(failed_moves: u32, random: f64) -> Duration {
    DELAY_MAX.saturating_mul(failed_moves.saturating_add(1)).min(IDLE_PROGRESS_TIME).mul_f64(0.5 + random)
}

fn is_closed_by_program(status: &Status) -> bool {
    status.cause().and_then(|cause| cause.downcast_ref()) == Some(&CloseReason::ShutDown)
}

/// Returns whether a server was reached, but one end has rejected the certificate or the protocol of the other.
fn is_connection_rejected(status: &Status) -> bool {
    let first = status.cause().map(|cause| cause as &dyn Error);
    let mut causes = std::iter::successors(first, |cause| (*cause).source());

    match causes.find_map(|cause| cause.downcast_ref()) {
        Some(ConnectError::Dial { cause, .. }) => {
            matches!(cause.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidData)
        }
        // The address has passed to another cluster, so the server is gone, as with a closed port.
        Some(error) if error.is_other_cluster() => false,
        // In TLS 1.3, the rejection of a client's certificate arrives after the dial.
        Some(ConnectError::Handshake { reason, .. }) => {
            !matches!(reason, CloseReason::PeerClosed | CloseReason::HandshakeTimeout | CloseReason::Starting)
        }
        _ => false,
    }
}

fn delay(doublings: u32, random: f64) -> Duration {
    DELAY_MIN.saturating_mul(1 << doublings.min(16)).min(DELAY_MAX).mul_f64(1.0 - random / 2.0)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_stream_outlasts_an_absent_server_but_not_a_rejected_certificate() {
        let gives_up = [ErrorKind::ConnectionRefused, ErrorKind::PermissionDenied].map(|kind| {
            let address = "127.0.0.1:7000".into();
            let status = Status::from(ConnectError::Dial { address, cause: Arc::new(kind.into()) });
            let mut schedule = ResumeSchedule::default();

            let now = Instant::now();
            [now, now + INCOMPATIBLE_WAIT_MAX]
                .map(|now| matches!(schedule.handle_call_error(now, &status, 0.0), Step::GiveUp(_)))
        });
        assert_eq!(gives_up, [[false, false], [false, true]]);
    }

    #[tokio::test]
    async fn a_proxy_that_resets_the_connection_has_not_rejected_it() {
        let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let close_without_reading = async {
            let (stream, _) = proxy.accept().await.unwrap();
            stream.peek(&mut [0]).await.unwrap();
        };

        let connect = crate::Channel::connect(proxy.local_addr().unwrap());
        let (result, ()) = tokio::join!(connect, close_without_reading);

        let status = Status::from(result.unwrap_err());
        assert!(!is_connection_rejected(&status), "{status}");
    }
}
