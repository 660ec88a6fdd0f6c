//! One builder for an [`rpcnet`] worker: its server, its cluster node, its HTTP port, their security, and the graceful shutdown.
//!
//! ```no_run
//! use rpcnet_app::prelude::*;
//!
//! #[rpc_trait]
//! trait Inventory {
//!     #[rpc(read)]
//!     async fn count(&self, product: String) -> rpcnet::Result<u32>;
//! }
//!
//! #[rpc_trait]
//! trait Orders {
//!     async fn is_available(&self, product: String) -> rpcnet::Result<bool>;
//! }
//!
//! struct Desk {
//!     inventory: InventoryClient<AnyChannel>,
//! }
//!
//! impl Orders for Desk {
//!     async fn is_available(&self, product: String) -> rpcnet::Result<bool> {
//!         Ok(self.inventory.count(product).await? > 0)
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> rpcnet::Result<()> {
//!     let app = App::from_env()?.bind().await?; // gets no calls yet
//!     let inventory = InventoryClient::new(app.channel()); // calls the workers that serve `Inventory`
//!
//!     app.service(OrdersServer::new(Desk { inventory }))
//!         .allow("*", ["spiffe://prod/clients/*"]) // for RPC and HTTP
//!         .run() // serves until SIGTERM or Ctrl-C, then finishes its calls
//!         .await?;
//!     Ok(())
//! }
//! ```
//!
//! Without environment variables, the program runs on the loopback interface, with ports that the system chooses. It logs them.
//! [`App::from_env`] lists the variables for addresses, seeds, certificates and the store.
//!
//! A program that only calls workers needs [`connect`](AppBuilder::connect) instead of `bind`:
//!
//! ```no_run
//! # use rpcnet_app::App;
//! # #[rpcnet::rpc_trait]
//! # trait Greeter {
//! #     async fn hello(&self, name: String) -> rpcnet::Result<String>;
//! # }
//! # async fn example() -> rpcnet::Result<()> {
//! let workers = App::from_env()?.connect().await?; // `RPCNET_RPC_SEEDS` is the RPC address of a worker
//! let greeter = GreeterClient::new(workers);
//! println!("{}", greeter.hello("world".to_owned()).await?);
//! # Ok(()) }
//! ```
//!
//! The crate is a layer over the builders of [`rpcnet`], [`rpcnet_cluster`] and [`rpcnet_http`]. [`AppBuilder::with_server`],
//! [`with_node`](AppBuilder::with_node) and [`with_http`](AppBuilder::with_http) reach all their settings.
//!
//! # The prelude
//!
//! A program depends on `rpcnet` and this crate, and imports `rpcnet_app::prelude::*`. The command `rpcnet new` writes such a program.
//!
//! | task | items |
//! |---|---|
//! | define a service | [`rpc_trait`](prelude::rpc_trait), with [`Uuid`](prelude::Uuid) for a request id, [`Streaming`](prelude::Streaming) and [`Bytes`](prelude::Bytes) |
//! | write a handler | [`Context`](prelude::Context) has the caller, the deadline and the steps. [`AppError`](prelude::AppError) is the error of [`rpcnet::Result`] |
//! | run a worker | [`App`], and its settings in [`AppBuilder`] |
//! | call workers | [`ResilientClient`](prelude::ResilientClient), or [`AnyChannel`](prelude::AnyChannel) where a test passes a fake. [`CallOptions`](prelude::CallOptions) sets a timeout or a [`Priority`](prelude::Priority) |
//! | handle a failed call | [`CallError`](prelude::CallError) has the method's error, or a [`Status`](prelude::Status) with its [`Reason`](prelude::Reason). [`Executed`](prelude::Executed) shows whether the method ran |
//! | check a change of the API | [`Schema`](prelude::Schema) |
//! | commit data with a result | `PostgresStore`, from `App::postgres_store`, with the feature `postgres` |
//! | open a store in code | `PostgresStore` with `PostgresSettings`, `RedisStore` or `RedbStore`, each with its feature |
//! | test a crash or a deployment | `TestCluster` with `TestClusterExt`, `TestApp`, `TestStore` and `for_each_seed`, with the feature `testkit` |
//! | serve and call without a cluster | [`Server`](prelude::Server) and [`Channel`](prelude::Channel) |
//!
//! # Features
//!
//! | feature | default | adds |
//! |---|---|---|
//! | `otel` | no | traces, if `OTEL_EXPORTER_OTLP_ENDPOINT` is set and the program has no `tracing` subscriber |
//! | `postgres` | no | `RPCNET_STORE=postgres://…`, `App::postgres_store`, and the module `postgres` |
//! | `redis` | no | `RPCNET_STORE=redis://…` |
//! | `redb` | no | `RPCNET_STORE=redb:PATH` |
//! | `testkit` | no | the module `testkit`, which runs apps in a simulated cluster |

// `environment` reads the variables, `builder` opens the ports and joins, and `app` collects the services and `jobs` of the selected
// `components`. `background` runs their checks, tasks and jobs, and orders the end of the jobs.
//
// `deployment` has the settings without which an app does not start.
//
// `run` has the order in which `worker`, `readiness` and the jobs start and stop, and `signals` the cases in which an app ends its process.
// While a worker starts or stops, `dispatch/own_components.rs` of `rpcnet-cluster` decides which calls go to its own components.
//
// `discovery` adds the registry feed for callers. An app without gossip still has a node for its tags and readiness, alone on a network in
// memory. `testkit` runs apps in a `TestCluster`.

mod access;
mod app;
mod background;
mod builder;
mod components;
mod deployment;
mod discovery;
mod environment;
mod error;
mod jobs;
pub mod prelude;
mod process;
mod quorum;
mod readiness;
mod run;
mod signals;
mod store;
#[cfg(feature = "testkit")]
pub mod testkit;
#[cfg(feature = "otel")]
mod traces;
mod worker;

pub use app::App;
pub use builder::AppBuilder;
pub use error::StartError;
/// The crate of [`App::client`] and [`App::node`].
pub use rpcnet_cluster as cluster;
/// The crate of [`App::http`].
pub use rpcnet_http as http;
/// The store and the leases in PostgreSQL, and their driver `sqlx`.
#[cfg(feature = "postgres")]
pub use rpcnet_postgres as postgres;
#[cfg(feature = "otel")]
pub use traces::flush_traces;
