//! The connections of a channel: reconnects, lost and dead connections, and addresses with several servers.

mod channel;
mod dead;
mod gateway;
mod logs;
mod lost;
mod processes;
pub(crate) mod runtimes;
