//! Processes the bytes that a connection receives: the hello of the peer, and then its frames.

use std::time::Instant;

use bytes::{Buf, BytesMut};
use tracing::{debug, trace};

use super::{Connection, ConnectionState, PeerState, Role};
#[cfg(feature = "lz4")]
use crate::wire::compression::decompress_frame;
use crate::{
    base::{Executed, Reason, Status, text::Printable},
    wire::{
        frame::{Frame, FrameKind, flags},
        hello::{Hello, MethodVersions},
        inbound_calls::InboundAction,
        limits::GO_AWAY_REASON_MAX,
        outbound_calls::FrameOutcome,
        output::{CloseReason, ConnectionOutput},
        stream_id::StreamId,
    },
};

impl Connection {
    /// Processes received bytes. Leaves an incomplete frame in `bytes`.
    pub(crate) fn handle_bytes(&mut self, now: Instant, bytes: &mut BytesMut) {
        // Otherwise a client could keep its responses in memory forever by sending instead of reading.
        if !self.has_backlog() {
            self.keepalive.record_received(now);
        }
        self.has_received = true;

        if let Err(reason) = self.process_input(now, bytes) {
            self.fail(reason);
        }
        self.confirm_receipt(now);
    }

    fn process_input(&mut self, now: Instant, bytes: &mut BytesMut) -> Result<(), CloseReason> {
        if self.is_handshaking() {
            match Hello::decode(bytes) {
                Ok(None) => return Ok(()),
                Ok(Some((hello, _)))
                    if self.role == Role::Acceptor && self.is_keyed_only && !hello.is_keyed_only =>
                {
                    return Err(CloseReason::ShutDown);
                }
                Ok(Some((hello, methods))) => self.handle_hello(now, hello, methods)?,
                Err(reason) => return Err(self.reject_peer(reason)),
            }
        }
        let mut rest = &bytes[..];
        #[cfg(feature = "lz4")]
        let mut buffer = Vec::new();
        while !self.is_closed() && !rest.is_empty() {
            if let Some(header) = self.take_bulk_bytes(rest.len()) {
                self.handle_frame(now, &Frame { header, head: &[], payload: &rest[..header.payload_len] })?;
                rest.advance(header.payload_len);
                continue;
            }

            let Some(frame) = Frame::decode(&mut rest)? else { break };
            #[cfg(feature = "lz4")]
            let frame = if self.compression { decompress_frame(frame, &mut buffer)? } else { frame };
            match frame.header.kind {
                FrameKind::Bulk => self.start_bulk(&frame)?,
                _ => self.handle_frame(now, &frame)?,
            }
        }
        bytes.advance(bytes.len() - rest.len());
        Ok(())
    }

    fn handle_hello(
        &mut self,
        now: Instant,
        hello: Hello,
        mut methods: MethodVersions,
    ) -> Result<(), CloseReason> {
        // The cluster comes first, because a client would otherwise wait for a starting worker that it cannot use.
        if let Some((announced, expected)) = methods.cluster.take().zip(self.expected_cluster.as_deref()) {
            announced.check(expected)?;
        }
        if self.skips_starting && hello.starting {
            return Err(CloseReason::Starting);
        }

        self.compression &= hello.offers_compression;
        // Compression needs whole frames.
        self.outbox.uses_bulk = hello.offers_bulk && !self.compression;
        match self.role {
            Role::Acceptor => self.send_server_hello(),
            Role::Connector => {
                self.server_methods = methods;
                self.round_trip.record(now, self.last_call_at);
            }
        }
        let Hello { calls_max, message_bytes_max, .. } = hello;
        debug!(role = ?self.role, calls_max, message_bytes_max, "handshake complete");
        self.state = ConnectionState::Open(PeerState { hello, draining: false });
        self.outputs.push_back(ConnectionOutput::Ready);
        Ok(())
    }

    fn send_server_hello(&mut self) {
        let hello = Hello {
            offers_compression: self.compression,
            offers_bulk: self.outbox.uses_bulk,
            ..Hello::new(&self.limits, self.server_ids)
        };
        self.outbox.write_with(|out| hello.encode(&self.server_methods, out));
    }

    /// Sends the hello of this end to a peer with an incompatible version or limit, so that the peer can report
    /// the difference.
    fn reject_peer(&mut self, reason: CloseReason) -> CloseReason {
        if self.role == Role::Acceptor && reason != CloseReason::NotThisProtocol {
            self.send_server_hello();
        }
        reason
    }

