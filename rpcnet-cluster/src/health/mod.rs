//! The health of workers: compares each worker with its peers, per method, and ejects one that fails clearly more.
//!
//! An error alone does not show a broken worker. "Not found", a wrong token or a common database that is down make calls fail
//! on all workers, and ejecting any of them would only overload the rest. Only the difference between workers is evidence.
//!
//! | module | content |
//! |---|---|
//! | `method_health` | the state machine of one method on one worker: admitted, paused, ejected, probing |
//! | `attempt` | its inputs: the state and the ending of one attempt |
//! | `streak` with `counts` | whether recent failures are more than chance |
//! | `key_trials` | whether a key or its worker is the cause of repeated failures |
//! | `shedding` | whether rejected calls and long waits are the result of an overload |
//! | `peer_group` | the results and the usual response time of all workers that serve the method |
//! | `table` | the locks and lookups that share these between calls |
//! | `settings` | the public settings |
//!
//! Contains no I/O: the time and random numbers are arguments.

mod attempt;
mod counts;
mod key_trials;
mod method_health;
mod peer_group;
mod settings;
mod shedding;
mod streak;
mod table;
#[cfg(test)]
mod tests;

pub use settings::Ejection;
pub use table::EjectedMethod;

pub(crate) use attempt::{Ending, Preference, Ticket};
pub(crate) use method_health::Admission;
pub(crate) use peer_group::UsualTimes;
pub(crate) use table::{ErrorSummary, HealthChange, HealthKey, HealthTable, HealthUpdate, PeerGroups};
