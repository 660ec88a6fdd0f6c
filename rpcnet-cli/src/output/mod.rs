//! Writes to the terminal. All text passes through here, so that text from the network cannot control it.

pub(crate) mod json;
mod table;
pub(crate) mod units;

use std::{
    env,
    fmt::Display,
    io::{self, IsTerminal, Write},
};

use rpcnet_cluster::status::{MethodState, Problem, Severity};

pub(crate) use self::table::Table;

/// The meaning of a text, which selects its colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Plain,
    Strong,
    Faint,
    Good,
    Warning,
    Bad,
}

impl Tone {
    pub(crate) fn of_method(state: MethodState) -> Self {
        match state {
            MethodState::Cause => Self::Bad,
            MethodState::Affected => Self::Warning,
            MethodState::Healthy => Self::Good,
            MethodState::NotMeasured => Self::Faint,
        }
    }

    /// Returns the tone for the [condition](rpcnet_cluster::status::Member::condition) of a member.
    pub(crate) fn of_condition(condition: &str) -> Self {
        match condition {
            "alive" => Self::Good,
            "left" => Self::Faint,
            "failed" => Self::Bad,
            _ => Self::Warning,
        }
    }

    /// Creates a text in this tone.
    pub(crate) fn text(self, text: impl Display) -> Text {
        Text { text: printable(&text.to_string()), tone: self }
    }

    fn ansi_code(self) -> Option<u8> {
        match self {
            Self::Plain => None,
            Self::Strong => Some(1),
            Self::Faint => Some(2),
            Self::Good => Some(32),
            Self::Warning => Some(33),
            Self::Bad => Some(31),
        }
    }
}

/// A part of a line without control characters.
#[derive(Debug, Clone)]
pub(crate) struct Text {
    text: String,
    tone: Tone,
}

impl Text {
    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    pub(crate) fn tone(&self) -> Tone {
        self.tone
    }
}

pub(crate) fn plain(text: impl Display) -> Text {
    Tone::Plain.text(text)
}

/// Returns whether a character can move the cursor, start an escape sequence, or reorder the text around it.
pub(crate) fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn printable(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unsafe(character) {
            printable.extend(character.escape_default());
        } else {
            printable.push(character);
        }
    }
    printable
}

fn render(parts: impl IntoIterator<Item = Text>, stream: &impl IsTerminal) -> String {
    let is_disabled = env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let has_colour =
        stream.is_terminal() && !is_disabled && env::var_os("TERM").is_none_or(|term| term != "dumb");

    let paint = |Text { text, tone }| match tone.ansi_code().filter(|_| has_colour) {
        Some(code) => format!("\x1b[{code}m{text}\x1b[0m"),
        None => text,
    };
    parts.into_iter().map(paint).collect()
}

/// Writes to standard output. Ends the process if it cannot: quietly if the reader, such as `head`, has all that it wants.
pub(crate) fn write(text: &str) {
    let mut stdout = io::stdout().lock();

    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Ok(()) => {}
        Err(cause) if cause.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        Err(cause) => {
            error(format_args!("cannot write the output: {cause}"));
            std::process::exit(2);
        }
    }
}

/// Quotes a text for a command that the user pastes into a shell.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain =
        text.chars().all(|character| character.is_ascii_alphanumeric() || "/_.-".contains(character));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Prints a line to standard output.
pub(crate) fn line(parts: impl IntoIterator<Item = Text>) {
    write(&(render(parts, &io::stdout()) + "\n"));
}

pub(crate) fn blank_line() {
    write("\n");
}

/// Prints a text of several lines to standard output, each after `indent`.
pub(crate) fn lines(indent: &str, tone: Tone, text: &str) {
    text.lines().for_each(|text| line([tone.text(format_args!("{indent}{text}"))]));
}

/// Prints a line to standard error, where it does not disturb scripts.
pub(crate) fn remark(parts: impl IntoIterator<Item = Text>) {
    // There is no place to report that standard error is closed.
    let _ = writeln!(io::stderr(), "{}", render(parts, &io::stderr()));
}

pub(crate) fn note(text: impl Display) {
    labelled_remark(Tone::Warning.text("note: "), &text.to_string());
}

pub(crate) fn error(text: impl Display) {
    labelled_remark(Tone::Bad.text("error: "), &text.to_string());
}

/// Indents the further lines, so that a text from the network cannot imitate another message.
fn labelled_remark(label: Text, text: &str) {
    let mut lines = text.lines();

    remark([label, plain(lines.next().unwrap_or_default())]);
    lines.for_each(|line| remark([plain(format_args!("  {line}"))]));
}

/// Returns the line that names a problem of a worker.
pub(crate) fn problem_line(worker: &str, problem: &Problem) -> [Text; 3] {
    let label = match problem.severity {
        Severity::Error => Tone::Bad.text("error: "),
        Severity::Warning => Tone::Warning.text("warning: "),
    };
    [label, Tone::Strong.text(worker), plain(format_args!(" {}", problem.text))]
}
