//! Whether a method can run twice, and whether it uses streams.

use serde::{Deserialize, Serialize};

/// Determines whether a call can be sent again if it is not known whether it ran.
///
/// ```
/// use rpcnet::{Idempotency, Service, rpc_trait};
///
/// #[rpc_trait]
/// trait Accounts {
///     #[rpc(read)]
///     async fn balance(&self, account: u32) -> rpcnet::Result<i64>;
///
///     /// Without an attribute: RpcNet never runs it twice.
///     async fn withdraw(&self, account: u32, amount: i64) -> rpcnet::Result<()>;
/// }
///
/// # struct Bank;
/// # impl Accounts for Bank {
/// #     async fn balance(&self, _: u32) -> rpcnet::Result<i64> { Ok(0) }
/// #     async fn withdraw(&self, _: u32, _: i64) -> rpcnet::Result<()> { Ok(()) }
/// # }
/// let methods = AccountsServer::new(Bank).descriptor().methods;
/// assert_eq!(methods[0].idempotency, Idempotency::Read);
/// assert_eq!(methods[1].idempotency, Idempotency::AtMostOnce);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Idempotency {
    /// A call that may have run is never sent again. This is the default.
    #[default]
    AtMostOnce,
    /// The method only reads data. A call can be sent again to any worker, and also runs on servers that have lost the
    /// quorum of the cluster. Set with `#[rpc(read)]`.
    Read,
    /// Running the method twice has the same effect as running it once. A call can be sent again to any worker. Set
    /// with `#[rpc(idempotent)]`.
    Idempotent,
    /// Each call has a request id (an idempotency key). The server runs each id once, and sends the recorded response
    /// to repeats within the window of its [`CacheLimits`](crate::CacheLimits).
    ///
    /// By default, the records are in the memory of the server. They protect the retries of one client while the set of workers is
    /// stable. If another client repeats a request id after a worker has joined, restarted or been ejected, the call can run
    /// twice, unless the
    /// workers share a [store](crate::store).
    ///
    /// Set with a parameter `request_id: Uuid`, or with `#[rpc(keyed)]`, for which the client generates the id.
    Keyed,
}

impl Idempotency {
    /// Returns whether a call that may have run can be sent again to any worker.
    pub const fn is_idempotent(self) -> bool {
        matches!(self, Idempotency::Read | Idempotency::Idempotent)
    }
}

/// The directions in which a call streams.
///
/// ```
/// use rpcnet::{CallKind, Service, Streaming, rpc_trait};
///
/// #[rpc_trait]
/// trait Log {
///     async fn follow(&self, from: u64) -> rpcnet::Result<Streaming<String>>;
/// }
///
/// # struct Empty;
/// # impl Log for Empty {
/// #     async fn follow(&self, _: u64) -> rpcnet::Result<Streaming<String>> { Ok(Streaming::channel(1).1) }
/// # }
/// let methods = LogServer::new(Empty).descriptor().methods;
/// assert_eq!(methods[0].kind, CallKind::ServerStreaming);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CallKind {
    /// One request and one response.
    #[default]
    Unary,
    /// The method returns a stream.
    ServerStreaming,
    /// The method has a stream as an argument.
    ClientStreaming,
    /// Both directions are streams.
    Bidirectional,
}

impl CallKind {
    /// Returns whether at least one direction is a stream.
    pub const fn is_streaming(self) -> bool {
        !matches!(self, CallKind::Unary)
    }

    pub(crate) const fn has_request_stream(self) -> bool {
        matches!(self, CallKind::ClientStreaming | CallKind::Bidirectional)
    }

    pub(crate) const fn has_response_stream(self) -> bool {
        matches!(self, CallKind::ServerStreaming | CallKind::Bidirectional)
    }
}
