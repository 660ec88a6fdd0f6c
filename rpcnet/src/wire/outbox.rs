//! The queue of frames that wait to be sent.

use std::collections::VecDeque;

use bytes::BytesMut;

use super::{
    frame::{BulkHead, FrameHeader, FrameKind, flags},
    head::{CallHead, ReplyHead},
    limits::{BULK_BYTES_MIN, FRAME_PAYLOAD_MAX, WRITE_BYTES_TARGET},
    stream_id::StreamId,
};
use crate::base::{Payload, PayloadParts, Status, WriteBatch};

/// The frames that wait to be sent.
///
/// A message that fits into one frame is appended to `ready_frames` immediately, so that the messages of many callers
/// leave in one write. The rest of a longer message waits in `pending_data`, whose frames fill each write up to its target size.
///
/// These frames come from the oldest and from the shortest message in turn. If all messages took turns, those of the same size
/// would all end with the last one, and could all miss their deadline.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// Whether the hellos have agreed on BULK frames.
    pub(super) uses_bulk: bool,
    ready_frames: WriteBatch,
    /// Whether `ready_frames` contains the first frame of a call.
    has_unsent_call: bool,
    /// The oldest message is the first.
    pending_data: VecDeque<PendingData>,
    is_turn_of_shortest: bool,
    /// The total size of the payloads in `pending_data`.
    pending_data_bytes: usize,
    /// The total of [`PendingData::message_len`].
    pending_message_bytes: usize,
    /// The number of bytes that have ever been appended to `ready_frames`, and how many of them have been taken for
    /// writing.
    queued_total: u64,
    taken_total: u64,
    /// The size of the last write, which may be incomplete. The driver takes the next write only after the previous one is
    /// complete.
    last_write_len: usize,
    /// The total size of the long messages that have left `pending_data`, but that the last write still refers to.
    written_message_bytes: usize,
}

/// The unsent rest of a long message.
#[derive(Debug)]
struct PendingData {
    stream_id: StreamId,
    remaining: PayloadParts,
    /// The size of the whole message, which stays in memory until its last frame is written.
    message_len: usize,
    /// The padding of the message, if it is sent in BULK frames.
    bulk_padding: Option<u8>,
    /// The value of `queued_total` after the latest DATA frame of the message.
    queued_until: u64,
    /// The end of the stream that follows the message. It must be sent after the message.
    trailing_frames: BytesMut,
}

/// A position in the sequence of sent bytes. It shows later whether a message has been taken for writing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OutboxPosition(u64);

impl Outbox {
    pub(crate) fn send_call(
        &mut self,
        stream: StreamId,
        head: &CallHead,
        payload: Payload<'_>,
    ) -> OutboxPosition {
        let position = OutboxPosition(self.queued_total);
        let header = FrameHeader {
            flags: head.flags(),
            head_len: head.encoded_len(),
            ..FrameHeader::without_body(FrameKind::Call, stream)
        };
        self.send_message(header, |out| head.encode(out), payload);
        self.has_unsent_call = true;
        position
    }

    /// `items_follow` announces a response stream.
    pub(crate) fn send_reply(
        &mut self,
        stream: StreamId,
        head: ReplyHead,
        source: Option<&str>,
        payload: Payload<'_>,
        items_follow: bool,
    ) {
        let source = source.map(|source| head.encode_source(source)).unwrap_or_default();
        let (flags, head_len) =
            (if items_follow { flags::ITEMS } else { 0 }, head.encoded_len() + source.len());
        let header = FrameHeader { flags, head_len, ..FrameHeader::without_body(FrameKind::Reply, stream) };

        let write_head = |out: &mut BytesMut| {
            head.encode(out);
            out.extend_from_slice(&source);
        };
        self.send_message(header, write_head, payload);
    }

    /// Returns whether a message or item of this length is sent in BULK frames. Several shorter ones fit into one read.
    pub(crate) fn is_bulk(&self, len: usize) -> bool {
        self.uses_bulk && len > 2 * FRAME_PAYLOAD_MAX
    }

    /// Returns the maximum length of the next part of a message or item. With `fills_write`, it replaces all DATA frames that would
    /// fill this write, so a small call waits no longer than behind those.
    pub(crate) fn fragment_len_max(&self, fills_write: bool) -> usize {
        let room = if fills_write { WRITE_BYTES_TARGET.saturating_sub(self.ready_frames.len()) } else { 0 };
        room.max(1).next_multiple_of(FRAME_PAYLOAD_MAX)
    }

    /// Queues the frame for `len` of the `remaining` bytes of a message or item. The caller must append these bytes.
    pub(crate) fn start_fragment(
        &mut self,
        stream_id: StreamId,
        len: usize,
        remaining: usize,
        bulk_padding: Option<u8>,
    ) -> FrameKind {
        let bulk = bulk_padding.filter(|_| len >= BULK_BYTES_MIN).map(|padding| BulkHead {
            len,
            remaining,
            padding,
        });
        let (kind, head_len, payload_len) =
            if bulk.is_some() { (FrameKind::Bulk, BulkHead::BYTES, 0) } else { (FrameKind::Data, 0, len) };

        let flags = if len == remaining { flags::END } else { 0 };
        let header = FrameHeader { kind, flags, head_len, payload_len, stream_id };
        self.write_frame(header, |out| bulk.into_iter().for_each(|head| head.encode(out)), &[]);
        kind
    }

