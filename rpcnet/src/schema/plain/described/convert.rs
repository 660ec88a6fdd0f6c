//! Converts the JSON Schemas of schemars. A schema that the model cannot express becomes `Any`.

use serde_json::Value;

use super::expand::{self, Alternative, Keywords};
use crate::schema::plain::{
    Form, Member, Shape,
    draft::{Draft, Origin, without_number},
    names::pascal_case,
};

/// The formats of JSON Schema that reach the model. schemars also has its own, and gives `duration` to types with other strings.
const FORMATS: [&str; 9] = ["uuid", "date-time", "date", "time", "uri", "ipv4", "ipv6", "email", "hostname"];

/// The maximum length of an array that serde supports.
const ARRAY_LEN_MAX: u64 = 32;

pub(super) struct Converter<'d> {
    definitions: &'d Keywords,
    draft: Draft,
}

impl<'d> Converter<'d> {
    pub(super) fn new(definitions: &'d Keywords) -> Self {
        Self { definitions, draft: Draft::default() }
    }

    /// Adds all definitions. schemars names a second `Page` as `Page2`, so `is_declared` identifies names with their own digits.
    pub(super) fn add_definitions(&mut self, is_declared: impl Fn(&str) -> bool) {
        let definitions = self.definitions;
        for (name, schema) in definitions {
            let base = without_number(name, "", |name| definitions.contains_key(name));
            let base = if is_declared(name) { name } else { base };

            let id = id_of(name);
            let mut docs = docs_of(schema);
            let form = self.form(schema, &id, &mut docs);
            self.draft.add(id, Origin::Declared(base.to_owned()), docs, form);
        }
    }

    /// Converts the type of an argument, a result or an error.
    pub(super) fn root(&mut self, schema: &Value) -> Shape {
        self.shape(schema, &Origin::Declared("Value".to_owned()))
    }

    pub(super) fn finish(self) -> Draft {
        self.draft
    }

    /// Converts a schema inside another one. `origin` provides the name, if it needs one.
    fn shape(&mut self, schema: &Value, origin: &Origin) -> Shape {
        if let Some(shape) = self.unnamed(schema, origin) {
            return shape;
        }

        let id = self.draft.new_id("described");
        let mut docs = String::new();
        let form = self.named(schema, &id, &mut docs);
        self.draft.add(id.clone(), origin.clone(), docs, form);
        Shape::Named(id)
    }

    fn form(&mut self, schema: &Value, id: &str, docs: &mut String) -> Form {
        let content = self.unnamed(schema, &Origin::content_of(id));
        content.map_or_else(|| self.named(schema, id, docs), Form::Alias)
    }

    /// Converts a schema that needs no name. Returns `None` for structs and enums.
    fn unnamed(&mut self, schema: &Value, origin: &Origin) -> Option<Shape> {
        let Some(keywords) = schema.as_object() else { return Some(Shape::Any) };
        if let Some(content) = without_null(schema) {
            return Some(Shape::Nullable(self.shape(&content, origin).into()));
        }
        if expand::is_composed(keywords) || strings_of(schema).is_some() {
            return None;
        }
        if let Some(reference) = schema["$ref"].as_str() {
            return Some(self.reference(reference));
        }
        if let Some(text) = schema["const"].as_str() {
            return Some(Shape::Literal(text.to_owned()));
        }

        Some(match types_of(schema)[..] {
            ["null"] => Shape::Null,
            ["boolean"] => Shape::Bool,
            ["integer"] => integer(schema),
            ["number"] if schema["format"] == "float" => Shape::Float(32),
            ["number"] if schema["format"] == "double" => Shape::Float(64),
            // A decimal also accepts a number, but writes a string.
            ["string"] | ["string", "number"] => string(schema),
            ["array"] => self.array(schema, origin),
            ["object"] => self.map(schema, origin)?,
            _ if is_bytes(schema) => Shape::Binary,
            _ => Shape::Any,
        })
    }

