//! Sends arguments as the plain JSON of `/api`, so that the server refuses unknown fields.

use std::time::Duration;

use bytes::Bytes;
use rpcnet::{
    Codec,
    private::plain_json::PREFIX,
    schema::{Definition, Field, ServiceSchema, Type},
};
use serde_json::Value;

use crate::{cluster::Worker, invocation::Invocation};

/// The members with which the JSON of the protocol marks a value.
const TAGS: [&str; 4] = ["$bytes", "$float", "$map", "$some"];

/// The maximum wait for the handshake that shows the release of a server. The call reports a failed connection.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Ends the search in a type such as `struct Chain(Option<Box<Chain>>)`.
const DEPTH_MAX: usize = 512;

/// Returns a message as plain JSON, unless that changes its meaning or a worker runs a release without it.
pub(super) async fn select(invocation: &Invocation, workers: &[Worker], message: Bytes) -> Bytes {
    let (Some(service), Some(method)) = (&invocation.service, &invocation.method) else { return message };
    let json = &message[Codec::JSON_PREFIX.len()..];

    if has_other_meaning(service, &method.arguments, json) || !reads_plain_json(workers).await {
        return message;
    }
    [PREFIX, json].concat().into()
}

/// Returns false if a connected worker lacks plain JSON. Any other such worker rejects the call before it runs.
async fn reads_plain_json(workers: &[Worker]) -> bool {
    let records = || workers.iter().filter_map(|worker| worker.channel.server_records());
    if records().next().is_none() {
        let _ = tokio::time::timeout(HANDSHAKE_TIMEOUT, workers[0].channel.ready()).await;
    }
    records().all(|records| records.reads_plain_json)
}

/// Scripts for release 0.2.1 can use tags, and a string for its UTF-8 bytes. Plain JSON would read that string as base64.
fn has_other_meaning(service: &ServiceSchema, arguments: &[Field], json: &[u8]) -> bool {
    serde_json::from_slice(json)
        .is_ok_and(|value| has_tag(&value) || has_text_in_fields(service, arguments, &value, 0))
}

fn has_tag(value: &Value) -> bool {
    match value {
        Value::Array(elements) => elements.iter().any(has_tag),
        Value::Object(members) => {
            members.iter().any(|(name, value)| TAGS.contains(&name.as_str()) || has_tag(value))
        }
        _ => false,
    }
}

fn has_text_in_fields(service: &ServiceSchema, fields: &[Field], value: &Value, depth: usize) -> bool {
    fields.iter().enumerate().any(|(index, field)| {
        let named = field.aliases.iter().chain([&field.name]).filter_map(|name| value.get(name));
        named.chain(value.get(index)).any(|value| has_text_for_bytes(service, &field.value, value, depth))
    })
}

fn has_text_for_bytes(service: &ServiceSchema, expected: &Type, value: &Value, depth: usize) -> bool {
    let has_text = |expected: &Type, value: &Value| {
        depth < DEPTH_MAX && has_text_for_bytes(service, expected, value, depth + 1)
    };

    match (service.resolve(expected), value) {
        (Type::Binary, Value::String(_)) => true,
        (Type::Optional(content), _) => has_text(content, value),
        (Type::List(element), Value::Array(values)) => values.iter().any(|value| has_text(element, value)),
        (Type::Tuple(elements), Value::Array(values)) => {
            elements.iter().zip(values).any(|(element, value)| has_text(element, value))
        }
        (Type::Map(key, content), Value::Object(members)) => {
            members.values().any(|value| *service.resolve(key) == Type::Binary || has_text(content, value))
        }
        (Type::Named(name), _) => match service.types.get(name) {
            Some(Definition::Struct { fields, .. }) => has_text_in_fields(service, fields, value, depth + 1),
            Some(Definition::Enum { variants, .. }) => variants.iter().any(|variant| {
                let mut values =
                    variant.aliases.iter().chain([&variant.name]).filter_map(|name| value.get(name));
                variant.content.as_ref().is_some_and(|content| values.any(|value| has_text(content, value)))
            }),
            _ => false,
        },
        _ => false,
    }
}
