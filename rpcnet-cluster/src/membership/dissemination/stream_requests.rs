//! Requests over streams: sending and answering them, and processing their responses and failures.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tracing::{debug, trace};

use super::limits::STREAM_REQUESTS_MAX;
use super::message::{
    BUCKET_COUNT, Envelope, PeerRequest, PeerResponse, decode_request, decode_response, encode_request,
    encode_response,
};
use super::record::MemberUpdate;
use super::refutation::SelfUpdate;
use super::state_machine::LifecyclePhase;
use super::transition::UpdateSource;
use super::{Generation, Membership, MembershipOutput, MessageError, NodeId, StreamFailure, StreamRequestId};

/// The requests that wait for a response.
#[derive(Debug, Default)]
pub(super) struct StreamRequests {
    last_id: u64,
    pending: BTreeMap<StreamRequestId, PendingStreamRequest>,
}

#[derive(Clone, Copy, Debug)]
struct PendingStreamRequest {
    purpose: RequestPurpose,
    sent_at: Instant,
    /// If the driver has not reported a result by then, the request counts as timed out.
    expires_at: Instant,
}

/// The purpose of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestPurpose {
    Join {
        seed: SocketAddr,
    },
    Sync {
        peer: NodeId,
        to: SocketAddr,
    },
    Push,
    Probe {
        target: NodeId,
    },
    /// Requests the own record of a member from its known address.
    AddressCheck {
        member: NodeId,
    },
    /// Checks whether another process with this node's id responds at this address.
    DuplicateCheck {
        addr: SocketAddr,
        claim: SelfUpdate,
        /// The generation of this node when it sent the request.
        local_generation: Generation,
    },
}

impl Membership {
    /// Sends a request. Returns `None` if too many requests are pending.
    pub(super) fn send_request(
        &mut self,
        now: Instant,
        to: SocketAddr,
        request: &PeerRequest,
        timeout: Duration,
        purpose: RequestPurpose,
    ) -> Option<StreamRequestId> {
        if self.stream_requests.pending.len() >= STREAM_REQUESTS_MAX {
            debug!(
                node = ?self.local_id,
                %to,
                ?purpose,
                limit = STREAM_REQUESTS_MAX,
                "request dropped: too many are pending"
            );
            return None;
        }
        self.stream_requests.last_id += 1;
        let id = StreamRequestId(self.stream_requests.last_id);
        self.stream_requests
            .pending
            .insert(id, PendingStreamRequest { purpose, sent_at: now, expires_at: now + timeout * 2 });
        let bytes = encode_request(&self.envelope(), request);
        self.outputs.push_back(MembershipOutput::SendRequest { id, to, bytes, timeout });
        Some(id)
    }

    /// Returns whether a pending request is a join request.
    pub(crate) fn is_join_request(&self, id: StreamRequestId) -> bool {
        let request = self.stream_requests.pending.get(&id);
        request.is_some_and(|request| matches!(request.purpose, RequestPurpose::Join { .. }))
    }

    /// Processes the response to a [`MembershipOutput::SendRequest`], or the reason why there is none. Ignores an id
    /// that is no longer pending.
    ///
    /// # Errors
    /// Returns an error if the response is not a valid message of this cluster. The request then counts as failed.
    pub fn handle_stream_response(
        &mut self,
        now: Instant,
        id: StreamRequestId,
        result: Result<Vec<u8>, StreamFailure>,
    ) -> Result<(), MessageError> {
        let request = self.stream_requests.pending.remove(&id);
        if matches!(self.phase, LifecyclePhase::Left) {
            return Ok(());
        }
        self.begin_input(now);
        let outcome = request.map_or(Ok(()), |request| self.process_response(now, request, id, result));
        self.finish_input(now);
        outcome
    }

