//! Judges a failed attempt: whether the call is retried, what the retry costs, and what the failure shows about its worker.
//!
//! A failure counts as "may have run" unless it is certain that the call was not sent or was rejected before it ran. An error that
//! the method returns is a response and has no verdict, unless the method has marked it as not executed.

use rpcnet::{
    Code, Executed, Reason, Status,
    workspace::{Failure, FailureKind, Sentence},
};

use crate::{
    endpoint::Fault,
    health::Ending,
    reason::{NO_WORKERS, QUORUM_LOST},
};

/// All consequences of a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) retry: Retry,
    pub(crate) cost: Cost,
    /// The effect on the health of the method on this worker.
    pub(crate) health: Ending,
    /// Whether load balancing avoids the worker for all methods. A panic, the store, the quorum or the quota of a caller affects
    /// only some calls, so `health` alone decides about those.
    pub(crate) is_penalized: bool,
    /// Whether the failure counts for the pressure and the load balancing of its method.
    pub(crate) is_overload: bool,
    /// Whether that overload is a lack of room for records. The worker still replays, so the client must not throttle its calls, and
    /// `retry_after` is the exact time until a record expires.
    pub(crate) lacks_records: bool,
    /// The effect on the endpoint of the worker.
    pub(crate) fault: Option<Fault>,
}

/// Which calls can be retried, and on which workers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retry {
    Never,
    Always,
    /// Like `Always`, and a keyed call leaves the process that may have run it.
    Elsewhere,
    /// The worker may have run the request id for a client of another version.
    UnlessKeyed,
    /// An idempotent call on any worker, and a keyed call on the same process, which returns the stored result.
    IfSafe,
    /// The server of a keyed call has stored that its outcome is unknown.
    IfIdempotent,
}

/// The limits that a failed attempt and its retry count against.
///
/// The distinction between `Unsent` and `Budget` is that of transparent and configured retries in gRPC's proposal A6,
/// <https://github.com/grpc/proposal/blob/master/A6-client-retries.md>.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cost {
    /// Nothing. The next worker is tried without a delay.
    Unsent,
    /// Like `Unsent`, but the worker is reachable, so the call can wait for it until its deadline.
    AtCapacity,
    /// Nothing. The worker lacks a field of the call, and each other worker is tried once, without a delay.
    UnknownField,
    /// One of `attempts_max`. Only another worker, with another version or configuration, can have another result.
    Refusal,
    /// One of `attempts_max`, and one retry of the budget.
    Budget,
}

impl Verdict {
    /// The call has not reached a handler, and has caused no load.
    const UNSENT: Self = Self {
        retry: Retry::Always,
        cost: Cost::Unsent,
        health: Ending::Unrelated,
        is_penalized: false,
        is_overload: false,
        lacks_records: false,
        fault: None,
    };
    /// The worker does not accept this call.
    const REFUSED: Self = Self { cost: Cost::Refusal, health: Ending::Failed, ..Self::UNSENT };
    /// The worker cannot run the call now.
    const REJECTED: Self = Self { cost: Cost::Budget, ..Self::REFUSED };
    /// The call would fail again.
    const FINAL: Self = Self { retry: Retry::Never, ..Self::REJECTED };
    /// The call may have run.
    const UNKNOWN: Self = Self { retry: Retry::IfSafe, fault: Some(Fault::Error), ..Self::FINAL };
    /// The handler has ended without a result.
    const CRASHED: Self = Self { retry: Retry::IfIdempotent, ..Self::UNKNOWN };

    /// Judges an attempt that has no result.
    pub(crate) fn of_failure(failure: &Failure) -> Self {
        match failure.kind {
            FailureKind::Error => Self::of(&failure.status),
            FailureKind::NotExecuted(_) => Self::REFUSED,
            FailureKind::Note(_) | FailureKind::RunsAtPort => Self::UNSENT,
            FailureKind::Full => Self { health: Ending::Full, ..Self::UNSENT },
        }
    }

