//! The calls that a journal has recorded for a step without a value. Their services may have forgotten them.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::journal::Message;
use crate::{
    call::{
        Request, Response,
        json_form::{layout_of, to_json},
    },
    codec::{Codec, named_to_json},
    idempotency::store::StoredResponse,
};

/// The content of `StepRow::earlier_calls`, with one call per method. Later releases must read it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct EarlierCalls(pub(super) Vec<EarlierCall>);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct EarlierCall {
    pub(super) method: u64,
    /// The hash of its arguments, unless it is known to be the step's only call of that method.
    #[serde(default)]
    pub(super) arguments: Option<Uuid>,
    /// In the form of `StoredResponse::to_bytes`.
    pub(super) response: Option<Bytes>,
    pub(super) message: Option<Message>,
    /// Whether this run of the step has got the response.
    #[serde(skip)]
    pub(super) is_used: AtomicBool,
}

impl EarlierCalls {
    /// Without them, a step sends its calls. Its keyed one still has its age, so that its service replays or refuses it.
    pub(crate) fn decode(json: Option<&str>) -> Self {
        json.and_then(|json| Codec::Json.decode(json.as_bytes()).ok()).unwrap_or_default()
    }

    pub(super) fn encode(&self) -> Option<String> {
        if self.0.is_empty() {
            return None;
        }

        let message = Codec::Json.encode(self).expect("JSON supports these types");
        Some(String::from_utf8_lossy(&message[Codec::JSON_PREFIX.len()..]).into_owned())
    }

    pub(crate) fn has_response(&self, method: u64) -> bool {
        self.find(method).is_some_and(|call| call.response.is_some())
    }

    /// Returns the recorded response to a call of the request `request_id`, if this version of the method can read it.
    ///
    /// A step can have stopped after the first call of a loop. Its further calls are others, also if they poll with equal arguments.
    pub(crate) fn response(&self, request_id: Uuid, method: u64, request: &Request) -> Option<Response> {
        let call = self.find(method)?;
        if call.arguments.is_some_and(|hash| hash != arguments_hash(request_id, request)) {
            return None;
        }

        // A step has one keyed call, so a further one is its retry.
        if call.is_used.swap(true, Relaxed) && request.request_id.is_none() {
            return None;
        }

        let response = StoredResponse::from_bytes(call.response.as_ref()?)?.to_response();
        let is_readable = request
            .layout
            .is_none_or(|layout| to_json(layout_of(layout, &response), &response.payload).is_some());
        is_readable.then_some(response)
    }

    /// Gives a keyed call its first arguments, because the record that an earlier release has written matches only those.
    pub(crate) fn restore_arguments(&self, method: u64, request: &mut Request) {
        let message = self.find(method).and_then(|call| call.message.as_ref());

        if let Some(payload) = message.and_then(|message| payload_for(request, message)) {
            request.payload = payload;
        }
    }

    fn find(&self, method: u64) -> Option<&EarlierCall> {
        self.0.iter().find(|call| call.method == method)
    }
}

/// Returns the hash by which a journal identifies the arguments of a call.
fn arguments_hash(request_id: Uuid, request: &Request) -> Uuid {
    let message = request.arguments().to_contiguous();
    let canonical = request.layout.and_then(|layout| layout.arguments.canonical_message(&message));
    let caller = request.options.get_on_behalf_of().map_or("", |caller| caller.name());

    let parts = [caller.as_bytes(), canonical.as_deref().unwrap_or(&message)];
    parts.into_iter().fold(request_id, |hash, part| Uuid::new_v5(&hash, part))
}

/// Returns the recorded arguments in a form that the version of the method in `request` can send.
fn payload_for(request: &Request, message: &Message) -> Option<Bytes> {
    if message.fingerprint == request.fingerprint {
        return Some(message.bytes.clone());
    }

    let json = match Codec::of_message(&message.bytes) {
        Codec::Json => message.bytes.clone(),
        Codec::Named => named_to_json(&message.bytes).ok()?,
        Codec::Bincode => message.json.clone()?,
    };
    to_json(&request.layout?.arguments, &json).is_some().then_some(json)
}
