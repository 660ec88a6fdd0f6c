//! Creates JSON that a type accepts.

use rpcnet::schema::{Definition, Field, MethodSchema, ServiceSchema, Type};

use crate::output::json::to_text;

/// The maximum number of values in an example, and so of its depth. A schema from the network can describe a type without end.
const VALUES_MAX: usize = 256;

/// A schema cannot tell a `Uuid` from a `String`, and both accept this text.
const TEXT: &str = "\"6f1c2a9e-0b7d-4c55-9a3e-2d8f41b7c0aa\"";

pub(super) fn arguments(schema: &ServiceSchema, method: &MethodSchema) -> String {
    Example::new(schema).object(&method.arguments)
}

pub(super) fn value(schema: &ServiceSchema, value: &Type) -> String {
    Example::new(schema).value(value)
}

struct Example<'s> {
    schema: &'s ServiceSchema,
    /// The named types around the current value.
    path: Vec<&'s str>,
    values_left: usize,
}

impl<'s> Example<'s> {
    fn new(schema: &'s ServiceSchema) -> Self {
        Self { schema, path: Vec::new(), values_left: VALUES_MAX }
    }

    fn value(&mut self, value: &'s Type) -> String {
        if self.values_left == 0 {
            return "null".to_owned();
        }
        self.values_left -= 1;

        match value {
            Type::Bool => "true".to_owned(),
            Type::Unsigned(_) | Type::Signed(_) => "1".to_owned(),
            Type::Float(_) => "1.5".to_owned(),
            Type::Char => "\"a\"".to_owned(),
            Type::Text => TEXT.to_owned(),
            Type::Binary => r#"{"$bytes": "aGVsbG8="}"#.to_owned(),
            Type::Optional(content) if !self.is_recursing(content) => self.value(content),
            Type::List(element) if self.is_recursing(element) => "[]".to_owned(),
            Type::List(element) => format!("[{}]", self.value(element)),
            Type::Tuple(elements) => {
                format!("[{}]", Vec::from_iter(elements.iter().map(|element| self.value(element))).join(", "))
            }
            Type::Map(key, value) if **key == Type::Text && !self.is_recursing(value) => {
                format!("{{{TEXT}: {}}}", self.value(value))
            }
            Type::Map(..) => "{}".to_owned(),
            Type::Named(name) => {
                self.path.push(name);
                let json = self.named(name);
                self.path.pop();
                json
            }
            _ => "null".to_owned(),
        }
    }

    fn named(&mut self, name: &str) -> String {
        match self.schema.types.get(name) {
            Some(Definition::Newtype(content)) => self.value(content),
            Some(Definition::Struct { fields, .. }) => self.object(fields),
            Some(Definition::Enum { variants, .. }) => {
                // Each visit of a recursive enum takes the next variant, until one ends the recursion.
                let visits = self.path.iter().filter(|outer| **outer == name).count();
                let Some(variant) = variants.get(visits - 1).or(variants.last()) else {
                    return "null".to_owned();
                };

                match &variant.content {
                    Some(content) => format!("{{{}: {}}}", to_text(&variant.name), self.value(content)),
                    None => to_text(&variant.name),
                }
            }
            _ => "null".to_owned(),
        }
    }

    fn object(&mut self, fields: &'s [Field]) -> String {
        let fields =
            fields.iter().map(|field| format!("{}: {}", to_text(&field.name), self.value(&field.value)));
        format!("{{{}}}", Vec::from_iter(fields).join(", "))
    }

    /// Returns whether `content` is one of the types around it, or the current value is already inside itself.
    fn is_recursing(&self, content: &Type) -> bool {
        matches!(content, Type::Named(name) if self.path.contains(&name.as_str()))
            || self.path.split_last().is_some_and(|(inner, outer)| outer.contains(inner))
    }
}