    fn process_response(
        &mut self,
        now: Instant,
        request: PendingStreamRequest,
        id: StreamRequestId,
        result: Result<Vec<u8>, StreamFailure>,
    ) -> Result<(), MessageError> {
        let decoded = match result {
            Ok(bytes) => {
                let table = &self.table;
                decode_response(self.cluster_hash, &bytes, &|id, bytes| table.lookup_encoded(id, bytes))
                    .map_err(Some)
            }
            Err(failure) => {
                self.handle_request_failure(now, request, id, failure);
                Err(None)
            }
        };
        match decoded {
            Ok((envelope, response)) => {
                self.dispatch_response(now, request, id, &envelope, response);
                Ok(())
            }
            Err(Some(error)) => {
                self.handle_request_failure(now, request, id, StreamFailure::Undecodable(error.into()));
                Err(error)
            }
            Err(None) => Ok(()),
        }
    }

    fn dispatch_response(
        &mut self,
        now: Instant,
        request: PendingStreamRequest,
        id: StreamRequestId,
        from: &Envelope,
        response: PeerResponse,
    ) {
        let is_from_other = from.from != self.local_id;
        if is_from_other {
            self.handle_envelope(now, from, None);
        }
        match (request.purpose, response) {
            (RequestPurpose::Join { seed }, PeerResponse::Page(page)) => {
                self.handle_join_response(now, seed, from, page);
            }
            (RequestPurpose::Join { seed }, PeerResponse::JoinRejected(rejection)) => {
                self.handle_join_rejection(now, seed, rejection);
            }
            (RequestPurpose::AddressCheck { member }, response) => {
                self.finish_address_check(now, member, Ok((from.from, response)));
            }
            (RequestPurpose::DuplicateCheck { addr, claim, local_generation }, PeerResponse::Done) => {
                let is_duplicate = self.is_other_process_with_local_id(from, local_generation);
                self.finish_duplicate_check(now, addr, claim, is_duplicate.then_some(from.generation));
            }
            (RequestPurpose::Sync { to, .. }, PeerResponse::Page(page)) => {
                self.handle_page(now, to, from, page);
            }
            (RequestPurpose::Push, _) => {}
            (RequestPurpose::Probe { target }, PeerResponse::Done) if from.from == target => {
                self.finish_stream_probe(target, id);
                self.reset_replay_window(target);
                if let Some(monitor) = self.monitors.get_mut(&target) {
                    let was_overdue = monitor.overdue.is_some();
                    monitor.acknowledge_up_to(now, request.sent_at);
                    self.handle_peer_response(now, target, was_overdue);
                }
            }
            (RequestPurpose::Probe { target }, PeerResponse::Done) if is_from_other => {
                self.finish_stream_probe(target, id);
                self.handle_replaced_process(now, target, from.from);
            }
            // The response does not match the request, or comes from this node itself.
            _ => self.handle_request_failure(now, request, id, StreamFailure::Unreachable),
        }
        // A response from this node itself does not prove that it is connected.
        if is_from_other {
            self.record_response(now);
        }
    }

    fn handle_request_failure(
        &mut self,
        now: Instant,
        request: PendingStreamRequest,
        id: StreamRequestId,
        failure: StreamFailure,
    ) {
        match request.purpose {
            RequestPurpose::Join { seed } => self.handle_join_failure(now, seed, failure),
            RequestPurpose::Sync { peer, .. } => self.anti_entropy.handle_failure(now, peer),
            RequestPurpose::Push => {}
            RequestPurpose::AddressCheck { member } => self.finish_address_check(now, member, Err(failure)),
            RequestPurpose::DuplicateCheck { addr, claim, .. } => {
                self.finish_duplicate_check(now, addr, claim, None);
            }
            RequestPurpose::Probe { target } => {
                self.finish_stream_probe(target, id);
                trace!(node = ?self.local_id, member = ?target, %failure, "stream probe failed");
                if failure == StreamFailure::Refused {
                    // The host responded, so this node is connected. A refusal by a seed does not count: the seed may
                    // be on this host, and a last survivor with such a seed would never mark its peers as failed.
                    self.record_response(now);
                    self.suspect_dead_process(now, target);
                }
            }
        }
    }

