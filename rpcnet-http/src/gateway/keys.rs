//! Converts the header `Idempotency-Key` to the request id of a call.

use axum::http::HeaderMap;
use rpcnet::{Idempotency, Identity, Request, Status};
use uuid::{Uuid, Version};

use super::headers::{self, invalid_request};

/// The namespace of request ids that are derived from idempotency keys. Changing it would make stored records unreachable.
const KEY_NAMESPACE: Uuid = Uuid::from_u128(0x6b1f_0c52_9a47_4d3e_8e25_c7d1_53b0_a964);

pub(super) fn key(headers: &HeaderMap) -> Option<&str> {
    headers::text(headers, "idempotency-key")
}

/// Sets the request id, if the method of the request has one.
///
/// `key_owner` is the caller of a forwarded call. Workers see only this node, so they cannot separate the keys of its callers.
pub(super) fn add_request_id(
    request: &mut Request,
    headers: &HeaderMap,
    key_owner: Option<&Identity>,
) -> Result<(), Status> {
    let name = &request.name;
    request.request_id = match (request.idempotency, key(headers)) {
        (Idempotency::Keyed, Some(key)) => Some(request_id(key, key_owner)?),
        (Idempotency::Keyed, None) => {
            return Err(invalid_request(format!(
                "{name} requires the header `Idempotency-Key`; send a new UUID with each request, and the same one with its retries"
            )));
        }
        (Idempotency::AtMostOnce, Some(_)) => {
            return Err(invalid_request(format!(
                "{name} has no parameter `request_id`, so a retry would run it again; remove the header `Idempotency-Key`"
            )));
        }
        _ => None,
    };
    Ok(())
}

/// Converts an idempotency key, with or without the quotes of the IETF draft.
fn request_id(key: &str, owner: Option<&Identity>) -> Result<Uuid, Status> {
    let key = key.strip_prefix('"').and_then(|key| key.strip_suffix('"')).unwrap_or(key);
    let id = match key.parse::<Uuid>() {
        // Derived ids have this version. An anonymous client could compute that of another caller, and get its response.
        Ok(id) if id.get_version() == Some(Version::Sha1) => Uuid::new_v5(&KEY_NAMESPACE, id.as_bytes()),
        Ok(id) => id,
        Err(_) => Uuid::new_v5(&KEY_NAMESPACE, key.as_bytes()),
    };
    // Scripts send these values for a variable that was not set. Different requests would then get the same response.
    if ["", "null", "undefined", "None"].contains(&key) || id.is_nil() || id.is_max() {
        return Err(invalid_request(
            "the `Idempotency-Key` is empty, a placeholder or not ASCII; send a new UUID with each request",
        ));
    }
    Ok(owner.map_or(id, |owner| Uuid::new_v5(&id, owner.as_str().as_bytes())))
}
