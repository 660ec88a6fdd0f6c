//! The arguments of a durable request in JSON, which other versions of the service can read.

use std::{
    borrow::Cow,
    panic::{AssertUnwindSafe, catch_unwind},
};

use bytes::Bytes;

use crate::{
    base::{Executed, Reason, Status},
    codec::{Codec, CodecError, Layout, keep_sent_members, original_message},
    descriptor::MethodLayout,
    server::routing::{handler::ReceivedRequest, versions::undecodable_arguments},
};

/// The maximum size of the stored arguments. Each run reads them from the store.
const BYTES_MAX: usize = 1 << 20;

/// The size of a message above which its JSON is measured before it is written. Escapes and field names can multiply that size.
const MEASURED_BYTES_MIN: usize = 32 << 10;

/// Like [`to_json_of_any_size`], with the limit for a new request.
pub(super) fn to_json(method: &MethodLayout, request: &ReceivedRequest) -> Result<String, Status> {
    let message = &request.payload;

    // A message in JSON or in the named codec can omit fields with defaults, and is then stored without them. So a small one can fit
    // although its whole JSON does not.
    let bytes_min = if Codec::of_message(message) == Codec::Bincode { MEASURED_BYTES_MIN } else { BYTES_MAX };
    if message.len() > bytes_min
        && request.unknown_field_error().is_none()
        && method.arguments.exceeds_in_json(message, BYTES_MAX)
    {
        return Err(too_large());
    }

    let json = to_json_of_any_size(method, request)?;
    if json.len() > BYTES_MAX { Err(too_large()) } else { Ok(json) }
}

/// Returns the arguments of a call in JSON, or an error if a later run would get other values from it.
pub(super) fn to_json_of_any_size(
    method: &MethodLayout,
    request: &ReceivedRequest,
) -> Result<String, Status> {
    if let Some(refusal) = request.unknown_field_error() {
        return Err(refusal.clone());
    }
    let layout = &method.arguments;

    // This runs the `Deserialize` and the `Serialize` of the user.
    let message = match catch_unwind(AssertUnwindSafe(|| layout.write_as_json(&request.payload))) {
        Ok(Ok(message)) => message,
        Ok(Err(error)) if !layout.can_decode(&request.payload) => {
            return Err(undecodable_arguments(method, request, &error));
        }
        _ => return Err(changed_by_json()),
    };

    let json = message.strip_prefix(Codec::JSON_PREFIX).and_then(|json| str::from_utf8(json).ok());
    let json = json.ok_or_else(changed_by_json)?;

    // A version that lacks a field would leave the request to others because of its default, as after a rollback.
    let value = value_of(layout, &request.payload);
    if let Some(sent) = keep_sent_members(json, &request.payload)
        && sent.len() < json.len()
        && value_of(layout, &json_message(&sent)) == value
    {
        return Ok(sent);
    }

    if value_of(layout, &message) != value {
        return Err(changed_by_json());
    }
    Ok(json.to_owned())
}

pub(super) fn is_too_large(refusal: &Status) -> bool {
    refusal.reason() == Reason::MessageTooLarge
}

/// Returns an error if this version of the method cannot read stored arguments, or would drop one of their values.
pub(super) fn check_stored(
    method: &MethodLayout,
    json: &str,
    accepts_dropped_fields: bool,
) -> Result<(), CodecError> {
    let (layout, message) = (&method.arguments, json_message(json));
    let check = || {
        if accepts_dropped_fields {
            return layout.with_value(&message, &mut |_| Ok(()));
        }
        layout.check_argument_names(&message)?;
        layout.check_fields(&message)
    };

    // This runs the `Deserialize` of the user.
    catch_unwind(AssertUnwindSafe(check))
        .unwrap_or_else(|_| Err(CodecError::new("decoding them has panicked")))
}

/// Returns whether a call has the stored values for this version of the method, as it does if one lacks a field with a default.
pub(super) fn are_equal(method: &MethodLayout, stored: &str, message: &[u8]) -> bool {
    // Without a field that this version lacks, the stored arguments could equal those of another request.
    check_stored(method, stored, false).is_ok()
        && value_of(&method.arguments, &json_message(stored)) == value_of(&method.arguments, message)
}

/// Returns the message with a value that is stored as JSON.
pub(super) fn json_message(json: &str) -> Bytes {
    [Codec::JSON_PREFIX, json.as_bytes()].concat().into()
}

/// Returns bytes that are equal for messages with equal values.
fn value_of<'a>(layout: &Layout, message: &'a [u8]) -> Cow<'a, [u8]> {
    layout.canonical_message(message).map_or_else(|| original_message(message), Cow::Owned)
}

fn changed_by_json() -> Status {
    let message = "call rejected: a durable method stores its arguments as JSON, and would read other values from that; use types \
                   that serialize all their content, and whose defaults do not change";
    Status::new(Reason::UndecodableArguments, Executed::No, message)
}

fn too_large() -> Status {
    let message = format!(
        "call rejected: a durable method stores at most {BYTES_MAX} bytes of arguments in JSON, and these have more; upload the \
         data first, and pass its key"
    );
    Status::new(Reason::MessageTooLarge, Executed::No, message)
}
