//! Selects the errors of one method for the log, so that a frequent error does not hide a rare one.
//!
//! Each variant of an error type has its own lines. An `AppError` has only its text, which can contain ids and names. Texts therefore
//! share their lines by how much they resemble each other.

use std::time::Instant;

use super::metrics::Outcome;
use crate::base::{MethodId, Reason, log_limit::REPEAT_INTERVAL};

/// The maximum number of kinds of a method. A peer can select a part of a kind.
const KINDS_MAX: usize = 64;

/// The number of words at the end of a text that are compared.
const WORDS_MAX: usize = 32;

/// The maximum number of lines per kind and interval that resemble a new text at least this much.
const LINES_MAX: [(Likeness, usize); 5] = [
    (Likeness::Equal, 1),
    (Likeness::OtherNumbers, 2),
    (Likeness::SameEnd, 3),
    (Likeness::HalfOfWords, 5),
    (Likeness::Unrelated, 8),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    Unrelated,
    HalfOfWords,
    /// Half of the words, including the last one. The root cause is at the end of a text.
    SameEnd,
    OtherNumbers,
    Equal,
}

/// The errors that share their lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Kind {
    pub(super) outcome: Outcome,
    pub(super) variant: Option<&'static str>,
    pub(super) reason: Option<Reason>,
    /// The nested method that has caused the error.
    pub(super) nested: Option<MethodId>,
}

/// The kinds of one method, the newest last.
#[derive(Debug, Default)]
pub(super) struct ErrorKinds {
    entries: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    kind: Kind,
    last_at: Instant,
    last_text: String,
    lines: Vec<(Instant, Wording)>,
    suppressed: u64,
}

/// The hashes of a text, and of its words without digits, the last word first.
#[derive(Debug)]
pub(super) struct Wording {
    text: MethodId,
    words: Vec<MethodId>,
}

impl Kind {
    pub(super) fn new(outcome: Outcome) -> Self {
        Self { outcome, variant: None, reason: None, nested: None }
    }
}

impl ErrorKinds {
    /// Records an error. If it must be logged, returns the number of errors of its kind that were left out since the last line.
    pub(super) fn add(&mut self, now: Instant, kind: Kind, wording: Wording, text: &str) -> Option<u64> {
        if self.entries.len() >= KINDS_MAX {
            self.entries.retain(|entry| now - entry.last_at < REPEAT_INTERVAL);
        }
        self.entry(now, kind)?.add(now, wording, text)
    }

    /// Returns the last text of each kind in the interval before the last error, the newest first.
    pub(super) fn last_texts(&self) -> impl Iterator<Item = (Outcome, &str)> {
        let errors = || self.entries.iter().rev().filter(|entry| entry.kind.outcome != Outcome::Ok);
        let last_at = errors().next().map(|entry| entry.last_at);

        errors()
            .filter(move |entry| last_at < Some(entry.last_at + REPEAT_INTERVAL))
            .map(|entry| (entry.kind.outcome, &*entry.last_text))
    }

    fn entry(&mut self, now: Instant, kind: Kind) -> Option<&mut Entry> {
        match self.entries.iter().position(|entry| entry.kind == kind) {
            Some(index) => self.entries[index..].rotate_left(1),
            None if self.entries.len() >= KINDS_MAX => return None,
            None => {
                self.entries.push(Entry {
                    kind,
                    last_at: now,
                    last_text: String::new(),
                    lines: Vec::new(),
                    suppressed: 0,
                });
            }
        }
        self.entries.last_mut()
    }
}

impl Entry {
    fn add(&mut self, now: Instant, wording: Wording, text: &str) -> Option<u64> {
        self.last_at = now;
        text.clone_into(&mut self.last_text);
        self.lines.retain(|(logged_at, _)| now - *logged_at < REPEAT_INTERVAL);

        let count =
            |likeness| self.lines.iter().filter(|(_, line)| line.likeness(&wording) >= likeness).count();
        let is_due = LINES_MAX.into_iter().all(|(likeness, max)| count(likeness) < max);

        self.lines.extend(is_due.then_some((now, wording)));
        self.suppressed += u64::from(!is_due);
        is_due.then(|| std::mem::take(&mut self.suppressed))
    }
}

impl Wording {
    pub(super) fn of(text: &str) -> Self {
        let words = text.rsplit([' ', '"', '(', ')', ':', ',', '=']);
        let words = words.filter(|word| !word.is_empty() && !word.bytes().any(|byte| byte.is_ascii_digit()));

        Self {
            text: MethodId::from_name(text),
            words: words.take(WORDS_MAX).map(MethodId::from_name).collect(),
        }
    }

    fn likeness(&self, other: &Self) -> Likeness {
        let shared = || self.words.iter().filter(|word| other.words.contains(word)).count();

        if self.text == other.text {
            Likeness::Equal
        } else if self.words == other.words {
            Likeness::OtherNumbers
        } else if 2 * shared() >= self.words.len().max(other.words.len()) {
            if self.words.first() == other.words.first() { Likeness::SameEnd } else { Likeness::HalfOfWords }
        } else {
            Likeness::Unrelated
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(kinds: &mut ErrorKinds, now: Instant, variant: &'static str, text: &str) -> Option<u64> {
        kinds.add(
            now,
            Kind { variant: Some(variant), ..Kind::new(Outcome::AppError) },
            Wording::of(text),
            text,
        )
    }

    #[test]
    fn a_frequent_text_leaves_a_line_for_a_rare_one() {
        for (frequent, lines, rare) in [
            ("HTTP 404", 1, ("Other", "HTTP 500")),
            ("cannot save order NUMBER: sold out", 2, ("Other", "cannot save order 7: deadlock")),
            ("cannot load user NAME: not found", 3, ("Other", "cannot load user bob: deadlock")),
            ("no such user: NAME", 5, ("Other", "the disk is full")),
            ("NAME", 8, ("Database", "deadlock")),
        ] {
            let (mut kinds, now) = (ErrorKinds::default(), Instant::now());
            let text = |n: usize| frequent.replace("NUMBER", &n.to_string()).replace("NAME", &"x".repeat(n));

            assert_eq!((1..=100).filter_map(|n| add(&mut kinds, now, "Other", &text(n))).count(), lines);
            let suppressed = if rare.0 == "Other" { 100 - lines as u64 } else { 0 };
            assert_eq!(add(&mut kinds, now, rare.0, rare.1), Some(suppressed), "{frequent}");
        }
    }

    #[test]
    fn the_line_after_a_pause_counts_the_errors_of_the_last_burst() {
        let (mut kinds, start) = (ErrorKinds::default(), Instant::now());
        let lines = [0, 0, 0, 6]
            .map(|intervals| add(&mut kinds, start + intervals * REPEAT_INTERVAL, "Database", "deadlock"));
        assert_eq!(lines, [Some(0), None, None, Some(2)]);
    }

    #[test]
    fn the_kinds_are_limited_and_expire() {
        let (mut kinds, now) = (ErrorKinds::default(), Instant::now());
        for nested in 0..1_000 {
            let kind = Kind { nested: Some(MethodId::from_bits(nested)), ..Kind::new(Outcome::AppError) };
            kinds.add(now, kind, Wording::of(""), "");
        }
        assert_eq!(kinds.last_texts().count(), KINDS_MAX);

        assert!(add(&mut kinds, now + REPEAT_INTERVAL, "Database", "deadlock").is_some());
        assert_eq!(Vec::from_iter(kinds.last_texts()), [(Outcome::AppError, "deadlock")]);
    }
}
