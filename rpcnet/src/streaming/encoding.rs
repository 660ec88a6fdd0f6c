//! The encoded form of the items of a stream.

use std::{
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Bytes, BytesMut};
use futures_core::Stream;

use super::{ItemSource, PollFill, Streaming, source::BATCH_ITEMS_MAX};
use crate::{
    base::{Attachment, Executed, Reason, Status},
    codec::{CodecError, Codecs, Layout, SharedMessage, UnknownFields, WireValue},
    descriptor::VERSION_ADVICE,
    wire::flow_control::ItemQueue,
};

/// Encodes the items of an outgoing stream.
pub(crate) fn encode_items<T: WireValue>(
    layout: &'static Layout,
    codecs: Codecs,
    items: Streaming<T>,
) -> Streaming<Bytes> {
    Streaming::from_source(ItemEncoder { layout, codecs, items })
}

/// Decodes the items of an incoming stream. If the peer sent no stream, the result is an empty one.
pub(crate) fn decode_items<T: WireValue>(
    layout: &'static Layout,
    items: Option<Streaming<Bytes>>,
    unknown: UnknownFields,
) -> Streaming<T> {
    let items = items.unwrap_or_else(Streaming::empty);
    Streaming::from_source(ItemDecoder {
        item: PhantomData,
        layout,
        unknown,
        items,
        batch: ItemQueue::default(),
        end: None,
    })
}

struct ItemEncoder<T> {
    layout: &'static Layout,
    codecs: Codecs,
    items: Streaming<T>,
}

impl<T: WireValue> ItemEncoder<T> {
    #[inline]
    fn encode(
        &self,
        item: &T,
        out: &mut BytesMut,
        attachments: Option<&mut Vec<Attachment>>,
    ) -> Result<(), Status> {
        self.layout.encode_with_attachments(self.codecs, item, out, attachments).map_err(|error| {
            let message = format!("cannot encode an item of the stream: {error}");
            Status::new(Reason::Unencodable, Executed::Yes, message)
        })
    }
}

impl<T: WireValue> ItemSource<Bytes> for ItemEncoder<T> {
    fn poll_item(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let (item, mut out) = (ready!(Pin::new(&mut self.items).poll_next(cx)?), BytesMut::new());
        Poll::Ready(item.map(|item| self.encode(&item, &mut out, None).map(|()| out.freeze())))
    }

    fn poll_fill(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        queue: &mut ItemQueue,
        bytes: usize,
    ) -> PollFill {
        for _ in 0..BATCH_ITEMS_MAX {
            let Some(item) = ready!(Pin::new(&mut self.items).poll_next(cx)?) else {
                return Poll::Ready(Some(Ok(())));
            };
            queue.push_with(|out, attachments| self.encode(&item, out, Some(attachments)))?;
            if queue.byte_len() >= bytes {
                break;
            }
        }
        Poll::Ready(None)
    }

    fn take_position(mut self: Pin<&mut Self>) -> Option<Result<Bytes, Status>> {
        let (position, mut out) = (self.items.take_position()?, BytesMut::new());
        Some(position.and_then(|position| self.encode(&position, &mut out, None)).map(|()| out.freeze()))
    }
}

struct ItemDecoder<T> {
    item: PhantomData<fn() -> T>,
    layout: &'static Layout,
    unknown: UnknownFields,
    items: Streaming<Bytes>,
    batch: ItemQueue,
    /// The end of `items`, which follows the items in `batch`.
    end: Option<Result<(), Status>>,
}

impl<T: WireValue> ItemSource<T> for ItemDecoder<T> {
    fn poll_item(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<T, Status>>> {
        let Self { layout, unknown, items, batch, end, .. } = self.get_mut();
        // Asks for one byte, so that a source in this process produces only the item that is read.
        if batch.is_empty()
            && end.is_none()
            && let Poll::Ready(result) = items.poll_fill(cx, batch, 1)
        {
            *end = result;
        }

        let _shared = batch.first_large().and_then(|(item, _)| SharedMessage::new(item));
        match batch.pop_with(|item| {
            layout.decode_with(item, *unknown).map_err(|error| undecodable_item::<T>(item.len(), &error))
        }) {
            Some(item) => Poll::Ready(Some(item)),
            None => end.take().map_or(Poll::Pending, |end| Poll::Ready(end.err().map(Err))),
        }
    }

    fn interruption(&self) -> Option<Status> {
        self.items.interruption()
    }

    fn take_position(mut self: Pin<&mut Self>) -> Option<Result<T, Status>> {
        let position = self.items.take_position()?;
        Some(position.and_then(|item| {
            self.layout.decode(&item).map_err(|error| undecodable_item::<T>(item.len(), &error))
        }))
    }
}

fn undecodable_item<T>(length: usize, error: &CodecError) -> Status {
    let message = format!(
        "cannot decode a stream item of {length} bytes as {}: {error}; {VERSION_ADVICE}",
        std::any::type_name::<T>()
    );
    Status::new(Reason::UndecodableItem, Executed::Yes, message)
}
