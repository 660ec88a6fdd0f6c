//! A registry for processes that are not members of the cluster. It follows the registry feed of a member.
//!
//! ```text
//! events of a member ─► feed (nodes and version; encodes each change once) ─► a stream per remote registry
//!                                                                                    ║
//! registry ◄─ events ◄─ delta_applier (compares snapshots, applies changes) ◄════════╝
//! ```
//!
//! A remote registry gets the full list after each reconnect, because the versions of two members are not comparable.

mod access;
mod builder;
mod client;
mod cut_off;
mod delta_applier;
mod feed;
#[cfg(test)]
mod format_tests;
mod forwarded;
mod outage;
mod protocol;
mod service;
#[cfg(all(test, feature = "testkit"))]
mod tests;

pub use builder::RemoteRegistryBuilder;

pub(super) use service::feed_service;
