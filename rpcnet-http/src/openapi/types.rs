//! Converts the types of a service to JSON Schema, in the forms that code generators understand.

use rpcnet::schema::plain::{Form, Member, PlainService, Shape};
use serde_json::{Map, Value, json};

use super::{
    keys::{Keys, largest_unsigned},
    names::ComponentNames,
};

/// The shortest text of `f32::MAX`, which responses contain. It is slightly larger than the exact value.
const F32_MAX: f64 = 3.402_823_5e38;

/// The types of one service.
pub(super) struct Types<'s> {
    pub(super) service_name: &'s str,
    pub(super) service: &'s PlainService,
    pub(super) names: &'s ComponentNames<'s>,
}

impl Types<'_> {
    /// Returns the entries for `components/schemas`.
    pub(super) fn components(&self) -> impl Iterator<Item = (String, Value)> {
        self.service.types.iter().map(|(name, named)| {
            let component = &self.names[&(self.service_name, name.as_str())];
            (component.clone(), described(self.form(component, &named.form), &named.docs))
        })
    }

    fn form(&self, component: &str, form: &Form) -> Value {
        match form {
            Form::Alias(shape) => self.shape(shape),
            Form::Object { members, rest } => self.object(members, rest.as_ref()),
            Form::Strings(texts) if texts.is_empty() => json!({ "not": {} }),
            Form::Strings(texts) => json!({ "type": "string", "enum": texts }),
            Form::Union { variants, .. } if variants.is_empty() => json!({ "not": {} }),
            Form::Union { variants, tag } => self.union(component, variants, tag.as_deref()),
        }
    }

    pub(super) fn object(&self, members: &[Member], rest: Option<&Shape>) -> Value {
        let property =
            |member: &Member| (member.name.clone(), described(self.shape(&member.shape), &member.docs));
        let required = members.iter().filter(|member| member.is_required && !member.may_be_omitted);

        json!({
            "type": "object",
            "properties": Map::from_iter(members.iter().map(property)),
            "required": Value::from_iter(required.map(|member| &*member.name)),
            "additionalProperties": rest.map_or(json!(false), |rest| self.shape(rest)),
        })
    }

    fn union(&self, component: &str, variants: &[Shape], tag: Option<&str>) -> Value {
        let variant = |shape: &Shape| {
            let mut schema = self.shape(shape);
            // Without a title, generators name the variant after its position.
            if let Shape::Literal(text) = shape {
                schema["title"] = format!("{component}.{text}").into();
            }
            schema
        };
        let schemas = Value::from_iter(variants.iter().map(variant));

        match tag.and_then(|tag| self.discriminator(variants, tag)) {
            Some(discriminator) => json!({ "oneOf": schemas, "discriminator": discriminator }),
            // The variants of an untagged enum can overlap, which `oneOf` forbids.
            None => json!({ "anyOf": schemas }),
        }
    }

    /// Returns `None` unless each variant is an object with its own value of `tag`.
    fn discriminator(&self, variants: &[Shape], tag: &str) -> Option<Value> {
        let mut mapping = Map::new();
        for variant in variants {
            let Shape::Named(name) = variant else { return None };
            let Form::Object { members, .. } = &self.service.types.get(name)?.form else { return None };
            let Shape::Literal(text) = &members.iter().find(|member| member.name == tag)?.shape else {
                return None;
            };
            mapping.insert(text.clone(), self.reference(name)?.into());
        }
        (mapping.len() == variants.len()).then(|| json!({ "propertyName": tag, "mapping": mapping }))
    }

    pub(super) fn shape(&self, shape: &Shape) -> Value {
        match shape {
            Shape::Any => json!({}),
            Shape::Null => json!({ "type": "null" }),
            Shape::Bool => json!({ "type": "boolean" }),
            Shape::Unsigned(bits) => integer(&format!("uint{bits}"), 0, largest_unsigned(*bits)),
            Shape::Signed(bits) => {
                let largest = largest_unsigned(*bits) / 2;
                integer(&format!("int{bits}"), -largest.cast_signed() - 1, largest)
            }
            Shape::Float(32) => {
                json!({ "type": "number", "format": "float", "minimum": -F32_MAX, "maximum": F32_MAX })
            }
            Shape::Float(_) => json!({ "type": "number", "format": "double" }),
            Shape::Char => json!({ "type": "string", "minLength": 1, "maxLength": 1 }),
            Shape::Text(None) => json!({ "type": "string" }),
            Shape::Text(Some(format)) => json!({ "type": "string", "format": format }),
            // Several generators do not understand `const`.
            Shape::Literal(text) => json!({ "type": "string", "enum": [text] }),
            Shape::Binary => json!({ "type": "string", "format": "byte", "contentEncoding": "base64" }),
            Shape::Nullable(content) => json!({ "anyOf": [self.shape(content), { "type": "null" }] }),
            Shape::List(element) => json!({ "type": "array", "items": self.shape(element) }),
            Shape::Tuple(elements) => self.tuple(elements),
            Shape::Map(key, value) => self.map(key, value),
            Shape::Named(name) => self.reference(name).map_or(json!({}), |path| json!({ "$ref": path })),
        }
    }

    fn tuple(&self, elements: &[Shape]) -> Value {
        let mut array = json!({ "type": "array", "minItems": elements.len(), "maxItems": elements.len() });
        match elements {
            [] => array["items"] = json!({}),
            [first, rest @ ..] if rest.iter().all(|element| element == first) => {
                array["items"] = self.shape(first);
            }
            _ => array["prefixItems"] = elements.iter().map(|element| self.shape(element)).collect(),
        }
        array
    }

    fn map(&self, key: &Shape, value: &Shape) -> Value {
        let mut object = json!({ "type": "object", "additionalProperties": self.shape(value) });
        if matches!(key, Shape::Any | Shape::Text(None)) {
            return object;
        }

        let keys = Keys(&self.service.types);
        object["propertyNames"] = if keys.is_string(key) {
            self.shape(key)
        } else if let Some(pattern) = keys.pattern(key) {
            json!({ "type": "string", "pattern": pattern })
        } else {
            json!({ "type": "string", "contentMediaType": "application/json", "contentSchema": self.shape(key) })
        };
        object
    }

    fn reference(&self, name: &str) -> Option<String> {
        let component = self.names.get(&(self.service_name, name))?;
        Some(format!("#/components/schemas/{component}"))
    }
}

/// Adds `docs` as the description, unless it is empty.
pub(super) fn described(mut object: Value, docs: &str) -> Value {
    if !docs.is_empty() {
        object["description"] = docs.into();
    }
    object
}

/// A `Value` cannot hold a limit with more than 64 bits, so such a limit is a string until [`to_text`] removes its quotes.
fn integer(format: &str, minimum: i128, maximum: u128) -> Value {
    let minimum = i64::try_from(minimum).map_or_else(|_| minimum.to_string().into(), Value::from);
    let maximum = u64::try_from(maximum).map_or_else(|_| maximum.to_string().into(), Value::from);
    json!({ "type": "integer", "format": format, "minimum": minimum, "maximum": maximum })
}

/// Prints a document. The replaced texts cannot be part of a user's text, whose quotes are escaped.
pub(super) fn to_text(document: &Value) -> String {
    let limits = [
        ("minimum", i128::MIN.to_string()),
        ("maximum", i128::MAX.to_string()),
        ("maximum", u128::MAX.to_string()),
    ];

    let mut text = format!("{document:#}\n");
    for (keyword, limit) in limits {
        text = text.replace(&format!(r#""{keyword}": "{limit}""#), &format!(r#""{keyword}": {limit}"#));
    }
    text
}
