//! PostgreSQL for RpcNet.
//!
//! All tables are in the schema `rpcnet`. The crate needs PostgreSQL 13 or later.

mod error;
mod lease;
mod schema;
#[cfg(all(unix, feature = "__test_server"))]
#[doc(hidden)]
pub mod test_server;

pub use lease::{FenceError, PostgresLeases, fence};
/// The driver, in the version that this crate uses.
pub use sqlx;
