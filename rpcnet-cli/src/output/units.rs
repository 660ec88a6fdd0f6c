//! Numbers, durations and lists for people.

use std::time::Duration;

/// The maximum number of names in a list.
const LISTED_NAMES_MAX: usize = 12;

/// Formats a duration with three significant digits.
pub(crate) fn duration(duration: Duration) -> String {
    let (value, unit) = match duration.as_secs_f64() {
        seconds @ ..0.000_999_5 => (seconds * 1e6, "µs"),
        seconds @ ..0.999_5 => (seconds * 1e3, "ms"),
        seconds => (seconds, "s"),
    };
    let decimals = usize::from(value < 99.95) + usize::from(value < 9.995);

    format!("{value:.decimals$} {unit}")
}

/// Formats a number per second. Only small ones have a decimal.
pub(crate) fn rate(rate: f64) -> String {
    if rate > 0.0 && rate < 9.95 { format!("{rate:.1}") } else { format!("{rate:.0}") }
}

/// Formats a number with its noun, such as `1 worker` or `2 workers`.
pub(crate) fn count(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Joins the first names, and counts the others.
pub(crate) fn list(names: impl IntoIterator<Item = impl Into<String>>) -> String {
    let mut names = names.into_iter().map(Into::into);
    let first = Vec::<String>::from_iter(names.by_ref().take(LISTED_NAMES_MAX)).join(", ");

    match names.count() {
        0 if first.is_empty() => "none".to_owned(),
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

pub(crate) fn millis(duration: Duration) -> f64 {
    duration.as_micros() as f64 / 1e3
}
