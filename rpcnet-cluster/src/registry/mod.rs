//! The registry of workers: which workers there are, what they advertise, and whether they are healthy.
//!
//! It receives events from a source ([`source`]): a member of the cluster, another node's registry feed (`remote`), or a
//! fixed list (`static_list`). `state` applies the events and `events` publishes them.

mod dashboard;
mod events;
mod failed_workers;
mod handle;
mod remote;
mod selector;
mod source;
mod state;
mod static_list;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod worker;

pub use dashboard::{Health, HealthDashboard, WorkerHealth, health_dashboard};
pub use events::RegistryEvents;
pub use handle::{SelectError, WorkerRegistry};
pub use remote::RemoteRegistryBuilder;
pub use selector::{Selector, SelectorError};
pub use static_list::StaticRegistryBuilder;
pub use worker::Worker;

pub(crate) use state::Snapshot;
