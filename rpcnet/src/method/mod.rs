//! A typed method, and the functions that encode and decode its values.
//!
//! The trait bounds are checked once, where a [`Method`] is created, and its functions are stored. Generated clients
//! and servers therefore need no bounds of their own: a type that does not implement `Serialize` causes one compiler
//! error, at that type, and not one in every function that uses it.
//!
//! Each generic function here is compiled for each method of a user's program, and so is each closure in it. They are therefore thin
//! shells around functions without type parameters. The benchmark `codegen` measures the result.

mod error_probe;
mod marshaller;

use std::{any::TypeId, ops::Deref};

pub(crate) use self::marshaller::{Encoded, Marshaller};
use crate::{
    base::{AppError, HttpStatus},
    codec::{Layout, MessageType, WireValue, reflect::Traceable},
    descriptor::{DescribedType, MethodDescriptor, MethodLayout, TypePair},
    streaming::Streaming,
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
        let _ = self.layout.described_types.set(types);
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
        let _ = self.layout.http_status.set(read_http_status::<E>);
        self.0
    }
}

fn read_http_status<E: HttpStatus + WireValue>(layout: &Layout, error: &[u8]) -> Option<u16> {
    Some(layout.decode::<E>(error).ok()?.http_status())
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
            err: Marshaller::of_value(),
            err_is_app_error: TypeId::of::<E>() == TypeId::of::<AppError>(),
            types,
        }
    }
}

/// Returns the marshallers of a `Result<T, E>`.
pub fn response_marshallers<T: WireValue, E: WireValue>() -> ResponseMarshallers<T, E> {
    ResponseMarshallers::new::<T>(Marshaller::of_value())
}

/// Returns the marshallers of a `Result<Streaming<T>, E>`.
pub fn streaming_response_marshallers<T: WireValue, E: WireValue>() -> ResponseMarshallers<Streaming<T>, E> {
    ResponseMarshallers::new::<T>(Marshaller::of_stream())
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
            RequestMarshaller(Marshaller::of_arguments(), &request_types!($($types)*; ()))
        }

        /// Returns the marshaller for this number of arguments and a stream of `I`.
        pub fn $upload<$($types: WireValue,)* I: WireValue>() -> RequestMarshaller<(($($types,)*), Streaming<I>)> {
            RequestMarshaller(Marshaller::of_upload(), &request_types!($($types)*; I))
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
