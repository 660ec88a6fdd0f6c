//! A typed method, and the functions that encode and decode its values.
//!
//! The trait bounds are checked once, where a [`Method`] is created, and its functions are stored. Generated clients
//! and servers therefore need no bounds of their own: a type that does not implement `Serialize` causes one compiler
//! error, at that type, and not one in every function that uses it.

mod error_probe;

use std::{any::TypeId, cell::Cell, ops::Deref};

use bytes::{Bytes, BytesMut};

use crate::{
    base::{AppError, Attachment, HttpStatus},
    codec::{CodecError, Codecs, Layout, MessageType, SharedMessage, WireValue, reflect::Traceable},
    descriptor::{DescribedType, MethodDescriptor, MethodLayout, TypePair},
    streaming::{
        Streaming,
        encoding::{decode_items, encode_items},
    },
};

/// A method with the arguments `A`, a tuple, that returns `Result<T, E>`.
pub struct Method<A, T, E> {
    pub(crate) layout: &'static MethodLayout,
    pub(crate) arguments: Marshaller<A, MethodLayout>,
    pub(crate) ok: Marshaller<T>,
    pub(crate) err: Marshaller<E>,
    /// Whether `E` is [`AppError`], which a caller can decode without knowing the method.
    pub(crate) err_is_app_error: bool,
}

impl<A, T, E> Method<A, T, E> {
    /// Creates a method. The first call for each method traces its types.
    #[inline]
    pub fn new(
        descriptor: &'static MethodDescriptor,
        RequestMarshaller(arguments, request): RequestMarshaller<A>,
        ResponseMarshallers { ok, err, err_is_app_error, types }: ResponseMarshallers<T, E>,
    ) -> Self {
        Self {
            layout: descriptor.layout(typeid::of::<Self>(), request, types),
            arguments,
            ok,
            err,
            err_is_app_error,
        }
    }

    /// Adds the JSON Schemas of the arguments, the result and the error, in this order.
    #[inline]
    #[must_use]
    pub fn with_described_types(self, types: &'static [DescribedType]) -> Self {
        self.layout.described_types.get_or_init(|| types);
        self
    }

    /// Returns the traced types.
    pub fn layout(self) -> &'static MethodLayout {
        self.layout
    }

    /// The case of [`HttpStatusProbe`] for an error type without a status.
    pub fn with_http_status(&self) -> Self {
        *self
    }
}

/// Finds out whether an error type implements [`HttpStatus`]. Without this bound, the compiler selects the function of the
/// same name behind `Deref`.
pub struct HttpStatusProbe<A, T, E>(pub Method<A, T, E>);

impl<A, T, E: HttpStatus + WireValue> HttpStatusProbe<A, T, E> {
    /// Returns the method, whose layout can now read the status of an error.
    pub fn with_http_status(&self) -> Method<A, T, E> {
        self.layout
            .http_status
            .get_or_init(|| |layout, error| Some(layout.decode::<E>(error).ok()?.http_status()));
        self.0
    }
}

impl<A, T, E> Deref for HttpStatusProbe<A, T, E> {
    type Target = Method<A, T, E>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<A, T, E> Clone for Method<A, T, E> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<A, T, E> Copy for Method<A, T, E> {}

/// The marshaller and the types of a method's arguments.
pub struct RequestMarshaller<A>(Marshaller<A, MethodLayout>, TypePair);

/// The marshallers and the types of a method's result.
pub struct ResponseMarshallers<T, E> {
    ok: Marshaller<T>,
    err: Marshaller<E>,
    err_is_app_error: bool,
    types: TypePair,
}

impl<T, E: WireValue> ResponseMarshallers<T, E> {
    /// `V` is `T`, or the type of its items.
    fn new<V: WireValue>(ok: Marshaller<T>) -> Self {
        let types = const { &[MessageType::of::<V>(), MessageType::of::<E>()] };
        Self {
            ok,
            err: Marshaller::new(),
            err_is_app_error: TypeId::of::<E>() == TypeId::of::<AppError>(),
            types,
        }
    }
}

/// Returns the marshallers of a `Result<T, E>`.
pub fn response_marshallers<T: WireValue, E: WireValue>() -> ResponseMarshallers<T, E> {
    ResponseMarshallers::new::<T>(Marshaller::new())
}

/// Returns the marshallers of a `Result<Streaming<T>, E>`.
pub fn streaming_response_marshallers<T: WireValue, E: WireValue>() -> ResponseMarshallers<Streaming<T>, E> {
    ResponseMarshallers::new::<T>(Marshaller {
        encode: |layout, codecs, items, _, _| Ok(Some(encode_items(layout, codecs, items))),
        decode: |layout, _, items| Ok(decode_items(layout, items)),
    })
}

/// The encoded items of a stream, if a message has one.
type Items = Option<Streaming<Bytes>>;

/// Encodes and decodes the values of a type. `L` contains the layout of the type.
pub(crate) struct Marshaller<T, L: 'static = Layout> {
    /// Appends the encoded value to a buffer.
    encode: fn(&'static L, Codecs, T, &mut BytesMut, Attachments<'_>) -> Result<Items, CodecError>,
    decode: fn(&'static L, &[u8], Items) -> Result<T, CodecError>,
}

type Attachments<'a> = Option<&'a mut Vec<Attachment>>;

/// An encoded value.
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

impl<T, L> Marshaller<T, L> {
    pub(crate) fn encode_message(
        &self,
        layout: &'static L,
        codecs: Codecs,
        value: T,
    ) -> Result<Encoded, CodecError> {
        let (mut scratch, mut attachments) = (take_scratch_buffer(), Vec::new());
        let items = (self.encode)(
            layout,
            codecs,
            value,
            &mut scratch,
            codecs.attachments.then_some(&mut attachments),
        )?;
        Ok(Encoded { payload: finish_message(scratch), attachments, items })
    }

