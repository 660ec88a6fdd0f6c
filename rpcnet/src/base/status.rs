//! The status of a call that failed outside its method: a code, a reason, and whether the method ran.

use std::{error::Error as StdError, fmt, sync::Arc, time::Duration};

/// The kind of a failure. These are the codes of gRPC, with the same numbers and meanings.
///
/// A code does not tell whether the method ran. [`Executed`] does.
///
/// Source: <https://grpc.github.io/grpc/core/md_doc_statuscodes.html>.
///
/// ```
/// use rpcnet::{Code, Executed, Reason, Status};
///
/// let status = Status::new(Reason::Overloaded, Executed::No, "all workers are busy");
/// assert_eq!(status.code(), Code::ResourceExhausted);
/// assert_eq!(Code::ResourceExhausted as u8, 8, "the number in gRPC");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Code {
    /// The call or its stream was cancelled.
    Cancelled = 1,
    /// The failure is not classified, or its code is unknown to this version.
    Unknown = 2,
    /// The call is invalid, independent of the state of the server. For example, its arguments cannot be decoded.
    InvalidArgument = 3,
    /// The deadline passed before the call completed.
    DeadlineExceeded = 4,
    /// The requested object does not exist.
    NotFound = 5,
    /// The object that the call creates exists already.
    AlreadyExists = 6,
    /// The client is authenticated, but may not make this call.
    PermissionDenied = 7,
    /// A limit was reached, such as the message size, the number of running calls, or a quota.
    ResourceExhausted = 8,
    /// The system is not in the state that the call requires.
    FailedPrecondition = 9,
    /// The call was aborted because of a conflict with another one.
    Aborted = 10,
    /// A value is outside the valid range.
    OutOfRange = 11,
    /// The server does not have the method.
    Unimplemented = 12,
    /// An internal error, such as a panic of the handler or data that cannot be decoded.
    Internal = 13,
    /// The server is not available now. A later attempt may succeed.
    Unavailable = 14,
    /// Data was lost permanently.
    DataLoss = 15,
    /// The client is not authenticated.
    Unauthenticated = 16,
}

impl Code {
    const ALL: [Code; 16] = [
        Code::Cancelled,
        Code::Unknown,
        Code::InvalidArgument,
        Code::DeadlineExceeded,
        Code::NotFound,
        Code::AlreadyExists,
        Code::PermissionDenied,
        Code::ResourceExhausted,
        Code::FailedPrecondition,
        Code::Aborted,
        Code::OutOfRange,
        Code::Unimplemented,
        Code::Internal,
        Code::Unavailable,
        Code::DataLoss,
        Code::Unauthenticated,
    ];

    /// Returns the name of the code in gRPC and OpenTelemetry, such as `DEADLINE_EXCEEDED`.
    pub const fn name(self) -> &'static str {
        match self {
            Code::Cancelled => "CANCELLED",
            Code::Unknown => "UNKNOWN",
            Code::InvalidArgument => "INVALID_ARGUMENT",
            Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
            Code::NotFound => "NOT_FOUND",
            Code::AlreadyExists => "ALREADY_EXISTS",
            Code::PermissionDenied => "PERMISSION_DENIED",
            Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
            Code::FailedPrecondition => "FAILED_PRECONDITION",
            Code::Aborted => "ABORTED",
            Code::OutOfRange => "OUT_OF_RANGE",
            Code::Unimplemented => "UNIMPLEMENTED",
            Code::Internal => "INTERNAL",
            Code::Unavailable => "UNAVAILABLE",
            Code::DataLoss => "DATA_LOSS",
            Code::Unauthenticated => "UNAUTHENTICATED",
        }
    }

    /// Returns the code for its number on the wire. A number that a later version added becomes [`Code::Unknown`].
    pub(crate) fn from_wire(number: u8) -> Self {
        Self::ALL.into_iter().find(|code| code.to_wire() == number).unwrap_or(Code::Unknown)
    }

    pub(crate) const fn to_wire(self) -> u8 {
        self as u8
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name().to_ascii_lowercase().replace('_', " "))
    }
}

/// Whether the method of a failed call ran.
///
/// A call with `No` can always be retried. This value is therefore used only if it is certain: the client did not send the
/// call, or the server rejected it before its handler started.
///
/// ```
/// use rpcnet::{Executed, Reason, Status};
///
/// fn can_retry_any_method(status: &Status) -> bool {
///     status.executed() == Executed::No
/// }
///
/// assert!(can_retry_any_method(&Status::new(Reason::ConnectFailed, Executed::No, "connection refused")));
/// assert!(!can_retry_any_method(&Status::new(Reason::ConnectionLost, Executed::Unknown, "connection reset")));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Executed {
    /// The method did not run and will not run. A retry cannot repeat its effects.
    ///
    /// A keyed call gets `Unknown` instead if its client knows of an earlier attempt with the request id that may have run.
    No,
    /// The method may have run, may be running, or may still run.
    Unknown,
    /// The method ran, completely or in part.
    Yes,
}

