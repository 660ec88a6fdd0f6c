//! Classifies failed attempts: whether a call can be retried after one, and on which worker.
//!
//! The decision depends on whether the worker ran the call. A failure counts as "may have run" unless it is certain that the
//! call was not sent or was rejected before it ran.

use rpcnet::{Code, Executed, Idempotency, Reason, Response, Status};

/// The classes of failures, by how they can be retried.
///
/// | class | examples | retried | uses the retry budget |
/// |---|---|---|---|
/// | [`NotSent`](Self::NotSent) | connection refused, connect timeout | always, on another worker, without delay | no |
/// | [`AtCapacity`](Self::AtCapacity) | too many calls on the connection | like `NotSent`, but until the deadline | no |
/// | [`Draining`](Self::Draining) | the server shuts down | like `NotSent` | no |
/// | [`MissingMethod`](Self::MissingMethod) | the worker has an older version | like `NotSent`, while a worker may have the method | no |
/// | [`Incompatible`](Self::Incompatible) | the worker cannot decode the arguments | like `Refused`, unless the call is keyed | no |
/// | [`Refused`](Self::Refused) | access denied, request too large, an error marked as not executed | on workers that were not tried, unless all workers refuse such calls | no |
/// | [`Rejected`](Self::Rejected) | overloaded, quorum lost | always, on another worker; the same worker only after its `retry_after` | yes |
/// | [`StoreUnavailable`](Self::StoreUnavailable) | the worker cannot use the store that it shares with other workers | like `Rejected`, also if the call may have run there | yes |
/// | [`Unknown`](Self::Unknown) | connection lost, attempt timed out | if it is safe: see [`retry_target`] | yes |
/// | [`ServerError`](Self::ServerError) | the handler panicked | if it is safe: see [`retry_target`] | yes |
/// | [`ClientError`](Self::ClientError) | response too large, request id reused | never | no |
///
/// An error that the method itself returns is a response, not a failure, unless the method has marked it as not executed.
///
/// The distinction between `NotSent` and other failures is that of transparent and configured retries in gRPC's proposal A6,
/// <https://github.com/grpc/proposal/blob/master/A6-client-retries.md>.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureClass {
    NotSent,
    AtCapacity,
    Draining,
    MissingMethod,
    Incompatible,
    Refused,
    Rejected,
    StoreUnavailable,
    Unknown,
    ServerError,
    ClientError,
}

impl FailureClass {
    /// Classifies the status of a failed attempt.
    pub(crate) fn from_status(status: &Status) -> Self {
        match status.reason() {
            _ if Response::from_not_executed(status).is_some() => FailureClass::Refused,
            _ if has_waited_for_lease(status) => FailureClass::ClientError,
            // The worker shares its records, so each other worker can tell whether an earlier attempt has run.
            Reason::StoreUnavailable if status.retry_after().is_some() => FailureClass::StoreUnavailable,
            Reason::ConnectFailed | Reason::ConnectionLost | Reason::DeadlineExceeded => {
                Self::unknown_if_executed(status, FailureClass::NotSent)
            }
            Reason::TooManyCalls => Self::unknown_if_executed(status, FailureClass::AtCapacity),
            Reason::Draining => Self::unknown_if_executed(status, FailureClass::Draining),
            // During a network partition, the client may also reach workers of the majority, which accept writes.
            Reason::Overloaded | crate::reason::QUORUM_LOST => {
                Self::unknown_if_executed(status, FailureClass::Rejected)
            }
            Reason::Panicked => FailureClass::ServerError,
            Reason::UnknownMethod if status.executed() == Executed::No => FailureClass::MissingMethod,
            Reason::IncompatibleMethod | Reason::UndecodableArguments
                if status.executed() == Executed::No =>
            {
                FailureClass::Incompatible
            }
            Reason::MessageTooLarge if status.executed() == Executed::No => FailureClass::Refused,
            Reason::UnknownMethod
            | Reason::UndecodableArguments
            | Reason::UndecodableResponse
            | Reason::Unencodable
            | Reason::MessageTooLarge
            | Reason::RequestIdReused
            | Reason::AlreadyCompleted
            | Reason::OutcomeUnknown
            | Reason::DedupWindowExceeded => FailureClass::ClientError,
            // The worker is itself a client of other workers and has already retried. Retries on every layer would multiply:
            // three attempts in each of five layers are 243 calls.
            crate::reason::NO_WORKERS => FailureClass::ClientError,
            _ => Self::from_status_code(status),
        }
    }