    fn finish_stream_probe(&mut self, target: NodeId, id: StreamRequestId) {
        if let Some(overdue) = self.monitors.get_mut(&target).and_then(|monitor| monitor.overdue.as_mut()) {
            overdue.stream_probes.retain(|&pending| pending != id);
        }
    }

    /// Processes a request that arrived over a stream, and returns the response. The request identifies its sender, so
    /// the address of the stream does not matter.
    ///
    /// # Errors
    /// Returns an error if it is not a valid request of this cluster. Nothing has changed; count the error and close
    /// the stream.
    pub fn handle_stream_request(&mut self, now: Instant, bytes: &[u8]) -> Result<Vec<u8>, MessageError> {
        let table = &self.table;
        let (envelope, request) =
            decode_request(self.cluster_hash, bytes, &|id, bytes| table.lookup_encoded(id, bytes))?;
        if matches!(self.phase, LifecyclePhase::Left) {
            // Not a valid response to a join or sync request, so the sender contacts another node.
            return Ok(encode_response(&self.envelope(), &PeerResponse::Done));
        }
        self.begin_input(now);
        if envelope.from != self.local_id {
            self.handle_envelope(now, &envelope, None);
        }
        let response = match request {
            PeerRequest::Join { record } => self.handle_join_request(now, &envelope, *record),
            PeerRequest::Sync { bucket_hashes } => PeerResponse::Page(self.build_page(&bucket_hashes)),
            PeerRequest::Push { updates } => {
                self.notify_if_record_owner_forgotten(now, &envelope, &updates);
                self.merge_records(now, updates);
                PeerResponse::Done
            }
            PeerRequest::Ping => {
                self.reset_replay_window(envelope.from);
                PeerResponse::Done
            }
        };
        let bytes = encode_response(&self.envelope_to(envelope.from), &response);
        self.finish_input(now);
        Ok(bytes)
    }

    fn handle_join_request(
        &mut self,
        now: Instant,
        envelope: &Envelope,
        record: MemberUpdate,
    ) -> PeerResponse {
        if let Some(rejection) = self.join_rejection(now, &record) {
            return PeerResponse::JoinRejected(rejection);
        }
        self.notify_if_record_owner_forgotten(now, envelope, std::slice::from_ref(&record));
        self.merge_update(now, record, UpdateSource::Owner);
        PeerResponse::Page(self.build_page(&[0; BUCKET_COUNT]))
    }

    /// Fails requests for which the driver has not reported a result in time. This happens only if the driver violates
    /// its contract.
    pub(super) fn expire_stream_requests(&mut self, now: Instant) {
        let expired: Vec<_> = self
            .stream_requests
            .pending
            .iter()
            .filter(|(_, request)| request.expires_at <= now)
            .map(|(&id, &request)| (id, request))
            .collect();
        for (id, request) in expired {
            self.stream_requests.pending.remove(&id);
            self.handle_request_failure(now, request, id, StreamFailure::TimedOut);
        }
    }

    /// Merges records from a stream. Forwards them as gossip unless there are too many.
    pub(super) fn merge_records(&mut self, now: Instant, updates: Vec<MemberUpdate>) {
        let rebroadcast = updates.len() <= super::limits::GOSSIP_BACKLOG_MIN;
        for update in updates {
            self.merge_update(now, update, UpdateSource::Stream { rebroadcast });
        }
    }

    /// Returns whether this node or a responsive member has this gossip address. An unresponsive member may have been
    /// replaced by another process at the same address.
    pub(super) fn is_member_addr(&self, addr: SocketAddr) -> bool {
        self.table.iter().any(|(id, member)| member.record.profile.addr == addr && self.is_responsive(id))
    }
}
