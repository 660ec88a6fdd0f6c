//! Sends calls to workers: `ResilientClient` with its retries, hedges and broadcasts.
//!
//! The files form no cycle, and the methods of a type stand in one file. `tests/cargo/repository/tidy` checks both.
//!
//! | part | modules |
//! |---|---|
//! | the public API | `resilient_client`, `settings`, `broadcast`, `call_report`, `failed_attempts`, `status_reader` |
//! | the I/O of a call | `driver` runs it, `attempt` sends to one worker, `attempt_recorder` measures it, and `watch` pings it. `handover` asks the other workers of a keyed call, `twins` orders the calls with one request id, `failed_worker` waits for gossip, and `own_server` takes the calls of the last worker during its drain, and those that `own_components` selects |
//! | the decisions of a call, without I/O | `plan` makes them from `call` and its `attempts`. `verdict` judges a failure, `retry` schedules the next attempt, and `turn` reads the replies of a handover |
//! | the order of workers | `placement` ranks them for a request id or a route |
//! | the state between calls | `selection` per client, and `methods` per method: `pressure`, `refusals`, and `hedge` with `latency_histogram` |

mod attempt;
mod attempt_recorder;
mod attempts;
mod broadcast;
mod call;
mod call_report;
mod driver;
mod failed_attempts;
mod failed_worker;
mod handover;
mod hedge;
mod latency_histogram;
mod methods;
mod own_components;
mod own_server;
mod placement;
mod plan;
mod pressure;
mod refusals;
mod resilient_client;
mod retry;
mod selection;
mod settings;
mod status_reader;
#[cfg(test)]
mod tests;
mod turn;
mod twins;
mod unknown_fields;
mod verdict;
mod watch;

pub use broadcast::Broadcast;
pub use call_report::{AttemptEnd, AttemptReport, CallReport};
pub use failed_attempts::{FailedAttempt, FailedAttempts};
pub use hedge::Hedge;
pub use own_components::OwnComponents;
pub use resilient_client::ResilientClient;
pub use settings::Resilience;

#[cfg(feature = "__internals")]
pub(crate) use retry::Budget;
