//! The server: accepts connections, passes calls to their handlers and sends the responses.
//!
//! A call passes `accept`, `connection`, `dispatcher`, `layers`, `execution` and `routes`, in this order.
//! `in_process` and `local_calls` pass calls to `local`, which takes the place of the connection.

pub(crate) mod admission;
pub(crate) mod bind_error;
pub(crate) mod builder;
pub(crate) mod call;
mod defaults;
mod dispatcher;
pub(crate) mod full_limits;
pub(crate) mod handle;
pub(crate) mod keyed;
#[cfg(feature = "tower")]
pub(crate) mod layers;
pub(crate) mod listen;
pub(crate) mod local;
pub(crate) mod routing;
#[expect(clippy::module_inception, reason = "each of the three public types is in the file of its name")]
pub(crate) mod server;
mod settings;
pub(crate) mod shutdown;
pub(crate) mod worker_settings;

#[cfg(test)]
mod tests;
