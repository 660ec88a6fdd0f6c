//! Compares the JSON that a user has typed with the schema, to find values that a worker would reject, ignore or misread.

use std::collections::BTreeMap;

use rpcnet::{
    schema::{Definition, Field, Presence, ServiceSchema, Type},
    workspace::{nearest_name, text},
};
use serde_json::Value;

/// A property of a value, from the most to the least serious.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Finding {
    /// An unknown field with a value, whose name resembles that of an absent optional one.
    Misspelled,
    /// Any other unknown field.
    Unknown,
    /// A string for `Bytes`, which is base64 only under `/api`.
    TextForBytes,
    /// A value of unknown type that can contain any of the above.
    Hidden,
}

impl Finding {
    pub(crate) fn message(self, path: &str) -> String {
        let problem = match self {
            Self::Misspelled => "is an unknown field; correct or remove it",
            Self::Unknown => {
                "is not in the schema; the worker rejects it, unless it is null or a field that is ignored"
            }
            Self::TextForBytes => {
                r#"is sent as the bytes of its text; for base64, write {"$bytes": "…"}, or pass --api for arguments"#
            }
            Self::Hidden => "cannot be compared with the schema; with --api, the worker checks the arguments",
        };
        format!("`{}` {problem}", path.trim_start_matches('.'))
    }
}

/// The findings in one message.
pub(crate) struct Review<'s> {
    schema: &'s ServiceSchema,
    /// The first path of each.
    pub(crate) findings: BTreeMap<Finding, String>,
    /// Whether a part can have another meaning under `/api`.
    pub(crate) is_ambiguous: bool,
}

impl<'s> Review<'s> {
    pub(crate) fn of_arguments(schema: &'s ServiceSchema, arguments: &[Field], json: &str) -> Self {
        Self::run(schema, json, |review, value| review.fields(arguments, value, ""))
    }

    pub(crate) fn of_item(schema: &'s ServiceSchema, item: &Type, json: &str) -> Self {
        Self::run(schema, json, |review, value| review.value(item, value, "item"))
    }

    fn run(schema: &'s ServiceSchema, json: &str, visit: impl FnOnce(&mut Self, &Value)) -> Self {
        let mut review = Self { schema, findings: BTreeMap::new(), is_ambiguous: has_tags(json) };
        // The parser limits the depth.
        match serde_json::from_str(text::trim(json)) {
            Ok(value) => visit(&mut review, &value),
            Err(_) => review.add(Finding::Hidden, "ARGUMENTS"),
        }
        review
    }

    fn add(&mut self, finding: Finding, path: &str) {
        self.findings.entry(finding).or_insert_with(|| path.to_owned());
    }

    fn value(&mut self, expected: &Type, value: &Value, path: &str) {
        // A newtype can contain an `Option` of itself.
        let mut expected = self.schema.resolve(expected);
        for _ in 0..rpcnet::NESTING_DEPTH_MAX {
            let Type::Optional(content) = expected else { break };
            expected = self.schema.resolve(content);
        }

        match (expected, value) {
            _ if let Some(content) = value.get("$some") => self.value(expected, content, path),
            (Type::Binary, Value::String(text)) if !text.is_empty() => {
                self.is_ambiguous = true;
                self.add(Finding::TextForBytes, path);
            }
            (Type::Any, Value::Object(_) | Value::Array(_)) => self.add(Finding::Hidden, path),
            (Type::Any, Value::String(text)) if may_be_base64(text) => self.add(Finding::Hidden, path),
            (Type::List(element), _) => self.elements(std::iter::repeat(&**element), value, path),
            (Type::Tuple(elements), _) => self.elements(elements, value, path),
            (Type::Map(key, content), _) if let Some(Value::Array(pairs)) = value.get("$map") => {
                pairs.iter().for_each(|pair| self.elements([&**key, &**content], pair, path));
            }
            (Type::Map(key, content), Value::Object(entries)) => {
                for (name, value) in entries {
                    self.value(key, &name.as_str().into(), path);
                    self.value(content, value, &format!("{path}.{name}"));
                }
            }
            (Type::Named(name), _) => match &self.schema.types[name] {
                Definition::Struct { fields, .. } => self.fields(fields, value, path),
                Definition::Enum { variants, .. } => {
                    for variant in variants {
                        if let Some((content, value)) =
                            variant.content.as_ref().zip(member(value, &variant.name, &variant.aliases))
                        {
                            self.value(content, value, &format!("{path}.{}", variant.name));
                        }
                    }
                }
                _ => {}
            },
            _ => {}
        }
    }

    fn elements<'t>(&mut self, types: impl IntoIterator<Item = &'t Type>, array: &Value, path: &str) {
        for (index, (value, expected)) in array.as_array().into_iter().flatten().zip(types).enumerate() {
            self.value(expected, value, &format!("{path}[{index}]"));
        }
    }

    /// Visits an object, or an array with the fields in their order.
    fn fields(&mut self, fields: &[Field], object: &Value, path: &str) {
        let mut absent = Vec::new();
        for (index, field) in fields.iter().enumerate() {
            match member(object, &field.name, &field.aliases).or(object.get(index)) {
                Some(value) => self.value(&field.value, value, &format!("{path}.{}", field.name)),
                None if field.presence == Presence::Required => {}
                None => absent.push(field.name.as_str()),
            }
        }

        for (name, value) in object.as_object().into_iter().flatten() {
            if !is_known(fields, name) {
                let is_misspelled = nearest_name(name, absent.iter().copied()).is_some();
                let finding =
                    if is_misspelled && !value.is_null() { Finding::Misspelled } else { Finding::Unknown };
                self.add(finding, &format!("{path}.{name}"));
            }
        }
    }
}

pub(crate) fn is_known(fields: &[Field], name: &String) -> bool {
    fields.iter().any(|field| field.name == *name || field.aliases.contains(name))
}

/// Returns whether JSON can have a tag, which is an ordinary key under `/api`.
pub(crate) fn has_tags(json: &str) -> bool {
    ["bytes", "float", "map", "some"].iter().any(|tag| json.contains(&format!("\"${tag}\"")))
}

/// Excludes decimals and times, whose types are unknown too.
fn may_be_base64(text: &str) -> bool {
    text.contains(char::is_alphabetic) && !text.contains([' ', ':', '.'])
}

fn member<'v>(object: &'v Value, name: &str, aliases: &[String]) -> Option<&'v Value> {
    object.get(name).or_else(|| aliases.iter().find_map(|alias| object.get(alias)))
}