    fn from_status_code(status: &Status) -> Self {
        match status.code() {
            Code::Unavailable | Code::ResourceExhausted | Code::Aborted => {
                Self::unknown_if_executed(status, FailureClass::Rejected)
            }
            Code::Internal | Code::DataLoss => FailureClass::ServerError,
            Code::Unknown => match status.executed() {
                Executed::No => FailureClass::Rejected,
                Executed::Unknown => FailureClass::Unknown,
                Executed::Yes => FailureClass::ServerError,
            },
            Code::DeadlineExceeded => Self::unknown_if_executed(status, FailureClass::NotSent),
            Code::PermissionDenied | Code::Unauthenticated if status.executed() == Executed::No => {
                FailureClass::Refused
            }
            _ => FailureClass::ClientError,
        }
    }

    fn unknown_if_executed(status: &Status, otherwise: FailureClass) -> Self {
        if status.executed() == Executed::No { otherwise } else { FailureClass::Unknown }
    }

    /// Returns whether the worker did not accept this call, although another version or configuration may accept it.
    pub(crate) fn is_refusal(self) -> bool {
        matches!(self, FailureClass::Incompatible | FailureClass::Refused)
    }

    /// Returns whether the attempt reached a worker. Only then does it count as an attempt.
    /// A missing method does not count, because each worker rejects it only once.
    pub(crate) fn was_sent(self) -> bool {
        !matches!(
            self,
            FailureClass::NotSent
                | FailureClass::AtCapacity
                | FailureClass::Draining
                | FailureClass::MissingMethod
        )
    }
}

/// Returns whether a keyed call has timed out while its worker waited for the lease of another one.
pub(crate) fn has_waited_for_lease(status: &Status) -> bool {
    status.reason() == Reason::DeadlineExceeded && status.retry_after().is_some()
}

/// The workers on which a call can be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryTarget {
    Never,
    /// The process that may have run the call. Only this process, or one that shares its idempotency store, recognizes the
    /// retry.
    SameInstance,
    AnyWorker,
}

/// Returns where a call can be retried after a failure of this class.
///
/// A keyed call that may have run goes back to the same process, which returns the stored result. If another process has
/// taken over the address, it rejects calls that are older than itself. A keyed call whose handler panicked is not retried:
/// the server has stored that its outcome is unknown.
pub(crate) fn retry_target(class: FailureClass, idempotency: Idempotency) -> RetryTarget {
    match class {
        // The worker may have run this request id for a client of another version.
        FailureClass::Incompatible if idempotency == Idempotency::Keyed => RetryTarget::Never,
        FailureClass::NotSent
        | FailureClass::AtCapacity
        | FailureClass::Draining
        | FailureClass::MissingMethod
        | FailureClass::Incompatible
        | FailureClass::Refused
        | FailureClass::Rejected
        | FailureClass::StoreUnavailable => RetryTarget::AnyWorker,
        FailureClass::Unknown | FailureClass::ServerError if idempotency.is_idempotent() => {
            RetryTarget::AnyWorker
        }
        FailureClass::Unknown if idempotency == Idempotency::Keyed => RetryTarget::SameInstance,
        FailureClass::Unknown | FailureClass::ServerError | FailureClass::ClientError => RetryTarget::Never,
    }
}