impl Executed {
    pub(crate) const fn to_wire(self) -> u8 {
        match self {
            Executed::No => 0,
            Executed::Unknown => 1,
            Executed::Yes => 2,
        }
    }

    /// Returns the value for its number on the wire. An unknown number becomes [`Executed::Unknown`].
    pub(crate) const fn from_wire(number: u8) -> Self {
        match number {
            0 => Executed::No,
            2 => Executed::Yes,
            _ => Executed::Unknown,
        }
    }
}

/// The error of a call that failed outside its method.
///
/// It contains a [`Code`], a [`Reason`], whether the method [ran](Executed) and a message. Its [`Display`](fmt::Display) output
/// is the code and the message. The message includes the underlying error, which is therefore not the
/// [`source`](StdError::source); [`cause`](Status::cause) returns it.
///
/// Clients read it from a [`CallError`](crate::CallError). Code that rejects calls, such as a layer, creates it:
///
/// ```
/// use rpcnet::{Code, Executed, Reason, Status};
///
/// let status = Status::new(Reason::Overloaded, Executed::No, "5 exports are already running");
/// assert_eq!(status.code(), Code::ResourceExhausted);
/// assert_eq!(status.executed(), Executed::No);
/// assert_eq!(status.to_string(), "resource exhausted: 5 exports are already running");
/// ```
#[derive(Debug, Clone)]
pub struct Status {
    // Boxed to keep `Result<T, CallError<E>>` small.
    inner: Box<Inner>,
}

#[derive(Debug, Clone)]
struct Inner {
    code: Code,
    reason: Reason,
    executed: Executed,
    /// Whether this call has not run, and only an earlier one with its request id may have.
    is_rejected_retry: bool,
    message: String,
    retry_after: Option<Duration>,
    cause: Option<Arc<dyn StdError + Send + Sync>>,
}

