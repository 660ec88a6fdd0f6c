//! Selects errors for the log, so that a frequent error neither fills it nor hides a new one.
//!
//! The caller names the *kind* of an error, such as the variant of its type. Within a kind, each text is a [`RepeatedFault`] of its own,
//! because an `AppError` has only its text. Texts that differ only in an id or a name share one.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use super::{
    lasting::{Due, REMINDER_INTERVAL, RepeatedFault},
    wording::Wording,
};

/// The maximum number of entries. A peer can select a part of a kind.
const ENTRIES_MAX: usize = 64;

/// The maximum number of wordings per kind. Its further texts share one entry.
const WORDINGS_MAX: usize = 8;

/// The time in which a full table admits one error with a known cause, and [`NEW_CAUSES_MAX`] others.
const EVICTION_INTERVAL: Duration = Duration::from_secs(10);

/// A peer can also select a part of a text.
const NEW_CAUSES_MAX: usize = 8;

/// The maximum number of causes that a full table remembers.
const KNOWN_CAUSES_MAX: usize = 1024;

/// The errors of one source, such as a method.
#[derive(Debug)]
pub struct ErrorKinds<K> {
    /// The entry of the last error is the last one.
    entries: Vec<Entry<K>>,
    evictions: Evictions,
}

/// Selects the errors that get an entry in a full table. New causes have their own share, so that many hosts with one cause cannot
/// hide them.
#[derive(Debug, Default)]
struct Evictions {
    interval_started_at: Option<Instant>,
    has_admitted_known: bool,
    admitted_new: usize,
    /// The last occurrence of each cause that has had a line.
    known: BTreeMap<u64, Instant>,
}

#[derive(Debug)]
pub(crate) struct Entry<K> {
    pub(crate) kind: K,
    pub(crate) last_text: String,
    pub(crate) fault: RepeatedFault,
    /// `None` for the texts beyond [`WORDINGS_MAX`].
    wording: Option<Wording>,
    /// The wording of the texts since an instant.
    recent: (Instant, Wording),
}

impl<K> Default for ErrorKinds<K> {
    fn default() -> Self {
        Self { entries: Vec::new(), evictions: Evictions::default() }
    }
}

impl<K: PartialEq> ErrorKinds<K> {
    /// Records an error without a text, and returns `Some` if it must be logged.
    pub fn add_kind(&mut self, now: Instant, kind: K) -> Option<Due> {
        self.add(now, kind, Wording::of(""), "")
    }

    /// Records an error, and returns `Some` if it must be logged. `wording` is that of the part of `text` that distinguishes two errors
    /// of a kind. Compute it before you take a lock.
    pub(crate) fn add(&mut self, now: Instant, kind: K, wording: Wording, text: &str) -> Option<Due> {
        let index = self.find(&kind, &wording).or_else(|| self.insert(now, kind, &wording))?;

        self.entries[index..].rotate_left(1);
        self.entries.last_mut()?.add(now, wording, text)
    }

    /// Returns the entries, that of the last error first.
    pub(crate) fn entries(&mut self) -> impl Iterator<Item = &mut Entry<K>> {
        self.entries.iter_mut().rev()
    }

    /// Returns the position of the narrowest wording that covers a text.
    fn find(&self, kind: &K, text: &Wording) -> Option<usize> {
        let covering = self.wordings(kind).filter(|(_, wording)| wording.covers(text));
        covering.max_by_key(|(_, wording)| wording.common_words()).map(|(index, _)| index)
    }

    /// Returns the position of the entry for a new text, or `None` if the table is full.
    fn insert(&mut self, now: Instant, kind: K, text: &Wording) -> Option<usize> {
        // The count of a removed entry is lost, unless the new one covers its texts. On any other line, it would mislead.
        self.entries.retain(|entry| entry.kind != kind || !entry.fault.has_ended(now));
        let mut suppressed = 0;

        let wording = self.generalize(&kind, text);
        if let Some(wording) = &wording {
            let is_covered = |entry: &Entry<K>| entry.wording.as_ref().is_some_and(|own| wording.covers(own));
            let covered = self.entries.extract_if(.., |entry| entry.kind == kind && is_covered(entry));
            suppressed = covered.map(|mut entry| entry.fault.take_suppressed()).sum();
        } else if let Some(rest) =
            self.entries.iter().position(|entry| entry.kind == kind && entry.wording.is_none())
        {
            return Some(rest);
        }

        if self.entries.len() >= ENTRIES_MAX {
            if !self.entries[0].fault.has_ended(now) && !self.evictions.admit(now, text.cause()) {
                return None;
            }
            self.entries.remove(0);
        }

        let (fault, recent) = (RepeatedFault::new(now).with_suppressed(suppressed), (now, text.clone()));
        self.entries.push(Entry { kind, last_text: String::new(), fault, wording, recent });
        Some(self.entries.len() - 1)
    }

