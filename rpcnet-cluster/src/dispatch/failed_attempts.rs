//! The attempts of a failed call, and the error message that lists them.

use std::{error::Error, fmt, net::SocketAddr, sync::Arc, time::Duration};

use rpcnet::{Code, Executed, Reason, Status, workspace::text::Printable};

use super::{
    call_report::CallReport,
    retry::GiveUpReason,
    verdict::{Cost, Verdict},
};
use crate::base::NodeId;

/// The attempts of a failed call, in order.
///
/// The [`Status`] of a failed call contains them, and its message lists them.
///
/// ```no_run
/// # async fn example(client: rpcnet_cluster::ResilientClient) {
/// use rpcnet_cluster::FailedAttempts;
///
/// if let Err(error) = client.call("compute", vec![1, 2, 3]).await {
///     let attempts = error.status().and_then(FailedAttempts::from_status);
///     for attempt in attempts.into_iter().flat_map(FailedAttempts::iter) {
///         println!("{} ({}): {}", attempt.label, attempt.addr, attempt.status);
///     }
/// }
/// # }
/// ```
#[derive(Debug, Clone, Default)]
pub struct FailedAttempts {
    pub(super) attempts: Vec<FailedAttempt>,
    pub(super) omitted: usize,
}

/// One failed attempt.
///
/// ```
/// use rpcnet_cluster::FailedAttempt;
///
/// fn log(attempts: &[FailedAttempt]) {
///     for attempt in attempts {
///         println!("{} after {:?}: {}", attempt.addr, attempt.elapsed, attempt.status);
///     }
/// }
/// # let _ = log;
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct FailedAttempt {
    /// The node id of the worker.
    pub worker: NodeId,
    /// The label of the worker; may be empty.
    pub label: Arc<str>,
    /// The address of the worker.
    pub addr: SocketAddr,
    /// The duration of the attempt.
    pub elapsed: Duration,
    /// Why the attempt failed.
    pub status: Status,
}

impl FailedAttempts {
    /// The maximum number of attempts that are stored. It bounds the error of a call that finds a thousand workers
    /// unreachable.
    pub const ATTEMPTS_MAX: usize = CallReport::ATTEMPTS_MAX;

    /// Returns the failed attempts of a call, or `None` if no attempt was made or the call did not go through a
    /// [`ResilientClient`](crate::ResilientClient).
    pub fn from_status(status: &Status) -> Option<&Self> {
        status.cause()?.downcast_ref()
    }

    /// Returns the attempts in order, at most [`ATTEMPTS_MAX`](Self::ATTEMPTS_MAX). If there were more, some before the last
    /// one are missing.
    pub fn iter(&self) -> std::slice::Iter<'_, FailedAttempt> {
        self.attempts.iter()
    }

    /// Returns the number of failed attempts, including those that are not stored.
    pub fn count(&self) -> usize {
        self.attempts.len() + self.omitted
    }

    /// Returns the failure of a worker that was reached, and may accept the call later.
    pub(super) fn passing_refusal(self) -> Option<Status> {
        self.attempts.into_iter().map(|attempt| attempt.status).find(|status| {
            matches!(status.code(), Code::Unavailable | Code::ResourceExhausted)
                && !matches!(status.reason(), Reason::ConnectFailed | Reason::MessageTooLarge)
        })
    }

    /// Returns the status of the call: `last`, with a message that lists all attempts, and then why there is no further one.
    pub(crate) fn into_status(self, last: Status, reason: GiveUpReason) -> Status {
        let message = format!("{self}{}", self.message_suffix(reason));
        last.with_message(message).caused_by(self)
    }

    /// Returns the status of a call whose deadline has passed.
    pub(crate) fn into_deadline_status(self, call: &str, executed: Executed) -> Status {
        let message = if self.attempts.is_empty() {
            format!("{call}: the deadline passed before the call was sent")
        } else {
            format!("{call}: the deadline passed; failed attempts: {self}")
        };
        Status::new(Reason::DeadlineExceeded, executed, message).caused_by(self)
    }

    fn message_suffix(&self, reason: GiveUpReason) -> String {
        let attempts = self.count();
        let is_at_capacity = |attempt: &FailedAttempt| Verdict::of(&attempt.status).cost == Cost::AtCapacity;
        match reason {
            GiveUpReason::NotRetryable if attempts == 1 => String::new(),
            GiveUpReason::NotRetryable => format!("; after {attempts} attempts"),
            GiveUpReason::MayHaveRun => {
                "; not retried: it may have run, and its method is not marked `#[rpc(idempotent)]`".into()
            }
            GiveUpReason::StillRunning => {
                "; not retried: it may still be running, and could overwrite a later write".into()
            }
            GiveUpReason::StreamConsumed => {
                "; not retried: more of the request stream was already sent than the client keeps (512 KiB)"
                    .into()
            }
            GiveUpReason::MissingMethod => "; no worker has the method".into(),
            GiveUpReason::AttemptsExhausted => format!("; gave up after {attempts} attempts"),
            GiveUpReason::BudgetExhausted => {
                "; not retried: this client already retries too many calls (retry_budget_exhausted)".into()
            }
            GiveUpReason::DeadlineExceeded => "; not retried: the deadline is too close".into(),
            GiveUpReason::NoWorkers if self.attempts.iter().any(is_at_capacity) => {
                format!("; no worker accepted the call in {attempts} attempts")
            }
            GiveUpReason::NoWorkers => format!("; no worker could be reached in {attempts} attempts"),
        }
    }
}

