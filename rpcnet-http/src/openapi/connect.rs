//! The document `/openapi.json`, which describes the routes without `/api`.

use rpcnet::{
    CallKind, Idempotency,
    schema::{Definition, Field, MethodSchema, Presence, Schema, ServiceSchema, Type, Variant},
};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::failure::Failure;

/// Describes all methods except those that take a stream.
pub(super) fn document(schema: &Schema, has_tokens: bool) -> Value {
    let (mut paths, mut types, mut tags) = (Map::new(), Map::new(), Vec::new());
    for (name, schema) in &schema.services {
        let service = Service { name, schema };
        tags.push(json!({ "name": name, "description": schema.docs }));
        for (method_name, method) in schema.methods.iter().filter(|(_, method)| method.request_item.is_none())
        {
            paths.insert(
                format!("/{name}/{method_name}"),
                json!({ "post": service.operation(method_name, method) }),
            );
        }
        types.extend(
            schema
                .types
                .iter()
                .map(|(name, definition)| (service.component_name(name), service.definition(definition))),
        );
    }
    // Services have no version number, so a hash identifies this version of them.
    let version = format!("{:08x}", Uuid::new_v5(&Uuid::nil(), schema.to_json().as_bytes()).as_fields().0);
    let mut document = json!({
        "openapi": "3.1.0",
        "info": { "title": "RpcNet services", "version": version },
        "tags": tags,
        "paths": paths,
        "components": { "schemas": types },
    });
    if has_tokens {
        document["components"]["securitySchemes"] =
            json!({ "token": { "type": "http", "scheme": "bearer" } });
        document["security"] = json!([{ "token": [] }]);
    }
    document
}

struct Service<'s> {
    name: &'s str,
    schema: &'s ServiceSchema,
}

