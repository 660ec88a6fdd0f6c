//! Guesses a value for a type that accepts no sample, such as an enum with `tag`.
//!
//! Such a type reads its input into a buffer, so its requests do not show its structure. But its errors name the missing fields
//! and the known variants. A guess is a JSON text that grows with each of these errors.

use std::collections::VecDeque;

use super::sampler::{NUMBERS, STRINGS};
use crate::codec::{
    CodecError, json,
    model::{
        erased::{Hint, Source, Token},
        failures::FieldError,
    },
};

/// The maximum number of guesses for one type.
const GUESSES_MAX: usize = 2_000;

/// The maximum length of a guess. It limits the recursion of the search.
const TEXT_BYTES_MAX: usize = 1 << 10;

/// The maximum nesting of a guess. It ends the search in a variant that contains its own enum.
const DEPTH_MAX: usize = 6;

/// Passes a JSON text to a type. The error is the last one about a field that the type has created, if there is one.
type Test<'t> = &'t mut dyn FnMut(&str) -> Result<(), Option<FieldError>>;

/// Returns a JSON text that passes `test`.
pub(crate) fn find(test: Test<'_>) -> Option<String> {
    Search { test, guesses_left: GUESSES_MAX }.complete(&Guess::default())
}

struct Search<'t> {
    test: Test<'t>,
    guesses_left: usize,
}

impl Search<'_> {
    /// Completes a guess that lacks its next value.
    fn complete(&mut self, start: &Guess) -> Option<String> {
        if start.text.len() > TEXT_BYTES_MAX || start.open.len() > DEPTH_MAX {
            return None;
        }

        let mut values = sample_values();
        let mut errors = Vec::new();
        while let Some(value) = values.pop_front() {
            self.guesses_left = self.guesses_left.checked_sub(1)?;
            let guess = start.with_value(&value);
            let text = guess.to_json();

            let error = match (self.test)(&text) {
                Ok(()) => return Some(text),
                Err(Some(error)) if !errors.contains(&error) => error,
                Err(_) => continue,
            };
            errors.push(error);

            if let FieldError::UnknownVariant(names) = error {
                names.iter().rev().for_each(|name| values.push_front(quote(name)));
            }
            if let Some(text) = corrections(start, &guess, error).iter().find_map(|next| self.complete(next))
            {
                return Some(text);
            }
        }
        None
    }
}

/// Returns the values in the order in which they are tried. A bracket starts a container.
fn sample_values() -> VecDeque<String> {
    const RAW_VALUE: &str = r#"{"$serde_json::private::RawValue":"1"}"#;

    let first = ["null", r#""1""#, "true", "{", "[", RAW_VALUE].map(str::to_owned);
    first.into_iter().chain(NUMBERS.map(|number| number.to_string())).chain(STRINGS.map(quote)).collect()
}

/// Returns the guesses that can correct an error with one more value. The error does not show its container, so each is tried.
fn corrections(start: &Guess, guess: &Guess, error: FieldError) -> Vec<Guess> {
    let depths = (0..guess.open.len()).rev();
    match error {
        FieldError::Missing(name) => depths.filter_map(|depth| guess.with_entry(depth, Some(name))).collect(),
        FieldError::Length => depths.filter_map(|depth| guess.with_entry(depth, None)).collect(),
        // A variant with content is an object with one member.
        FieldError::UnknownVariant(names) => {
            let object = start.with_value("{");
            names.iter().filter_map(|name| object.with_entry(start.open.len(), Some(name))).collect()
        }
        FieldError::Duplicate(_) => Vec::new(),
    }
}

fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// The start of a JSON text.
#[derive(Clone, Default)]
struct Guess {
    text: String,
    open: Vec<Container>,
}

/// An open object or array.
#[derive(Clone)]
struct Container {
    is_object: bool,
    /// The names of the members, or `None` per element.
    entries: Vec<Option<&'static str>>,
}

impl Guess {
    fn with_value(&self, value: &str) -> Self {
        let mut guess = self.clone();
        guess.text += value;
        if matches!(value, "{" | "[") {
            guess.open.push(Container { is_object: value == "{", entries: Vec::new() });
        }
        guess
    }

    /// Starts a member, or an element without `name`, in the container at `depth`. Returns `None` if it does not fit there.
    fn with_entry(&self, depth: usize, name: Option<&'static str>) -> Option<Self> {
        let mut guess = self.clone();
        guess.close_until(depth + 1);

        let container = guess.open.last_mut()?;
        if container.is_object != name.is_some() || container.is_object && container.entries.contains(&name) {
            return None;
        }

        if !container.entries.is_empty() {
            guess.text.push(',');
        }
        container.entries.push(name);
        guess.text.extend(name.map(|name| quote(name) + ":"));
        Some(guess)
    }

    fn close_until(&mut self, depth: usize) {
        let closed = self.open.drain(depth..).rev();
        self.text.extend(closed.map(|container| if container.is_object { '}' } else { ']' }));
    }

    fn to_json(&self) -> String {
        let mut guess = self.clone();
        guess.close_until(0);
        guess.text
    }
}

/// Reads a guess as a part of a sample.
pub(super) struct GuessReader<'t> {
    source: Box<dyn Source<'t> + 't>,
    /// The number of open containers.
    depth: usize,
}

impl<'t> GuessReader<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        Self { source: Box::new(json::source(text)), depth: 0 }
    }

    pub(super) fn is_in_container(&self) -> bool {
        self.depth > 0
    }
}

impl<'t> Source<'t> for GuessReader<'t> {
    fn read(&mut self, hint: &Hint) -> Result<Token<'t>, CodecError> {
        let token = self.source.read(hint)?;
        self.depth += usize::from(matches!(token, Token::Wrapper | Token::List | Token::Map));
        Ok(token)
    }

    fn advance(&mut self) -> Result<bool, CodecError> {
        self.source.advance()
    }

    fn close(&mut self) -> Result<(), CodecError> {
        self.source.close()?;
        self.depth -= 1;
        Ok(())
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}