    /// Queues several items of a stream, each prefixed with its length.
    pub(crate) fn send_pack(&mut self, stream: StreamId, pack: &[u8]) {
        let header =
            FrameHeader { payload_len: pack.len(), ..FrameHeader::without_body(FrameKind::Pack, stream) };
        self.write_frame(header, |_| (), pack);
    }

    /// Returns whether a part of the message that precedes the stream is still unsent.
    pub(crate) fn has_pending_data(&self, stream: StreamId) -> bool {
        self.pending_data.iter().any(|pending| pending.stream_id == stream)
    }

    /// Queues the end of a stream: FINISH if it is complete, RESET with the status if it was aborted.
    pub(crate) fn send_stream_end(&mut self, stream: StreamId, end: Result<(), Status>) {
        let mut frame = BytesMut::new();
        match end {
            Ok(()) => frame.extend_from_slice(&FrameHeader::without_body(FrameKind::Finish, stream).encode()),
            Err(status) => {
                let (head, text) = ReplyHead::split_result(Err(status));
                let (head_len, payload_len) = (head.encoded_len(), text.len());
                let header = FrameHeader {
                    kind: FrameKind::Reset,
                    flags: flags::END,
                    head_len,
                    payload_len,
                    stream_id: stream,
                };
                frame.extend_from_slice(&header.encode());
                head.encode(&mut frame);
                frame.extend_from_slice(&text);
            }
        }
        match self.pending_data.iter_mut().find(|pending| pending.stream_id == stream) {
            Some(pending) => pending.trailing_frames.extend_from_slice(&frame),
            None => self.write_with(|out| out.extend_from_slice(&frame)),
        }
    }

    /// Grants the peer `bytes` of additional credit for a stream.
    pub(crate) fn send_credit(&mut self, stream: StreamId, bytes: u32) {
        let head = bytes.to_le_bytes();
        let header =
            FrameHeader { head_len: head.len(), ..FrameHeader::without_body(FrameKind::Credit, stream) };
        self.write_frame(header, |out| out.extend_from_slice(&head), &[]);
    }

    /// Queues a frame that consists only of a header.
    pub(crate) fn send_control_frame(&mut self, kind: FrameKind, stream: StreamId) {
        self.write_frame(FrameHeader::without_body(kind, stream), |_| (), &[]);
    }

    pub(crate) fn send_go_away(&mut self, last_accepted: StreamId, why: &str) {
        let header = FrameHeader {
            payload_len: why.len(),
            ..FrameHeader::without_body(FrameKind::GoAway, last_accepted)
        };
        self.write_frame(header, |_| (), why.as_bytes());
    }

    /// Lets `write` append bytes to the ready frames, and counts them.
    pub(crate) fn write_with(&mut self, write: impl FnOnce(&mut BytesMut)) {
        let before = self.ready_frames.len();
        write(self.ready_frames.tail());
        self.queued_total += (self.ready_frames.len() - before) as u64;
    }

    /// Discards the unsent rest of a long message. Returns false if there is none.
    pub(crate) fn drop_pending_data(&mut self, stream: StreamId) -> bool {
        let Some(at) = self.pending_data.iter().position(|pending| pending.stream_id == stream) else {
            return false;
        };
        if let Some(pending) = self.pending_data.remove(at) {
            self.pending_data_bytes -= pending.remaining.len();
            self.pending_message_bytes -= pending.message_len;

            let is_in_last_write = pending.queued_until > self.taken_total - self.last_write_len as u64;
            if is_in_last_write {
                self.written_message_bytes += pending.message_len;
            }
        }
        true
    }

    /// Returns whether no byte of the message at `position` has been taken for writing.
    pub(crate) fn is_unsent(&self, position: OutboxPosition) -> bool {
        position.0 >= self.taken_total
    }

    pub(crate) fn has_unsent_call(&self) -> bool {
        self.has_unsent_call
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ready_frames.is_empty() && self.pending_data.is_empty()
    }

    /// Returns the number of queued bytes.
    pub(crate) fn len(&self) -> usize {
        self.ready_frames.len() + self.pending_data_bytes
    }

    /// Returns the number of bytes in complete frames, without the rest of long messages.
    pub(crate) fn ready_len(&self) -> usize {
        self.ready_frames.len()
    }

    /// Returns the size of the last write, which may be incomplete.
    pub(crate) fn last_write_len(&self) -> usize {
        self.last_write_len
    }

    /// Returns the number of bytes that stay in memory until the peer reads.
    pub(crate) fn held_len(&self) -> usize {
        self.ready_frames.len()
            + self.pending_message_bytes
            + self.last_write_len
            + self.written_message_bytes
    }

