//! The `tracestate` of a call: the entries that tracing systems add to a trace.
//!
//! It is sent as metadata, because servers of all versions accept that. Source: <https://www.w3.org/TR/trace-context/>.

use std::sync::Arc;

use super::TraceContext;

/// The name of the header, and of the metadata.
pub const TRACE_STATE: &str = "tracestate";

const ENTRIES_MAX: usize = 32;

/// The maximum length of a key, and of a value.
const PART_BYTES_MAX: usize = 256;

/// The maximum length that is passed on: a quarter of the metadata. The W3C asks for at least 512 bytes.
const STATE_BYTES_MAX: usize = 2048;

/// The length above which an entry is the first to be removed from a list that is too long.
const LONG_ENTRY_BYTES: usize = 128;

/// The parent of a span or a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceParent {
    /// The content of `traceparent`.
    pub context: TraceContext,
    /// The content of `tracestate`.
    pub state: Option<Arc<str>>,
}

impl From<TraceContext> for TraceParent {
    fn from(context: TraceContext) -> Self {
        Self { context, state: None }
    }
}

impl TraceParent {
    /// Returns the state if it belongs to `trace`. Another trace must not inherit it.
    pub(crate) fn state_of(self, trace: TraceContext) -> Option<Arc<str>> {
        self.state.filter(|_| self.context.trace_id() == trace.trace_id())
    }
}

/// Returns a `tracestate` without white space, repeated keys and the entries that exceed the size limit. Returns `None` if it is
/// empty or invalid.
pub fn parse_trace_state(text: &str) -> Option<Arc<str>> {
    let members = text.split(',').map(|member| member.trim_matches([' ', '\t']));

    let mut entries: Vec<(&str, &str)> = Vec::new();
    for (index, entry) in members.filter(|member| !member.is_empty()).enumerate() {
        let (key, value) = entry.split_once('=')?;
        if index == ENTRIES_MAX || !is_key(key) || !is_value(value) {
            return None;
        }
        // The first entry of a key is its latest one.
        if entries.iter().all(|(other, _)| *other != key) {
            entries.push((key, entry));
        }
    }

    let mut entries: Vec<&str> = entries.into_iter().map(|(_, entry)| entry).collect();
    while entries.iter().map(|entry| entry.len() + 1).sum::<usize>() > STATE_BYTES_MAX + 1 {
        let long = entries.iter().rposition(|entry| entry.len() > LONG_ENTRY_BYTES);
        entries.remove(long.unwrap_or(entries.len() - 1));
    }
    (!entries.is_empty()).then(|| entries.join(",").into())
}

fn is_key(key: &str) -> bool {
    let is_first = |character: char| character.is_ascii_lowercase() || character.is_ascii_digit();

    key.len() <= PART_BYTES_MAX
        && key.starts_with(is_first)
        && key.chars().all(|character| is_first(character) || "_-*/@".contains(character))
}

fn is_value(value: &str) -> bool {
    (1..=PART_BYTES_MAX).contains(&value.len())
        && value.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'=')
}
