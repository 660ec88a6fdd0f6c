//! Replaces each `AppError` inside a typed error, such as that of a variant `Internal(AppError)`.

use std::{collections::BTreeSet, ops::Range};

use rpcnet::{
    Codec, Response, ResponseKind,
    schema::{Definition, ServiceSchema, Type},
};
use serde::de::DeserializeOwned;

/// Returns whether the schema shows that `error` has a struct of the program with the fields of an `AppError`, and no `AppError`.
///
/// Any other error is searched, because a newer worker can return variants that the schema of this port lacks.
pub(super) fn has_only_own_causes(service: &ServiceSchema, error: &Type) -> bool {
    let (mut pending, mut visited) = (vec![error], BTreeSet::new());
    let mut has_own_causes = false;

    while let Some(next) = pending.pop() {
        match next {
            // The schema cannot look into a type with `tag`, `untagged` or `flatten`.
            Type::Any => return false,
            Type::Named(name) if visited.insert(name) => match service.types.get(name) {
                Some(Definition::Newtype(content)) => pending.push(content),
                // The schema numbers the types that share a name.
                Some(Definition::Struct { .. }) if name.split('_').next() == Some("AppError") => {
                    return false;
                }
                Some(Definition::Struct { fields, .. }) => {
                    has_own_causes |= fields.iter().any(|field| field.name == "causes");
                    pending.extend(fields.iter().map(|field| &field.value));
                }
                Some(Definition::Enum { variants, .. }) => {
                    pending.extend(variants.iter().filter_map(|variant| variant.content.as_ref()));
                }
                _ => return false,
            },
            Type::Optional(content) | Type::List(content) | Type::Map(_, content) => pending.push(content),
            Type::Tuple(elements) => pending.extend(elements),
            _ => {}
        }
    }
    has_own_causes
}

/// Returns the positions of the two members of each `AppError`, without its braces: `tag` and `flatten` put them into another object.
///
/// It searches the text, because a `Value` would round integers of more than 64 bits. Quotes inside a string are escaped, so none matches.
pub(super) fn find_app_errors(json: &str) -> Vec<Range<usize>> {
    let members = |(start, name): (usize, &str)| {
        let rest = skip::<String>(&json[start + name.len()..])?;
        let rest = skip::<Vec<String>>(rest.strip_prefix(r#","causes":"#)?)?;
        Some(start..json.len() - rest.len())
    };
    json.match_indices(r#""message":"#).filter_map(members).collect()
}

/// Returns `json` with `message` and no causes at the positions of [`find_app_errors`]. It is still a value of the method's error type.
pub(super) fn replace_app_errors(json: &str, found: &[Range<usize>], message: &str) -> String {
    let members = format!(r#""message":{},"causes":[]"#, serde_json::json!(message));

    let (mut replaced, mut copied) = (String::new(), 0);
    for range in found {
        replaced.extend([json.get(copied..range.start).unwrap_or_default(), &members]);
        copied = range.end;
    }
    replaced + &json[copied..]
}

/// Returns the response of a method that has returned the `AppError` with these members.
pub(super) fn as_response(members: &str) -> Response {
    Response::new(ResponseKind::AppError, [Codec::JSON_PREFIX, b"{", members.as_bytes(), b"}"].concat())
}

/// Returns the text after the value at the start of `json`.
fn skip<T: DeserializeOwned>(json: &str) -> Option<&str> {
    let mut values = serde_json::Deserializer::from_str(json).into_iter::<T>();
    values.next()?.ok()?;
    json.get(values.byte_offset()..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_each_app_error_and_nothing_else() {
        let hide = |json| replace_app_errors(json, &find_app_errors(json), "hidden");

        assert_eq!(
            hide(r#"[{"kind":"Db","message":"a\"","causes":["b"]},{"message":"c","causes":[]}]"#),
            r#"[{"kind":"Db","message":"hidden","causes":[]},{"message":"hidden","causes":[]}]"#
        );
        for other in [r#"{"message":"a","causes":[1]}"#, r#"{"message":"\"message\":\"a\",\"causes\":[]"}"#] {
            assert_eq!(hide(other), other);
        }
    }
}
