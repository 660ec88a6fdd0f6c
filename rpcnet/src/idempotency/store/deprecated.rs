//! The names that this module had in release 0.1.

#[doc(hidden)]
pub use crate::idempotency::interface::RecordStore as Store;
use crate::idempotency::{interface, values};

#[doc(hidden)]
#[deprecated(note = "use `ClaimResult`")]
pub type Claimed = interface::ClaimResult;

#[doc(hidden)]
#[deprecated(note = "use `StoredResponse`")]
pub type Kept = values::StoredResponse;

#[doc(hidden)]
#[deprecated(note = "use `RequestOutcome`")]
pub type Outcome = values::RequestOutcome;

#[doc(hidden)]
#[deprecated(note = "use `StoreFuture`")]
pub type Pending<'a, T> = interface::StoreFuture<'a, T>;

#[cfg(feature = "redis")]
#[doc(hidden)]
#[deprecated(note = "use `WhenUnavailable`")]
pub type WhenAway = crate::idempotency::backends::redis::WhenUnavailable;
