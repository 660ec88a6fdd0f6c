//! Writes values as SQL. A transaction that is sent as one message cannot have parameters.
//!
//! A list is one literal, because `pg_stat_statements` would get an entry for each length.

use std::{fmt::Display, time::Duration};

use data_encoding::HEXLOWER;

/// The clock of the database in Unix microseconds.
pub(crate) const NOW_MICROS: &str = "(extract(epoch FROM clock_timestamp()) * 1000000)::bigint";

/// Returns a literal of the type `uuid`.
pub(crate) fn uuid(bits: u128) -> String {
    format!("'{bits:032x}'")
}

/// Returns a literal of the type `uuid[]`.
pub(crate) fn uuids(ids: impl IntoIterator<Item = u128>) -> String {
    array(ids.into_iter().map(|bits| format!("{bits:032x}")), "uuid")
}

/// Returns a literal of an array. The elements must not contain the text of a user.
pub(crate) fn array(elements: impl IntoIterator<Item = impl Display>, element_type: &str) -> String {
    let elements = Vec::from_iter(elements.into_iter().map(|element| element.to_string()));
    format!("$${{{}}}$$::{element_type}[]", elements.join(","))
}

/// Returns an element of an [`array`] of a composite type. An empty field is NULL.
pub(crate) fn row(fields: &[String]) -> String {
    format!("\"({})\"", fields.join(","))
}

/// Returns a field of a [`row`]. The array and the row each double the backslash.
pub(crate) fn bytea_field(bytes: &[u8]) -> String {
    format!(r"\\\\x{}", HEXLOWER.encode(bytes))
}

/// Returns a literal of the type `interval`.
pub(crate) fn interval(duration: Duration) -> String {
    format!("'{}'", interval_field(duration))
}

/// Returns a field of a [`row`].
///
/// Before PostgreSQL 15, each of its numbers must fit into 31 bits. It has no days, whose length depends on the time zone.
pub(crate) fn interval_field(duration: Duration) -> String {
    let micros = duration.as_nanos().div_ceil(1_000);
    let seconds = micros / 1_000_000;

    format!("{} hours {} seconds {} microseconds", seconds / 3_600, seconds % 3_600, micros % 1_000_000)
}

/// Returns a literal of the type `bytea`. With the prefix `E`, no setting of the server changes the meaning of its backslashes.
pub(crate) fn bytea(bytes: Option<&[u8]>) -> String {
    or_null(bytes.map(|bytes| format!(r"E'\\x{}'::bytea", HEXLOWER.encode(bytes))))
}

/// Returns an expression of the type `text`. Hexadecimal digits need no escaping, whatever the settings of the server are.
///
/// The result of `convert_from` has the collation "C", with which a comparison cannot use the index of a column.
pub(crate) fn text(text: &str) -> String {
    format!("(convert_from({}, 'UTF8') COLLATE \"default\")", bytea(Some(text.as_bytes())))
}

/// Like [`text`], for a column that only people read. NUL, which a text cannot contain, becomes a space.
pub(crate) fn readable_text(value: Option<&str>) -> String {
    or_null(value.map(|value| text(&value.replace('\0', " "))))
}

/// Returns an expression of the type `bigint` with these bits. Without the quotes, the smallest number would overflow before its sign applies.
pub(crate) fn bigint(bits: u64) -> String {
    format!("'{}'::bigint", bits.cast_signed())
}

/// Returns an expression of the type `timestamptz` for Unix microseconds. Times before 1970 and after 2255 become these limits.
pub(crate) fn timestamp(micros: i64) -> String {
    format!(
        "(timestamptz 'epoch' + {} * interval '1 microsecond')",
        micros.clamp(0, 1 << f64::MANTISSA_DIGITS)
    )
}

/// Returns the expression that limits each further wait for a lock in its transaction.
pub(crate) fn limit_lock_waits(timeout: Duration) -> String {
    format!("set_config('lock_timeout', '{}', true)", timeout.as_millis().max(1))
}

/// Returns the expression for the microseconds of an `interval`, or for the Unix microseconds of a `timestamptz`.
pub(crate) fn micros_of(expression: &str) -> String {
    format!("(extract(epoch FROM {expression}) * 1000000)::bigint")
}

pub(crate) fn or_null(expression: Option<String>) -> String {
    expression.unwrap_or_else(|| "NULL".to_owned())
}

/// Returns a positive `bigint` from the operating system, because processes that seed their generator alike need different ones.
pub(crate) fn random_bigint() -> i64 {
    rpcnet::prelude::Uuid::new_v4().as_u64_pair().1.cast_signed() & i64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_has_small_numbers_and_is_rounded_up() {
        let century = Duration::from_secs(36_525 * 24 * 3_600);

        assert_eq!(interval(century), "'876600 hours 0 seconds 0 microseconds'");
        assert_eq!(interval(Duration::new(7_199, 1_001)), "'1 hours 3599 seconds 2 microseconds'");
    }
}
