//! Finds the way in which the error type of a method prints itself, without a bound on that type.

use std::{error::Error, fmt, ops::Deref};

use super::Method;
use crate::{
    base::causes::sources,
    codec::{Layout, WireValue},
    descriptor::{PrintError, PrintedError},
};

/// Each level of nesting requires one trait. If the type lacks it, the compiler selects the function of the same name behind `Deref`.
///
/// `Display` comes before `Debug`, because a derived `Debug` prints the fields that a written `Display` leaves out.
pub struct ErrorProbe<M>(M);

type ByName<A, T, E> = ErrorProbe<Method<A, T, E>>;
type ByDebug<A, T, E> = ErrorProbe<ByName<A, T, E>>;
type ByDisplay<A, T, E> = ErrorProbe<ByDebug<A, T, E>>;
type ByError<A, T, E> = ErrorProbe<ByDisplay<A, T, E>>;

impl<A, T, E: Error + WireValue> ByError<A, T, E> {
    /// Prints errors with their causes.
    #[inline]
    pub fn with_error_printer(&self) -> Method<A, T, E> {
        self.set_printer(print_with_causes::<E>)
    }
}

impl<A, T, E: fmt::Display + WireValue> ByDisplay<A, T, E> {
    /// Prints errors with `Display`.
    #[inline]
    pub fn with_error_printer(&self) -> Method<A, T, E> {
        self.set_printer(print_with_display::<E>)
    }
}

impl<A, T, E: fmt::Debug + WireValue> ByDebug<A, T, E> {
    /// Prints errors with `Debug`.
    #[inline]
    pub fn with_error_printer(&self) -> Method<A, T, E> {
        self.set_printer(print_with_debug::<E>)
    }
}

impl<A, T, E: WireValue> ByName<A, T, E> {
    /// Prints the name of the variant, or else that of the type.
    #[inline]
    pub fn with_error_printer(&self) -> Method<A, T, E> {
        self.set_printer(print_name::<E>)
    }
}

impl<A, T, E> Method<A, T, E> {
    /// Starts the search of an [`ErrorProbe`].
    #[inline]
    pub fn probe_error(self) -> ByError<A, T, E> {
        ErrorProbe(ErrorProbe(ErrorProbe(ErrorProbe(self))))
    }

    /// The case for a type that cannot be sent, which must not cause a second compiler error.
    pub fn with_error_printer(&self) -> Self {
        *self
    }

    #[inline]
    fn set_printer(&self, print: PrintError) -> Self {
        let _ = self.layout.print_error.set(print);
        *self
    }
}

impl<M> Deref for ErrorProbe<M> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.0
    }
}

// These functions depend only on the error type, so the methods that share one also share their code.

fn print_with_causes<E: Error + WireValue>(layout: &Layout, bytes: &[u8]) -> Option<PrintedError> {
    let error = layout.decode::<E>(bytes).ok()?;
    Some(PrintedError::new(&error, &WithCauses(&error)))
}

fn print_with_display<E: fmt::Display + WireValue>(layout: &Layout, bytes: &[u8]) -> Option<PrintedError> {
    let error = layout.decode::<E>(bytes).ok()?;
    Some(PrintedError::new(&error, &error))
}

fn print_with_debug<E: fmt::Debug + WireValue>(layout: &Layout, bytes: &[u8]) -> Option<PrintedError> {
    let error = layout.decode::<E>(bytes).ok()?;
    Some(PrintedError::new(&error, &format_args!("{error:?}")))
}

fn print_name<E: WireValue>(layout: &Layout, bytes: &[u8]) -> Option<PrintedError> {
    Some(PrintedError::name_of(&layout.decode::<E>(bytes).ok()?))
}

struct WithCauses<'a>(&'a dyn Error);

impl fmt::Display for WithCauses<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)?;
        sources(self.0).try_for_each(|cause| write!(f, ": {cause}"))
    }
}
