//! The errors of the start of an app.

use std::{fmt, io};

use rpcnet::{BindError, MissingSettings, Status, store::StoreError};
use rpcnet_cluster::{JoinError, SecurityError};
use rpcnet_http::HttpError;

/// The reason why an [`App`](crate::App) cannot start or continue. Each message contains its cause.
///
/// `Debug` prints the message too, so that `main` can return this error.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// An environment variable has an invalid value.
    #[error("invalid {name}: {problem}")]
    #[non_exhaustive]
    Variable {
        /// The name of the variable.
        name: &'static str,
        /// The problem and its fix.
        problem: String,
    },
    /// The process lacks settings for a safe start, such as the name of its cluster. The message lists all lines to add.
    #[error(transparent)]
    Missing(#[from] MissingSettings),
    /// The file in `RPCNET_SECURITY`, or a file that it names, cannot be used.
    #[error("cannot load RPCNET_SECURITY: {0}")]
    Security(SecurityError),
    /// The store in `RPCNET_STORE` cannot be opened.
    #[error("cannot use RPCNET_STORE: {0}")]
    Store(StoreError),
    /// The server cannot listen, or a service, an access rule or a group of slots is invalid.
    #[error("{0}{hint}", hint = server_hint(.0))]
    Server(BindError),
    /// The node cannot start.
    #[error("{0}{hint}", hint = node_hint(.0))]
    Node(JoinError),
    /// No seed provides the list of workers.
    #[error("{message} (see RPCNET_RPC_SEEDS, which defaults to RPCNET_SEEDS, and RPCNET_SECURITY)", message = .0.message())]
    Connect(Status),
    /// The HTTP port cannot start.
    #[error("{0}{hint}", hint = http_hint(.0))]
    Http(HttpError),
    /// Clients with the same security settings would reject the certificate of this worker.
    #[error(
        "clients would reject this worker: {cause}; set RPCNET_SECURITY to the file of a worker instead of a client's, or \
         add the identity of its certificate to `servers` in the security files"
    )]
    #[non_exhaustive]
    Certificate {
        /// The error that a client would get.
        cause: String,
    },
    /// The worker has neither a service nor a component.
    #[error(
        "this worker has no service; add one with `service`, or use `join` instead of `bind` if it only calls others"
    )]
    NoService,
    /// A service or a group of slots was added to an app without a server, or an access rule to one that forwards no calls either.
    #[error("this app has no server for its services, access rules and slots; use `bind` instead of `join`")]
    NoServer,
    /// The worker or gateway has access rules and is open to other hosts, but its clients have no identity.
    #[error(
        "the access rules would reject all calls, because clients have no identity without TLS; set RPCNET_SECURITY or \
         RPCNET_CALL_TOKEN, give the HTTP port `bearer_tokens`, or call `authenticated` on its service before `run`; remove `allow` only \
         if each client may call each method"
    )]
    RulesWithoutTls,
    /// The worker has a quorum gate, but takes its workers from another source than gossip.
    #[error(
        "`quorum_gate` would reject all writes, because an app without gossip has no quorum; remove it, or use RPCNET_SEEDS \
         instead of RPCNET_WORKERS and `workers`"
    )]
    QuorumWithoutGossip,
    /// The handlers for SIGTERM and Ctrl-C cannot be installed.
    #[error("cannot install the signal handlers: {0}")]
    Signal(io::Error),
    /// A [job](crate::App::job) or a [server](crate::App::serve) of the program has failed, and the app has shut down.
    #[error("the app has stopped: {cause}")]
    #[non_exhaustive]
    Job {
        /// The place at which the program has added it, and its error.
        cause: String,
    },
    /// [`AppBuilder::components`](crate::AppBuilder::components) has a name that the program has not added.
    #[error("this program has no component {name:?}; pass one or more of {known:?}, or no name to run all")]
    #[non_exhaustive]
    UnknownComponent {
        /// The unknown name.
        name: String,
        /// The components of the program.
        known: Vec<String>,
    },
    /// The program needs the store of `RPCNET_STORE` in PostgreSQL, but the app has another one, or none.
    #[error(
        "this program needs PostgreSQL: set RPCNET_STORE to `postgres://USER:PASSWORD@HOST/DATABASE`; if it is set, start the app with \
         `bind`, and set no store in code"
    )]
    NoPostgresStore,
}

impl fmt::Debug for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<HttpError> for StartError {
    fn from(error: HttpError) -> Self {
        match error {
            HttpError::Bind(error) => Self::Server(error),
            HttpError::Join(error) => Self::Node(error),
            error => Self::Http(error),
        }
    }
}

// The errors of the other crates name methods of their builders. The hints add the variables.

fn server_hint(error: &BindError) -> &'static str {
    match error {
        BindError::Listen { cause, .. } if is_refused_by_transport(cause) => SECURITY_HINT,
        BindError::Listen { .. } => {
            " (see RPCNET_RPC_ADDRESS, whose default is the host of RPCNET_GOSSIP_ADDRESS)"
        }
        _ => "",
    }
}

fn node_hint(error: &JoinError) -> &'static str {
    match error {
        JoinError::Resolve { .. } | JoinError::AddrInUse { .. } | JoinError::Bind { .. } => {
            " (see RPCNET_GOSSIP_ADDRESS)"
        }
        JoinError::NoGossipKey => {
            "; set RPCNET_SECURITY to the file of a worker, or of a client for `join`; to only call workers, use `connect`"
        }
        JoinError::WildcardAddr { .. } => " (see RPCNET_REACHABLE_AT)",
        JoinError::InvalidSeed { .. } => " (see RPCNET_SEEDS)",
        JoinError::InvalidRpcAddr { .. } | JoinError::LoopbackRpcAddr { .. } => " (see RPCNET_RPC_ADDRESS)",
        JoinError::Tag(_) => " (see RPCNET_LABEL and RPCNET_TAGS)",
        _ => "",
    }
}

fn http_hint(error: &HttpError) -> &'static str {
    match error {
        HttpError::Listen { cause, .. } if is_refused_by_transport(cause) => SECURITY_HINT,
        HttpError::Listen { .. } => " (see RPCNET_HTTP_ADDRESS)",
        _ => "",
    }
}

const SECURITY_HINT: &str = " (see RPCNET_SECURITY and RPCNET_ALLOW_PLAINTEXT)";

/// Returns whether the transport has refused the address as insecure. An error of the system has a number.
fn is_refused_by_transport(cause: &io::Error) -> bool {
    cause.kind() == io::ErrorKind::PermissionDenied && cause.raw_os_error().is_none()
}
