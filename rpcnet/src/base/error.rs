//! The errors of a call: those that the method returns, and all others.

use std::{error::Error as StdError, fmt};

use serde::{Deserialize, Serialize};

use super::{Code, Executed, Reason, Status, causes::Causes};

/// A result whose error is [`AppError`], for methods that need no error type of their own.
pub type Result<T, E = AppError> = std::result::Result<T, E>;

/// The error of a failed call.
///
/// The three variants correspond to the decision whether to retry: check whether the method ran before you
/// make the call again. With [`App`](Self::App) it ran, with [`Status`](Self::Status) this is known, and with
/// [`OutcomeUnknown`](Self::OutcomeUnknown) it is not.
///
/// ```
/// # use rpcnet::{CallError, Executed};
/// fn can_charge_again(error: &CallError) -> bool {
///     match error {
///         CallError::App(_) => false, // the method ran
///         CallError::Status(status) => status.executed() == Executed::No,
///         CallError::OutcomeUnknown(_) => false, // check first whether the customer was charged
///     }
/// }
/// ```
#[derive(Debug, Clone)]
pub enum CallError<E = AppError> {
    /// The method ran and returned `Err(E)`.
    App(E),
    /// The call failed outside the method, and it is known whether the method ran: see [`Status::executed`].
    Status(Status),
    /// It is not known whether the method ran: it may have run, may be running, or may still run. For example, the
    /// connection broke after the call was sent.
    ///
    /// RpcNet sends such a call again only if its method allows this, see [`Idempotency`](crate::Idempotency).
    OutcomeUnknown(Status),
}

impl<E> CallError<E> {
    /// Returns whether the method ran.
    pub fn executed(&self) -> Executed {
        match self {
            CallError::App(_) => Executed::Yes,
            CallError::Status(status) | CallError::OutcomeUnknown(status) => status.executed(),
        }
    }

    /// Returns the status of a failure outside the method, or `None` if the method returned the error.
    pub fn status(&self) -> Option<&Status> {
        match self {
            CallError::App(_) => None,
            CallError::Status(status) | CallError::OutcomeUnknown(status) => Some(status),
        }
    }

    /// Returns the code of a failure outside the method.
    pub fn code(&self) -> Option<Code> {
        self.status().map(Status::code)
    }

    /// Returns the precise cause of a failure outside the method.
    pub fn reason(&self) -> Option<Reason> {
        self.status().map(Status::reason)
    }
}

impl<E> From<Status> for CallError<E> {
    fn from(status: Status) -> Self {
        match status.executed() {
            Executed::Unknown => CallError::OutcomeUnknown(status),
            Executed::No | Executed::Yes => CallError::Status(status),
        }
    }
}

impl<E: fmt::Display> fmt::Display for CallError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CallError::App(error) => error.fmt(f),
            CallError::Status(status) => status.fmt(f),
            CallError::OutcomeUnknown(status) => {
                write!(f, "outcome unknown, the call may have run: {status}")
            }
        }
    }
}

impl<E: Cause> StdError for CallError<E> {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match self {
            CallError::App(error) => error.cause(),
            CallError::Status(_) | CallError::OutcomeUnknown(_) => None,
        }
    }
}

/// A method's error type for which [`CallError`] implements [`std::error::Error`]: either a [`std::error::Error`]
/// itself, or [`AppError`], which cannot implement that trait.
pub trait Cause: fmt::Debug + fmt::Display {
    /// Returns the underlying cause of the error.
    fn cause(&self) -> Option<&(dyn StdError + 'static)>;
}

impl<E: StdError + 'static> Cause for E {
    fn cause(&self) -> Option<&(dyn StdError + 'static)> {
        self.source()
    }
}

impl Cause for AppError {
    fn cause(&self) -> Option<&(dyn StdError + 'static)> {
        self.causes.first()
    }
}