    /// Judges an error.
    pub(crate) fn of(status: &Status) -> Self {
        let may_have_run = status.executed() != Executed::No;
        let has_delay = status.retry_after().is_some();
        let unanswered = Self::unanswered(status);

        match (status.reason(), may_have_run) {
            (Reason::ConnectFailed, _) => unanswered,
            (Reason::ConnectionLost, _) => Self {
                health: Ending::ConnectionLost,
                is_penalized: may_have_run,
                fault: Some(Fault::ConnectionLost),
                ..unanswered
            },
            // The worker has waited for the lease of another one.
            (Reason::DeadlineExceeded, _) if has_delay => Self { health: Ending::Unrelated, ..Self::FINAL },
            (Reason::DeadlineExceeded, _) => Self { health: Ending::TimedOut, ..unanswered },

            // A draining process rejects only calls for which it has no result.
            (Reason::Draining, false) => {
                Self { retry: Retry::Elsewhere, fault: Some(Fault::Draining), ..Self::UNSENT }
            }
            (Reason::Draining, true) => {
                Self { health: Ending::Unrelated, fault: Some(Fault::Draining), ..Self::UNKNOWN }
            }
            (Reason::TooManyCalls, false) => Self { cost: Cost::AtCapacity, ..Self::UNSENT },
            // It costs nothing, because each worker rejects a method only once.
            (Reason::UnknownMethod, false) => Self { fault: Some(Fault::MissingMethod), ..Self::UNSENT },

            // The worker serves all other calls. It has looked for the record of a keyed call, and cannot have run that itself.
            (Reason::IncompatibleMethod | Reason::UndecodableArguments, false)
                if Sentence::UnknownField.is_in(status) =>
            {
                Self { retry: Retry::Elsewhere, cost: Cost::UnknownField, ..Self::UNSENT }
            }
            (Reason::IncompatibleMethod | Reason::UndecodableArguments, false) => {
                Self { retry: Retry::UnlessKeyed, ..Self::REFUSED }
            }
            (Reason::MessageTooLarge, false) => Self::REFUSED,

            (Reason::Overloaded, false) => Self {
                health: Ending::Overloaded,
                is_overload: true,
                lacks_records: Sentence::RecordsFull.is_in(status),
                ..Self::REJECTED
            },
            // During a network partition, the client may also reach workers of the majority, which accept writes.
            (QUORUM_LOST, false) => Self::REJECTED,
            // The worker shares its records, so each other worker can tell whether an earlier attempt has run.
            (Reason::StoreUnavailable, _) if has_delay => {
                Self { retry: Retry::Elsewhere, fault: Some(Fault::Error), ..Self::REJECTED }
            }
            (Reason::TooManyCalls | Reason::Overloaded | QUORUM_LOST, true) => Self::UNKNOWN,
            (Reason::Panicked, _) => Self::CRASHED,
            // A retry on each other worker would multiply the quota.
            (Reason::QuotaExceeded, _) => Self { health: Ending::Unrelated, ..Self::FINAL },

            // These describe the record of a request id. A new worker rejects many retries, because it has no records.
            (
                Reason::RequestIdReused
                | Reason::AlreadyCompleted
                | Reason::OutcomeUnknown
                | Reason::DedupWindowExceeded
                | Reason::RequestCancelled,
                _,
            ) => Self { health: Ending::Unrelated, ..Self::FINAL },
            (
                Reason::UnknownMethod
                | Reason::UndecodableArguments
                | Reason::UndecodableResponse
                | Reason::Unencodable
                | Reason::MessageTooLarge,
                _,
            ) => Self::FINAL,
            // The worker is itself a client of other workers and has already retried. Retries on every layer would multiply:
            // three attempts in each of five layers are 243 calls.
            (NO_WORKERS | Reason::StepIncomplete, _) => Self::FINAL,

            _ => Self::of_code(status),
        }
    }

    /// Judges the status that has ended a response stream. A handler can end its stream with any status, such as "not found".
    pub(crate) fn of_stream_end(status: &Status) -> Self {
        Self { is_penalized: status.reason() == Reason::ConnectionLost, ..Self::of(status) }
    }

