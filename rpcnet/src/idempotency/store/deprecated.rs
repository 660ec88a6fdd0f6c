//! The names that this module had in release `2b7d8f3`.

#[doc(hidden)]
pub use super::RecordStore as Store;

#[doc(hidden)]
#[deprecated(note = "use `ClaimResult`")]
pub type Claimed = super::ClaimResult;

#[doc(hidden)]
#[deprecated(note = "use `StoredResponse`")]
pub type Kept = super::StoredResponse;

#[doc(hidden)]
#[deprecated(note = "use `RequestOutcome`")]
pub type Outcome = super::RequestOutcome;

#[doc(hidden)]
#[deprecated(note = "use `StoreFuture`")]
pub type Pending<'a, T> = super::StoreFuture<'a, T>;

#[cfg(feature = "redis")]
#[doc(hidden)]
#[deprecated(note = "use `WhenUnavailable`")]
pub type WhenAway = super::WhenUnavailable;
