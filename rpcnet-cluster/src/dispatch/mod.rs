//! Sends calls to workers: `ResilientClient` with its retries, hedges and broadcasts.
//!
//! The policy takes the time and random numbers as arguments and has no I/O:
//!
//! | module | decides |
//! |---|---|
//! | `verdict`, `refusals` | whether a failed attempt is retried, and what it shows about its worker |
//! | `select`, `keyed` | which worker gets an attempt |
//! | `room` | which worker gets an attempt that a full one has refused |
//! | `overloaded` | whether a rejected call can go to a worker that sheds no load |
//! | `retry` | the next attempt, its start and its deadline |
//! | `hedge` with `latency_histogram` | when a slow call is also sent to a second worker |
//! | `throttle` | whether a call is sent at all |
//! | `methods` | nothing: it keeps the state of these decisions between calls, per method |
//!
//! The I/O follows these decisions: `resilient_client` is the public API, `resilient_call` runs one call, `race` runs its
//! attempts, and `attempt` sends one of them. `watch` pings its worker while it takes long, and `writes` keeps the attempts of a
//! write from outlasting its call. `attempt_recorder` records the load and health of workers. `attempts` logs what happened, for
//! `call_report` and `failed_attempts`, and `span` traces it. `broadcast` calls all workers. `handover` asks the other workers before an
//! attempt of a keyed call, and `twins` orders the calls of one process that have the same request id. `own_server` takes the
//! calls of the last worker during its drain.

mod attempt;
mod attempt_recorder;
mod attempts;
mod broadcast;
mod call_report;
mod failed_attempts;
mod failed_worker;
mod handover;
mod hedge;
mod keyed;
mod latency_histogram;
mod methods;
mod overloaded;
mod own_server;
mod race;
mod refusals;
mod resilient_call;
mod resilient_client;
mod retry;
mod room;
mod select;
mod settings;
mod span;
#[cfg(test)]
mod tests;
mod throttle;
mod twins;
mod verdict;
mod watch;
mod writes;

pub use broadcast::Broadcast;
pub use call_report::{AttemptEnd, AttemptReport, CallReport};
pub use failed_attempts::{FailedAttempt, FailedAttempts};
pub use hedge::Hedge;
pub use resilient_client::ResilientClient;
pub use settings::Resilience;

#[cfg(feature = "__internals")]
pub(crate) use retry::Budget;
