//! The text of an error in logs, spans and reports. Only the caller gets the complete error.

use std::{
    fmt::{self, Write},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use super::{Reason, Status};

/// The maximum length of a text.
pub(crate) const TEXT_BYTES_MAX: usize = 1 << 10;

const HIDDEN: &str = "(hidden)";

/// After these words, the messages of all releases continue with an error of serde, which can quote an argument or a result. They are
/// found by their text, because a handler can include them in an error of its own.
const BEFORE_VALUES: [&str; 4] = [
    "cannot decode the arguments",
    "cannot decode the response",
    "cannot decode a stream item",
    "incompatible method",
];

static HIDES_ERROR_TEXTS: AtomicBool = AtomicBool::new(false);

/// Keeps the texts of failed calls and streams out of the log, the spans, the live page and the reports of this process.
///
/// Call it at the start of each program if these texts can contain personal data. The log still names the method, the kind of the
/// error and the worker where it began, and callers still get the error.
///
/// ```
/// rpcnet::hide_error_texts();
/// ```
pub fn hide_error_texts() {
    HIDES_ERROR_TEXTS.store(true, Relaxed);
}

/// Returns the text of an error that the program has created.
pub(crate) fn of_program(error: impl fmt::Display) -> String {
    if HIDES_ERROR_TEXTS.load(Relaxed) { HIDDEN.to_owned() } else { without_values(shorten(error)) }
}

impl Status {
    /// Returns the message for a log, a span or a report. Not part of the API.
    #[doc(hidden)]
    pub fn error_text(&self) -> String {
        match self.reason() {
            // A layer can quote the token that it has rejected.
            Reason::Unauthenticated => "the caller has no valid token or client certificate".to_owned(),
            _ => of_program(self.message()),
        }
    }
}

/// Formats at most [`TEXT_BYTES_MAX`] bytes of a value.
pub(crate) fn shorten(value: impl fmt::Display) -> String {
    struct Bounded(String);

    impl Write for Bounded {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            let fitting = text.floor_char_boundary(TEXT_BYTES_MAX - self.0.len());
            self.0.push_str(&text[..fitting]);
            if fitting == text.len() { Ok(()) } else { Err(fmt::Error) }
        }
    }

    let mut text = Bounded(String::new());
    let _ = write!(text, "{value}");
    text.0
}

fn without_values(text: String) -> String {
    let ends = BEFORE_VALUES.iter().filter_map(|words| Some(text.find(words)? + words.len()));
    let Some((start, details)) = ends.min().map(|end| text.split_at(end)) else { return text };

    // The name of a missing field comes from the type.
    match details.split_once(": missing field `").and_then(|(_, rest)| rest.split_once('`')) {
        Some((field, _)) => format!("{start}: missing field `{field}`"),
        None => format!("{start} (the caller gets the details; compare the types of both ends)"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decoding_error_keeps_only_the_name_of_a_missing_field() {
        let text =
            |details| without_values(format!("Shop/pay: cannot decode the arguments of 9 bytes: {details}"));

        assert!(!text("invalid type: string \"4242\"").contains("4242"));
        assert_eq!(text("missing field `zip`"), "Shop/pay: cannot decode the arguments: missing field `zip`");
    }

    #[test]
    fn a_long_text_ends_between_two_characters() {
        assert_eq!(shorten("€".repeat(TEXT_BYTES_MAX)), "€".repeat(TEXT_BYTES_MAX / 3));
    }
}