    fn reference(&self, reference: &str) -> Shape {
        let name = expand::definition_name(reference);
        match name.and_then(|name| self.definitions.get_key_value(&name)) {
            Some((_, definition)) if is_bytes(definition) => Shape::Binary,
            Some((name, _)) => Shape::Named(id_of(name)),
            None => Shape::Any,
        }
    }

    fn array(&mut self, schema: &Value, origin: &Origin) -> Shape {
        if let Some(elements) = schema["prefixItems"].as_array() {
            return Shape::Tuple(elements.iter().map(|element| self.shape(element, origin)).collect());
        }

        let element = self.shape(&schema["items"], origin);
        match schema["maxItems"].as_u64() {
            Some(len @ ..=ARRAY_LEN_MAX) if len == schema["minItems"].as_u64().unwrap_or(0) => {
                Shape::Tuple(vec![element; len as usize])
            }
            _ => Shape::List(element.into()),
        }
    }

    /// Returns `None` if the object is a struct.
    fn map(&mut self, schema: &Value, origin: &Origin) -> Option<Shape> {
        let (key, value) = match schema["properties"].as_object() {
            None => (key_of(schema), rest_of(schema)?),
            // Keys of an enum. An optional field of a struct would accept `null` or have a default.
            Some(members) => {
                let value = members.values().next()?;
                let is_map = schema["additionalProperties"] == false
                    && schema["required"].is_null()
                    && members.values().all(|other| other == value)
                    && value.get("default").is_none()
                    && without_null(value).is_none();
                is_map.then_some((Shape::Text(None), value))?
            }
        };
        Some(Shape::Map(key.into(), self.shape(value, origin).into()))
    }

    /// Converts a struct or an enum. Adds the comments of variants that have no place of their own to `docs`.
    fn named(&mut self, schema: &Value, id: &str, docs: &mut String) -> Form {
        if let Some(strings) = strings_of(schema) {
            return Form::Strings(strings);
        }
        let Some(keywords) = schema.as_object().filter(|keywords| expand::is_composed(keywords)) else {
            return self.object(schema, id, false);
        };
        let Some(alternatives) = expand::alternatives(self.definitions, keywords) else {
            return Form::Alias(Shape::Any);
        };

        let mut comments = String::new();
        let mut variants = Vec::new();
        for (alternative, number) in alternatives.into_iter().zip(1..) {
            variants.extend(self.variants(alternative, number, id, &mut comments));
        }

        if !comments.is_empty() {
            *docs = format!("{docs}\n{comments}").trim_start().to_owned();
        }
        Form::Union { variants, tag: None }
    }

    /// Converts one alternative of the enum `owner`. It can be several variants without content.
    fn variants(
        &mut self,
        alternative: Alternative,
        number: usize,
        owner: &str,
        comments: &mut String,
    ) -> Vec<Shape> {
        let schema = Value::Object(alternative.keywords);
        if let Some(strings) = strings_of(&schema) {
            return strings.into_iter().map(Shape::Literal).collect();
        }

        let name = match schema["const"].as_str() {
            Some(text) => text.to_owned(),
            None if alternative.variants.is_empty() => format!("Variant{number}"),
            None => alternative.variants.join("."),
        };
        let origin = Origin::Part { owner: owner.to_owned(), name: name.clone() };
        let docs = docs_of(&schema);

        if let Some(shape) = self.unnamed(&schema, &origin) {
            if !docs.is_empty() {
                *comments += &format!("\n- `{name}`: {}", docs.replace('\n', "\n  "));
            }
            return vec![shape];
        }

        let id = self.draft.new_id("described");
        let form = self.object(&schema, &id, true);
        self.draft.add(id.clone(), origin, docs, form);
        vec![Shape::Named(id)]
    }

