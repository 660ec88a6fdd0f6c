//! The functions that encode and decode the messages of a method.

use std::cell::Cell;

use bytes::{Bytes, BytesMut};

use crate::{
    base::Attachment,
    codec::{AnyValue, CodecError, Codecs, Layout, SharedMessage, UnknownFields, WireValue},
    descriptor::MethodLayout,
    streaming::{
        Streaming,
        encoding::{decode_items, encode_items},
    },
};

type Result<T> = std::result::Result<T, CodecError>;

/// The encoded items of a stream, if a message has one.
type Items = Option<Streaming<Bytes>>;

/// Encodes and decodes the values of a type. `L` contains the layout of the type.
pub(crate) struct Marshaller<T, L: 'static = Layout> {
    pub(crate) encode: fn(&'static L, Codecs, T) -> Result<Encoded>,
    /// The large `Bytes` of the value can be a slice of the message.
    pub(crate) decode: fn(&'static L, &Bytes, Items, UnknownFields) -> Result<T>,
}

/// An encoded value.
#[derive(Default)]
pub(crate) struct Encoded {
    pub(crate) payload: Bytes,
    /// Empty unless the codecs allow them.
    pub(crate) attachments: Vec<Attachment>,
    pub(crate) items: Items,
}

/// The maximum size of a value that is encoded into the buffer of the thread and then copied. This takes one allocation of
/// the right size, while a buffer that grows during encoding takes several. For larger values, the copy costs more than it
/// saves.
const SCRATCH_BYTES_MAX: usize = 4 << 10;

thread_local! {
    static SCRATCH_BUFFER: Cell<Option<BytesMut>> = const { Cell::new(None) };
}

impl<T: WireValue> Marshaller<T> {
    pub(super) fn of_value() -> Self {
        Self { encode: encode_value, decode: decode_value }
    }
}

impl<I: WireValue> Marshaller<Streaming<I>> {
    pub(super) fn of_stream() -> Self {
        Self {
            encode: |layout, codecs, items| {
                Ok(Encoded { items: Some(encode_items(layout, codecs, items)), ..Encoded::default() })
            },
            decode: |layout, _, items, unknown| Ok(decode_items(layout, items, unknown)),
        }
    }
}

impl<A: WireValue> Marshaller<A, MethodLayout> {
    pub(super) fn of_arguments() -> Self {
        Self { encode: encode_arguments, decode: decode_arguments }
    }
}

impl<A: WireValue, I: WireValue> Marshaller<(A, Streaming<I>), MethodLayout> {
    pub(super) fn of_upload() -> Self {
        Self {
            encode: |layout, codecs, (arguments, items)| {
                let encoded = encode_message(&layout.arguments, codecs, &arguments)?;
                Ok(Encoded { items: Some(encode_items(&layout.request_item, codecs, items)), ..encoded })
            },
            decode: |layout, message, items, unknown| {
                let arguments = decode_arguments(layout, message, None, unknown)?;
                Ok((arguments, decode_items(&layout.request_item, items, unknown)))
            },
        }
    }
}

impl<T, L> Clone for Marshaller<T, L> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T, L> Copy for Marshaller<T, L> {}

// Almost each method has these four functions. As closures, each would need a second function per type for its pointer.

fn encode_value<T: WireValue>(layout: &'static Layout, codecs: Codecs, value: T) -> Result<Encoded> {
    encode_message(layout, codecs, &value)
}

fn encode_arguments<A: WireValue>(
    layout: &'static MethodLayout,
    codecs: Codecs,
    arguments: A,
) -> Result<Encoded> {
    encode_message(&layout.arguments, codecs, &arguments)
}

fn decode_value<T: WireValue>(
    layout: &'static Layout,
    message: &Bytes,
    _: Items,
    unknown: UnknownFields,
) -> Result<T> {
    let _shared = SharedMessage::new(message);
    layout.decode_with(message, unknown)
}

fn decode_arguments<A: WireValue>(
    layout: &'static MethodLayout,
    message: &Bytes,
    _: Items,
    unknown: UnknownFields,
) -> Result<A> {
    let _shared = SharedMessage::new(message);
    layout.arguments.decode_with(message, unknown)
}

fn encode_message(layout: &Layout, codecs: Codecs, value: &dyn AnyValue) -> Result<Encoded> {
    let (mut scratch, mut attachments) = (take_scratch_buffer(), Vec::new());
    layout.encode_with_attachments(
        codecs,
        value,
        &mut scratch,
        codecs.attachments.then_some(&mut attachments),
    )?;

    Ok(Encoded { payload: finish_message(scratch), attachments, items: None })
}

/// The buffer is taken, not borrowed, because a `Serialize` of the user can encode another value. That one then uses a new buffer.
fn take_scratch_buffer() -> BytesMut {
    SCRATCH_BUFFER.try_with(Cell::take).ok().flatten().unwrap_or_default()
}

/// Returns the message in `scratch`, and keeps a small buffer for the next one.
fn finish_message(mut scratch: BytesMut) -> Bytes {
    if scratch.capacity() > SCRATCH_BYTES_MAX {
        return scratch.freeze();
    }

    let bytes = Bytes::copy_from_slice(&scratch);
    scratch.clear();
    // This fails if the thread is ending.
    let _ = SCRATCH_BUFFER.try_with(|buffer| buffer.set(Some(scratch)));
    bytes
}
