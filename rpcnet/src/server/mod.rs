//! The server: accepts connections, passes calls to their handlers and sends the responses.
//!
//! A call arrives in `listen`, or in `local` if it has no connection. Start to read at [`dispatcher`]: it lists the checks that the
//! call then passes, each with its file.
//!
//! The files form no cycle, except those inside `admission/`. They use only lower rows, and later entries of their row. A test reads this table.
//!
//! | floor | content |
//! |---|---|
//! | `builder.rs`, `server.rs`, `handle.rs` | `ServerBuilder`, `Server` and `ServerHandle` |
//! | `deployment.rs` | the settings without which a deployed server does not start |
//! | `listen/` | the port: accepts connections, reads their calls, sends the responses, and drains them |
//! | `shutdown.rs` | the state in which handles request a graceful shutdown |
//! | `local/` | calls without a connection: those of `in_process`, those from the HTTP port, and those between the components of an app (`own_port`) |
//! | `dispatcher/` | the path of each call: its purpose, the access rules, the layers, the queue and its start |
//! | `worker_settings.rs`, `settings.rs` | the settings that an app and its node add, and those of the builder |
//! | `layers/` | the tower layers of a server |
//! | `durable/` | stores the requests of durable methods, runs their steps, and continues them without their callers |
//! | `keyed/` | recognizes retries, records responses, and replies to queries, reports and lookups |
//! | `call/` | verifies the caller that a gateway names, polls a handler, and detaches a call from its client |
//! | `full_limits.rs` | finds the callers that hold a full limit |
//! | `routing/` | the methods, with their handlers, access rules, versions and kinds of limit |
//! | `admission/` | starts or rejects calls, as its `scheduler/` decides without I/O, by the policy at the top of that folder |
//! | `bind_error.rs`, `defaults.rs` | the error of a server that cannot start, and the default limits |

pub(crate) mod admission;
pub(crate) mod bind_error;
pub(crate) mod builder;
pub(crate) mod call;
mod defaults;
pub(crate) mod deployment;
mod dispatcher;
pub(crate) mod durable;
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
