//! The errors of the start of an HTTP server.

use rpcnet::{
    Address, BindError,
    layer::TokenError,
    transport::{InvalidIdentityPattern, tls::TlsError},
};
use rpcnet_cluster::JoinError;

/// The error of an HTTP server that cannot start, or of the server or node that uses it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HttpError {
    /// The address is invalid, in use or not permitted.
    #[error("cannot listen for HTTP on {address}: {cause}{}", listen_hint(cause))]
    Listen {
        /// The requested address.
        address: Address,
        /// The error of the system. It is part of the message.
        cause: std::io::Error,
    },
    /// The HTTP server already has an RPC server or a node. The value names it for the message.
    #[error("this HTTP server already has {0}; bind another `HttpServer` for the second one")]
    AlreadyAttached(&'static str),
    /// A bearer token is invalid.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// A pattern of [`HttpServerBuilder::allow_calls`](crate::HttpServerBuilder::allow_calls) is invalid.
    #[error(transparent)]
    Caller(#[from] InvalidIdentityPattern),
    /// An argument of [`HttpServerBuilder::allow_origins`](crate::HttpServerBuilder::allow_origins) is not an origin.
    #[error("invalid origin {origin:?} in `HttpServerBuilder::allow_origins`: {advice}")]
    #[non_exhaustive]
    Origin {
        /// The argument.
        origin: String,
        /// The correct form. It is part of the message.
        advice: String,
    },
    /// [`HttpServerBuilder::build`](crate::HttpServerBuilder::build) was called with TLS, which needs a port.
    #[error(
        "an HTTP server without a port cannot use `HttpServerBuilder::tls`; call `bind`, or serve HTTPS in the application \
         and set `bearer_tokens`"
    )]
    TlsWithoutPort,
    /// The certificates cannot be loaded.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The RPC server cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The node cannot start.
    #[error(transparent)]
    Join(#[from] JoinError),
}

fn listen_hint(cause: &std::io::Error) -> &'static str {
    match cause.kind() {
        std::io::ErrorKind::AddrInUse => {
            "; use another port, or share one between a server and a node: bind an `HttpServer` and pass it to `.http()` of both"
        }
        _ => "",
    }
}
