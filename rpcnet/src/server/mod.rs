//! The server: accepts connections, passes calls to their handlers and sends the responses.
//!
//! A call arrives in `listen`, or in `local` if it has no connection. Start to read at [`dispatcher`]: it lists the checks that the
//! call then passes, each with its file. ARCHITECTURE.md has the floors of this folder.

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
