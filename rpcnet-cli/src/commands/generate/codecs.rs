//! Writes the expressions that describe types to the module `codec`, which has the same functions in both runtimes.

use rpcnet::schema::plain::{Form, Member, Shape};

use super::syntax::{list, quoted};

/// The expressions of one module.
pub(super) trait Codecs {
    const INDENT: &'static str;

    fn integer(&self, bits: u32) -> &'static str;

    fn map(&self, key: &Shape, value: &Shape) -> String;

    /// Returns a reference to the codec of a type, which may be defined later.
    fn reference(&self, name: &str) -> String;

    /// Returns the start of a definition, followed by the codec of an object.
    fn record(&self, start: &str, name: &str, members: &[Member], rest: Option<&Shape>) -> String;

    fn codec(&self, shape: &Shape) -> String {
        match shape {
            Shape::Any => "codec.unknown".to_owned(),
            _ if shape.is_inferred() => "codec.unknown".to_owned(),
            Shape::Null => "codec.unit".to_owned(),
            Shape::Bool => "codec.boolean".to_owned(),
            Shape::Unsigned(bits) | Shape::Signed(bits) => self.integer(*bits).to_owned(),
            Shape::Float(_) => "codec.number".to_owned(),
            Shape::Char | Shape::Text(_) => "codec.text".to_owned(),
            Shape::Literal(text) => format!("codec.literal({})", quoted(text)),
            Shape::Binary => "codec.binary".to_owned(),
            Shape::Nullable(content) => format!("codec.nullable({})", self.codec(content)),
            Shape::List(item) => format!("codec.array({})", self.codec(item)),
            Shape::Tuple(elements) => list("codec.sequence(", &self.codecs(elements), ")", Self::INDENT),
            Shape::Map(key, value) => self.map(key, value),
            Shape::Named(name) => self.reference(name),
        }
    }

    fn codecs(&self, shapes: &[Shape]) -> Vec<String> {
        shapes.iter().map(|shape| self.codec(shape)).collect()
    }

    /// Returns the start of a definition, followed by the codec of the type `name`.
    fn definition(&self, start: &str, name: &str, form: &Form) -> String {
        match form {
            Form::Alias(shape) => format!("{start}{}", self.codec(shape)),
            Form::Object { members, rest } => self.record(start, name, members, rest.as_ref()),
            Form::Strings(strings) => {
                let strings = Vec::from_iter(strings.iter().map(|text| quoted(text)));
                list(&format!("{start}codec.literal("), &strings, ")", Self::INDENT)
            }
            Form::Union { variants, .. } => {
                list(&format!("{start}codec.union("), &self.codecs(variants), ")", Self::INDENT)
            }
        }
    }
}
