//! The receiving side of a stream.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use super::{
    credit_cost,
    item_queue::ItemQueue,
    pack::{self, PackError},
    window::Window,
};
use crate::{
    base::{Executed, Reason, Status},
    wire::{
        frame::{Frame, FrameKind, flags},
        memory::Reservation,
        output::CloseReason,
        partial_message::PartialMessage,
        stream_id::StreamId,
        stream_memory::WindowGrowth,
    },
};

/// The receiving side of a stream. It reassembles items, keeps them until they are read, and computes the credit of the
/// peer.
///
/// ```text
///         FINISH, RESET, an error, the end of the call             all items are read
/// Open ──────────────────────────────────────────────────▶ Ended ────────────────────▶ (empty)
/// ```
///
/// Invariant while the stream is open: `credit` + `ungranted_credit` + `partial_cost` + `unread_cost` +
/// `last_read_cost` = `window`.
#[derive(Debug, Default)]
pub(crate) struct ReceivingStream {
    window: Window,
    /// The number of bytes that the peer can still send.
    credit: usize,
    /// Credit of items that have been read, not yet granted to the peer again.
    ungranted_credit: usize,
    /// The credit that the items in `ready_batches` have used.
    unread_cost: usize,
    /// The credit that the items in the reader's last batch have used.
    last_read_cost: usize,
    /// The received part of an incomplete item. `partial_cost` is the credit that its frames have used.
    partial_item: PartialMessage,
    partial_cost: usize,
    ready_batches: VecDeque<ItemBatch>,
    end: Option<Result<(), Status>>,
    /// Counts the payloads of `partial_item`, of `ready_batches` and of the reader's last batch, which are `last_read_bytes`.
    memory: Reservation,
    last_read_bytes: usize,
    /// The last read found no items.
    is_reader_waiting: bool,
    /// The credit that the peer has to use before the round trip is measured. Short streams cause no ping.
    cost_until_probe: Option<usize>,
}

/// Items that are passed to the reader together.
#[derive(Debug, Default)]
struct ItemBatch {
    items: ItemQueue,
    cost: usize,
    /// The size of the payloads. Unlike `cost`, it includes the parts of an item whose credit was granted early.
    bytes: usize,
}

/// Determines the size of a batch and of a credit grant, as a fraction of the window. The credit of a batch is granted
/// when the reader asks for the next one. With large batches, sender and reader would often wait for each other.
const BATCHES_PER_WINDOW: usize = 8;

/// The result of reading from a stream.
#[derive(Debug)]
pub(crate) enum ReadStatus {
    /// The next items were moved to the reader.
    Items,
    /// No items are available yet.
    Pending,
    /// The stream has ended, as complete or with an error.
    Ended(Result<(), Status>),
}

impl ReceivingStream {
    pub(crate) fn new(window: u32, memory: Reservation) -> Self {
        let credit = window as usize;
        Self {
            window: Window::new(credit),
            credit,
            memory,
            cost_until_probe: Some(credit / 4),
            ..Self::default()
        }
    }

    /// Returns whether further items can arrive.
    pub(crate) fn is_open(&self) -> bool {
        self.window.initial() > 0 && self.end.is_none()
    }

