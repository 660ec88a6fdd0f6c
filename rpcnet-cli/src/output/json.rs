//! Prints JSON. It works on the text, because parsing would change the order of fields and the digits of large numbers.

use std::{
    fmt::Write as _,
    io::{self, IsTerminal},
};

use serde::Serialize;

use super::{is_unsafe, write};

/// The deepest indentation. Without a limit, the output would grow with the square of the nesting.
const INDENT_LEVELS_MAX: usize = 32;

/// Prints a value: indented in a terminal, and on one line in a pipe.
pub(crate) fn print(value: &impl Serialize) {
    print_text(&to_text(value));
}

/// Prints a value on one line.
pub(crate) fn print_line(value: &impl Serialize) {
    write(&(one_line(&to_text(value)) + "\n"));
}

/// Prints valid JSON like [`print`].
pub(crate) fn print_text(json: &str) {
    write(&(reformat(json, io::stdout().is_terminal()) + "\n"));
}

/// Returns valid JSON without white space.
pub(crate) fn one_line(json: &str) -> String {
    reformat(json, false)
}

/// Escapes the characters that JSON allows in strings, but that can control a terminal. Keeps the white space.
pub(crate) fn escape_unsafe(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if character == '\n' { escaped.push('\n') } else { push_escaped(&mut escaped, character) }
    }
    escaped
}

pub(crate) fn to_text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all keys are strings")
}

fn push_escaped(out: &mut String, character: char) {
    if is_unsafe(character) {
        write!(out, "\\u{:04x}", u32::from(character)).expect("writing to a string cannot fail");
    } else {
        out.push(character);
    }
}

fn reformat(json: &str, is_indented: bool) -> String {
    let mut out = String::with_capacity(json.len());
    let mut characters = json.chars();
    let mut depth = 0_usize;
    let mut previous = ' ';

    while let Some(character) = characters.next() {
        if character.is_ascii_whitespace() {
            continue;
        }

        let is_first = matches!(previous, '{' | '[');
        let is_end = matches!(character, '}' | ']');
        depth = (depth + usize::from(is_first)).saturating_sub(usize::from(is_end));

        if is_indented && (is_first != is_end || previous == ',') {
            out.push('\n');
            out.push_str(&"  ".repeat(depth.min(INDENT_LEVELS_MAX)));
        } else if is_indented && previous == ':' {
            out.push(' ');
        }

        push_escaped(&mut out, character);
        if character == '"' {
            copy_rest_of_string(&mut characters, &mut out);
        }
        previous = character;
    }
    out
}

fn copy_rest_of_string(characters: &mut impl Iterator<Item = char>, out: &mut String) {
    let mut is_escaped = false;

    for character in characters {
        push_escaped(out, character);
        if character == '"' && !is_escaped {
            return;
        }
        is_escaped = character == '\\' && !is_escaped;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indents_like_serde_json() {
        let value = serde_json::json!({ "a": [], "b": [1, { "c": "x\\\", {y}\\" }, {}], "d": { "e": null } });
        let indented = serde_json::to_string_pretty(&value).expect("all keys are strings");

        assert_eq!(reformat(&value.to_string(), true), indented);
        assert_eq!(one_line(&indented), value.to_string());
    }

    #[test]
    fn keeps_numbers_and_escapes_characters_that_control_a_terminal() {
        let json = "[340282366920938463463374607431768211455, \"\u{9b}2J\u{202e}\u{7f}é\"]";
        assert_eq!(one_line(json), r#"[340282366920938463463374607431768211455,"\u009b2J\u202e\u007fé"]"#);
    }
}
