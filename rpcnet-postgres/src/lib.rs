//! PostgreSQL for RpcNet: the records of keyed calls (idempotency keys) for all workers, and leases.
//!
//! `App`, from the crate `rpcnet-app` with the feature `postgres`, needs no code for the records, only a variable:
//!
//! ```sh
//! RPCNET_STORE='postgres://app:PASSWORD@primary.example.com/orders?sslmode=verify-full'
//! ```
//!
//! To change your data exactly once, give that [`PostgresStore`] to your handlers:
//!
//! ```ignore
//! let app = settings.bind().await?; // `settings` is `App::from_env()?`
//! let store = app.postgres_store()?;
//! let app = app.service(BankServer::new(BankService { store }));
//! ```
//!
//! A handler then ends with [`commit`](PostgresStore::commit), which writes the record in its transaction:
//!
//! ```ignore
//! let mut transaction = self.store.pool().begin().await.map_err(failed)?;
//! let insert = "INSERT INTO example_payments (recipient, cents) VALUES ($1, $2) RETURNING number";
//! let insert = sqlx::query_scalar(insert).bind(to).bind(cents);
//! let number = insert.fetch_one(&mut *transaction).await.map_err(failed)?;
//!
//! self.store.commit(&ctx, transaction, Ok(number)).await?
//! ```
//!
//! [`PostgresStore`] has the complete service, and its guarantees.
//!
//! [`PostgresLeases`] grants the leases that run a job on one node at a time, and [`fence`] refuses the writes of a former holder.
//!
//! All tables are in the schema `rpcnet`, unless the store or the leases have a [namespace](PostgresSettings::namespace). The
//! crate needs PostgreSQL 13 or later.

// The logic of `store` and of `lease` is in the functions of their `v1.sql`, which `schema` installs. Both send their statements through
// `connections`.

mod connections;
mod error;
mod lease;
mod requirements;
mod schema;
mod sql;
mod store;
#[cfg(all(unix, feature = "__test_server"))]
#[doc(hidden)]
pub mod test_proxy;
#[cfg(all(unix, feature = "__test_server"))]
#[doc(hidden)]
pub mod test_server;

pub use lease::{FenceError, PostgresLeases, fence};
/// The driver, in the version that this crate uses.
pub use sqlx;

#[cfg(feature = "__import")]
#[doc(hidden)]
pub use self::store::import::{ImportError, Imported, import};
pub use self::store::{CommitError, PostgresSettings, PostgresStore};
