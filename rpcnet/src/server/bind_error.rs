//! The error of a server that cannot start.

use std::io;

use crate::{
    base::MissingSettings,
    descriptor::NAME_ADVICE,
    idempotency::store::StoreError,
    transport::{Address, InvalidIdentityPattern},
};

/// The error of [`ServerBuilder::bind`](crate::ServerBuilder::bind), and of the methods that add services and access rules to a
/// [`Server`](crate::Server).
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet::{BindError, Server};
///
/// let first = Server::builder().bind("127.0.0.1:0").await?;
/// let second = Server::builder().bind(first.local_addr()).await;
/// match second {
///     Err(BindError::Listen { address, cause }) => println!("{address}: {cause}"),
///     other => panic!("the port is in use: {other:?}"),
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindError {
    /// Two methods have the same id: their names are equal, or the hashes of their names.
    #[error("cannot register {second}: {}", duplicate_method_hint(first, second))]
    DuplicateMethod {
        /// The method that was registered first.
        first: String,
        /// The method that was rejected.
        second: String,
    },
    /// An access rule matches no method. Its name is probably misspelled.
    #[error("invalid access rule: no method matches `{methods}`; the server has {available}")]
    NoSuchMethod {
        /// The methods to which the rule applies.
        methods: String,
        /// The methods of the server.
        available: String,
    },
    /// An access rule contains an invalid identity pattern.
    #[error("invalid access rule for `{methods}`: {cause}")]
    InvalidCaller {
        /// The methods to which the rule applies.
        methods: String,
        /// The error for the pattern. It is part of the message.
        cause: InvalidIdentityPattern,
    },
    /// The [slots](crate::ServerBuilder::slots) with this name are invalid.
    #[error("invalid slots `{name}`: {problem}")]
    #[non_exhaustive]
    InvalidSlots {
        /// The name of the slots.
        name: String,
        /// The reason why the slots are invalid.
        problem: String,
    },
    /// The server cannot listen on the address: it is in use, does not belong to this host, or is not permitted.
    #[error("cannot listen on {address}: {cause}{}", listen_error_hint(address, cause))]
    Listen {
        /// The requested address.
        address: Address,
        /// The transport's error. It is part of the message.
        cause: io::Error,
    },
    /// A pattern of [`without_automatic_limit`](crate::ServerBuilder::without_automatic_limit) matches no method.
    #[error("invalid `without_automatic_limit`: no method matches `{methods}`; the server has {available}")]
    #[non_exhaustive]
    InvalidLimitPattern {
        /// The pattern.
        methods: String,
        /// The methods of the server.
        available: String,
    },
    /// A method has `#[rpc(durable)]`, and the [store](crate::store) cannot keep its open requests.
    #[error(
        "{method} is durable, and the store `{store}` cannot keep its open requests; use PostgreSQL, or for development no store"
    )]
    #[non_exhaustive]
    StoreNotDurable {
        /// The name of the method.
        method: String,
        /// The [kind](crate::store::RecordStore::kind) of the store.
        store: &'static str,
    },
    /// The store cannot create or read the table for the requests of durable methods.
    #[error("cannot serve durable methods: {cause}")]
    #[non_exhaustive]
    DurableStore {
        /// The error of the store. It is part of the message.
        cause: StoreError,
    },
    /// The store cannot read or record the cluster to which it belongs.
    #[error("cannot check the owner of the store: {0}")]
    Store(StoreError),
    /// The server lacks settings for a safe start, such as a store for its keyed methods.
    #[error(transparent)]
    Missing(#[from] MissingSettings),
}

fn duplicate_method_hint(first: &str, second: &str) -> String {
    if first == second {
        format!(
            "a method with this name is already registered; register the service only once, or {NAME_ADVICE}"
        )
    } else {
        format!("its name has the same hash as {first}; rename one of them (`#[rpc(rename = \"…\")]`)")
    }
}

fn listen_error_hint(address: &Address, cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::AddrInUse if address.unix_socket_name().is_some() => {
            "; stop the other process, or use another path"
        }
        io::ErrorKind::AddrInUse => {
            "; stop the other process, or use port 0 to let the system choose a free one"
        }
        _ => "",
    }
}

/// The error for two methods with the same id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DuplicateMethod {
    pub(crate) first: String,
    pub(crate) second: String,
}

impl From<DuplicateMethod> for BindError {
    fn from(DuplicateMethod { first, second }: DuplicateMethod) -> Self {
        Self::DuplicateMethod { first, second }
    }
}
