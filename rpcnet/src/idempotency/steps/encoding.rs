//! The form of calls and results in a journal. Another version of the service must be able to read it.

use bytes::Bytes;
use uuid::Uuid;

use super::journal::{CallId, CallKind, Message};
use crate::{
    base::MethodId,
    call::{
        Request, Response,
        json_form::{equal_json, layout_of, response_as_json, to_json},
    },
    codec::{Codec, named_to_json, original_message},
    descriptor::{Idempotency, MethodLayout},
    idempotency::values::StoredResponse,
};

/// The maximum size of the results in one journal, without the small ones.
pub(super) const RESULTS_BYTES_MAX: usize = 1 << 20;

/// A result up to this size is always recorded, so that a large read cannot displace the receipt of a charge.
pub(super) const SMALL_RESULT_BYTES_MAX: usize = 1 << 10;

/// The maximum size of the values of `Context::run_step` in one journal. Each rerun reads them all.
pub(super) const VALUES_BYTES_MAX: usize = 4 << 20;

/// The maximum size of recorded arguments. An upload must not go to the store too.
const MESSAGE_BYTES_MAX: usize = 16 << 10;

/// Identifies a call of the request `request_id`. Returns `None` if the call is not safe to repeat.
pub(super) fn call_id(request_id: Uuid, request: &Request) -> Option<CallId> {
    let kind = match request.idempotency {
        Idempotency::Read => CallKind::Read,
        other if other.is_idempotent() => CallKind::Idempotent,
        _ if request.request_id.is_some() => CallKind::Keyed,
        _ => return None,
    };

    // As in the records of its server, a renamed method keeps its first name.
    let first_name = request.layout.and_then(|layout| layout.descriptor.aliases.first());
    let method = first_name.map_or(request.method, |name| MethodId::from_name(name));

    let message = request.arguments().to_contiguous();
    let canonical = request.layout.and_then(|layout| layout.arguments.canonical_message(&message));
    let caller = request.options.get_on_behalf_of().map_or("", |caller| caller.name());
    let parts = [caller.as_bytes(), canonical.as_deref().unwrap_or(&message)];

    let arguments = parts.into_iter().fold(request_id, |hash, part| Uuid::new_v5(&hash, part));
    Some(CallId { kind, method: method.to_bits(), arguments })
}

/// Returns the arguments of a keyed call, unless they are too large.
pub(super) fn message_of(request: &Request) -> Option<Message> {
    if request.request_id.is_none() || request.payload.len() > MESSAGE_BYTES_MAX {
        return None;
    }

    let bytes = Bytes::from(original_message(&request.payload).into_owned());
    let json = match (Codec::of_message(&bytes), request.layout) {
        (Codec::Bincode, Some(method)) => equal_json(&method.arguments, &bytes),
        _ => None,
    };
    Some(Message { fingerprint: request.fingerprint, bytes, json })
}

/// Returns the recorded arguments in a form that the version of the method in `request` can send.
pub(super) fn payload_for(request: &Request, message: &Message) -> Option<Bytes> {
    if message.fingerprint == request.fingerprint {
        return Some(message.bytes.clone());
    }

    let json = match Codec::of_message(&message.bytes) {
        Codec::Json => message.bytes.clone(),
        Codec::Named => named_to_json(&message.bytes).ok()?,
        Codec::Bincode => message.json.clone()?,
    };
    let method = request.layout?;
    to_json(&method.arguments, &json).is_some().then_some(json)
}

/// Returns `None` for a stream, and for a result that is too large or has no equal form in JSON.
pub(super) fn encode_response(method: Option<&MethodLayout>, response: &Response) -> Option<Bytes> {
    if response.items.is_some() || response.payload.len() > RESULTS_BYTES_MAX {
        return None;
    }

    let json = response_as_json(method, response)?;
    Some(StoredResponse::new(&Response::new(response.kind, json)).to_bytes().into())
}

/// Returns `None` if this version of the method cannot read the response.
pub(super) fn decode_response(method: Option<&MethodLayout>, recorded: &[u8]) -> Option<Response> {
    let response = StoredResponse::from_bytes(recorded)?.to_response();
    let is_readable =
        method.is_none_or(|method| to_json(layout_of(method, &response), &response.payload).is_some());
    is_readable.then_some(response)
}
