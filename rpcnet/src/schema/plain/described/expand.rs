//! Expands a JSON Schema with `oneOf`, `anyOf` and `allOf` into a flat list of alternatives.
//!
//! A struct that flattens an enum becomes one object per variant. With two such enums, it becomes one per pair.

use serde_json::{Map, Value};

/// The maximum number of alternatives that combinations can create.
const COMBINATIONS_MAX: usize = 1024;

/// The maximum nesting of schemas in one value. It ends the expansion of a variant that contains its own enum.
const DEPTH_MAX: usize = 16;

pub(super) type Keywords = Map<String, Value>;

/// One form of a value.
#[derive(Clone, Default)]
pub(super) struct Alternative {
    /// The names of the variants that select it.
    pub(super) variants: Vec<String>,
    /// Its schema, without alternatives.
    pub(super) keywords: Keywords,
}

/// Returns whether a schema combines several schemas.
pub(super) fn is_composed(schema: &Keywords) -> bool {
    ["oneOf", "anyOf", "allOf"].iter().any(|keyword| schema.contains_key(*keyword))
        || schema.contains_key("$ref") && is_object(schema)
}

fn is_object(schema: &Keywords) -> bool {
    schema.get("type").is_some_and(|name| name == "object")
}

/// Returns the alternatives of a schema, or `None` at a limit.
pub(super) fn alternatives(definitions: &Keywords, schema: &Keywords) -> Option<Vec<Alternative>> {
    expand(definitions, without_docs(schema), false, 0)
}

/// With `is_merged`, the result becomes part of an object, so references must be replaced by their definitions.
fn expand(
    definitions: &Keywords,
    mut own: Keywords,
    is_merged: bool,
    depth: usize,
) -> Option<Vec<Alternative>> {
    if depth == DEPTH_MAX {
        return None;
    }

    let is_merged = is_merged || is_object(&own);
    let expand_inner = |schema| expand(definitions, schema, is_merged, depth + 1);
    let mut take_schemas = |keyword| {
        let list = own.remove(keyword)?;
        Some(Vec::from_iter(
            list.as_array()?.iter().map(|schema| schema.as_object().cloned().unwrap_or_default()),
        ))
    };

    let mut factors = Vec::new();
    for (keyword, is_untagged) in [("oneOf", false), ("anyOf", true)] {
        let Some(options) = take_schemas(keyword) else { continue };
        let mut factor = Vec::new();
        for mut option in options {
            let name = take_variant_name(&mut option, is_untagged);
            for mut alternative in expand_inner(option)? {
                alternative.variants.splice(..0, name.clone());
                factor.push(alternative);
            }
        }
        factors.push(factor);
    }
    for schema in take_schemas("allOf").unwrap_or_default() {
        factors.push(expand_inner(schema)?);
    }
    if is_merged && let Some(reference) = own.remove("$ref") {
        let definition = definitions.get(&definition_name(reference.as_str()?)?)?;
        factors.push(expand_inner(definition.as_object().map(without_docs).unwrap_or_default())?);
    }

    let own = vec![Alternative { variants: Vec::new(), keywords: own }];
    factors.iter().try_fold(own, |left, right| combine(&left, right))
}

fn without_docs(schema: &Keywords) -> Keywords {
    let mut schema = schema.clone();
    schema.remove("title");
    schema.remove("description");
    schema
}

/// Returns the name of a variant: its title if it is untagged, otherwise its tag or its only member.
fn take_variant_name(option: &mut Keywords, is_untagged: bool) -> Option<String> {
    if is_untagged && let Some(Value::String(title)) = option.remove("title") {
        return Some(title);
    }
    // The `None` of a flattened `Option`.
    if option.is_empty() {
        return Some("None".to_owned());
    }

    let first = option.get("required")?.get(0)?.as_str()?;
    let tag = option.get("properties")?.get(first)?.get("const").and_then(Value::as_str);
    Some(tag.unwrap_or(first).to_owned())
}

fn combine(left: &[Alternative], right: &[Alternative]) -> Option<Vec<Alternative>> {
    let pairs = left.iter().flat_map(|left| right.iter().map(|right| merge(left.clone(), right.clone())));
    (left.len() == 1 || left.len() * right.len() <= COMBINATIONS_MAX).then(|| pairs.collect())
}

fn merge(mut left: Alternative, right: Alternative) -> Alternative {
    left.variants.extend(right.variants);
    for (keyword, value) in right.keywords {
        match (left.keywords.get_mut(&keyword), value) {
            (None, value) => _ = left.keywords.insert(keyword, value),
            (Some(Value::Array(names)), Value::Array(more)) if keyword == "required" => names.extend(more),
            (Some(Value::Object(members)), Value::Object(more)) if keyword == "properties" => {
                members.extend(more);
            }
            (Some(_), _) => {}
        }
    }
    left
}

/// Returns the name in a reference, which is a JSON Pointer in the fragment of a URI.
pub(super) fn definition_name(reference: &str) -> Option<String> {
    let mut parts = reference.strip_prefix("#/$defs/")?.split('%');

    let mut bytes = Vec::from(parts.next()?);
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    Some(String::from_utf8(bytes).ok()?.replace("~1", "/").replace("~0", "~"))
}
