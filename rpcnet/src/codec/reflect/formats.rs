//! Finds the strings in a type that have a format of JSON Schema, such as `uuid`.
//!
//! The test uses the behaviour of a type instead of its name, so it also works for wrappers and for `#[serde(with)]`.

use std::collections::BTreeMap;

use super::{Graph, SlotId, Trace, sampler::Probe};
use crate::codec::model::erased::{AnyVisitor, ErasedSerialize, Event, Hint, Scalar, Sink};

/// The examples that identify a format.
pub(super) struct Format {
    pub(super) name: &'static str,
    /// The type must accept all of these. No sample value equals the first one.
    pub(super) valid: &'static [&'static str],
    /// The type must reject this. Otherwise it could also write it.
    invalid: &'static str,
    /// Returns whether a string is the first valid one in this format, if it can be written in several ways.
    is_equivalent: fn(&str) -> bool,
}

pub(super) const FORMATS: [Format; 6] = [
    Format {
        name: "uuid",
        valid: &[
            "67e55044-10b1-426f-9247-bb680e5fe0c8",
            "0190163D-8694-739B-AEA5-966C26F8AD91",
            "00000000-0000-0000-0000-000000000000",
        ],
        invalid: "67e55044-10b1-426f-9247-bb680e5fe0cg",
        is_equivalent: |_| false,
    },
    Format {
        name: "date-time",
        valid: &["2024-02-29T12:34:56Z", "1937-01-01T12:00:27.87+05:30", "2999-12-31t23:59:59.123456789z"],
        invalid: "2023-02-30T12:34:56Z",
        is_equivalent: is_date_time,
    },
    Format {
        name: "date",
        valid: &["2024-02-29", "0001-01-01", "9999-12-31"],
        invalid: "2023-02-30",
        is_equivalent: |_| false,
    },
    Format {
        name: "uri",
        valid: &["https://example.org/a?b=c#d", "mailto:user@example.org", "urn:isbn:0451450523"],
        invalid: "/a/b",
        is_equivalent: |_| false,
    },
    Format {
        name: "ipv4",
        valid: &["192.0.2.7", "0.0.0.0", "255.255.255.255"],
        invalid: "192.0.2.256",
        is_equivalent: |_| false,
    },
    Format {
        name: "ipv6",
        valid: &["2001:db8::7", "::", "::FFFF:192.0.2.7"],
        invalid: "2001:db8::7::7",
        is_equivalent: |_| false,
    },
];

/// Returns whether `text` is the first example of `date-time` in any time zone, and with any number of decimal places.
fn is_date_time(text: &str) -> bool {
    let mask = text.replace(|character: char| character.is_ascii_digit(), "0");
    let Some(rest) = mask.strip_prefix("0000-00-00T00:00:00") else { return false };

    let offset = rest.strip_prefix(".0").map_or(rest, |rest| rest.trim_start_matches('0'));
    text.starts_with("2024-") && matches!(offset, "Z" | "+00:00" | "-00:00")
}

impl Trace {
    /// Returns the name of the format for each slot that has one.
    pub(crate) fn formats(&self) -> BTreeMap<SlotId, &'static str> {
        // Further runs can extend the graph, which would change the text of the schema.
        let mut trace = self.clone();

        let slots = (Graph::ROOT..self.graph.slots.len()).filter(|slot| self.may_have_format(*slot));
        slots.filter_map(|slot| Some((slot, trace.find_format(slot)?))).collect()
    }

    /// Returns whether a slot may read a string, and has not accepted the first sample value.
    fn may_have_format(&self, slot: SlotId) -> bool {
        let state = &self.graph.slots[slot];
        let is_selective = !state.is_sampled || state.choice != 0 || self.guesses.contains_key(&slot);

        // The crate `time` requests any value.
        let hints: Vec<_> = self.graph.nodes_in(slot).map(|node| node.hint).collect();
        is_selective && matches!(hints[..], [Hint::Scalar(Scalar::String) | Hint::Any(AnyVisitor::Unknown)])
    }

    fn find_format(&mut self, slot: SlotId) -> Option<&'static str> {
        let guess = self.guesses.remove(&slot);
        let format = FORMATS.iter().find(|format| self.has_format(slot, format));

        // The samples for other slots need a value that this one accepts.
        match guess.or_else(|| format.map(|format| format!("\"{}\"", format.valid[0]))) {
            Some(guess) => self.guesses.insert(slot, guess),
            None => self.guesses.remove(&slot),
        };
        format.map(|format| format.name)
    }

    fn has_format(&mut self, slot: SlotId, format: &Format) -> bool {
        let Some(written) = self.written_strings(slot, format.valid[0]) else { return false };
        let is_written = written.iter().any(|text| text == format.valid[0] || (format.is_equivalent)(text));

        let others = FORMATS.iter().filter(|other| other.name != format.name);
        let mut invalid = others.map(|other| other.valid[0]).chain([format.invalid]);
        is_written
            && format.valid.iter().all(|text| self.written_strings(slot, text).is_some())
            && invalid.all(|text| self.written_strings(slot, text).is_none())
    }

    /// Creates a sample with `text` in a slot, and returns all strings that it writes. Returns `None` if the type rejects it.
    fn written_strings(&mut self, slot: SlotId, text: &str) -> Option<Vec<String>> {
        self.guesses.insert(slot, format!("\"{text}\""));
        let sample = self.run(slot, Probe::None).0.ok()?;

        let mut strings = Strings(Vec::new());
        self.catch_panic(|_| <dyn ErasedSerialize>::write_to(&*sample, &mut strings)).ok()?;
        Some(strings.0)
    }
}

/// Collects the strings in a value.
struct Strings(Vec<String>);

impl Sink for Strings {
    fn write(&mut self, event: Event<'_>) {
        if let Event::String(text) = event {
            self.0.push(text.to_owned());
        }
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}
