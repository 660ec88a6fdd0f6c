//! An HTTP port for [`rpcnet`] servers and cluster nodes: health checks, metrics, a live page, and calls with JSON.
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
//!
//! ```text
//! $ curl -H 'Content-Type: application/json' -d '{"n":3}' localhost:9090/api/Compute/square
//! 9
//! ```
//!
//! | path | response |
//! |---|---|
//! | `/livez` | 200 while the tokio runtimes of the server and the node run a new task within 3 s |
//! | `/readyz` | 200 while the process accepts calls, is not draining, and does not report itself as [not ready](HttpServer::set_not_ready). It does not depend on other nodes |
//! | `/metrics` | the metrics in the text format of Prometheus |
//! | `/` | a live page with this node's view of the cluster |
//! | `POST /api/Service/method` | calls a method with JSON. A response stream becomes server-sent events |
//! | `/api/openapi.json` | an OpenAPI 3.1 document of the methods |
//! | `POST /Service/method`, `/openapi.json` | the same with tagged values and other statuses, for the callers of release `92f950c` |
//!
//! The health checks are public. By default, all other paths accept only clients on the same host. [`HttpServerBuilder`] adds
//! bearer tokens and client certificates. A server and a node share a port through an [`HttpServer`]. An [`HttpService`] serves the
//! same paths inside an existing axum application.
//!
//! The pages *HTTP and JSON*, *The HTTP port* and *Monitor* of the book have the details.

mod access;
mod builder;
mod connection;
mod cors;
mod dialect;
mod error;
mod event_log;
mod ext;
mod failure;
mod gateway;
mod limits;
mod listener;
mod openapi;
mod page;
mod problems;
mod process;
mod prometheus;
mod rejections;
mod routes;
mod server;
mod service;
mod source;
mod unread_body;

pub use builder::HttpServerBuilder;
pub use error::HttpError;
pub use ext::{HttpExt, HttpPort, WithHttp};
pub use server::HttpServer;
pub use service::HttpService;
