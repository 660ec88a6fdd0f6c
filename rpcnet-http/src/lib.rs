//! An HTTP port for [`rpcnet`] servers and cluster nodes: health checks, metrics, a live page, and calls with JSON.
//!
//! Each `App` of the crate `rpcnet-app` has this port. `RPCNET_HTTP_ADDRESS` sets its address, and `with_http` its
//! [other settings](HttpServerBuilder):
//!
//! ```ignore
//! #[tokio::main]
//! async fn main() -> rpcnet::Result<()> {
//!     let app = App::from_env()?.bind().await?;
//!     app.service(GreeterServer::new(GreeterService))
//!         .allow("*", ["spiffe://prod/clients/*"]) // for RPC and HTTP
//!         .run() // serves until SIGTERM or Ctrl-C, then finishes its calls
//!         .await?;
//!     Ok(())
//! }
//! ```
//!
//! ```text
//! $ RPCNET_HTTP_ADDRESS=127.0.0.1:9090 ./greeter &
//! $ curl -H 'Content-Type: application/json' -d '{"name":"Ann"}' localhost:9090/api/Greeter/hello
//! "Hello, Ann!"
//! ```
//!
//! | path | response |
//! |---|---|
//! | `/livez` | 200 while the tokio runtimes of the server and the node run a new task within 3 s |
//! | `/readyz` | 200 while the process accepts calls, is not draining, and does not report itself as [not ready](HttpServer::set_not_ready). A partition does not change it |
//! | `/metrics` | the metrics in the text format of Prometheus |
//! | `/` | a live page with this node's view of the cluster |
//! | `POST /api/Service/method` | calls a method with JSON. A response stream becomes server-sent events |
//! | `/api/openapi.json` | an OpenAPI 3.1 document of the methods |
//!
//! The health checks are public. By default, all other paths accept only clients on the same host. [`HttpServerBuilder`] adds
//! bearer tokens and client certificates. An [`HttpService`] serves the same paths inside an existing axum application.
//!
//! Outside of development, a client gets the typed errors of a method, and the texts about its own input. An `AppError` and each other
//! text become a trace id, which finds them in the log. [`allow_monitoring`](HttpServerBuilder::allow_monitoring) shows them to a client.
//!
//! The book, in the folder `book/` of the repository, has a guide to calls with JSON and to monitoring.
//!
//! # Without `App`
//!
//! [`HttpExt`] adds the port to the builder of a server or a node. They share a port through an [`HttpServer`].
//!
//! ```
//! use rpcnet::prelude::*;
//! use rpcnet_http::HttpExt;
//!
//! #[rpc_trait]
//! trait Compute {
//!     async fn square(&self, n: u32) -> rpcnet::Result<u64>;
//! }
//!
//! struct ComputeService;
//!
//! impl Compute for ComputeService {
//!     async fn square(&self, n: u32) -> rpcnet::Result<u64> {
//!         Ok(u64::from(n).pow(2))
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let http_address = "127.0.0.1:9090";
//! # let http_address = "127.0.0.1:0";
//! let server = Server::builder().service(ComputeServer::new(ComputeService)).http(http_address).bind("127.0.0.1:0").await?;
//! tokio::spawn(server.serve());
//! # Ok(()) }
//! ```

// A request comes from `listener` and its `connection`, or from the mounted `service`, and passes `routes` and `access`. Then `gateway` makes a
// call, or `prometheus`, `page` or `openapi` reads from `process`, which holds the handles of the server, the node and the client. `encoding` and
// `failure` write the JSON of a response, and `disclosure` decides which error texts it may have.

mod access;
mod builder;
mod connection;
mod cors;
mod disclosure;
mod encoding;
mod error;
mod event_log;
mod ext;
mod failure;
mod gateway;
mod hidden_errors;
mod limits;
mod listener;
mod openapi;
mod page;
mod problems;
mod process;
mod prometheus;
mod rejections;
mod reserve;
mod routes;
mod server;
mod service;
mod source;
mod unread_body;

pub use builder::HttpServerBuilder;
pub use error::HttpError;
pub use ext::{HttpExt, HttpPort, WithHttp};
pub use failure::status_code;
pub use server::HttpServer;
pub use service::HttpService;
