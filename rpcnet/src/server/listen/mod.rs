//! The port of a server: the loop that accepts connections and drains them, and the server's side of each `connection`.
//!
//! `connection_table` selects the connection that a full server closes. `starting` replies until the server serves, `open_ports` lists
//! the ports of the process, and `memory_transport` opens connections for a handle of the server.

pub(super) mod accept;
pub(super) mod connection;
mod connection_table;
pub(super) mod memory_transport;
pub(crate) mod open_ports;
pub(super) mod starting;