    fn object(&mut self, schema: &Value, id: &str, is_variant: bool) -> Form {
        // Only the list of required members has the order of the fields.
        let required = schema["required"].as_array().map_or(&[][..], Vec::as_slice);
        let position = |name: &str| required.iter().position(|other| other == name);
        let mut properties: Vec<_> = schema["properties"].as_object().into_iter().flatten().collect();
        properties.sort_by_key(|&(name, _)| (position(name).unwrap_or(usize::MAX), name));

        let part = |name: &str| Origin::Part { owner: id.to_owned(), name: pascal_case(name) };
        let member = |(name, value): (&String, &Value)| Member {
            name: name.clone(),
            docs: docs_of(value),
            shape: self.shape(value, &if is_variant { Origin::content_of(id) } else { part(name) }),
            is_required: position(name).is_some(),
            may_be_omitted: position(name).is_none(),
        };
        let members = properties.into_iter().map(member).collect();

        let rest = rest_of(schema).map(|rest| self.shape(rest, &part("rest")));
        Form::Object { members, rest }
    }
}

fn id_of(name: &str) -> String {
    format!("defined {name}")
}

/// Returns the doc comment. schemars turns a heading at its start into the title.
fn docs_of(schema: &Value) -> String {
    let title = schema["title"].as_str().map(|title| format!("# {title}"));
    let description = schema["description"].as_str().map(str::to_owned);
    Vec::from_iter(title.into_iter().chain(description)).join("\n\n")
}

fn types_of(schema: &Value) -> Vec<&str> {
    match &schema["type"] {
        Value::Array(names) => names.iter().filter_map(Value::as_str).collect(),
        name => name.as_str().into_iter().collect(),
    }
}

fn strings_of(schema: &Value) -> Option<Vec<String>> {
    schema["enum"].as_array()?.iter().map(|value| value.as_str().map(str::to_owned)).collect()
}

/// Returns the schema of `T` for that of `Option<T>`.
fn without_null(schema: &Value) -> Option<Value> {
    if let Some([content, null]) = schema["anyOf"].as_array().map(Vec::as_slice) {
        // A variant of an untagged enum has a title.
        return (null["type"] == "null" && null["title"].is_null()).then(|| content.clone());
    }

    let types = types_of(schema);
    if types.len() < 2 || !types.contains(&"null") {
        return None;
    }

    let mut content = schema.clone();
    content["type"] = match Vec::from_iter(types.into_iter().filter(|name| *name != "null"))[..] {
        [name] => name.into(),
        ref names => names.into(),
    };
    if let Some(Value::Array(values)) = content.get_mut("enum") {
        values.retain(|value| !value.is_null());
    }
    Some(content)
}

/// `Bytes` is the only list of bytes that also accepts a string.
fn is_bytes(schema: &Value) -> bool {
    types_of(schema) == ["array", "string"] && schema["items"]["format"] == "uint8"
}

fn integer(schema: &Value) -> Shape {
    let bits = |digits: &str| digits.parse().unwrap_or(64);
    match schema["format"].as_str().and_then(|format| format.split_once("int")) {
        Some(("u", digits)) => Shape::Unsigned(bits(digits)),
        Some(("", digits)) => Shape::Signed(bits(digits)),
        _ if schema["minimum"].is_u64() => Shape::Unsigned(64),
        _ => Shape::Signed(64),
    }
}

fn string(schema: &Value) -> Shape {
    if schema["minLength"] == 1 && schema["maxLength"] == 1 {
        return Shape::Char;
    }
    Shape::Text(schema["format"].as_str().filter(|format| FORMATS.contains(format)).map(str::to_owned))
}

/// Returns the type of a map's keys, as far as its schema shows it.
fn key_of(schema: &Value) -> Shape {
    let has_pattern = |pattern| schema["patternProperties"].get(pattern).is_some();
    match (has_pattern(r"^\d+$"), has_pattern(r"^-?\d+$")) {
        (true, _) => Shape::Unsigned(64),
        (_, true) => Shape::Signed(64),
        _ => Shape::Text(None),
    }
}

/// Returns the schema of the members that `properties` does not list.
fn rest_of(schema: &Value) -> Option<&Value> {
    let by_pattern = schema["patternProperties"].as_object().into_iter().flat_map(Keywords::values);
    let others =
        ["additionalProperties", "unevaluatedProperties"].into_iter().filter_map(|name| schema.get(name));
    others.chain(by_pattern).find(|rest| **rest != false)
}