    /// Returns the wording for a new text, or `None` if its kind has no room for another one.
    fn generalize(&self, kind: &K, text: &Wording) -> Option<Wording> {
        // An id rarely occurs twice. A text that has recurred, such as `HTTP 404`, keeps its entry, so that `HTTP 503` stays new.
        let singles = self.wordings(kind).filter(|(index, _)| !self.entries[*index].fault.has_recurred());
        let singles = Vec::from_iter(singles.map(|(_, wording)| wording));
        for (index, first) in singles.iter().enumerate() {
            for second in &singles[..index] {
                if let Some(series) = Wording::of_series([first, second, text]) {
                    return Some(series);
                }
            }
        }

        if self.wordings(kind).count() < WORDINGS_MAX {
            return Some(text.clone());
        }
        let merged = self.wordings(kind).map(|(_, wording)| wording.merge(text));
        merged.filter(Wording::is_specific).max_by_key(Wording::common_words)
    }

    fn wordings(&self, kind: &K) -> impl Iterator<Item = (usize, &Wording)> {
        let entries = self.entries.iter().enumerate().filter(move |(_, entry)| entry.kind == *kind);
        entries.filter_map(|(index, entry)| Some((index, entry.wording.as_ref()?)))
    }
}

impl Evictions {
    fn admit(&mut self, now: Instant, cause: u64) -> bool {
        if self.interval_started_at.is_none_or(|started_at| now - started_at >= EVICTION_INTERVAL) {
            self.interval_started_at = Some(now);
            self.has_admitted_known = false;
            self.admitted_new = 0;
            self.known.retain(|_, last_at| now - *last_at < REMINDER_INTERVAL);
        }

        if let Some(last_at) = self.known.get_mut(&cause) {
            *last_at = now;
            return !std::mem::replace(&mut self.has_admitted_known, true);
        }
        if self.admitted_new >= NEW_CAUSES_MAX {
            return false;
        }

        if self.known.len() >= KNOWN_CAUSES_MAX {
            self.known.pop_first();
        }
        self.known.insert(cause, now);
        self.admitted_new += 1;
        true
    }
}

impl<K> Entry<K> {
    fn add(&mut self, now: Instant, wording: Wording, text: &str) -> Option<Due> {
        text.clone_into(&mut self.last_text);

        // If three different errors were taken for a series and only one of them continues, the others must become new again.
        let (since, recent) = &mut self.recent;
        *recent = recent.merge(&wording);
        if now - *since >= REMINDER_INTERVAL {
            let (_, recent) = std::mem::replace(&mut self.recent, (now, wording));
            self.wording = self.wording.is_some().then_some(recent);
        }

        self.fault.handle_occurrence(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log that gets one error per second.
    struct TestLog {
        kinds: ErrorKinds<u64>,
        now: Instant,
    }

    impl TestLog {
        fn new() -> Self {
            Self { kinds: ErrorKinds::default(), now: Instant::now() }
        }

        fn add_kind(&mut self, kind: u64, text: &str) -> Option<u64> {
            self.now += Duration::from_secs(1);
            self.kinds.add(self.now, kind, Wording::of(text), text).map(|due| due.suppressed)
        }

        fn add(&mut self, text: &str) -> Option<u64> {
            self.add_kind(0, text)
        }

        /// Returns the number of lines in an hour.
        fn add_hour(&mut self, text: impl Fn(usize) -> String) -> usize {
            (0..3_600).filter_map(|number| self.add(&text(number))).count()
        }
    }

    fn name(number: usize) -> String {
        number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'a')).collect()
    }

