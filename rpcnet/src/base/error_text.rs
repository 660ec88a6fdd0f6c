//! The text of an error in logs, spans and reports. Only the caller gets the complete error.

use std::{
    fmt::{self, Write},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use super::{Reason, Status};

/// The maximum length of a text.
pub(crate) const TEXT_BYTES_MAX: usize = 1 << 10;

const HIDDEN: &str = "(hidden)";

/// After these words, a message can quote a value. They are found by their text, because a handler can include them
/// in an error of its own. If they end with "of", a length follows.
const BEFORE_VALUES: [(&str, Quoted); 12] = [
    ("cannot decode the arguments of ", Quoted::Argument),
    ("incompatible method: ", Quoted::Argument),
    ("cannot convert a value for a server with another version: ", Quoted::Argument),
    ("cannot encode its position: ", Quoted::Argument),
    ("cannot encode the arguments: ", Quoted::Argument),
    ("cannot route by the argument", Quoted::Argument),
    ("cannot encode the response: ", Quoted::Result),
    ("cannot encode an item of the stream: ", Quoted::Result),
    ("cannot decode the response of ", Quoted::Result),
    ("cannot decode a stream item of ", Quoted::Result),
    ("cannot convert the recorded response for this client: ", Quoted::Result),
    ("unauthenticated: ", Quoted::Token),
];

const NO_CREDENTIALS: &str = "the caller has no valid token or client certificate";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Quoted {
    Argument,
    Result,
    /// A layer can quote the token that it has rejected.
    Token,
}

static HIDES_ERROR_TEXTS: AtomicBool = AtomicBool::new(false);

/// Keeps the texts of the errors of methods, streams and layers out of the log, the spans, the live page and the reports of this process.
///
/// Call it at the start of each program if these texts can contain personal data. The log still names the method, the kind of the
/// error and the worker where it began, and RPC clients still get the error. `rpcnet requests` then also omits the arguments of
/// durable requests, and the values of their steps.
///
/// ```
/// rpcnet::hide_error_texts();
/// ```
pub fn hide_error_texts() {
    HIDES_ERROR_TEXTS.store(true, Relaxed);
}

/// Returns whether the program has called [`hide_error_texts`].
pub(crate) fn are_hidden() -> bool {
    HIDES_ERROR_TEXTS.load(Relaxed)
}

/// Returns the text of an error that the program has created.
pub(crate) fn of_program(error: impl fmt::Display) -> String {
    if are_hidden() { HIDDEN.to_owned() } else { without_values(shorten(error)) }
}

/// Returns the text of an error of serde in a result.
pub(crate) fn of_codec(error: impl fmt::Display) -> String {
    keep_names("the value does not fit its type", &shorten(error), Quoted::Result)
}

impl Status {
    /// Returns the message for a log, a span or a report. Not part of the API.
    #[doc(hidden)]
    pub fn error_text(&self) -> String {
        match self.reason() {
            Reason::Unauthenticated => NO_CREDENTIALS.to_owned(),
            // These describe a connection or a worker. The other reasons are also those of layers.
            Reason::ConnectFailed
            | Reason::ConnectionLost
            | Reason::Draining
            | Reason::DeadlineExceeded
            | Reason::Panicked
            | Reason::TooManyCalls
            | Reason::MessageTooLarge
            | Reason::UnknownMethod
            | Reason::StoreUnavailable
            | Reason::RequestCancelled
            | Reason::StepIncomplete => without_values(shorten(self.message())),
            _ => of_program(self.message()),
        }
    }

    /// Returns the message of a failed stream, for which the program can use any reason. Not part of the API.
    #[doc(hidden)]
    pub fn stream_error_text(&self) -> String {
        if are_hidden() { HIDDEN.to_owned() } else { self.error_text() }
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
    let found = BEFORE_VALUES.into_iter().filter_map(|(words, quoted)| {
        let mut ends = text.match_indices(words).map(|(start, _)| start + words.len());
        Some((
            ends.find(|end| !words.ends_with("of ") || text[*end..].starts_with(char::is_numeric))?,
            quoted,
        ))
    });
    let Some((end, quoted)) = found.min_by_key(|(end, _)| *end) else { return text };

    let (start, details) = text.split_at(end);
    keep_names(start.trim_end_matches(" of ").trim_end_matches(": "), details, quoted)
}

fn keep_names(start: &str, details: &str, quoted: Quoted) -> String {
    let name_after = |words| Some(details.split_once(words)?.1.split_once('`')?.0);
    let is_word = |name: &&str| name.chars().all(|character| character.is_alphabetic() || character == '_');

    // These names come from a type. A caller can send any text as a variant.
    match (quoted, name_after("missing field `"), name_after("unknown variant `").filter(is_word)) {
        (Quoted::Token, ..) => format!("{start}: {NO_CREDENTIALS}"),
        (_, Some(field), _) => format!("{start}: missing field `{field}`"),
        (Quoted::Result, _, Some(variant)) => format!("{start}: unknown variant `{variant}`"),
        _ => format!(
            "{start} (the details can quote values, and are left out); check the types and their versions"
        ),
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
    fn a_similar_message_of_the_program_stays_whole_but_not_a_passed_on_rejection() {
        let own = "cannot decode the response of the bank: connection reset";

        assert_eq!(without_values(own.to_owned()), own);
        assert!(!without_values("unauthenticated: Shop/pay: unknown token 4242".to_owned()).contains("4242"));
    }

    #[test]
    fn a_long_text_ends_between_two_characters() {
        assert_eq!(shorten("€".repeat(TEXT_BYTES_MAX)), "€".repeat(TEXT_BYTES_MAX / 3));
    }
}
