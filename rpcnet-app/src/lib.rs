//! One builder for an [`rpcnet`] worker: its server, its cluster node, its HTTP port, their security, and the graceful shutdown.
//!
//! ```no_run
//! use rpcnet::{AnyChannel, prelude::*};
//! use rpcnet_app::App;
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
//! let workers = App::from_env()?.connect().await?; // `RPCNET_SEEDS` is the RPC address of a worker
//! let greeter = GreeterClient::new(workers);
//! println!("{}", greeter.hello("world".to_owned()).await?);
//! # Ok(()) }
//! ```
//!
//! The crate is a layer over the builders of [`rpcnet`], [`rpcnet_cluster`] and [`rpcnet_http`]. [`AppBuilder::with_server`],
//! [`with_node`](AppBuilder::with_node) and [`with_http`](AppBuilder::with_http) reach all their settings.
//!
//! # Features
//!
//! | feature | default | adds |
//! |---|---|---|
//! | `otel` | no | traces, if `OTEL_EXPORTER_OTLP_ENDPOINT` is set and the program has no `tracing` subscriber |
//! | `postgres` | no | `RPCNET_STORE=postgres://…` |
//! | `redis` | no | `RPCNET_STORE=redis://…` |
//! | `redb` | no | `RPCNET_STORE=redb:PATH` |
//! | `testkit` | no | the module `testkit`, which runs apps in a simulated cluster |

mod app;
mod builder;
mod discovery;
mod environment;
mod error;
mod jobs;
mod process;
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
#[cfg(feature = "otel")]
pub use traces::flush_traces;
