//! The calls that a journal has recorded for a step without a value. Their services may have forgotten them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::journal::Message;
use crate::{
    call::{
        Request, Response,
        json_form::{layout_of, to_json},
    },
    codec::{Codec, named_to_json},
    descriptor::MethodLayout,
    idempotency::store::StoredResponse,
};

/// The content of `StepRow::earlier_calls`, with one call per method. Later releases must read it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct EarlierCalls(pub(super) Vec<EarlierCall>);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct EarlierCall {
    pub(super) method: u64,
    /// In the form of `StoredResponse::to_bytes`.
    pub(super) response: Option<Bytes>,
    pub(super) message: Option<Message>,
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

    /// Returns the recorded response of a method, if this version of it can read that.
    pub(crate) fn response(&self, method: u64, layout: Option<&MethodLayout>) -> Option<Response> {
        let response = StoredResponse::from_bytes(self.find(method)?.response.as_ref()?)?.to_response();
        let is_readable =
            layout.is_none_or(|layout| to_json(layout_of(layout, &response), &response.payload).is_some());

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
