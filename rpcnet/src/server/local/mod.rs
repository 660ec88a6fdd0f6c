//! Calls from the same process, which have no connection. `call` runs each of them.
//!
//! They come from an `in_process` channel, which owns its services, or through the handle of a running server and its `acceptor`.
//! The `own_port` has a second acceptor, which does not follow the start and the drain of the server.

pub(super) mod acceptor;
mod call;
pub(crate) mod in_process;
pub(crate) mod own_port;
