//! The document `/api/openapi.json`, in [OpenAPI 3.1](https://spec.openapis.org/oas/v3.1.0): its operations, headers and errors.

mod keys;
mod names;
mod types;

use std::collections::BTreeMap;

use rpcnet::{
    CallKind, Idempotency,
    schema::{
        Schema,
        plain::{PlainMethod, Shape},
    },
    workspace::Verb,
};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use self::{
    names::{ERROR, OperationIds, component_names},
    types::{Types, described},
};

const INTRODUCTION: &str = "\
A failure with the status 408, 429, 502, 503 or 504, and a lost connection, are transient. Retry them if `Rpcnet-Executed` is `no`, \
or if the description of the operation permits it.

A float that is not finite is one of the strings `NaN`, `Infinity` and `-Infinity`. An integer can also be sent as a decimal string. \
Requests must have no unknown members, but a later version of a service can add members to its responses.";

const STREAM: &str = "\
Server-sent events. The data of each event without a name is one item as JSON, with the schema `x-rpcnet-item`. The last event is \
`end`, or `error` with an `RpcError` as its data. Without one of them, the stream is incomplete.";

const START: &str = "\
Stores the request without waiting for its result, and the workers finish it. It also succeeds if the key is already stored with these \
arguments.";

const STATUS: &str = "\
Returns the state of the request that this client has sent with the `Idempotency-Key`. It starts nothing, so a retry is always safe. \
Without credentials, the key must be a random UUID.";

/// The headers with milliseconds have at most 10 digits.
const MILLISECONDS_MAX: u64 = 9_999_999_999;

/// The keys that scripts send for a variable that was not set. The port rejects them.
const PLACEHOLDER_KEYS: &str = r"^(?:null|undefined|None|(?:\{|urn:uuid:)?(?:[0-]{32,36}|[Ff-]{32,36})\}?)$";

/// Returns the text of the document. It describes all methods except those that take a stream.
pub(crate) fn document(schema: &Schema, has_tokens: bool) -> String {
    let services =
        BTreeMap::from_iter(schema.services.iter().map(|(name, service)| (&**name, service.plain())));
    let names = component_names(&services);

    let mut ids = OperationIds::new(&services);
    let mut tags = Vec::new();
    let mut paths = Map::new();
    let mut schemas = Map::from_iter([(ERROR.to_owned(), error_schema())]);
    for (service_name, service) in &services {
        let types = Types { service_name, service, names: &names };
        tags.push(described(json!({ "name": service_name }), &service.docs));
        schemas.extend(types.components());

        for (name, method) in &service.methods {
            for (verb, mut operation) in operations(&types, method) {
                operation["operationId"] = ids.claim(service_name, name, verb).into();
                operation["tags"] = json!([service_name]);

                let path = format!("/api/{service_name}/{name}");
                let path = verb.map(|verb| verb.path(&path)).unwrap_or(path);
                paths.insert(path, json!({ "post": operation }));
            }
        }
    }

    let mut document = json!({
        "openapi": "3.1.0",
        // Relative to the document, so that it also holds under a prefix and behind a proxy.
        "servers": [{ "url": ".." }],
        "tags": tags,
        "paths": paths,
        "components": { "schemas": schemas, "parameters": headers(), "responses": { ERROR: error_response(None) } },
    });

    // Services have no version number, so a hash identifies this version of them.
    let hash = Uuid::new_v5(&Uuid::nil(), document.to_string().as_bytes());
    let version = format!("{:08x}", hash.as_fields().0);
    document["info"] = json!({ "title": "RpcNet services", "version": version, "description": INTRODUCTION });

    if has_tokens {
        document["components"]["securitySchemes"] =
            json!({ "token": { "type": "http", "scheme": "bearer" } });
        document["security"] = json!([{ "token": [] }]);
    }
    types::to_text(&document)
}

fn operations(types: &Types<'_>, method: &PlainMethod) -> Vec<(Option<Verb>, Value)> {
    let mut operations = Vec::new();

    if matches!(method.kind, CallKind::Unary | CallKind::ServerStreaming) {
        operations.push((None, call_operation(types, method)));
    }
    if method.durable {
        operations.push((Some(Verb::Start), start_operation(types, method)));
        operations.push((Some(Verb::Status), status_operation(types, method)));
    }
    operations
}