impl FailedAttempt {
    fn display_name(&self) -> String {
        if self.label.is_empty() { format!("{:?}", self.worker) } else { Printable(&self.label).to_string() }
    }
}

impl fmt::Display for FailedAttempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.display_name(), self.status.message())
    }
}

impl fmt::Display for FailedAttempts {
    /// Lists the attempts, separated by semicolons. Consecutive attempts with the same text are listed once, with their
    /// number. An error that differs from the previous one only in the address is not repeated.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut previous = String::new();
        for (index, equal) in self.attempts.chunk_by(|a, b| a.to_string() == b.to_string()).enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            let FailedAttempt { addr, status, .. } = &equal[0];
            let error = status.message().replace(&addr.to_string(), "");

            // The query of a handover puts its own words before the error.
            if !previous.is_empty() && (error.ends_with(&previous) || previous.ends_with(&error)) {
                write!(f, "; {} at {addr}: the same error", equal[0].display_name())?;
            } else {
                write!(f, "{separator}{}", equal[0])?;
            }
            previous = error;

            if equal.len() > 1 {
                write!(f, " (×{})", equal.len())?;
            }
        }
        match self.omitted {
            0 => Ok(()),
            omitted => write!(f, "; {omitted} attempts before the last one omitted"),
        }
    }
}

impl Error for FailedAttempts {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(self.attempts.last()?.status.cause()?)
    }
}

#[cfg(test)]
mod tests {
    use rpcnet::workspace::Sentence;

    use super::{GiveUpReason::*, *};

    #[test]
    fn the_log_recognizes_each_clause_about_attempts() {
        let reasons = [
            NotRetryable,
            MayHaveRun,
            StillRunning,
            AttemptsExhausted,
            BudgetExhausted,
            DeadlineExceeded,
            StreamConsumed,
            NoWorkers,
        ];
        for cause in [Reason::ConnectFailed, Reason::TooManyCalls] {
            let status = Status::new(cause, Executed::No, "it failed");
            let attempts = ["a", "b", "b"].map(|label| FailedAttempt {
                worker: NodeId::from_bytes([1; 16]),
                label: label.into(),
                addr: SocketAddr::from(([10, 0, 0, 1], 7001)),
                elapsed: Duration::ZERO,
                status: status.clone(),
            });
            let attempts = FailedAttempts { attempts: attempts.into(), omitted: 12 };

            for reason in reasons {
                let error = attempts.clone().into_status(status.clone(), reason);
                let rest = String::from_iter(error.message().split("; ").map(Sentence::without_retries));
                assert_eq!(rest, "a: it failed (×2)", "{reason:?}");
            }
        }
    }
}