    /// Frees the unused memory.
    pub(crate) fn release_buffers(&mut self) {
        if self.is_empty() {
            (self.ready_frames, self.pending_data) = Default::default();
        }
    }

    /// Returns whether the next write has reached its target size, so that streams should wait. The rest of long
    /// messages does not count, because only as much of it is added as fits.
    pub(crate) fn is_full(&self) -> bool {
        self.ready_frames.len() > WRITE_BYTES_TARGET
    }

    /// Returns whether a write may be incomplete.
    pub(crate) fn has_write_in_flight(&self) -> bool {
        self.last_write_len > 0
    }

    /// Moves the bytes of the next write into `out`, which must be empty. Returns false if there is nothing to send.
    pub(crate) fn take_next_write(&mut self, out: &mut WriteBatch) -> bool {
        debug_assert!(out.is_empty(), "the previous write is complete");
        self.written_message_bytes = 0;

        // At least one frame, because streams can fill every write.
        while self.send_next_fragment() {
            if self.ready_frames.len() >= WRITE_BYTES_TARGET {
                break;
            }
        }
        self.taken_total = self.queued_total;
        self.has_unsent_call = false;
        std::mem::swap(&mut self.ready_frames, out);
        self.last_write_len = out.len();
        self.has_write_in_flight()
    }

    fn send_message(&mut self, header: FrameHeader, head: impl FnOnce(&mut BytesMut), payload: Payload<'_>) {
        let message_len = payload.len();
        let bulk_padding = self.is_bulk(message_len).then(|| payload.padding());
        let payload_len = if bulk_padding.is_some() { 0 } else { message_len.min(FRAME_PAYLOAD_MAX) };
        let end = if payload_len == message_len { flags::END } else { 0 };
        self.write_frame(FrameHeader { flags: header.flags | end, payload_len, ..header }, head, &[]);
        self.queued_total += payload_len as u64;

        if payload_len == message_len && payload.attachments.is_empty() {
            return self.ready_frames.push_slice_of(payload.copied, payload.copied);
        }

        // If the call is cancelled, only the first frame still counts. It must not keep much more in memory.
        let mut remaining = payload.to_parts();
        if message_len <= 2 * payload_len {
            remaining.take(payload_len, |buffer, part| self.ready_frames.push_slice_of(buffer, part));
        } else {
            remaining.take(payload_len, |_, part| self.ready_frames.tail().extend_from_slice(part));
        }

        if remaining.len() > 0 {
            self.pending_data_bytes += remaining.len();
            self.pending_message_bytes += message_len;
            self.pending_data.push_back(PendingData {
                stream_id: header.stream_id,
                remaining,
                message_len,
                bulk_padding,
                queued_until: 0,
                trailing_frames: BytesMut::new(),
            });
        }
    }

    /// Queues the next frame of a long message. Returns false if there is none.
    fn send_next_fragment(&mut self) -> bool {
        let lengths = self.pending_data.iter().map(|pending| pending.remaining.len());
        let shortest = lengths.enumerate().min_by_key(|(_, length)| *length).map_or(0, |(index, _)| index);
        let index = if self.is_turn_of_shortest { shortest } else { 0 };
        let Some(mut pending) = self.pending_data.remove(index) else { return false };
        self.is_turn_of_shortest = !self.is_turn_of_shortest;

        // A message that is both the oldest and the shortest has all turns.
        let room = self.fragment_len_max(pending.bulk_padding.is_some() && shortest == 0);
        let payload_len = pending.remaining.len().min(room);
        self.start_fragment(pending.stream_id, payload_len, pending.remaining.len(), pending.bulk_padding);
        pending.remaining.take(payload_len, |buffer, part| self.ready_frames.push_slice_of(buffer, part));
        self.queued_total += payload_len as u64;
        pending.queued_until = self.queued_total;

        self.pending_data_bytes -= payload_len;
        if pending.remaining.len() == 0 {
            self.pending_message_bytes -= pending.message_len;
            self.written_message_bytes += pending.message_len;
            self.write_with(|out| out.extend_from_slice(&pending.trailing_frames));
        } else {
            self.pending_data.insert(index, pending);
        }
        true
    }

    fn write_frame(&mut self, header: FrameHeader, head: impl FnOnce(&mut BytesMut), payload: &[u8]) {
        self.write_with(|out| {
            out.extend_from_slice(&header.encode());
            head(out);
            out.extend_from_slice(payload);
        });
    }
}

#[cfg(any(test, fuzzing))]
impl Outbox {
    /// Returns the number of queued bytes, and checks the counter of pending data.
    pub(in crate::wire) fn audit(&self) -> usize {
        let pending: usize = self.pending_data.iter().map(|data| data.remaining.len()).sum();
        assert_eq!(self.pending_data_bytes, pending, "bytes of long messages");
        let trailing: usize = self.pending_data.iter().map(|data| data.trailing_frames.len()).sum();
        self.ready_frames.len() + pending + trailing
    }
}