/// The precise cause of a failure. Several reasons share a [`Code`].
///
/// The variants describe whether the method ran. For a given error, [`Status::executed`] returns this.
///
/// ```
/// use rpcnet::{Reason, Status};
///
/// fn advice(status: &Status) -> &'static str {
///     match status.reason() {
///         Reason::ConnectFailed => "check the address, and whether the server is running",
///         Reason::MessageTooLarge => "send the data as a stream",
///         Reason::Overloaded => "retry later",
///         // Later versions can add reasons.
///         _ => "see the message",
///     }
/// }
/// # let status = Status::new(Reason::Overloaded, rpcnet::Executed::No, "full");
/// # assert_eq!(advice(&status), "retry later");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Reason {
    /// There is no reason beyond the code, for example because a tower layer failed with an error of its own. Read the message.
    Unspecified,
    /// The client could not connect: the connection was refused, the server is unreachable, or it does not speak this protocol.
    ///
    /// The method did not run. Check the address and the TLS settings of both ends, or retry later.
    ConnectFailed,
    /// The connection closed during the call.
    ///
    /// The method may have run, unless the call was not sent yet ([`Executed::No`]). Retry only an idempotent method, or a keyed
    /// one with the same request id.
    ConnectionLost,
    /// The server is shutting down and accepts no new calls.
    ///
    /// The method did not run, unless this ends its stream. Retry on another server, or when this one has restarted.
    Draining,
    /// The server does not have the method.
    ///
    /// Nothing ran. Check that the server serves this trait, in a version with this method.
    UnknownMethod,
    /// The server could not decode the header or the arguments of the call, or a keyed call has no unique request id: none, or the
    /// nil or max UUID.
    ///
    /// The method did not run. Send arguments of the method's types, and create an id for each request.
    UndecodableArguments,
    /// The client could not decode the response.
    ///
    /// The method ran. This is unknown ([`Executed::Unknown`]) if even the header of the response could not be decoded. Compare
    /// the versions of both ends with [`schema::check`](crate::schema::check).
    UndecodableResponse,
    /// A value cannot be encoded: its `Serialize` fails, it is nested too deeply, or its type reads other names than it writes.
    ///
    /// The method did not run if the value is an argument. It ran if the value is its response or an item of a stream. Change
    /// the value or its type.
    Unencodable,
    /// A message is larger than the receiving end accepts (limit: [`Limits::message_bytes_max`](crate::Limits)).
    ///
    /// The method did not run if the arguments are too large. It ran if its response or an item of a stream is. Use a stream of
    /// smaller items, or raise the limit.
    MessageTooLarge,
    /// The connection has reached a limit, and had no capacity for the call until its deadline. The message names the limit.
    ///
    /// The method did not run. Make fewer calls at once, open more connections, or raise the limit of the server.
    TooManyCalls,
    /// The server has reached a limit. The message names it.
    ///
    /// Usually the method did not run: retry after [`Status::retry_after`], or on another server. With [`Executed::Yes`] it ran,
    /// and the server discarded its response or a stream, because its memory for unread data was full.
    Overloaded,
    /// The handler or a layer panicked.
    ///
    /// The method may have partially run, and its changes remain. The log of the server contains the panic message.
    Panicked,
    /// The deadline passed before the call completed.
    ///
    /// The method may have run, unless the deadline passed before it started ([`Executed::No`]). Set a longer timeout, or find out
    /// what delays the method.
    DeadlineExceeded,
    /// The request id was used before with other arguments, or the method is not keyed on the server.
    ///
    /// This call did not run, but the first call with its id may have run. Retry with the arguments of the first call, or check the
    /// data that the method changes before you send a new request id.
    RequestIdReused,
    /// An earlier call with this request id has completed, but its response is no longer recorded.
    ///
    /// The method ran once and does not run again. Read the result from the data that it changed.
    AlreadyCompleted,
    /// A stream ended before its sender completed it.
    ///
    /// The method ran, at least in part. The received items are incomplete: discard them, or continue after the last one.
    StreamAborted,
    /// An item of a stream could not be decoded.
    ///
    /// The method ran. Compare the versions of both ends with [`schema::check`](crate::schema::check).
    UndecodableItem,
    /// The server has another version of the method: it cannot read this call, or lacks an argument or a field that is not `None`.
    ///
    /// The method did not run. Compare the versions of both ends with [`schema::check`](crate::schema::check).
    IncompatibleMethod,
    /// The method requires an authenticated client, and the call has no valid identity or credentials.
    ///
    /// The method did not run. Connect with a client certificate, or send the credentials that the server expects.
    Unauthenticated,
    /// The client is authenticated, but may not call the method.
    ///
    /// The method did not run. Allow the client on the server, with [`ServerBuilder::allow`](crate::ServerBuilder::allow) or in
    /// the layer that rejected the call.
    PermissionDenied,
    /// A run with this request id was aborted, has panicked, or has failed after a nested write without a response. It is unknown
    /// what it changed.
    ///
    /// The method may have run in part. With [`Code::Unavailable`], it has `on_unknown = "rerun"`: retry with the same request id.
    /// Otherwise it does not run again: check the data that it changes before you send a new request id.
    OutcomeUnknown,
    /// The call is a retry, and its first attempt is older than the records of the server.
    ///
    /// An earlier attempt may have run; this one did not. Check the data that the method changes before you send a new request
    /// id.
    DedupWindowExceeded,
    /// The server cannot read or write its records of keyed calls.
    ///
    /// The method may have run in an earlier attempt, or before a failed commit. Retry later with the same request id,
    /// and check the server's store.
    StoreUnavailable,
    /// The caller has used up its quota, such as a rate limit. Only layers of the program return it.
    ///
    /// The method did not run. Unlike after `Overloaded`, clients neither retry the call nor avoid the server. Make fewer calls, or
    /// wait for [`Status::retry_after`].
    QuotaExceeded,
    /// The request of a durable method has no result yet, as after the failure of a [step](crate::Context::run_step).
    ///
    /// Its steps may have run. Retry with the same request id, never with a new one. With [`Code::FailedPrecondition`], a retry
    /// alone does not help: read the message.
    StepIncomplete,
    /// An operator has [cancelled](crate::requests::RequestsClient::cancel) the request of a durable method.
    ///
    /// Its steps may have run, and nothing was undone. Each retry with its request id gets this error.
    RequestCancelled,
    /// A reason that this crate does not define, with its number on the wire. It comes from another crate, such as
    /// `rpcnet_cluster::reason::QUORUM_LOST`, or from a later version.
    Other(u8),
}

