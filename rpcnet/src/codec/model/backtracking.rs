//! Limits how often and how long an `untagged` enum may try variants that do not match.
//!
//! If two variants of such an enum contain the enum, each level of a value can double the attempts. serde makes them on its own
//! copy of the content. It calls the codec only to create the error of an attempt, and then ignores this error. So the errors are
//! counted, and only unwinding can stop the attempts. It prints nothing, because it does not call the panic hook.
//!
//! The count alone allows quadratic time: a valid list needs some attempts per element, and in a malicious message each of as many
//! attempts copies the whole content. serde shows neither the position nor the size of an attempt. Only the time between the
//! errors tells the two apart, so this is the one place where a codec depends on a clock. It counts the processor time of the thread,
//! which does not pass while a busy or throttled machine pauses it.
//!
//! With `panic = "abort"`, nothing can stop the attempts. Their number is small in a shallow buffer, and a message with a deeper one is
//! first decoded in a [`trial`], which can be abandoned.

use std::{
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    time::{Duration, Instant},
};

use super::arguments::Parameters;
use crate::{
    base::{
        time::Clocks,
        trial::{self, Abandoned},
    },
    codec::{CodecError, NESTING_DEPTH_MAX},
};

/// An element of a list takes at least two bytes, so each element may fail to match 128 variants.
const FAILURES_PER_BYTE: usize = 64;

/// The failures that any message may cause, so that small values of deeply nested enums are accepted.
const FAILURES_MIN: usize = 10_000;

/// The failures per buffer that are not timed. Most values need no more, and never read the clock.
const UNTIMED_FAILURES: u32 = 16;

/// The time that the attempts of any message may take.
const TIME_MIN: Duration = Duration::from_millis(500);

/// The time for the copies of a valid recursive value, which the memory limit restricts to 8 per byte.
const TIME_PER_BYTE: Duration = Duration::from_nanos(250);

/// About ten times the duration of an attempt that copies nothing. It is granted for at most one failure per byte.
const TIME_PER_FAILURE: Duration = Duration::from_micros(2);

/// Code without optimizations takes longer by about this factor.
const SLOWDOWN: u32 = if cfg!(debug_assertions) { 10 } else { 1 };

/// The elapsed time after which the processor time is read, because that needs a system call.
const SLICE: Duration = Duration::from_millis(1);

/// The number of slow attempts that reach the limit, so that one slow `Deserialize` does not.
const SLOW_ATTEMPTS_MIN: u32 = 8;

/// The nesting in a buffer that needs no trial. Two variants that contain their enum read its innermost values 64 times.
const SHALLOW_LEVELS_MAX: usize = 6;

/// The abandoned trials of a type after which each further one halves the nesting that gets a trial. This limits their memory.
const ABANDONED_AT_ANY_DEPTH: u32 = 8;

thread_local! {
    /// The nesting that a buffer may have, and whether one has exceeded it. `None` without a limit.
    static LEVELS_MAX: Cell<Option<(usize, bool)>> = const { Cell::new(None) };
    /// `None` outside of [`limit`].
    static ATTEMPTS: Cell<Option<Attempts>> = const { Cell::new(None) };
}

/// The failed attempts of a message.
#[derive(Clone, Copy)]
struct Attempts {
    message_len: usize,
    failures: usize,
    /// The failures since serde has started to fill its last buffer.
    buffer_failures: u32,
    last_failure: Option<Instant>,
    /// The time of the attempts since `processor_time` was read.
    elapsed: Duration,
    processor_time: Option<Duration>,
    /// The processor time of the attempts before that.
    duration: Duration,
    clocks: Clocks,
}

/// The payload of the unwinding.
struct LimitExceeded(CodecError);

impl Attempts {
    fn add_failure(&mut self) -> Result<(), LimitExceeded> {
        self.failures += 1;
        self.buffer_failures = self.buffer_failures.saturating_add(1);

        let failures_max = self.message_len.saturating_mul(FAILURES_PER_BYTE).saturating_add(FAILURES_MIN);
        if self.failures > failures_max {
            return Err(self.limit_exceeded());
        }
        if self.buffer_failures <= UNTIMED_FAILURES {
            return Ok(());
        }

        let now = (self.clocks.now)();
        self.elapsed += now - self.last_failure.replace(now).unwrap_or(now);
        if self.elapsed < SLICE {
            return Ok(());
        }

        let mut slice = std::mem::take(&mut self.elapsed);
        if let Some(now) = (self.clocks.processor_time)() {
            slice = slice.min(now.saturating_sub(self.processor_time.replace(now).unwrap_or(now)));
        }

        let duration_max = self.duration_max();
        self.duration += slice.min(duration_max / SLOW_ATTEMPTS_MIN);
        match self.processor_time {
            _ if self.duration <= duration_max => Ok(()),
            Some(_) => Err(self.limit_exceeded()),
            // The elapsed time includes the pauses of a busy machine.
            None => Err(LimitExceeded(self.limit_exceeded().0.into_temporary())),
        }
    }

