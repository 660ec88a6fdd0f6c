//! Records the tracing span, the duration and the error of each call, for clients and servers.

pub(crate) mod errors;
pub mod metrics;
pub(crate) mod span;
