//! The client of a call, and the hashes by which queues tell callers apart.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    net::SocketAddr,
    num::NonZeroU32,
    time::Instant,
};

use super::{DrainNotice, HttpCaller};
use crate::transport::Identity;

/// The client of a connection, and the state of the server that all calls of the connection share. The default describes a client in
/// the same process.
#[derive(Debug, Clone, Default)]
pub(crate) struct PeerInfo {
    pub(crate) address: Option<SocketAddr>,
    pub(crate) identity: Option<Identity>,
    /// The subject of the client's certificate.
    pub(crate) subject: Option<Identity>,
    pub(crate) accepted_at: Option<Instant>,
    /// The process id of the server, and the number of the connection there. Zeros for a call without one.
    ///
    /// The next tier gets a hash of it as the origin. With the number alone, two clients of different servers would be one caller there.
    pub(crate) connection: (uuid::Uuid, u64),
    pub(crate) drain_notice: Option<DrainNotice>,
    /// Whether the connection was accepted during the shutdown, so that its calls get recorded results but must not run.
    pub(crate) is_replay_only: bool,
    /// The HTTP client for which a node has sent this call.
    pub(crate) http_caller: Option<HttpCaller>,
    /// Whether the server cannot verify `http_caller`. `identity` is then that of the worker, and the call reaches no layer.
    pub(crate) is_lookup_only: bool,
}

/// Returns the origin in the head of a call that is made for this caller.
pub(super) fn origin_of(caller: impl Hash) -> NonZeroU32 {
    NonZeroU32::new(hash(caller) as u32).unwrap_or(NonZeroU32::MIN)
}

pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