impl Service<'_> {
    fn operation(&self, name: &str, method: &MethodSchema) -> Value {
        let timeout = json!({ "type": "integer", "minimum": 1, "maximum": 9_999_999_999_u64 });
        let mut parameters = vec![json!({ "name": "Connect-Timeout-Ms", "in": "header", "schema": timeout })];
        if method.idempotency == Idempotency::Keyed {
            let (description, key) = (
                "A new value for each request, and the same one for its retries.",
                json!({ "type": "string", "minLength": 1 }),
            );
            parameters.push(json!({ "name": "Idempotency-Key", "in": "header", "required": true, "description": description, "schema": key }));
        }
        let (description, media_type) = match method.kind {
            CallKind::Unary => ("The result of the method.", "application/json"),
            _ => (
                "Server-sent events, each with one item as its data. The last event is `end` or `error`.",
                "text/event-stream",
            ),
        };
        json!({
            "operationId": format!("{}.{name}", self.name),
            "tags": [self.name],
            "description": method.docs,
            "parameters": parameters,
            "requestBody": { "required": true, "content": { "application/json": { "schema": self.object(&method.arguments) } } },
            "responses": {
                "200": { "description": description, "content": { media_type: { "schema": self.value(&method.result) } } },
                "default": self.error_response(&method.error),
            },
        })
    }

    fn error_response(&self, error: &Type) -> Value {
        let text = json!({ "type": "string" });
        let detail =
            json!({ "type": { "const": Failure::DETAIL_TYPE }, "value": text, "debug": self.value(error) });
        let details = json!({ "type": "array", "items": { "type": "object", "properties": detail } });
        let schema = json!({ "type": "object", "required": ["code", "message"], "properties": { "code": text, "message": text, "details": details } });
        let executed = json!({ "description": "Whether the method ran.", "schema": { "type": "string", "enum": ["no", "unknown", "yes"] } });
        json!({
            "description": "An error of the Connect protocol. If the method returned an error, `details` contains it.",
            "headers": { "Rpcnet-Executed": executed },
            "content": { "application/json": { "schema": schema } },
        })
    }

    /// Returns a unique name with the characters that OpenAPI allows.
    fn component_name(&self, name: &str) -> String {
        let escape = |c: char| {
            if c.is_ascii_alphanumeric() || matches!(c, '.' | '_') {
                c.to_string()
            } else {
                format!("-{:x}-", u32::from(c))
            }
        };
        format!("{}.{name}", self.name).chars().map(escape).collect()
    }

    fn definition(&self, definition: &Definition) -> Value {
        match definition {
            Definition::Newtype(content) => self.value(content),
            Definition::Struct { fields, rejects_unknown } => {
                let mut object = self.object(fields);
                if *rejects_unknown {
                    object["additionalProperties"] = false.into();
                }
                object
            }
            Definition::Enum { variants, .. } if variants.iter().all(|variant| variant.content.is_none()) => {
                json!({ "type": "string", "enum": Value::from_iter(variants.iter().map(|variant| &*variant.name)) })
            }
            Definition::Enum { variants, .. } => {
                json!({ "oneOf": Value::from_iter(variants.iter().map(|variant| self.variant(variant))) })
            }
            _ => json!({}),
        }
    }

    fn variant(&self, variant: &Variant) -> Value {
        match &variant.content {
            Some(content) => tagged(&variant.name, &self.value(content)),
            None => json!({ "type": "string", "const": variant.name }),
        }
    }

    fn object(&self, fields: &[Field]) -> Value {
        let required =
            fields.iter().filter(|field| field.presence == Presence::Required && !field.may_be_omitted);
        json!({
            "type": "object",
            "properties": Value::from_iter(fields.iter().map(|field| (&field.name, self.value(&field.value)))),
            "required": Value::from_iter(required.map(|field| &*field.name)),
        })
    }

    /// Describes the form that [`Codec::Json`](rpcnet::Codec::Json) writes.
    fn value(&self, value: &Type) -> Value {
        match value {
            Type::Unit => json!({ "type": "null" }),
            Type::Bool => json!({ "type": "boolean" }),
            // Many tools read numbers as `f64`, which would round the limits of larger types.
            Type::Unsigned(bits @ 1..=32) => {
                json!({ "type": "integer", "format": format!("uint{bits}"), "minimum": 0, "maximum": (1_u64 << bits) - 1 })
            }
            Type::Signed(bits @ 1..=32) => {
                let limit = 1_i64 << (bits - 1);
                json!({ "type": "integer", "format": format!("int{bits}"), "minimum": -limit, "maximum": limit - 1 })
            }
            Type::Unsigned(bits) => {
                json!({ "type": "integer", "format": format!("uint{bits}"), "minimum": 0 })
            }
            Type::Signed(bits) => json!({ "type": "integer", "format": format!("int{bits}") }),
            Type::Float(bits) => {
                let number =
                    json!({ "type": "number", "format": if *bits == 32 { "float" } else { "double" } });
                json!({ "anyOf": [number, tagged("$float", &json!({ "enum": ["NaN", "inf", "-inf"] }))] })
            }
            Type::Char => json!({ "type": "string", "minLength": 1, "maxLength": 1 }),
            Type::Text => json!({ "type": "string" }),
            Type::Binary => tagged("$bytes", &json!({ "type": "string", "contentEncoding": "base64" })),
            Type::Optional(content) => {
                let mut forms = vec![self.value(content), json!({ "type": "null" })];
                if matches!(self.schema.resolve(content), Type::Optional(_) | Type::Unit) {
                    forms.push(tagged("$some", &forms[0]));
                }
                json!({ "anyOf": forms })
            }
            Type::List(element) => json!({ "type": "array", "items": self.value(element) }),
            Type::Tuple(elements) => {
                tuple(&elements.iter().map(|element| self.value(element)).collect::<Vec<_>>())
            }
            Type::Map(key, value) => {
                let pairs = json!({ "type": "array", "items": tuple(&[self.value(key), self.value(value)]) });
                json!({ "anyOf": [{ "type": "object", "additionalProperties": self.value(value) }, tagged("$map", &pairs)] })
            }
            Type::Named(name) => {
                json!({ "$ref": format!("#/components/schemas/{}", self.component_name(name)) })
            }
            _ => json!({}),
        }
    }
}

/// Describes an object with one field.
fn tagged(tag: &str, content: &Value) -> Value {
    json!({ "type": "object", "properties": { tag: content }, "required": [tag], "additionalProperties": false })
}

fn tuple(elements: &[Value]) -> Value {
    let mut array = json!({ "type": "array", "minItems": elements.len(), "maxItems": elements.len() });
    match elements {
        [] => {}
        [first, rest @ ..] if rest.iter().all(|element| element == first) => array["items"] = first.clone(),
        _ => array["prefixItems"] = elements.into(),
    }
    array
}
