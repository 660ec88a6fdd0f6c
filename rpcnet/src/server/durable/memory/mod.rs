//! The store in memory: for a server that has durable methods and no other store, and for tests. Its requests end with the process.

mod access;
mod development;
mod listing;
mod records;
mod requests;

pub(super) use self::development::DevelopmentStore;
pub use self::{access::MemoryAccess, records::MemoryRecords};