    /// Handles a frame. The kind `Bulk` stands for a part of the bytes after such a frame.
    pub(super) fn handle_frame(&mut self, now: Instant, frame: &Frame<'_>) -> Result<(), CloseReason> {
        let id = frame.header.stream_id;
        let action = match frame.header.kind {
            FrameKind::Call => {
                if self.round_trip.shortest().is_none() {
                    // The first call follows the hello of this end, and no items delay it.
                    self.round_trip.record(now, self.last_call_at);
                }
                self.last_call_at = now;
                let admit = !self.draining && (!self.is_keyed_only || frame.header.has_flag(flags::KEYED));
                self.inbound_calls.handle_call(now, frame, &self.limits, admit)?
            }
            FrameKind::Data | FrameKind::Bulk | FrameKind::Pack | FrameKind::Reply
                if self.outbound_calls.owns(id) =>
            {
                self.handle_response_frame(frame)?;
                if frame.header.kind != FrameKind::Reply {
                    self.adapt_window(now, id);
                }
                InboundAction::Nothing
            }
            FrameKind::Finish | FrameKind::Reset => self.handle_stream_end(frame)?,
            FrameKind::Stop | FrameKind::Credit => {
                self.handle_flow_control(frame)?;
                InboundAction::Nothing
            }
            FrameKind::Data | FrameKind::Bulk | FrameKind::Pack => {
                let action = self.inbound_calls.handle_data(frame, &self.limits)?;
                self.adapt_window(now, id);
                self.grant_credit(id);
                action
            }
            FrameKind::Reply => {
                return Err(CloseReason::violation(format_args!(
                    "REPLY to call {id:?}, which the peer opened"
                )));
            }
            FrameKind::Cancel if self.outbound_calls.owns(id) => InboundAction::Nothing,
            FrameKind::Cancel => {
                // The unsent part of the response is not needed any more.
                self.outbox.drop_pending_data(id);
                self.inbound_calls.handle_cancel(id)
            }
            FrameKind::Ping => {
                self.handle_ping(id);
                InboundAction::Nothing
            }
            FrameKind::GoAway => {
                self.handle_go_away(id, frame.payload);
                InboundAction::Nothing
            }
            FrameKind::Pong => {
                self.pong_number = self.pong_number.max(id.to_bits());
                self.round_trip.handle_pong(now, id.to_bits());
                self.resume_writers();
                InboundAction::Nothing
            }
            FrameKind::Unknown => InboundAction::Nothing,
        };
        self.apply_action(action);
        Ok(())
    }

    #[inline]
    fn apply_action(&mut self, action: InboundAction) {
        match action {
            InboundAction::Nothing => {}
            InboundAction::Run(call) => self.outputs.push_back(ConnectionOutput::CallReceived(call)),
            InboundAction::Reject(id, status) => {
                trace!(call = ?id, status = %Printable(&status), "inbound call rejected");
                self.last_rejection = Some(status.clone());
                self.send_error(id, status);
            }
            InboundAction::Cancel(id) => self.outputs.push_back(ConnectionOutput::CallCancelled(id)),
            InboundAction::StreamReadable(id) => self.outputs.push_back(ConnectionOutput::StreamReadable(id)),
            InboundAction::StopReading(id) => {
                self.outbox.send_control_frame(FrameKind::Stop, id);
                self.outputs.push_back(ConnectionOutput::StreamReadable(id));
            }
        }
    }

    fn handle_response_frame(&mut self, frame: &Frame<'_>) -> Result<(), CloseReason> {
        let id = frame.header.stream_id;
        let is_last_frame = frame.header.has_flag(flags::END);
        match self.outbound_calls.handle_response_frame(frame, &self.limits)? {
            FrameOutcome::Incomplete => self.grant_credit(id),
            FrameOutcome::StreamReadable(id) => self.outputs.push_back(ConnectionOutput::StreamReadable(id)),
            FrameOutcome::StreamAborted(id) => {
                self.cancel_call(id);
                self.outputs.push_back(ConnectionOutput::StreamReadable(id));
            }
            FrameOutcome::Response { id, result, items_follow } => {
                // The response can arrive before all arguments have been sent, and an error can end the call before the whole
                // response has been received. CANCEL ends the remaining transfer in both cases.
                if self.outbox.drop_pending_data(id) || !is_last_frame {
                    self.outbox.send_control_frame(FrameKind::Cancel, id);
                }
                let source = crate::wire::head::ReplyHead::decode_source(frame.head);
                self.outputs.push_back(ConnectionOutput::ResponseReceived {
                    id,
                    result,
                    items_follow,
                    source,
                });
            }
        }
        Ok(())
    }

    fn handle_go_away(&mut self, last_accepted: StreamId, reason: &[u8]) {
        if let ConnectionState::Open(peer) = &mut self.state {
            peer.draining = true;
        }
        let reason = String::from_utf8_lossy(&reason[..reason.len().min(GO_AWAY_REASON_MAX)]);
        let rejected = self.outbound_calls.fail_calls(|call| {
            (call.id.sequence() > last_accepted.sequence()).then(|| {
                let message = format!("the server is draining and accepts no new calls: {reason}");
                Status::new(Reason::Draining, Executed::No, message)
            })
        });
        debug!(?last_accepted, reason = %Printable(&reason), rejected_calls = rejected.len(), "peer is draining");
        rejected.iter().for_each(|call| self.cancel_call(call.id()));
        self.push_ended_calls(rejected);
        self.outputs.push_back(ConnectionOutput::PeerDraining);
    }
}
