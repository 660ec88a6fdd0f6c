//! The errors of stores.

use std::sync::Arc;

/// An error of a [`RecordStore`](crate::store::RecordStore).
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The store could not be opened. Fix its configuration or its file, and start again.
    #[error("cannot open the request store {what}: {cause}")]
    Open {
        /// The path or address of the store.
        what: String,
        /// The message of the underlying error.
        cause: String,
    },
    /// The store cannot be reached, is full or has failed. The operation may or may not have taken effect.
    #[error("the request store is unavailable: {0}")]
    Unavailable(Arc<dyn std::error::Error + Send + Sync>),
    /// The claim of this execution has expired. Repeats of the request have got `OutcomeUnknown`, or the request runs
    /// again.
    #[error("the claim of this execution has expired, and repeats treat its outcome as unknown")]
    Fenced,
    /// Too many operations are waiting for the store. Retry later.
    #[error("the queue of the request store is full: {0} operations are waiting; retry later")]
    QueueFull(usize),
    /// Another transaction has locked the request that an operator wants to change. Nothing was changed.
    #[error("another transaction has locked the request")]
    Locked,
    /// The store or a record was written by another version, in an unknown format.
    #[error(
        "the request store contains data in an unknown format: it was written by another version; upgrade RpcNet, or use another store"
    )]
    UnknownFormat,
    /// The context does not belong to a keyed call whose record is in this store.
    #[error(
        "the call of this context has no record in this store: it has no request id, or its server uses another store"
    )]
    ForeignContext,
    /// The response could not be encoded.
    #[error("cannot encode the response: {0}")]
    EncodingFailed(String),
}

impl StoreError {
    /// Creates an [`Unavailable`](Self::Unavailable) error from the error of the underlying storage.
    pub fn unavailable(cause: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Unavailable(Arc::new(cause))
    }
}

/// Returns the cause of [`StoreError::Open`] for the data of a later release.
#[cfg(any(feature = "redb", feature = "redis"))]
pub(crate) fn unknown_version_cause(
    found: impl std::fmt::Display,
    supported: impl std::fmt::Display,
) -> String {
    format!(
        "it has format version {found}, but this release of RpcNet reads version {supported}: upgrade RpcNet, or use another store"
    )
}

/// The future that the methods of a [`RecordStore`](crate::store::RecordStore) return.
pub type StoreFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send + 'a>>;
