//! Compares the texts of errors, which can contain ids and names.

use std::hash::{DefaultHasher, Hash, Hasher};

use super::{MethodId, Sentence};

/// The number of words at the end of a text that are compared. The root cause is at the end.
const WORDS_MAX: usize = 64;

/// One text, or all texts that have some words in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Wording {
    /// The hashes of the words that each text has, sorted.
    common: Vec<MethodId>,
    /// The most words without digits in a text.
    plain_max: usize,
    /// The most words with digits in a text.
    numbers_max: usize,
    /// The hash of the words without digits in the first text.
    cause: u64,
}

impl Wording {
    pub(crate) fn of(text: &str) -> Self {
        let clauses = text.rsplit("; ").map(Sentence::without_retries);
        let words = clauses.flat_map(|clause| clause.rsplit([' ', '\n', '"', '(', ')', ':', ',', '=', '/']));
        let words = words.filter(|word| !word.is_empty() && !word.starts_with('×'));
        let mut wording = Self { common: Vec::new(), plain_max: 0, numbers_max: 0, cause: 0 };
        let mut cause = DefaultHasher::new();

        for word in words.take(WORDS_MAX) {
            if word.bytes().any(|byte| byte.is_ascii_digit()) {
                wording.numbers_max += 1;
            } else {
                wording.plain_max += 1;
                word.hash(&mut cause);
            }
            wording.common.push(MethodId::from_name(word));
        }

        wording.cause = cause.finish();
        wording.common.sort_unstable();
        wording.common.dedup();
        wording
    }

    /// Returns whether each text of `other` is one of these. A longer text is not, because it can have a further cause.
    pub(super) fn covers(&self, other: &Self) -> bool {
        other.plain_max <= self.plain_max
            && other.numbers_max <= self.numbers_max
            && self.common.iter().all(|word| other.has(word))
    }

    /// Returns the wording that covers both.
    pub(super) fn merge(&self, other: &Self) -> Self {
        Self {
            common: self.common.iter().copied().filter(|word| other.has(word)).collect(),
            plain_max: self.plain_max.max(other.plain_max),
            numbers_max: self.numbers_max.max(other.numbers_max),
            cause: self.cause,
        }
    }

    /// Returns the wording of three similar texts if all differ in the same part, which is then an id or a name.
    pub(super) fn of_series([first, second, third]: [&Self; 3]) -> Option<Self> {
        let pairs = [first.merge(second), second.merge(third), third.merge(first)];
        let all = pairs[0].merge(third);

        (all.is_specific() && pairs.iter().all(|pair| pair.common == all.common)).then_some(all)
    }

    /// Returns whether the texts have at least half of their words in common. Words with digits need not match.
    pub(super) fn is_specific(&self) -> bool {
        2 * self.common.len() >= self.plain_max
    }

    pub(super) fn common_words(&self) -> usize {
        self.common.len()
    }

    pub(super) fn cause(&self) -> u64 {
        self.cause
    }

    fn has(&self, word: &MethodId) -> bool {
        self.common.binary_search(word).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_attempts_makes_no_new_error_but_a_further_cause_does() {
        let first = "a: the store is unavailable";
        let is_known = |rest: &str| Wording::of(first).covers(&Wording::of(&format!("{first}{rest}")));

        assert!(is_known(" (×3); gave up after 3 attempts"));
        assert!(is_known("; b at 10.0.0.2:7001: the same error (×2); gave up after 3 attempts"));
        assert!(is_known("; b at 10.0.0.2:7001: the same error; not retried: the deadline is too close"));
        assert!(is_known(" (×2); after 2 attempts"));
        assert!(!is_known("; b: the certificate has expired; gave up after 2 attempts"));
    }

    #[test]
    fn a_cause_beside_words_about_attempts_makes_a_new_error() {
        let forms = [
            "gave up after 3 attempts: CAUSE",
            "a: no stock; after 2 attempts, and the refund has failed: CAUSE",
            "a: no stock; not retried: the deadline is too close, and CAUSE",
            "a: no stock; b at 10.0.0.2:7001: the same error (×2), and CAUSE",
            "not retried: CAUSE",
            "CAUSE: the same error",
        ];
        for form in forms {
            let [first, second] =
                ["card declined", "disk full"].map(|cause| Wording::of(&form.replace("CAUSE", cause)));
            assert!(!first.covers(&second), "{form}");
        }
    }
}
