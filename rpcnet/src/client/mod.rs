//! The client: calls one server over connections that are opened when they are needed.
//!
//! A generated client calls its [`Stub`](stub::Stub), which encodes the arguments and passes the request to a
//! [`CallInvoker`](invoker::CallInvoker). [`Channel`](channel::Channel) is the one that calls a server over the network.
//!
//! | modules | content |
//! |---|---|
//! | `stub`, `resume` | the typed part of a call, and the continuation of a broken stream with a new call |
//! | `invoker`, `any_channel` | the trait, and an implementation that hides the type of another one |
//! | `channel` | the reconnects of a channel, and its `connections` per runtime |
//! | `connect`, `connection`, `in_flight`, `capacity`, `probe` | one connection, and its running and waiting calls |
//! | `nested` | reports the calls of a keyed handler to its context |
//! | `requests` | the client of an operator |

pub(crate) mod any_channel;
mod capacity;
pub(crate) mod channel;
pub(crate) mod connect;
mod connection;
pub(crate) mod durable;
mod in_flight;
pub(crate) mod invoker;
pub(crate) mod nested;
pub(crate) mod probe;
pub(crate) mod requests;
pub(crate) mod resume;
pub(crate) mod stub;
#[cfg(test)]
mod tests;