    fn duration_max(&self) -> Duration {
        let bytes = u32::try_from(self.message_len).unwrap_or(u32::MAX);
        let failures = u32::try_from(self.failures).map_or(bytes, |failures| failures.min(bytes));
        (TIME_MIN + TIME_PER_BYTE * bytes + TIME_PER_FAILURE * failures) * SLOWDOWN
    }

    fn limit_exceeded(&self) -> LimitExceeded {
        LimitExceeded(CodecError::new(format_args!(
            "{} attempts to match a variant of an `untagged` enum have failed within {:.1?}; give the enum a `tag`",
            self.failures, self.duration
        )))
    }
}

/// Runs `decode`, and returns an error as soon as its attempts exceed a limit for a message of this length.
pub(in crate::codec) fn limit(
    message_len: usize,
    clocks: Clocks,
    decode: impl FnOnce() -> Result<(), CodecError>,
) -> Result<(), CodecError> {
    let attempts = Attempts {
        message_len,
        failures: 0,
        buffer_failures: 0,
        last_failure: None,
        elapsed: Duration::ZERO,
        processor_time: None,
        duration: Duration::ZERO,
        clocks,
    };

    // A `Deserialize` can decode another message.
    let outer = ATTEMPTS.replace(Some(attempts));
    let result = catch_unwind(AssertUnwindSafe(decode));
    ATTEMPTS.set(outer);

    result.unwrap_or_else(|payload| match payload.downcast::<LimitExceeded>() {
        Ok(exceeded) => Err(exceeded.0),
        Err(payload) => resume_unwind(payload),
    })
}

