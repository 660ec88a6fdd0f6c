//! The sending side of a stream.

use bytes::{Buf, Bytes};

use super::{credit_cost, item_queue::ItemQueue, pack};
use crate::wire::{
    frame::{FrameKind, HEADER_BYTES},
    limits::FRAME_PAYLOAD_MAX,
    outbox::Outbox,
    output::CloseReason,
    stream_id::StreamId,
    stream_memory::UnsentItems,
};

/// The minimum size of a part of an item. If the credit is not sufficient for it, the item waits for more credit.
const FRAGMENT_BYTES_MIN: usize = 1 << 10;

/// The sending side of a stream. It sends as many items as the peer's credit allows.
///
/// ```text
///            finish, reset, STOP, the end of the call
/// Open ─────────────────────────────────────────────▶ Closed
/// ```
#[derive(Debug, Default)]
pub(crate) struct SendingStream {
    open: bool,
    credit: usize,
    /// The unsent rest of the current item.
    unsent_fragment: Option<Bytes>,
    /// The padding of the current item, if it is sent in BULK frames.
    bulk_padding: Option<u8>,
    /// Present while the writer of a response stream waits with items.
    pub(in crate::wire) unsent_items: Option<UnsentItems>,
}

impl SendingStream {
    pub(crate) fn with_window(window: u32) -> Self {
        Self { open: true, credit: window as usize, ..Self::default() }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.open
    }

    /// Returns whether the next item can be sent now.
    pub(crate) fn can_start_item(&self) -> bool {
        self.open && self.unsent_fragment.is_none() && self.credit >= HEADER_BYTES + FRAGMENT_BYTES_MIN
    }

    /// Returns whether no item is partially sent.
    pub(crate) fn is_flushed(&self) -> bool {
        self.unsent_fragment.is_none()
    }

    pub(crate) fn close(&mut self) {
        *self = Self::default();
    }

    /// Sends the next small items in one PACK frame, or starts to send the next item.
    ///
    /// Requires that `can_start_item` is true and that the first item has at most `item_bytes_max` bytes. Larger items
    /// behind it are not sent.
    pub(crate) fn start_next_items(
        &mut self,
        id: StreamId,
        items: &mut ItemQueue,
        item_bytes_max: usize,
        outbox: &mut Outbox,
    ) {
        let bytes_max = FRAME_PAYLOAD_MAX.min(self.credit - HEADER_BYTES);
        let pack = items.front_pack(bytes_max, item_bytes_max);
        let (length, first) = (pack.len(), pack::first_item_len(pack));
        if first.is_some_and(|first| length > pack::ITEM_LENGTH_BYTES + first) {
            outbox.send_pack(id, pack);
            self.credit -= credit_cost(FrameKind::Pack, length);
            items.skip_small_bytes(length);
        } else {
            let large = items.first_large().filter(|(item, _)| outbox.is_bulk(item.len()));
            self.bulk_padding = large.map(|(_, padding)| padding);
            self.unsent_fragment = items.pop();
        }
    }

    /// Adds credit from the peer.
    pub(crate) fn handle_credit(&mut self, id: StreamId, bytes: u32) -> Result<(), CloseReason> {
        if self.open {
            self.credit += bytes as usize;
        }
        if self.credit > u32::MAX as usize {
            return Err(CloseReason::violation(format_args!("the credit of stream {id:?} exceeds 4 GiB")));
        }
        Ok(())
    }

    /// Sends as much of the current item as the credit and the outbox allow.
    pub(crate) fn continue_item(&mut self, id: StreamId, outbox: &mut Outbox) {
        while let Some(rest) = &mut self.unsent_fragment {
            if outbox.is_full() || self.credit < HEADER_BYTES + rest.len().min(FRAGMENT_BYTES_MIN) {
                return;
            }
            let room = outbox.fragment_len_max(self.bulk_padding.is_some());
            let length = rest.len().min(room).min(self.credit - HEADER_BYTES);
            let kind = outbox.start_fragment(id, length, rest.len(), self.bulk_padding);
            outbox.write_with(|out| out.extend_from_slice(&rest[..length]));

            self.credit -= credit_cost(kind, length);
            rest.advance(length);
            if rest.is_empty() {
                self.unsent_fragment = None;
            }
        }
    }
}