fn call_operation(types: &Types<'_>, method: &PlainMethod) -> Value {
    let (idempotency, retries) = retries(method.idempotency);
    let description = format!("{}\n\n{retries}", method.docs);

    let mut headers = vec!["Rpcnet-Timeout-Ms", "Rpcnet-Large-Integers"];
    if method.idempotency == Idempotency::Keyed {
        headers.extend(["Idempotency-Key", "Rpcnet-Retry-Age-Ms"]);
    }

    let arguments = types.object(&method.arguments, None);
    let failure = match &method.error {
        Some(error) => error_response(Some(types.shape(error))),
        None => plain_error_response(),
    };

    let mut operation = json!({
        "description": description.trim_start(),
        "x-rpcnet-idempotency": idempotency,
        "parameters": parameters(&headers),
        "requestBody": { "required": true, "content": { "application/json": { "schema": arguments } } },
        "responses": { "200": success_response(types, method.kind, &method.result), "default": failure },
    });
    if let Some(timeout_ms) = method.timeout_ms {
        operation["x-rpcnet-timeout-ms"] = timeout_ms.into();
    }
    if let Some(argument) = &method.resume {
        operation["x-rpcnet-resume"] = json!({ "argument": argument, "cursor": method.cursor });
    }
    operation
}

fn start_operation(types: &Types<'_>, method: &PlainMethod) -> Value {
    let empty = json!({ "application/json": { "schema": types.object(&[], None) } });
    let stored = json!({ "description": "The request is stored.", "content": empty });

    let mut operation = call_operation(types, method);
    operation["description"] = format!("{START}\n\n{}", retries(method.idempotency).1).into();
    operation["responses"] = json!({ "202": stored, "default": plain_error_response() });
    operation
}

fn status_operation(types: &Types<'_>, method: &PlainMethod) -> Value {
    let wait = json!({ "type": "integer", "format": "int64", "minimum": 0, "maximum": u32::MAX });
    let wait = described(wait, "The milliseconds for which the response can wait while the request is open.");
    let query = json!({ "type": "object", "properties": { "wait_ms": wait }, "additionalProperties": false });

    let step = types.shape(&Shape::Nullable(Box::new(Shape::Text(None))));
    let failure = failure_schema(method.error.as_ref().map(|error| types.shape(error)));
    let states = [
        state("unknown", "No request is stored, which does not prove that nothing ran.", None),
        state("open", "The workers continue the request.", Some(("step", step))),
        state("cancelled", "An operator has cancelled the request.", None),
        state(
            "succeeded",
            "The method has returned a result.",
            Some(("result", types.shape(&method.result))),
        ),
        state("failed", "The method has returned an error.", Some(("error", failure))),
    ];
    let content = json!({ "application/json": { "schema": { "oneOf": states } } });

    json!({
        "description": STATUS,
        "x-rpcnet-idempotency": retries(Idempotency::Read).0,
        "parameters": parameters(&["Rpcnet-Timeout-Ms", "Rpcnet-Large-Integers", "Idempotency-Key"]),
        // Without a body, generated clients omit the `Content-Type`, which the port requires.
        "requestBody": { "required": true, "content": { "application/json": { "schema": query } } },
        "responses": {
            "200": { "description": "The state of the request.", "content": content },
            "default": plain_error_response(),
        },
    })
}

/// Returns one variant of the response of `status`, with its further member.
fn state(name: &str, docs: &str, member: Option<(&str, Value)>) -> Value {
    let mut properties = Map::from_iter([("state".to_owned(), json!({ "type": "string", "enum": [name] }))]);
    properties.extend(member.map(|(name, schema)| (name.to_owned(), schema)));

    let required = Vec::from_iter(properties.keys());
    json!({ "type": "object", "title": name, "description": docs, "required": required, "properties": properties })
}

fn parameters(headers: &[&str]) -> Value {
    headers.iter().map(|name| json!({ "$ref": format!("#/components/parameters/{name}") })).collect()
}