    /// Handles a frame that carries whole items, or a fragment of one item. Returns a status if the stream must be aborted.
    pub(crate) fn handle_item_frame(
        &mut self,
        frame: &Frame<'_>,
        message_bytes_max: u32,
    ) -> Result<Option<Status>, CloseReason> {
        if !self.is_open() {
            // The peer sent the frame before it learned that this end does not read the stream any more.
            return Ok(None);
        }
        let (id, length) = (frame.header.stream_id, frame.header.payload_len);
        let cost = credit_cost(frame.header.kind, length);
        self.credit = self.credit.checked_sub(cost).ok_or_else(|| credit_exceeded(id))?;
        self.cost_until_probe = self.cost_until_probe.map(|rest| rest.saturating_sub(cost));
        self.window.record_received(cost);
        if !self.items_fit(frame, message_bytes_max as usize)? {
            return Ok(Some(item_too_large(message_bytes_max)));
        }
        if let Err(status) = self.memory.grow(length) {
            return Ok(Some(status.with_executed(Executed::Yes)));
        }
        if frame.header.kind == FrameKind::Pack {
            self.batch_with_room(cost, length).push_pack(frame.payload);
            return Ok(None);
        }
        self.partial_cost += cost;
        self.partial_item.push(frame);
        if frame.header.has_flag(flags::END) {
            let (item, cost) =
                (std::mem::take(&mut self.partial_item), std::mem::take(&mut self.partial_cost));
            self.batch_with_room(cost, item.len()).push(item.finish());
        } else {
            self.release_partial_credit();
        }
        Ok(None)
    }

    /// Returns whether the items of a frame have at most `max` bytes each.
    fn items_fit(&self, frame: &Frame<'_>, max: usize) -> Result<bool, CloseReason> {
        let id = frame.header.stream_id;
        if frame.header.kind != FrameKind::Pack {
            return Ok(self.partial_item.len() + frame.header.payload_len <= max);
        }
        if self.has_partial_item() {
            return Err(CloseReason::violation(format_args!("PACK within an item of stream {id:?}")));
        }
        match pack::validate_pack(frame.payload, max) {
            Err(PackError::Malformed) => {
                Err(CloseReason::violation(format_args!("malformed PACK for stream {id:?}")))
            }
            result => Ok(result.is_ok()),
        }
    }

    pub(in crate::wire) fn partial_item(&mut self) -> Option<&mut PartialMessage> {
        self.is_open().then_some(&mut self.partial_item)
    }

    fn has_partial_item(&self) -> bool {
        self.partial_cost > 0 || self.partial_item.len() > 0
    }

    /// Returns the batch to which new items of this cost must be added.
    fn batch_with_room(&mut self, cost: usize, bytes: usize) -> &mut ItemQueue {
        self.unread_cost += cost;
        if self
            .ready_batches
            .back()
            .is_none_or(|last| last.cost >= self.window.initial() / BATCHES_PER_WINDOW)
        {
            self.ready_batches.push_back(ItemBatch::default());
        }
        let last = self.ready_batches.len() - 1;
        self.ready_batches[last].cost += cost;
        self.ready_batches[last].bytes += bytes;
        &mut self.ready_batches[last].items
    }

    /// Grants the credit of an incomplete item early if the reader has nothing else to read. Otherwise an item that is
    /// larger than the window could never arrive.
    fn release_partial_credit(&mut self) {
        if self.unread_cost == 0 && self.last_read_cost == 0 {
            self.ungranted_credit += self.window.record_read(std::mem::take(&mut self.partial_cost));
        }
    }

    /// Moves the next batch of items to the reader. The previous batch counts as read.
    pub(crate) fn read(&mut self, items: &mut ItemQueue) -> ReadStatus {
        debug_assert!(items.is_empty(), "the reader has consumed the previous batch");
        self.ungranted_credit += self.window.record_read(std::mem::take(&mut self.last_read_cost));
        self.memory.shrink(std::mem::take(&mut self.last_read_bytes));
        self.is_reader_waiting = self.ready_batches.is_empty();
        if let Some(batch) = self.ready_batches.pop_front() {
            *items = batch.items;
            (self.last_read_cost, self.last_read_bytes) = (batch.cost, batch.bytes);
            self.unread_cost -= batch.cost;
            return ReadStatus::Items;
        }
        self.release_partial_credit();
        match &self.end {
            Some(end) => {
                self.window.reset();
                ReadStatus::Ended(end.clone())
            }
            None => ReadStatus::Pending,
        }
    }

    /// Returns true once, when the stream has become long enough for a measurement of the round trip.
    pub(in crate::wire) fn take_probe_request(&mut self) -> bool {
        self.cost_until_probe.take_if(|rest| *rest == 0).is_some()
    }