impl Reason {
    /// The numbers on the wire. They are part of the protocol: new ones can be added, but existing ones must not change.
    const WIRE: [(Reason, u8); 26] = [
        (Reason::Unspecified, 0),
        (Reason::ConnectFailed, 1),
        (Reason::ConnectionLost, 2),
        (Reason::Draining, 3),
        (Reason::UnknownMethod, 4),
        (Reason::UndecodableArguments, 5),
        (Reason::UndecodableResponse, 6),
        (Reason::Unencodable, 7),
        (Reason::MessageTooLarge, 8),
        (Reason::TooManyCalls, 9),
        (Reason::Overloaded, 10),
        (Reason::Panicked, 11),
        (Reason::DeadlineExceeded, 12),
        (Reason::RequestIdReused, 13),
        (Reason::AlreadyCompleted, 14),
        (Reason::StreamAborted, 17),
        (Reason::UndecodableItem, 18),
        (Reason::IncompatibleMethod, 19),
        (Reason::Unauthenticated, 21),
        (Reason::PermissionDenied, 22),
        (Reason::OutcomeUnknown, 24),
        (Reason::DedupWindowExceeded, 25),
        (Reason::StoreUnavailable, 26),
        (Reason::QuotaExceeded, 28),
        (Reason::StepIncomplete, 29),
        (Reason::RequestCancelled, 30),
    ];

    pub(crate) fn to_wire(self) -> u8 {
        match self {
            Reason::Other(number) => number,
            _ => Self::WIRE.iter().find(|(reason, _)| *reason == self).map_or(0, |(_, number)| *number),
        }
    }

    pub(crate) fn from_wire(number: u8) -> Self {
        Self::WIRE.iter().find(|(_, n)| *n == number).map_or(Reason::Other(number), |(reason, _)| *reason)
    }

    /// Returns the code that [`Status::new`] uses for the reason.
    const fn code(self) -> Code {
        match self {
            Reason::Unspecified | Reason::OutcomeUnknown | Reason::Other(_) => Code::Unknown,
            Reason::ConnectFailed | Reason::ConnectionLost | Reason::Draining | Reason::StoreUnavailable => {
                Code::Unavailable
            }
            Reason::StepIncomplete => Code::Unavailable,
            Reason::DedupWindowExceeded | Reason::RequestCancelled => Code::FailedPrecondition,
            Reason::UnknownMethod | Reason::IncompatibleMethod => Code::Unimplemented,
            Reason::StreamAborted => Code::Cancelled,
            Reason::UndecodableArguments | Reason::Unencodable | Reason::RequestIdReused => {
                Code::InvalidArgument
            }
            Reason::UndecodableResponse | Reason::UndecodableItem | Reason::Panicked => Code::Internal,
            Reason::MessageTooLarge | Reason::TooManyCalls | Reason::Overloaded | Reason::QuotaExceeded => {
                Code::ResourceExhausted
            }
            Reason::DeadlineExceeded => Code::DeadlineExceeded,
            Reason::AlreadyCompleted => Code::AlreadyExists,
            Reason::Unauthenticated => Code::Unauthenticated,
            Reason::PermissionDenied => Code::PermissionDenied,
        }
    }
}

impl Status {
    /// Creates a status with the code that belongs to `reason`.
    pub fn new(reason: Reason, executed: Executed, message: impl Into<String>) -> Self {
        Self::with_code(reason.code(), reason, executed, message)
    }