    /// Decodes a value, whose large `Bytes` can be a slice of `message`.
    #[inline]
    pub(crate) fn decode_message(
        &self,
        layout: &'static L,
        message: &Bytes,
        items: Items,
    ) -> Result<T, CodecError> {
        let _shared = SharedMessage::new(message);
        (self.decode)(layout, message, items)
    }
}

/// The buffer is taken, not borrowed, because a `Serialize` of the user can encode another value. That one then uses a new buffer.
fn take_scratch_buffer() -> BytesMut {
    SCRATCH_BUFFER.try_with(Cell::take).ok().flatten().unwrap_or_default()
}

/// Returns the message in `scratch`, and keeps a small buffer for the next one. Not generic, so that it is compiled only once.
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

impl<T, L> Clone for Marshaller<T, L> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T, L> Copy for Marshaller<T, L> {}

impl<T: WireValue> Marshaller<T> {
    fn new() -> Self {
        Self {
            encode: |layout, codecs, value, out, attachments| {
                layout.encode_with_attachments(codecs, &value, out, attachments).map(|()| None)
            },
            decode: |layout, bytes, _| layout.decode(bytes),
        }
    }
}

impl<A: WireValue> RequestMarshaller<A> {
    fn without_stream(types: TypePair) -> Self {
        let marshaller = Marshaller::<A, MethodLayout> {
            encode: |layout, codecs, arguments, out, attachments| {
                layout.arguments.encode_with_attachments(codecs, &arguments, out, attachments).map(|()| None)
            },
            decode: |layout, bytes, _| layout.arguments.decode(bytes),
        };
        Self(marshaller, types)
    }
}

impl<A: WireValue, I: WireValue> RequestMarshaller<(A, Streaming<I>)> {
    fn with_stream(types: TypePair) -> Self {
        let marshaller = Marshaller::<(A, Streaming<I>), MethodLayout> {
            encode: |layout, codecs, (arguments, items), out, attachments| {
                layout.arguments.encode_with_attachments(codecs, &arguments, out, attachments)?;
                Ok(Some(encode_items(&layout.request_item, codecs, items)))
            },
            decode: |layout, bytes, items| {
                Ok((layout.arguments.decode(bytes)?, decode_items(&layout.request_item, items)))
            },
        };
        Self(marshaller, types)
    }
}

/// The types of these arguments and of the items of a stream.
macro_rules! request_types {
    ($($types:ident)*; $item:ty) => {
        const {
            let arguments = MessageType::with_parts::<($($types,)*)>(const { &[$(Traceable::of::<$types>()),*] });
            [arguments, MessageType::of::<$item>()]
        }
    };
}

/// Defines two functions for a number of arguments: one returns the marshaller for the arguments alone, the other for
/// the arguments and a stream. The largest number is that of the tuples that serde supports.
///
/// Each argument type is a separate parameter, so that the compiler reports the one that cannot be encoded.
macro_rules! arguments {
    ($arguments:ident $upload:ident: $($types:ident)*) => {
        /// Returns the marshaller for this number of arguments.
        pub fn $arguments<$($types: WireValue),*>() -> RequestMarshaller<($($types,)*)> {
            RequestMarshaller::without_stream(&request_types!($($types)*; ()))
        }

        /// Returns the marshaller for this number of arguments and a stream of `I`.
        pub fn $upload<$($types: WireValue,)* I: WireValue>() -> RequestMarshaller<(($($types,)*), Streaming<I>)> {
            RequestMarshaller::with_stream(&request_types!($($types)*; I))
        }
    };
}

arguments!(arguments_0 upload_0:);
arguments!(arguments_1 upload_1: T1);
arguments!(arguments_2 upload_2: T1 T2);
arguments!(arguments_3 upload_3: T1 T2 T3);
arguments!(arguments_4 upload_4: T1 T2 T3 T4);
arguments!(arguments_5 upload_5: T1 T2 T3 T4 T5);
arguments!(arguments_6 upload_6: T1 T2 T3 T4 T5 T6);
arguments!(arguments_7 upload_7: T1 T2 T3 T4 T5 T6 T7);
arguments!(arguments_8 upload_8: T1 T2 T3 T4 T5 T6 T7 T8);
arguments!(arguments_9 upload_9: T1 T2 T3 T4 T5 T6 T7 T8 T9);
arguments!(arguments_10 upload_10: T1 T2 T3 T4 T5 T6 T7 T8 T9 T10);
arguments!(arguments_11 upload_11: T1 T2 T3 T4 T5 T6 T7 T8 T9 T10 T11);
arguments!(arguments_12 upload_12: T1 T2 T3 T4 T5 T6 T7 T8 T9 T10 T11 T12);
arguments!(arguments_13 upload_13: T1 T2 T3 T4 T5 T6 T7 T8 T9 T10 T11 T12 T13);
arguments!(arguments_14 upload_14: T1 T2 T3 T4 T5 T6 T7 T8 T9 T10 T11 T12 T13 T14);
arguments!(arguments_15 upload_15: T1 T2 T3 T4 T5 T6 T7 T8 T9 T10 T11 T12 T13 T14 T15);
arguments!(arguments_16 upload_16: T1 T2 T3 T4 T5 T6 T7 T8 T9 T10 T11 T12 T13 T14 T15 T16);
