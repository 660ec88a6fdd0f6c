//! Counts the `tracing` events of the server, which show how it reacts to an attack.

use std::{
    collections::BTreeMap,
    fmt::{self, Write as _},
    sync::Mutex,
};

use tracing::{
    Event, Metadata, Subscriber,
    field::{Field, Visit},
    span,
};

/// The maximum number of different log messages. Numbers in messages are replaced by `#`, so there are few different ones.
const DISTINCT_EVENTS_MAX: usize = 32;

/// The number of log events, by message.
static EVENT_COUNTS: Mutex<BTreeMap<String, u64>> = Mutex::new(BTreeMap::new());

/// A `tracing` subscriber that counts the events of the RpcNet crates.
pub(crate) struct EventCounter;

impl Subscriber for EventCounter {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && metadata.target().starts_with("rpcnet")
    }

    fn new_span(&self, _span: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _span: &span::Id, _values: &span::Record<'_>) {}

    fn record_follows_from(&self, _span: &span::Id, _follows: &span::Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut text = EventText::default();
        event.record(&mut text);
        let EventText { message, reason } = text;
        let text = without_numbers(&if reason.is_empty() { message } else { reason });
        if let Ok(mut events) = EVENT_COUNTS.lock()
            && (events.len() < DISTINCT_EVENTS_MAX || events.contains_key(&text))
        {
            *events.entry(text).or_default() += 1;
        }
    }

    fn enter(&self, _span: &span::Id) {}

    fn exit(&self, _span: &span::Id) {}
}

/// Formats one line `<count> <text>` per text, followed by an empty line.
pub(crate) fn format_counts() -> String {
    let mut lines = String::new();
    for (text, count) in EVENT_COUNTS.lock().iter().flat_map(|events| events.iter()) {
        let _ = writeln!(lines, "{count} {text}");
    }
    lines + "\n"
}

/// The message of a tracing event and its field `reason`.
#[derive(Default)]
struct EventText {
    message: String,
    reason: String,
}

impl Visit for EventText {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            "reason" | "error" => self.reason = format!("{value:?}"),
            _ => {}
        }
    }
}

/// Replaces each number with `#`, because ids and lengths differ between connections.
fn without_numbers(text: &str) -> String {
    let mut result = String::new();
    for character in text.chars() {
        match character {
            '0'..='9' if result.ends_with('#') => {}
            '0'..='9' => result.push('#'),
            '\n' => result.push(' '),
            character => result.push(character),
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_that_differ_only_in_numbers_are_counted_together() {
        assert_eq!(without_numbers("call 12:7 of 300"), without_numbers("call 1:88 of 4"));
    }
}