/// Combines the results of all attempts: returns whether the call ran in any of them.
pub(crate) fn combine_executed(before: Executed, attempt: Executed) -> Executed {
    match (before, attempt) {
        (Executed::Yes, _) | (_, Executed::Yes) => Executed::Yes,
        (Executed::Unknown, _) | (_, Executed::Unknown) => Executed::Unknown,
        (Executed::No, Executed::No) => Executed::No,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO: Executed = Executed::No;
    const MAYBE: Executed = Executed::Unknown;
    const YES: Executed = Executed::Yes;

    #[test]
    fn the_class_depends_on_the_reason_and_on_whether_the_call_may_have_run() {
        let table = [
            (Reason::ConnectFailed, NO, FailureClass::NotSent),
            (Reason::ConnectionLost, NO, FailureClass::NotSent),
            (Reason::ConnectionLost, MAYBE, FailureClass::Unknown),
            (Reason::TooManyCalls, NO, FailureClass::AtCapacity),
            (Reason::DeadlineExceeded, NO, FailureClass::NotSent),
            (Reason::DeadlineExceeded, MAYBE, FailureClass::Unknown),
            (Reason::Draining, NO, FailureClass::Draining),
            (Reason::Draining, MAYBE, FailureClass::Unknown),
            (Reason::Overloaded, NO, FailureClass::Rejected),
            (Reason::Overloaded, YES, FailureClass::Unknown),
            (crate::reason::QUORUM_LOST, NO, FailureClass::Rejected),
            (Reason::Panicked, YES, FailureClass::ServerError),
            (Reason::UnknownMethod, NO, FailureClass::MissingMethod),
            (Reason::UnknownMethod, YES, FailureClass::ClientError),
            (Reason::IncompatibleMethod, NO, FailureClass::Incompatible),
            (Reason::UndecodableArguments, NO, FailureClass::Incompatible),
            (Reason::UndecodableResponse, YES, FailureClass::ClientError),
            (Reason::Unencodable, YES, FailureClass::ClientError),
            (Reason::MessageTooLarge, NO, FailureClass::Refused),
            (Reason::MessageTooLarge, YES, FailureClass::ClientError),
            (Reason::PermissionDenied, NO, FailureClass::Refused),
            (Reason::PermissionDenied, YES, FailureClass::ClientError),
            (Reason::Unauthenticated, NO, FailureClass::Refused),
            (Reason::RequestIdReused, NO, FailureClass::ClientError),
            (Reason::AlreadyCompleted, YES, FailureClass::ClientError),
            (crate::reason::NO_WORKERS, NO, FailureClass::ClientError),
            (Reason::Unspecified, NO, FailureClass::Rejected),
            (Reason::Unspecified, MAYBE, FailureClass::Unknown),
            (Reason::Unspecified, YES, FailureClass::ServerError),
        ];
        for (reason, executed, expected) in table {
            let status = Status::new(reason, executed, "");
            assert_eq!(FailureClass::from_status(&status), expected, "{reason:?}, executed: {executed:?}");
        }
    }

    #[test]
    fn a_call_that_may_have_run_is_retried_only_if_that_is_safe() {
        use Idempotency::{AtMostOnce, Idempotent, Keyed};
        use RetryTarget::{AnyWorker, Never, SameInstance};
        let table = [
            (FailureClass::NotSent, [AnyWorker, AnyWorker, AnyWorker]),
            (FailureClass::AtCapacity, [AnyWorker, AnyWorker, AnyWorker]),
            (FailureClass::Draining, [AnyWorker, AnyWorker, AnyWorker]),
            (FailureClass::Rejected, [AnyWorker, AnyWorker, AnyWorker]),
            (FailureClass::MissingMethod, [AnyWorker, AnyWorker, AnyWorker]),
            (FailureClass::Incompatible, [AnyWorker, AnyWorker, Never]),
            (FailureClass::Refused, [AnyWorker, AnyWorker, AnyWorker]),
            (FailureClass::Unknown, [Never, AnyWorker, SameInstance]),
            (FailureClass::ServerError, [Never, AnyWorker, Never]),
            (FailureClass::ClientError, [Never, Never, Never]),
        ];
        for (class, expected) in table {
            let targets = [AtMostOnce, Idempotent, Keyed].map(|idempotency| retry_target(class, idempotency));
            assert_eq!(targets, expected, "{class:?}");
        }
    }

    #[test]
    fn a_call_ran_if_any_of_its_attempts_ran() {
        for (earlier, attempt, combined) in
            [(NO, NO, NO), (NO, MAYBE, MAYBE), (MAYBE, NO, MAYBE), (MAYBE, YES, YES), (YES, NO, YES)]
        {
            assert_eq!(combine_executed(earlier, attempt), combined);
        }
    }
}
