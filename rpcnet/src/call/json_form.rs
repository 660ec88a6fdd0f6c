//! The form of a message in JSON, in which stores and other versions of a service can read and compare it.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use super::Response;
use crate::{
    base::ResponseKind,
    codec::{Codec, Layout, named_to_json},
    descriptor::MethodLayout,
};

/// Returns `None` if the response has no equal form in JSON.
pub(crate) fn response_as_json(method: Option<&MethodLayout>, response: &Response) -> Option<Bytes> {
    match Codec::of_message(&response.payload) {
        Codec::Json => Some(response.payload.clone()),
        Codec::Named => named_to_json(&response.payload).ok(),
        Codec::Bincode => equal_json(layout_of(method?, response), &response.payload),
    }
}

/// Returns `None` if the message has no equal form in JSON. A type can redact its value in JSON only.
pub(crate) fn equal_json(layout: &Layout, message: &Bytes) -> Option<Bytes> {
    let value_of =
        |message: &Bytes| layout.canonical_message(message).map_or_else(|| message.clone(), Bytes::from);
    to_json(layout, message).filter(|json| value_of(json) == value_of(message))
}

pub(crate) fn to_json(layout: &Layout, message: &Bytes) -> Option<Bytes> {
    Some(catch_unwind(AssertUnwindSafe(|| layout.write_as_json(message))).ok()?.ok()?.freeze())
}

pub(crate) fn layout_of<'a>(method: &'a MethodLayout, response: &Response) -> &'a Layout {
    if response.kind == ResponseKind::Ok { &method.ok } else { &method.err }
}
