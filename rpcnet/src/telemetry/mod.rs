//! What clients and servers record about each call: its tracing span, and its duration.

pub mod metrics;
pub(crate) mod span;
