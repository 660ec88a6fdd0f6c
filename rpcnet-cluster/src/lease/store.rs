//! The interface to a system that grants leases.

use std::{io, time::Duration};

use rpcnet::transport::BoxFuture;

/// A system that grants each lease to one holder at a time.
///
/// A store must keep two rules:
///
/// 1. It grants a lease again only after its release, or after [`Grant::duration`] has passed since the last successful request to
///    acquire or renew it. Any clock may measure this time, if it starts after the request was sent.
/// 2. The token of a grant is greater than that of each earlier grant with the same name, also after a restart of the store.
///
/// | | PostgreSQL | etcd | Kubernetes |
/// |---|---|---|---|
/// | acquire | update the row if it has expired | grant a lease, and put the key if it does not exist | update the `Lease` with its `resourceVersion` |
/// | expiry | by the server's clock | by the server, which can grant more time | `acquire` measures for how long the object has not changed |
/// | token | a column | the revision that created the key | a counter that the same update raises; never delete the object |
/// | state of the grant | | the id of the lease | the last `resourceVersion` |
///
/// [`Leases`](super::Leases) adds timeouts and retries, so each future can be dropped before its end.
pub trait LeaseStore: Send + Sync + 'static {
    /// Acquires a lease, or returns `None` without waiting if it has a holder. The holder's name does not matter for this.
    ///
    /// # Errors
    ///
    /// An error of the kind [`InvalidInput`](io::ErrorKind::InvalidInput) ends the wait for the lease. After other errors, the
    /// request is repeated.
    fn acquire<'a>(&'a self, request: &'a LeaseRequest) -> BoxFuture<'a, io::Result<Option<Box<dyn Grant>>>>;
}

/// A lease that a [`LeaseStore`] has granted, with the state that the store needs to renew it.
pub trait Grant: Send + 'static {
    /// Returns the fencing token.
    fn token(&self) -> u64;

    /// Returns the namespace of the lease, if the store has several. The job reads it with [`Lease::namespace`](super::Lease::namespace).
    fn namespace(&self) -> Option<&str> {
        None
    }

    /// Returns the time that the last successful request has granted. It can differ from the requested time.
    fn duration(&self) -> Duration;

    /// Extends the lease. Returns `false` if this grant no longer holds it.
    ///
    /// # Errors
    ///
    /// Returns an error if the result is unknown. The request is then repeated.
    fn renew(&mut self) -> BoxFuture<'_, io::Result<bool>>;

    /// Frees the lease for the next holder. Does nothing if this grant no longer holds it.
    ///
    /// # Errors
    ///
    /// Returns an error if the result is unknown. The request is not repeated, because the lease expires.
    fn release(self: Box<Self>) -> BoxFuture<'static, io::Result<()>>;
}

/// The arguments of [`LeaseStore::acquire`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LeaseRequest {
    /// The name of the lease: 1 to 253 bytes without control characters.
    pub name: String,
    /// The name of the process, for operators. It is not unique.
    pub holder: String,
    /// The time after which the lease should expire unless it is renewed.
    pub duration: Duration,
}

impl LeaseRequest {
    /// Creates a request, for the tests of a store.
    pub fn new(name: impl Into<String>, holder: impl Into<String>, duration: Duration) -> Self {
        Self { name: name.into(), holder: holder.into(), duration }
    }
}
