//! The requests over streams that wait for their result.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use tracing::debug;

use crate::base::NodeId;
use crate::membership::StreamRequestId;
use crate::membership::limits::STREAM_REQUESTS_MAX;
use crate::membership::message::{Request, RequestPurpose};

/// The pending requests, by their ids.
#[derive(Debug, Default)]
pub(crate) struct StreamRequests {
    last_id: u64,
    pending: BTreeMap<StreamRequestId, PendingRequest>,
}

/// A request that was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PendingRequest {
    pub(crate) id: StreamRequestId,
    pub(crate) to: SocketAddr,
    pub(crate) purpose: RequestPurpose,
    pub(crate) sent_at: Instant,
}

impl StreamRequests {
    /// Assigns an id to a request. Returns `None` if too many requests are pending.
    pub(super) fn insert(
        &mut self,
        now: Instant,
        local_id: NodeId,
        request: &Request,
    ) -> Option<StreamRequestId> {
        let Request { to, purpose, .. } = *request;
        if self.pending.len() >= STREAM_REQUESTS_MAX {
            debug!(
                node = ?local_id,
                %to,
                ?purpose,
                limit = STREAM_REQUESTS_MAX,
                "request dropped: too many are pending"
            );
            return None;
        }

        self.last_id += 1;
        let id = StreamRequestId(self.last_id);
        self.pending.insert(id, PendingRequest { id, to, purpose, sent_at: now });
        Some(id)
    }

    pub(crate) fn purpose(&self, id: StreamRequestId) -> Option<RequestPurpose> {
        self.pending.get(&id).map(|request| request.purpose)
    }

    pub(crate) fn remove(&mut self, id: StreamRequestId) -> Option<PendingRequest> {
        self.pending.remove(&id)
    }

    /// Removes the oldest request that has had no result for twice its timeout.
    /// This happens only if the driver violates its contract.
    pub(crate) fn pop_expired(&mut self, now: Instant) -> Option<PendingRequest> {
        let expired =
            self.pending.values().find(|request| request.sent_at + request.purpose.timeout() * 2 <= now)?;
        self.remove(expired.id)
    }
}