    #[test]
    fn a_frequent_text_has_few_lines_and_hides_no_similar_one() {
        for (frequent, lines, new) in [
            ("HTTP 404", 6, "HTTP 500"),
            ("cannot save order NUMBER: sold out", 8, "cannot save order 7: deadlock"),
            ("cannot load user NAME: not found", 8, "cannot load user bob: deadlock"),
            ("no such user: NAME", 8, "no such table: users"),
            ("no such user: NAME", 8, "no such user: bob: the directory is offline"),
            ("NAME has no order NUMBER", 8, "bob has no address"),
            ("NotFound(NUMBER)", 8, "NotFound(config)"),
            ("cannot open /users/NAME/avatar", 8, "cannot open /etc/keys"),
        ] {
            let mut log = TestLog::new();
            let text = |n: usize| frequent.replace("NUMBER", &n.to_string()).replace("NAME", &name(n));

            assert!(log.add_hour(text) <= lines, "{frequent}");
            assert!(log.add(new).is_some(), "{new}");
        }
    }

    #[test]
    fn free_texts_have_few_lines_and_hide_no_other_kind() {
        let mut log = TestLog::new();

        let lines = log.add_hour(name);
        assert!(lines <= 4 * (WORDINGS_MAX + 3), "{lines}");
        assert!(log.add_kind(1, "deadlock").is_some());
    }

    #[test]
    fn recurring_codes_are_no_series() {
        let mut log = TestLog::new();
        for code in [404, 409, 429] {
            log.add(&format!("HTTP {code}"));
            log.add(&format!("HTTP {code}"));
        }
        assert_eq!(log.add_hour(|number| format!("HTTP {}", [404, 409, 429][number % 3])), 3 * 5);
        assert_eq!(log.add("HTTP 503"), Some(0));
    }

    #[test]
    fn ids_that_each_occur_twice_become_a_series() {
        let lines = TestLog::new().add_hour(|number| format!("no such user: {}", name(number / 2)));
        assert_eq!(lines, WORDINGS_MAX + 6);
    }

    #[test]
    fn a_series_narrows_to_the_text_that_continues() {
        let mut log = TestLog::new();
        for cause in ["timeout", "deadlock", "duplicate"] {
            assert!(log.add(&format!("cannot save: {cause}")).is_some());
        }

        log.add_hour(|_| "cannot save: duplicate".to_owned());
        assert!(log.add("cannot save: deadlock").is_some());
    }

    #[test]
    fn the_lines_count_each_error() {
        let mut log = TestLog::new();
        let lines = (0..5_000).filter_map(|n| log.add(&format!("order {} is gone", n / 3)));
        let logged: u64 = lines.map(|suppressed| 1 + suppressed).sum();

        let pending: u64 = log.kinds.entries().map(|entry| entry.fault.take_suppressed()).sum();
        assert_eq!(logged + pending, 5_000);
    }

    #[test]
    fn a_line_does_not_count_another_error() {
        let mut log = TestLog::new();
        log.add_hour(|_| "sold out".to_owned());

        log.now += 2 * REMINDER_INTERVAL;
        assert_eq!(log.add("deadlock"), Some(0));
    }

    #[test]
    fn a_full_table_admits_a_known_cause_once_per_interval() {
        let mut log = TestLog::new();

        // The first one is new to the full table.
        let lines = (0..1_064).filter_map(|kind| log.add_kind(kind, "")).count();
        assert_eq!((lines, log.kinds.entries.len()), (ENTRIES_MAX + 1 + 100, ENTRIES_MAX));
    }

    #[test]
    fn errors_in_rotation_hide_no_new_cause() {
        let texts: [fn(usize) -> String; 2] =
            [|number| format!("bad record from port {number}"), |number| name(number % 100)];
        for text in texts {
            let mut log = TestLog::new();
            for number in 0..3_600 {
                log.add_kind(number as u64 % 100, &text(number));
                if number > 600 && number % 97 == 0 {
                    assert_eq!(
                        log.add_kind(number as u64, &format!("unknown issuer {}", name(number))),
                        Some(0)
                    );
                }
            }
        }
    }

    #[test]
    fn endless_new_causes_have_a_limited_rate_and_memory() {
        let (mut kinds, start) = (ErrorKinds::default(), Instant::now());
        let mut add = |number: usize| {
            let now = start + Duration::from_millis(100 * number as u64);
            kinds.add(now, number, Wording::of(&name(number)), "")
        };

        let lines = (0..ENTRIES_MAX + 20_000).filter_map(&mut add).count();
        assert_eq!(lines, ENTRIES_MAX + 200 * NEW_CAUSES_MAX);
        assert!(kinds.evictions.known.len() <= KNOWN_CAUSES_MAX);
    }
}
