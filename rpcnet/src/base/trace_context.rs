//! The W3C trace context of a call.

use std::{fmt, str::FromStr};

/// The trace and the span that a call belongs to, as in the `traceparent` header of the W3C.
///
/// A call that a handler makes continues the trace of the request, unless its [options](crate::CallOptions::trace) set
/// another. It also gets the `tracestate` of the request, which is the metadata of this name.
///
/// ```
/// # use rpcnet::TraceContext;
/// let text = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
/// let trace: TraceContext = text.parse()?;
/// assert!(trace.is_sampled());
/// assert_eq!(trace.to_string(), text);
/// # Ok::<(), rpcnet::InvalidTrace>(())
/// ```
///
/// Source: <https://www.w3.org/TR/trace-context/>, version 00.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct TraceContext {
    trace_id: u128,
    span_id: u64,
    flags: u8,
}

/// The error for an invalid `traceparent`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid `traceparent`: expected `00-<trace id>-<span id>-<flags>` with 32, 16 and 2 lowercase hex digits and ids other than zero"
)]
pub struct InvalidTrace;

impl TraceContext {
    const SAMPLED: u8 = 1;

    /// `sampled`, and `random-trace-id` of Level 2. The W3C requires that other flags are cleared.
    const KNOWN_FLAGS: u8 = 0b11;

    /// Creates a trace context. Returns `None` if one of the ids is zero, which is not a valid id.
    pub const fn new(trace_id: u128, span_id: u64, sampled: bool) -> Option<Self> {
        Self::from_parts(trace_id, span_id, if sampled { Self::SAMPLED } else { 0 })
    }

    pub(crate) const fn from_parts(trace_id: u128, span_id: u64, flags: u8) -> Option<Self> {
        let flags = flags & Self::KNOWN_FLAGS;
        if trace_id == 0 || span_id == 0 { None } else { Some(Self { trace_id, span_id, flags }) }
    }

    /// Returns the id of the trace.
    pub const fn trace_id(&self) -> u128 {
        self.trace_id
    }

    /// Returns the id of the span that makes the call.
    pub const fn span_id(&self) -> u64 {
        self.span_id
    }

    pub(crate) const fn flags(&self) -> u8 {
        self.flags
    }

    /// Returns whether the trace is recorded, as decided where it started.
    pub const fn is_sampled(&self) -> bool {
        self.flags & Self::SAMPLED != 0
    }

    /// Returns the same trace with another span. Returns it unchanged if `span_id` is zero.
    #[must_use]
    pub const fn with_span_id(self, span_id: u64) -> Self {
        if span_id == 0 { self } else { Self { span_id, ..self } }
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace_id, self.span_id, self.flags)
    }
}

impl FromStr for TraceContext {
    type Err = InvalidTrace;

    fn from_str(text: &str) -> Result<Self, InvalidTrace> {
        let fields: Vec<&str> = text.split('-').collect();
        let [version, trace_id, span_id, flags, ..] = fields[..] else { return Err(InvalidTrace) };
        // Later versions can have additional fields after the flags, version 00 cannot.
        let valid_version = version == "00" && fields.len() == 4 || version != "00" && version != "ff";
        let valid_lengths = (version.len(), trace_id.len(), span_id.len(), flags.len()) == (2, 32, 16, 2);
        let is_lowercase_hex =
            |text: &str| text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        if !valid_version
            || !valid_lengths
            || ![version, trace_id, span_id, flags].into_iter().all(is_lowercase_hex)
        {
            return Err(InvalidTrace);
        }
        let trace_id = u128::from_str_radix(trace_id, 16).map_err(|_| InvalidTrace)?;
        let span_id = u64::from_str_radix(span_id, 16).map_err(|_| InvalidTrace)?;
        let flags = u8::from_str_radix(flags, 16).map_err(|_| InvalidTrace)?;
        Self::from_parts(trace_id, span_id, flags).ok_or(InvalidTrace)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACEPARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00";

    #[test]
    fn parses_version_00_and_later_versions() {
        let trace: TraceContext = TRACEPARENT.parse().unwrap();
        assert_eq!((trace.span_id(), trace.is_sampled()), (0xb7ad_6b71_6920_3331, false));
        assert_eq!(trace.to_string(), TRACEPARENT);
        let later_version = format!("cc{}-more", &TRACEPARENT[2..]);
        assert_eq!(
            later_version.parse::<TraceContext>().map(|trace| trace.to_string()),
            Ok(TRACEPARENT.to_owned())
        );
    }

    #[test]
    fn rejects_invalid_traceparents() {
        let upper = TRACEPARENT.to_uppercase();
        let zero = "00-00000000000000000000000000000000-b7ad6b7169203331-00";
        let additional_field = format!("{TRACEPARENT}-more");
        for text in [
            "",
            "00",
            &upper,
            zero,
            &additional_field,
            &format!("ff{}", &TRACEPARENT[2..]),
            &TRACEPARENT.replace('b', "é"),
        ] {
            assert_eq!(text.parse::<TraceContext>(), Err(InvalidTrace), "{text}");
        }
    }
}