/// An untyped application error: a message and the messages of its causes.
///
/// RPC clients get all of it. The clients of a deployed HTTP port get only a trace id, so return a typed error to give them a message.
///
/// `?` and `into` create it from:
///
/// - any [`std::error::Error`] that is `Send`, `Sync` and `'static`
/// - `anyhow::Error` and `Box<dyn Error + Send + Sync>`, with their causes
/// - `&str` and `String`
///
/// Like `anyhow::Error`, it does not implement [`std::error::Error`] itself, because this would prevent the conversion
/// with `?`. For the same reason, `?` converts it to `Box<dyn Error>`, but not to `Box<dyn Error + Send + Sync>` or `anyhow::Error`.
/// For those, write `.map_err(|error| format!("{error:?}"))?` or `.map_err(|error| anyhow!("{error:?}"))?`.
///
/// ```
/// fn parse_port(text: String) -> rpcnet::Result<u16> {
///     let port = text.parse()?;
///     if port == 0 {
///         return Err("the port cannot be 0".into());
///     }
///     Ok(port)
/// }
/// # assert_eq!(parse_port("80".into()).unwrap(), 80);
/// # assert_eq!(parse_port("0".into()).unwrap_err().message(), "the port cannot be 0");
/// ```
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppError {
    message: String,
    causes: Causes,
}

impl AppError {
    /// Creates an error from a message.
    pub fn msg(message: impl fmt::Display) -> Self {
        Self { message: message.to_string(), causes: Causes::default() }
    }

    /// Returns the message, without the causes.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Returns the messages of the causes, starting with the direct one.
    pub fn causes(&self) -> &[String] {
        self.causes.texts()
    }
}

impl<E: Into<Box<dyn StdError + Send + Sync>>> From<E> for AppError {
    fn from(error: E) -> Self {
        let error = error.into();
        Self { message: error.to_string(), causes: Causes::of(&*error) }
    }
}

impl From<AppError> for Box<dyn StdError> {
    fn from(error: AppError) -> Self {
        Box::new(BoxedAppError(error))
    }
}

/// An [`AppError`] that implements [`std::error::Error`].
struct BoxedAppError(AppError);

impl StdError for BoxedAppError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.0.causes.first()
    }
}

impl fmt::Display for BoxedAppError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for BoxedAppError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// With `{:#}`, it also prints the causes.
impl fmt::Display for AppError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() { fmt::Debug::fmt(self, f) } else { f.write_str(&self.message) }
    }
}

impl fmt::Debug for AppError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.causes().iter().try_for_each(|cause| write!(f, ": {cause}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conversion_keeps_the_message_and_the_causes() {
        #[derive(Debug, thiserror::Error)]
        #[error("cannot read the port")]
        struct Outer(#[from] std::num::ParseIntError);
        let error: AppError = Outer("x".parse::<u16>().unwrap_err()).into();
        assert_eq!(error.to_string(), "cannot read the port");
        assert_eq!(error.causes(), ["invalid digit found in string"]);
        assert_eq!(format!("{error:?}"), "cannot read the port: invalid digit found in string");
    }

    #[test]
    fn every_common_error_type_can_be_propagated() {
        fn fail_with_text(text: &str) -> Result<()> {
            Err(text)?
        }
        fn fail_with_box(error: Box<dyn StdError + Send + Sync>) -> Result<()> {
            Err(error)?
        }
        fn fail_with_anyhow(error: anyhow::Error) -> Result<()> {
            Err(error)?
        }
        let parse_error = || "x".parse::<u16>().unwrap_err();
        assert_eq!(fail_with_text("no such account").unwrap_err().message(), "no such account");
        assert_eq!(AppError::from("no such account".to_owned()).message(), "no such account");
        assert_eq!(
            fail_with_box(parse_error().into()).unwrap_err().message(),
            "invalid digit found in string"
        );
        let error = anyhow::Error::from(parse_error()).context("cannot read the port");
        let error = fail_with_anyhow(error).unwrap_err();
        assert_eq!(format!("{error:?}"), "cannot read the port: invalid digit found in string");
    }

    #[test]
    fn call_error_can_be_propagated() {
        fn boxed(error: CallError) -> Result<(), Box<dyn StdError + Send + Sync>> {
            Err(error)?
        }
        fn app(error: CallError) -> Result<()> {
            Err(error)?
        }
        let error = || CallError::App(AppError::msg("no such account"));
        assert_eq!(boxed(error()).unwrap_err().to_string(), "no such account");
        assert_eq!(app(error()).unwrap_err().message(), "no such account");
    }

    #[test]
    fn unknown_execution_becomes_outcome_unknown() {
        let error =
            |executed| CallError::<AppError>::from(Status::new(Reason::ConnectionLost, executed, "gone"));
        assert!(matches!(error(Executed::Unknown), CallError::OutcomeUnknown(_)));
        assert!(matches!(error(Executed::No), CallError::Status(_)));
        assert!(matches!(error(Executed::Yes), CallError::Status(_)));
    }
}
