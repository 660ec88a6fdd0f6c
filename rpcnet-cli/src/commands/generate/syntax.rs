//! Turns the texts of a schema into identifiers, strings and comments. No text reaches the code in another way.

use std::collections::BTreeSet;

use heck::{ToLowerCamelCase, ToSnakeCase, ToUpperCamelCase};

use crate::output::is_unsafe;

/// The width up to which a list stays on one line.
const LINE_WIDTH: usize = 100;

/// Returns the words of a name, with `prefix` if they do not start with a letter. Keeps only ASCII, because Python treats some
/// different letters as equal.
fn words(name: &str, prefix: &str) -> String {
    let words = name.replace(|character: char| !character.is_ascii_alphanumeric(), " ");
    let starts_with_letter = words.trim_start().starts_with(|first: char| first.is_ascii_alphabetic());

    if starts_with_letter { words } else { format!("{prefix} {words}") }
}

pub(super) fn snake_case(name: &str, prefix: &str) -> String {
    words(name, prefix).to_snake_case()
}

pub(super) fn camel_case(name: &str, prefix: &str) -> String {
    words(name, prefix).to_lower_camel_case()
}

/// Keeps abbreviations as they are: `HTTPError`.
pub(super) fn pascal_case(name: &str, prefix: &str) -> String {
    let capitalize = |word: &str| {
        let is_capitalized = word.starts_with(|first: char| first.is_ascii_uppercase());
        if is_capitalized { word.to_owned() } else { word.to_upper_camel_case() }
    };
    words(name, prefix).split(' ').map(capitalize).collect()
}

/// Returns a different identifier for each name. A name that needs no conversion has priority.
pub(super) fn unique_names<'n>(
    names: impl IntoIterator<Item = &'n str>,
    convert: impl Fn(&str) -> String,
    reserved: &[&str],
) -> Vec<String> {
    let mut taken = BTreeSet::from_iter(reserved.iter().map(|name| (*name).to_owned()));
    let mut claim = |name: &str, number: usize| {
        let candidate = match number {
            0 => name.to_owned(),
            1 => format!("{name}_"),
            _ => format!("{name}_{number}"),
        };
        taken.insert(candidate.clone()).then_some(candidate)
    };

    let converted = Vec::from_iter(names.into_iter().map(|name| (name, convert(name))));
    let unchanged =
        converted.iter().map(|(name, new)| if *name == new.as_str() { claim(new, 0) } else { None });
    let unchanged = Vec::from_iter(unchanged);

    let identifiers = converted.iter().zip(unchanged).map(|((_, new), identifier)| {
        identifier
            .or_else(|| (0..usize::MAX).find_map(|number| claim(new, number)))
            .expect("a number is free")
    });
    identifiers.collect()
}

/// Escapes the characters that are invisible, end a line or reorder text.
pub(super) fn visible(text: &str) -> String {
    let escape = |character: char| {
        let is_hidden = is_unsafe(character)
            || matches!(character, '\u{200b}' | '\u{feff}')
            || (character.is_whitespace() && character != ' ');
        if is_hidden { format!("\\u{:04x}", u32::from(character)) } else { character.to_string() }
    };
    text.chars().map(escape).collect()
}

/// Returns a string literal for Python and TypeScript.
pub(super) fn quoted(text: &str) -> String {
    // Linters take `${` for a mistyped template.
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"").replace("${", "\\u0024{");
    format!("\"{}\"", visible(&escaped))
}

/// Returns a segment of a URL's path.
pub(super) fn path_segment(name: &str) -> String {
    let encode = |byte: u8| {
        let is_plain = byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
        if is_plain { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    name.bytes().map(encode).collect()
}

/// Puts `indent` before each line that is not empty.
pub(super) fn indented(indent: &str, text: &str) -> String {
    let line = |line: &str| if line == "\n" { line.to_owned() } else { format!("{indent}{line}") };
    text.split_inclusive('\n').map(line).collect()
}

/// Returns a list with commas: on one line if it fits, and otherwise with one item per line.
pub(super) fn list(open: &str, items: &[String], close: &str, indent: &str) -> String {
    let line = format!("{open}{}{close}", items.join(", "));
    if items.is_empty() || (line.len() + 2 * indent.len() <= LINE_WIDTH && !line.contains('\n')) {
        return line;
    }

    let lines = String::from_iter(items.iter().map(|item| indented(indent, item) + ",\n"));
    format!("{}\n{lines}{}", open.trim_end(), close.trim_start())
}

/// Returns the variants of a union without repetitions.
pub(super) fn distinct(variants: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    variants.into_iter().filter(|variant| seen.insert(variant.clone())).collect()
}
