//! Middleware: layers of `tower` around clients and servers.
//!
//! A layer runs code before and after every call, whatever its method. [`tower`](https://docs.rs/tower) documents how layers work
//! and provides many: timeouts, concurrency and rate limits, retries. This module adds layers for
//! [tracing](TraceLayer), [authorization](AuthorizeLayer) and [bearer tokens](BearerLayer).
//!
//! | side | add a layer with | type of a call | the layer runs |
//! |---|---|---|---|
//! | client | [`channel.layer(…)`](CallInvokerExt::layer) | [`ClientRequest`] | after the arguments are encoded, before the call is sent |
//! | server | [`Server::builder().layer(…)`](crate::ServerBuilder::layer) | [`ServerRequest`] | after the method is found, before the arguments are decoded and a repeated request id is looked up |
//!
//! On both sides, the result is a [`Response`] or a [`Status`]. The response can be an error that the method returned. A
//! `Status` is a failure outside the method.
//!
//! ```
//! use std::time::Duration;
//! use rpcnet::prelude::*;
//! use tower::ServiceBuilder;
//!
//! #[rpc_trait]
//! trait Greeter {
//!     async fn greet(&self, name: String) -> rpcnet::Result<String>;
//! }
//!
//! struct EnglishGreeter;
//!
//! impl Greeter for EnglishGreeter {
//!     async fn greet(&self, name: String) -> rpcnet::Result<String> {
//!         Ok(format!("hello, {name}"))
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let server = Server::builder()
//!     .service(GreeterServer::new(EnglishGreeter))
//!     .layer(ServiceBuilder::new().load_shed().concurrency_limit(64))
//!     .bind("127.0.0.1:0")
//!     .await?;
//! let address = server.local_addr();
//! tokio::spawn(server.serve());
//!
//! let channel = Channel::connect(address).await?;
//! let layers = ServiceBuilder::new().concurrency_limit(8).timeout(Duration::from_secs(1));
//! let greeter = GreeterClient::new(channel.layer(layers));
//! assert_eq!(greeter.greet("Ann".into()).await?, "hello, Ann");
//! # Ok(()) }
//! ```
//!
//! # Order
//!
//! The first layer of a `ServiceBuilder` or a server is the outermost. Put `load_shed` outside `concurrency_limit`: it rejects
//! calls while the layers inside it are at their limit.
//!
//! Each call clones the layers and waits until its clone is ready. The rate limit of `tower` cannot be cloned; put a `buffer`
//! outside it, which all clones share.
//!
//! The deadline of a call also applies while it waits in a layer. Dropping a call drops the futures of the layers. A panic in a
//! layer of a server fails only the call in which it happens.
//!
//! # Errors of layers
//!
//! If a layer fails, the caller gets this [`Status`]:
//!
//! | error of the layer | [`Reason`](crate::Reason) |
//! |---|---|
//! | [`Status`] | unchanged |
//! | `Elapsed` of `tower` | `DeadlineExceeded` |
//! | `Overloaded` of `tower` | `Overloaded` |
//! | any other | `Unspecified` with the code `Internal` and the text of the error |
//!
//! RpcNet itself determines whether the method ran. If the layers did not pass the call on, the status has
//! [`Executed::No`](crate::Executed::No), and the call can be retried. If they did and failed before the response arrived, it has
//! [`Executed::Unknown`](crate::Executed::Unknown). For this reason, layers cannot create a [`ClientRequest`] or a
//! [`ServerRequest`], but only pass on the one they received.
//!
//! RpcNet does not see work that a layer does elsewhere, such as a call to another service. If that work fails, the layer must
//! return a `Status` that says whether something ran.
//!
//! [`Response`]: crate::Response
//! [`Status`]: crate::Status

pub(crate) mod bearer;
mod client_request;
mod invoker_service;
mod trace;

pub use bearer::{Bearer, BearerLayer, TokenError};
pub use client_request::ClientRequest;
pub use invoker_service::{CallInvokerExt, InvokerService, LayeredInvoker};
pub use trace::{Trace, TraceLayer, TraceableRequest};

pub use crate::{
    call::{BoxError, ResponseFuture},
    server::layers::{Authorize, AuthorizeLayer, RouterService, ServerRequest},
};