    /// Creates a status with another code than the one that belongs to `reason`, for example for [`Reason::Other`].
    pub fn with_code(code: Code, reason: Reason, executed: Executed, message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            inner: Box::new(Inner {
                code,
                reason,
                executed,
                is_rejected_retry: false,
                message,
                retry_after: None,
                cause: None,
            }),
        }
    }

    /// Adds the underlying error.
    #[must_use]
    pub fn caused_by(self, cause: impl StdError + Send + Sync + 'static) -> Self {
        self.caused_by_shared(Arc::new(cause))
    }

    pub(crate) fn caused_by_shared(mut self, cause: Arc<dyn StdError + Send + Sync>) -> Self {
        self.inner.cause = Some(cause);
        self
    }

    /// Sets the delay after which the client should retry.
    #[must_use]
    pub fn with_retry_after(mut self, delay: Duration) -> Self {
        self.inner.retry_after = Some(delay);
        self
    }

    /// Puts `context` and a colon in front of the message, for example the name of the method.
    #[must_use]
    pub fn with_context(mut self, context: impl fmt::Display) -> Self {
        self.inner.message = format!("{context}: {}", self.inner.message);
        self
    }

    /// Replaces the message.
    #[must_use]
    pub fn with_message(mut self, message: impl Into<String>) -> Self {
        self.inner.message = message.into();
        self
    }

    /// Replaces the information whether the method ran.
    #[must_use]
    pub fn with_executed(mut self, executed: Executed) -> Self {
        self.inner.executed = executed;
        self.inner.is_rejected_retry = false;
        self
    }

    /// Returns the status for a keyed call whose request id may have run before. With `Executed::No`, its caller could conclude
    /// that a new id is safe. Not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn after_possible_run(mut self) -> Self {
        if self.inner.executed != Executed::No {
            return self;
        }

        self.inner.executed = Executed::Unknown;
        self.inner.is_rejected_retry = true;
        self.with_earlier_attempt()
    }

    /// Adds the sentence by which a server reports a possible earlier run to its client.
    pub(crate) fn with_earlier_attempt(self) -> Self {
        let sentence = super::Sentence::EarlierAttempt;
        if sentence.is_in(&self) {
            return self;
        }

        let message = format!("{}; {sentence}, so do not send a new id", self.inner.message);
        self.with_message(message)
    }

    /// Returns whether the method ran in this call, whatever earlier calls with its request id did. Not part of the API.
    #[doc(hidden)]
    pub fn executed_in_call(&self) -> Executed {
        if self.inner.is_rejected_retry { Executed::No } else { self.inner.executed }
    }

    /// Returns the kind of the failure.
    pub fn code(&self) -> Code {
        self.inner.code
    }

    /// Returns the precise cause of the failure.
    pub fn reason(&self) -> Reason {
        self.inner.reason
    }

    /// Returns whether the method ran.
    pub fn executed(&self) -> Executed {
        self.inner.executed
    }

    /// Returns the message: what failed and what to do. It is meant for people, and can change between versions.
    pub fn message(&self) -> &str {
        &self.inner.message
    }

    /// Returns the underlying error, such as a [`ConnectError`](crate::ConnectError). Use `downcast_ref` to get its type.
    pub fn cause(&self) -> Option<&(dyn StdError + Send + Sync + 'static)> {
        self.inner.cause.as_deref()
    }

    /// Returns the delay after which the client should retry, if the server suggests one.
    pub fn retry_after(&self) -> Option<Duration> {
        self.inner.retry_after
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.inner.code, self.inner.message)
    }
}

impl StdError for Status {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_and_reasons_are_restored_from_their_numbers() {
        for code in Code::ALL {
            assert_eq!(Code::from_wire(code.to_wire()), code);
        }
        for (reason, number) in Reason::WIRE {
            assert_eq!((reason.to_wire(), Reason::from_wire(number)), (number, reason));
        }
        for executed in [Executed::No, Executed::Unknown, Executed::Yes] {
            assert_eq!(Executed::from_wire(executed.to_wire()), executed);
        }
    }

    /// Returns the first `N` cells of each row of a Markdown table.
    fn parse_table<const N: usize>(table: &str) -> Vec<[String; N]> {
        let row = |line: &str| {
            let mut cells = line.split('|').skip(1).map(|cell| cell.trim().replace('`', ""));
            std::array::from_fn(|_| cells.next().expect("the row has enough cells"))
        };
        table.lines().skip(2).map(row).collect()
    }

    #[test]
    fn tables_in_the_book_match_the_code() {
        let codes = Code::ALL.map(|code| [code.to_wire().to_string(), format!("{code:?}")]);
        assert_eq!(parse_table(include_str!("../wire/tests/golden/codes.md")), codes);
        let reasons = Reason::WIRE.map(|(reason, number)| {
            [number.to_string(), format!("{reason:?}"), format!("{:?}", reason.code())]
        });
        // The table also contains the reasons of `rpcnet-cluster`, which are `Reason::Other` here.
        let mut documented = parse_table::<3>(include_str!("../wire/tests/golden/reasons.md"));
        documented.retain(|[number, ..]| {
            !matches!(Reason::from_wire(number.parse().expect("a number")), Reason::Other(_))
        });
        assert_eq!(documented, reasons);
        let executed = [Executed::No, Executed::Unknown, Executed::Yes];
        let executed = executed.map(|executed| [executed.to_wire().to_string(), format!("{executed:?}")]);
        assert_eq!(parse_table(include_str!("../wire/tests/golden/executed.md")), executed);
    }

    #[test]
    fn numbers_of_later_versions_are_accepted() {
        assert_eq!(Code::from_wire(99), Code::Unknown);
        assert_eq!((Reason::from_wire(99), Reason::Other(99).to_wire()), (Reason::Other(99), 99));
        assert_eq!(Executed::from_wire(99), Executed::Unknown);
    }
}
