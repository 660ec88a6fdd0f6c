//! Limits how often an `untagged` enum may try a variant that does not match.
//!
//! If two variants of such an enum contain the enum, each level of a value can double the attempts. serde makes them on its own
//! copy of the content. It calls the codec only to create the error of an attempt, and then ignores this error. So the errors are
//! counted, and only unwinding can stop the attempts. It prints nothing, because it does not call the panic hook.
//!
//! With `panic = "abort"` there is no limit.

use std::{
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

use super::CodecError;

/// An element of a list takes at least two bytes, so each element may fail to match 128 variants.
const FAILURES_PER_BYTE: usize = 64;

/// The failures that any message may cause, so that small values of deeply nested enums are accepted.
const FAILURES_MIN: usize = 10_000;

thread_local! {
    /// `None` outside of [`limit`].
    static FAILURES_LEFT: Cell<Option<usize>> = const { Cell::new(None) };
}

/// The payload of the unwinding.
struct LimitExceeded;

/// Runs `decode`, and returns an error as soon as it has created too many errors for a message of this length.
pub(super) fn limit(
    message_len: usize,
    decode: impl FnOnce() -> Result<(), CodecError>,
) -> Result<(), CodecError> {
    let failures_max = message_len.saturating_mul(FAILURES_PER_BYTE).saturating_add(FAILURES_MIN);

    // A `Deserialize` can decode another message.
    let outer = FAILURES_LEFT.replace(Some(failures_max));
    let result = catch_unwind(AssertUnwindSafe(decode));
    FAILURES_LEFT.set(outer);

    match result {
        Ok(result) => result,
        Err(payload) if payload.is::<LimitExceeded>() => Err(CodecError::new(format_args!(
            "more than {failures_max} attempts to match a variant of an `untagged` enum have failed; give the enum a `tag`"
        ))),
        Err(payload) => resume_unwind(payload),
    }
}

/// Counts an error that a `Deserialize` creates. Unwinds to [`limit`] if it is one too many.
pub(super) fn count_failure() {
    match FAILURES_LEFT.get() {
        Some(0) if cfg!(panic = "unwind") => resume_unwind(Box::new(LimitExceeded)),
        left => FAILURES_LEFT.set(left.map(|left| left.saturating_sub(1))),
    }
}