/// Decodes a message.
pub(in crate::codec) type Decode<T> = fn(&[u8], Option<Parameters<'_>>) -> T;

/// Runs `decode`, and makes its [`limit`] work without unwinding. `discard` does the same as `decode`, but drops the value.
#[inline]
pub(in crate::codec) fn guard<T>(
    type_name: &'static str,
    message: &[u8],
    parameters: Option<Parameters<'_>>,
    decode: impl Fn(&[u8], Option<Parameters<'_>>) -> Result<T, CodecError>,
    discard: impl Fn(&[u8], Option<Parameters<'_>>) + Send + 'static,
) -> Result<T, CodecError> {
    if cfg!(panic = "unwind") {
        decode(message, parameters)
    } else {
        decode_after_trial(type_name, message, parameters, decode, discard)
    }
}

pub(in crate::codec) fn decode_after_trial<T>(
    type_name: &'static str,
    message: &[u8],
    parameters: Option<Parameters<'_>>,
    decode: impl Fn(&[u8], Option<Parameters<'_>>) -> Result<T, CodecError>,
    discard: impl Fn(&[u8], Option<Parameters<'_>>) + Send + 'static,
) -> Result<T, CodecError> {
    within_levels(SHALLOW_LEVELS_MAX, || decode(message, parameters)).unwrap_or_else(|| {
        run_trial(type_name, message.to_vec(), parameters, discard)?;
        decode(message, parameters)
    })
}

fn run_trial(
    type_name: &'static str,
    message: Vec<u8>,
    parameters: Option<Parameters<'_>>,
    discard: impl Fn(&[u8], Option<Parameters<'_>>) + Send + 'static,
) -> Result<(), CodecError> {
    let halvings = trial::abandoned(type_name).saturating_sub(ABANDONED_AT_ANY_DEPTH);
    let levels_max = (2 * NESTING_DEPTH_MAX).checked_shr(halvings).unwrap_or(0);

    let owned = parameters.map(|Parameters { names, aliases }| (names.to_vec(), aliases.to_vec()));
    let work = move || {
        let parameters = owned.as_ref().map(|(names, aliases)| Parameters { names, aliases });
        within_levels(levels_max, || discard(&message, parameters)).is_some()
    };

    match if levels_max > SHALLOW_LEVELS_MAX { trial::run(type_name, work) } else { Ok(false) } {
        Ok(true) => Ok(()),
        Ok(false) => Err(CodecError::new(
            "no thread is left for a value that is nested this deep inside `tag`, `untagged` or `flatten`; retry on another server, and \
             build this one with `panic = \"unwind\"`",
        )
        .into_temporary()),
        Err(Abandoned { reason, is_temporary: true }) => Err(CodecError::new(reason).into_temporary()),
        Err(Abandoned { reason, .. }) => Err(CodecError::new(reason)),
    }
}

/// Returns `None` if `decode` has met a buffer with more levels.
fn within_levels<T>(levels_max: usize, decode: impl FnOnce() -> T) -> Option<T> {
    let outer = LEVELS_MAX.replace(Some((levels_max, false)));
    let result = decode();
    LEVELS_MAX.replace(outer).is_some_and(|(_, is_exceeded)| !is_exceeded).then_some(result)
}

/// Records that serde copies a value that is this many levels inside a buffer.
#[inline]
pub(in crate::codec) fn enter_buffer(levels: usize) -> Result<(), CodecError> {
    if levels == 0 {
        start_buffer();
    } else if levels > SHALLOW_LEVELS_MAX
        && let Some((levels_max, _)) = LEVELS_MAX.get().filter(|(levels_max, _)| levels > *levels_max)
    {
        LEVELS_MAX.set(Some((levels_max, true)));
        return Err(CodecError::too_deep());
    }
    Ok(())
}

/// Records that serde starts to fill a buffer. The time since the last failure was then spent on other values.
fn start_buffer() {
    ATTEMPTS.set(ATTEMPTS.get().map(|attempts| Attempts {
        buffer_failures: 0,
        last_failure: None,
        ..attempts
    }));
}

/// Counts an error that a `Deserialize` creates. Unwinds to [`limit`] if it is one too many.
pub(in crate::codec) fn count_failure() {
    let Some(mut attempts) = ATTEMPTS.get() else { return };
    let result = attempts.add_failure();
    ATTEMPTS.set(Some(attempts));

    if let Err(exceeded) = result {
        trial::abandon(|| Abandoned {
            reason: exceeded.0.to_string(),
            is_temporary: exceeded.0.is_temporary(),
        });
        if cfg!(panic = "unwind") {
            resume_unwind(Box::new(exceeded));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    thread_local! {
        static NOW: Cell<Instant> = Cell::new(Instant::now());
        static PROCESSOR_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
        /// The elapsed time per processor time.
        static THROTTLING: Cell<u32> = const { Cell::new(1) };
    }

    /// Makes attempts of these durations in each of `buffers`, and returns the time until they are refused.
    fn refused_after(buffers: usize, attempts: impl Iterator<Item = Duration> + Clone) -> Option<Duration> {
        let start = NOW.get();
        let result =
            limit(MIB, Clocks { now: || NOW.get(), processor_time: || Some(PROCESSOR_TIME.get()) }, || {
                for _ in 0..buffers {
                    start_buffer();
                    for duration in attempts.clone() {
                        NOW.set(NOW.get() + duration * SLOWDOWN * THROTTLING.get());
                        PROCESSOR_TIME.set(PROCESSOR_TIME.get() + duration * SLOWDOWN);
                        count_failure();
                    }
                }
                Ok(())
            });
        result.err().map(|_| (NOW.get() - start) / SLOWDOWN)
    }

    #[test]
    fn attempts_that_copy_a_large_message_are_refused_within_a_second() {
        let copies = std::iter::repeat_n(Duration::from_millis(10), 1_000);
        assert!(refused_after(1, copies.clone()).unwrap() < Duration::from_secs(1));
        assert!(refused_after(100, copies.take(50)).unwrap() < Duration::from_secs(2));
    }

    #[test]
    fn a_throttled_process_accepts_and_refuses_the_same_attempts() {
        THROTTLING.set(1_000);
        assert_eq!(refused_after(1, std::iter::repeat_n(Duration::from_nanos(500), MIB)), None);
        assert!(refused_after(1, std::iter::repeat_n(Duration::from_millis(10), 1_000)).is_some());
    }

    #[test]
    fn a_refusal_by_elapsed_time_is_temporary() {
        let attempt = |_| {
            NOW.set(NOW.get() + Duration::from_secs(1));
            count_failure();
        };
        let result = limit(MIB, Clocks { now: || NOW.get(), processor_time: || None }, || {
            (0..100).for_each(attempt);
            Ok(())
        });
        assert!(result.unwrap_err().is_temporary());
    }

    #[test]
    fn many_quick_attempts_a_pause_and_slow_values_between_buffers_are_accepted() {
        let quick = |count| std::iter::repeat_n(Duration::from_nanos(500), count);
        let pause = [Duration::from_secs(60)];

        assert_eq!(refused_after(1, quick(2 * MIB)), None);
        assert_eq!(refused_after(1, quick(100).chain(pause).chain(quick(100))), None);
        assert_eq!(refused_after(1_000, pause.into_iter().chain(quick(100))), None);
    }
}
