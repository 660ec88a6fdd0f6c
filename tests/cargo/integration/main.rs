//! Integration tests of the public API.
//!
//! They use an in-memory network and virtual time, except where they test real sockets.

#![expect(clippy::unwrap_used, reason = "a failing test reports the line")]

mod calls;
mod cluster;
mod connections;
mod dispatch;
mod keyed;
mod layers;
mod limits;
mod methods;
mod resume;
mod shutdown;
mod test_server;
mod transport;
mod versions;
