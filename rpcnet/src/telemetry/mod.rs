//! Records the tracing span and the duration of each call, for clients and servers.

pub mod metrics;
pub(crate) mod span;