/// Returns the value of `x-rpcnet-idempotency`, and the same rule as a sentence.
fn retries(idempotency: Idempotency) -> (&'static str, &'static str) {
    match idempotency {
        Idempotency::Read => ("read", "A retry is always safe: the method only reads."),
        Idempotency::Idempotent => ("idempotent", "A retry is always safe: the method is idempotent."),
        Idempotency::Keyed => {
            ("keyed", "A retry is safe with the same `Idempotency-Key`, and with `Rpcnet-Retry-Age-Ms`.")
        }
        _ => ("at_most_once", "A retry is safe only after `Rpcnet-Executed: no`."),
    }
}

fn success_response(types: &Types<'_>, kind: CallKind, result: &Shape) -> Value {
    let result = types.shape(result);
    if kind == CallKind::Unary {
        return json!({ "description": "The result of the method.", "content": { "application/json": { "schema": result } } });
    }

    // Generators apply `schema` to the whole text, and validators to each event. Only an open schema is right for both.
    let events = json!({ "schema": {}, "x-rpcnet-item": result });
    json!({ "description": STREAM, "content": { "text/event-stream": events } })
}

fn failure_schema(typed_error: Option<Value>) -> Value {
    let schema = json!({ "$ref": format!("#/components/schemas/{ERROR}") });
    let Some(error) = typed_error else { return schema };

    let error = described(error, "The error of the method. Present if `reason` is `MethodError`.");
    json!({ "allOf": [schema, { "type": "object", "properties": { "error": error } }] })
}

fn plain_error_response() -> Value {
    json!({ "$ref": format!("#/components/responses/{ERROR}") })
}

fn error_response(typed_error: Option<Value>) -> Value {
    let schema = failure_schema(typed_error);
    let retry_after =
        json!({ "description": "The seconds to wait before a retry.", "schema": { "type": "integer" } });
    json!({
        "description": "The call failed.",
        "headers": { "Rpcnet-Executed": { "required": true, "schema": executed_schema() }, "Retry-After": retry_after },
        "content": { "application/json": { "schema": schema } },
    })
}

/// `code` and `reason` are plain strings, because a generated client would reject the values of later releases.
fn error_schema() -> Value {
    let text = |description| json!({ "type": "string", "description": description });
    json!({
        "type": "object",
        "description": "The body of each failure.",
        "required": ["code", "reason", "executed", "message"],
        "properties": {
            "code": text("The class of the failure, such as `unavailable`."),
            "reason": text("The exact cause, such as `NoWorkers`. It is `MethodError` if the method returned an error."),
            "executed": executed_schema(),
            "message": text("A text for people."),
            "trace_id": text("Finds the error in the log of the server. Present if the server has withheld its text."),
        },
    })
}

fn executed_schema() -> Value {
    json!({ "type": "string", "enum": ["no", "unknown", "yes"], "description": "Whether the method ran." })
}

fn headers() -> Map<String, Value> {
    let milliseconds = |minimum: u64| json!({ "type": "integer", "format": "int64", "minimum": minimum, "maximum": MILLISECONDS_MAX });
    let header = |name: &str, description: &str, schema: Value| {
        let is_required = name == "Idempotency-Key";
        let parameter = json!({ "name": name, "in": "header", "required": is_required, "description": description, "schema": schema });
        (name.to_owned(), parameter)
    };

    Map::from_iter([
        header("Rpcnet-Timeout-Ms", "The timeout of this attempt in milliseconds.", milliseconds(1)),
        header(
            "Rpcnet-Large-Integers",
            "For JavaScript: the response has each integer beyond ±(2^53 − 1) as a decimal string, although its schema says `integer`.",
            json!({ "type": "string", "enum": ["string"] }),
        ),
        header(
            "Idempotency-Key",
            "A new UUID for each call, and the same one for its retries.",
            json!({ "type": "string", "pattern": "^[!#-~]+$", "not": { "pattern": PLACEHOLDER_KEYS } }),
        ),
        header(
            "Rpcnet-Retry-Age-Ms",
            "Send it only if an earlier attempt with this key may have run: the milliseconds since the first such attempt was sent.",
            milliseconds(0),
        ),
    ])
}