    /// Measures the rate of the reader when a frame has arrived. Returns the size that the window needs, if it can grow to it.
    ///
    /// It grows only while the reader waits for items. Otherwise a larger window would only hold more unread ones.
    pub(in crate::wire) fn measure_window(&mut self, now: Instant, round_trip: Duration) -> Option<usize> {
        let needed = self.window.measure(now, round_trip)?;
        self.window.shrink_towards(needed);

        (self.is_reader_waiting && needed > self.window.initial()).then_some(needed)
    }

    /// Returns true once if the writer has filled the initial window at once, and the reader waits for more. The window should
    /// then grow to `learned`.
    pub(in crate::wire) fn take_jump(&mut self, learned: usize) -> bool {
        let jumps = self.is_open()
            && self.is_reader_waiting
            && self.ready_batches.is_empty()
            && learned > self.window.size()
            && self.window.take_fast_start();
        if jumps {
            self.window.restart_measurement();
        }
        jumps
    }

    /// Grows the window to a size from `measure_window` or `take_jump`, as far as the budget allows.
    pub(in crate::wire) fn grow_window(&mut self, needed: usize, budget: WindowGrowth) {
        self.ungranted_credit += self.window.grow_towards(needed, budget);
    }

    /// Returns the credit for the next CREDIT frame, or `None` if it is less than an eighth of the window.
    pub(crate) fn take_credit_grant(&mut self) -> Option<u32> {
        if !self.is_open() || self.ungranted_credit < self.window.size() / BATCHES_PER_WINDOW {
            return None;
        }
        let grant = std::mem::take(&mut self.ungranted_credit);
        self.credit += grant;
        // The window fits into a `u32`, and the grant is a part of it.
        Some(grant as u32)
    }

    /// Ends the stream. Unread items remain readable, but an incomplete item is discarded and makes the end an error.
    pub(crate) fn end(&mut self, end: Result<(), Status>) {
        if self.is_open() {
            let end = if self.has_partial_item() { end.and_then(|()| Err(incomplete_item())) } else { end };
            self.end = Some(end);
            self.memory.shrink(std::mem::take(&mut self.partial_item).len());
        }
    }

    /// Ends the stream and discards the unread items.
    pub(crate) fn discard(&mut self) {
        self.end(Ok(()));
        (self.ready_batches, self.memory) = Default::default();
        (self.partial_cost, self.unread_cost, self.last_read_cost) = (0, 0, 0);
        self.window.reset();
    }
}

fn credit_exceeded(id: StreamId) -> CloseReason {
    CloseReason::violation(format_args!("items of stream {id:?} exceed the granted credit"))
}

fn item_too_large(max: u32) -> Status {
    let message = format!(
        "an item exceeds the {max} bytes that the receiver accepts (limit: `Limits::message_bytes_max`)"
    );
    Status::new(Reason::MessageTooLarge, Executed::Yes, message)
}

fn incomplete_item() -> Status {
    Status::new(Reason::StreamAborted, Executed::Yes, "the stream ended within an item")
}

#[cfg(any(test, fuzzing))]
impl ReceivingStream {
    /// Adds the unread items and the growth of the window to `usage`, and checks that the parts of the window add up.
    pub(in crate::wire) fn audit(&self, usage: &mut crate::wire::ConnectionUsage) {
        let ready: usize = self.ready_batches.iter().map(|batch| batch.bytes).sum();
        self.memory.audit(self.partial_item.len() + ready + self.last_read_bytes);
        let unread = self.partial_cost + self.unread_cost + self.last_read_cost;
        if self.is_open() {
            assert_eq!(
                self.credit + self.ungranted_credit + unread,
                self.window.size(),
                "parts of the window"
            );
        }
        usage.unread_bytes += unread;
        usage.window_growth += self.window.size() - self.window.initial();
    }
}