    /// Judges a status whose reason has no rule, such as one of a layer or of a later release.
    fn of_code(status: &Status) -> Self {
        match (status.code(), status.executed()) {
            (Code::ResourceExhausted, Executed::No) => Self { health: Ending::Overloaded, ..Self::REJECTED },
            (Code::Unavailable | Code::Aborted | Code::Unknown, Executed::No) => Self::REJECTED,
            (Code::PermissionDenied | Code::Unauthenticated, Executed::No) => Self::REFUSED,
            (Code::DeadlineExceeded, _) => Self::unanswered(status),
            (Code::Internal | Code::DataLoss, _) | (Code::Unknown, Executed::Yes) => Self::CRASHED,
            (Code::ResourceExhausted | Code::Unavailable | Code::Aborted | Code::Unknown, _) => Self::UNKNOWN,
            _ => Self::FINAL,
        }
    }

    fn unanswered(status: &Status) -> Self {
        if status.executed() == Executed::No { Self::UNSENT } else { Self::UNKNOWN }
    }

    /// Returns whether the attempt has reached a worker. Only then does it count against `attempts_max`.
    pub(crate) fn was_sent(self) -> bool {
        matches!(self.cost, Cost::Refusal | Cost::Budget)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The verdict for each reason. A row applies if the call has not run (`n`), may have run (`u`) or has run (`y`). `+delay` adds
    /// a `retry_after`. The marks are a penalty before the response (`P`) and at the end of a stream (`S`), and an overload (`O`).
    const TABLE: &str = "
        Unspecified             n    Always        Budget      Failed          ---  -
        Unspecified             u    IfSafe        Budget      Failed          ---  Error
        Unspecified             y    IfIdempotent  Budget      Failed          ---  Error
        ConnectFailed           n    Always        Unsent      Unrelated       ---  -
        ConnectFailed           uy   IfSafe        Budget      Failed          ---  Error
        ConnectionLost          n    Always        Unsent      ConnectionLost  -S-  ConnectionLost
        ConnectionLost          uy   IfSafe        Budget      ConnectionLost  PS-  ConnectionLost
        Draining                n    Elsewhere     Unsent      Unrelated       ---  Draining
        Draining                uy   IfSafe        Budget      Unrelated       ---  Draining
        UnknownMethod           n    Always        Unsent      Unrelated       ---  MissingMethod
        UnknownMethod           uy   Never         Budget      Failed          ---  -
        UndecodableArguments    n    UnlessKeyed   Refusal     Failed          ---  -
        UndecodableArguments    uy   Never         Budget      Failed          ---  -
        UndecodableResponse     nuy  Never         Budget      Failed          ---  -
        Unencodable             nuy  Never         Budget      Failed          ---  -
        MessageTooLarge         n    Always        Refusal     Failed          ---  -
        MessageTooLarge         uy   Never         Budget      Failed          ---  -
        TooManyCalls            n    Always        AtCapacity  Unrelated       ---  -
        TooManyCalls            uy   IfSafe        Budget      Failed          ---  Error
        Overloaded              n    Always        Budget      Overloaded      --O  -
        Overloaded              uy   IfSafe        Budget      Failed          ---  Error
        Panicked                nuy  IfIdempotent  Budget      Failed          ---  Error
        DeadlineExceeded        n    Always        Unsent      TimedOut        ---  -
        DeadlineExceeded        uy   IfSafe        Budget      TimedOut        ---  Error
        DeadlineExceeded+delay  nuy  Never         Budget      Unrelated       ---  -
        RequestIdReused         nuy  Never         Budget      Unrelated       ---  -
        AlreadyCompleted        nuy  Never         Budget      Unrelated       ---  -
        StreamAborted           nuy  Never         Budget      Failed          ---  -
        UndecodableItem         nuy  IfIdempotent  Budget      Failed          ---  Error
        IncompatibleMethod      n    UnlessKeyed   Refusal     Failed          ---  -
        IncompatibleMethod      uy   Never         Budget      Failed          ---  -
        UnknownField            n    Elsewhere     UnknownField  Unrelated     ---  -
        UnknownField            uy   Never         Budget      Failed          ---  -
        Unauthenticated         n    Always        Refusal     Failed          ---  -
        Unauthenticated         uy   Never         Budget      Failed          ---  -
        PermissionDenied        n    Always        Refusal     Failed          ---  -
        PermissionDenied        uy   Never         Budget      Failed          ---  -
        OutcomeUnknown          nuy  Never         Budget      Unrelated       ---  -
        DedupWindowExceeded     nuy  Never         Budget      Unrelated       ---  -
        StoreUnavailable        n    Always        Budget      Failed          ---  -
        StoreUnavailable        uy   IfSafe        Budget      Failed          ---  Error
        StoreUnavailable+delay  nuy  Elsewhere     Budget      Failed          ---  Error
        QuotaExceeded           nuy  Never         Budget      Unrelated       ---  -
        StepIncomplete          nuy  Never         Budget      Failed          ---  -
        RequestCancelled        nuy  Never         Budget      Unrelated       ---  -
        NoWorkers               nuy  Never         Budget      Failed          ---  -
        QuorumLost              n    Always        Budget      Failed          ---  -
        QuorumLost              uy   IfSafe        Budget      Failed          ---  Error
        Quota                   n    Always        Budget      Overloaded      ---  -
        Quota                   uy   IfSafe        Budget      Failed          ---  Error
    ";

    fn describe(status: &Status) -> String {
        let Verdict { retry, cost, health, is_penalized, is_overload, fault, .. } = Verdict::of(status);
        let at_stream_end = Verdict::of_stream_end(status);
        assert_eq!(at_stream_end.health, health);

        let mark = |is_set, mark| if is_set { mark } else { '-' };
        let marks = [mark(is_penalized, 'P'), mark(at_stream_end.is_penalized, 'S'), mark(is_overload, 'O')];
        let fault = fault.map_or("-".to_owned(), |fault| format!("{fault:?}"));
        format!("{retry:?} {cost:?} {health:?} {} {fault}", String::from_iter(marks))
    }

    fn statuses(executed: Executed) -> Vec<(String, Status)> {
        use Reason::*;
        let reasons = [
            Unspecified,
            ConnectFailed,
            ConnectionLost,
            Draining,
            UnknownMethod,
            UndecodableArguments,
            UndecodableResponse,
            Unencodable,
            MessageTooLarge,
            TooManyCalls,
            Overloaded,
            Panicked,
            DeadlineExceeded,
            RequestIdReused,
            AlreadyCompleted,
            StreamAborted,
            UndecodableItem,
            IncompatibleMethod,
            Unauthenticated,
            PermissionDenied,
            OutcomeUnknown,
            DedupWindowExceeded,
            StoreUnavailable,
            QuotaExceeded,
            StepIncomplete,
            RequestCancelled,
        ];
        let status = |reason| Status::new(reason, executed, "");
        let with_delay = |reason| status(reason).with_retry_after(Duration::from_millis(100));

        let mut statuses = Vec::from(reasons.map(|reason| (format!("{reason:?}"), status(reason))));
        statuses.extend(
            [DeadlineExceeded, StoreUnavailable]
                .map(|reason| (format!("{reason:?}+delay"), with_delay(reason))),
        );
        let unknown_field = status(IncompatibleMethod).with_message(Sentence::UnknownField.to_string());
        statuses.push(("UnknownField".to_owned(), unknown_field));
        statuses.push(("NoWorkers".to_owned(), status(NO_WORKERS)));
        statuses.push(("QuorumLost".to_owned(), status(QUORUM_LOST)));
        statuses.push((
            "Quota".to_owned(),
            Status::with_code(Code::ResourceExhausted, Unspecified, executed, ""),
        ));
        statuses
    }

    #[test]
    fn each_reason_has_its_verdict_for_each_execution_and_stage() {
        let rows: Vec<Vec<_>> = TABLE.trim().lines().map(|line| line.split_whitespace().collect()).collect();

        for (letter, executed) in [('n', Executed::No), ('u', Executed::Unknown), ('y', Executed::Yes)] {
            for (name, status) in statuses(executed) {
                let row = rows.iter().find(|row| row[0] == name && row[1].contains(letter));
                assert_eq!(
                    row.map(|row| row[2..].join(" ")),
                    Some(describe(&status)),
                    "{name}, {executed:?}"
                );
            }
        }
    }
}
