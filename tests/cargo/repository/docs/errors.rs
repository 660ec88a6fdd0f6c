//! Compares the errors and the quoted messages in the book with the code.

use std::collections::BTreeSet;

use rpcnet_cluster::{
    Selector,
    membership::{DecodeError, StreamFailure},
};
use rpcnet_tests::repository::{assert_no_violations, library_sources, read_file};

use super::markdown::{page, section, table_rows};

/// Returns the source code of the libraries, in which each string is on one line.
fn source_code() -> String {
    let code: String = library_sources().into_iter().map(|file| file.text).collect();
    code.split("\\\n").map(str::trim_start).collect()
}

#[test]
fn the_book_lists_all_reasons_with_their_codes() {
    let page = page("reference/errors.md");
    let rows = table_rows(section(&page, "Reasons"));
    let listed: Vec<_> = rows.filter(|row| row[0].starts_with('`')).map(|row| (row[0], row[1])).collect();

    // A unit test compares this table with the code.
    let reasons = read_file("rpcnet/src/wire/tests/golden/reasons.md");
    let rows = table_rows(&reasons);
    let expected: Vec<_> = rows.filter(|row| row[1].starts_with('`')).map(|row| (row[1], row[2])).collect();

    assert_eq!(listed, expected);
}

#[test]
fn the_book_lists_all_error_types() {
    let code = source_code();
    let types = code
        .lines()
        .filter_map(|line| line.strip_prefix("pub enum ").or_else(|| line.strip_prefix("pub struct ")));
    let names = types.filter_map(|rest| rest.split([' ', '<', '(', ';']).next());

    // The first two have their own section, and the others are not part of the API.
    let unlisted = ["CallError", "AppError", "DecodeError", "MessageError", "ExportError", "ImportError"];
    let is_listed = |name: &&str| name.ends_with("Error") && !unlisted.contains(name);
    let expected: BTreeSet<_> = names.filter(is_listed).collect();
    assert!(expected.len() > 10, "{expected:?}");

    let page = page("reference/errors.md");
    let rows = table_rows(section(&page, "Errors outside calls"));
    let listed: BTreeSet<_> = rows.filter_map(|row| row[0].strip_prefix('`')?.strip_suffix('`')).collect();
    assert_eq!(listed, expected);
}

/// Checks that the code contains each message. `…` stands for a variable part.
#[track_caller]
fn assert_messages_exist(messages: &[&str]) {
    assert!(!messages.is_empty(), "the page quotes no message");

    let code = source_code();
    let parts = messages.iter().flat_map(|message| message.split('…')).map(str::trim);
    let unknown = parts.filter(|part| !code.contains(*part));
    assert_no_violations("messages that are not in the source code", unknown.map(str::to_owned));
}

#[test]
fn the_messages_on_the_page_of_symptoms_exist() {
    let page = page("reference/symptoms.md");
    let headings = page.lines().filter_map(|line| line.strip_prefix("### `")?.strip_suffix('`'));
    assert_messages_exist(&headings.collect::<Vec<_>>());
}

#[test]
fn the_messages_on_the_tls_page_exist() {
    let page = page("service/tls.md");
    let quotes = page.lines().filter_map(|line| line.strip_prefix("| \"")?.split('"').next());
    assert_messages_exist(&quotes.collect::<Vec<_>>());
}

#[test]
fn the_book_lists_the_causes_of_a_failed_join() {
    let page = page("reference/cluster.md");
    let unreadable = [DecodeError::UnknownKey, DecodeError::OtherCluster, DecodeError::Sealed];
    let failures = unreadable.map(StreamFailure::Undecodable).into_iter().chain([StreamFailure::Unreachable]);

    for failure in failures {
        assert!(page.contains(&format!("`{failure}`")), "{failure}");
    }
}

#[test]
fn the_book_quotes_the_error_of_an_invalid_selector() {
    let error = "role in worker".parse::<Selector>().unwrap_err();
    assert!(page("reference/dispatch.md").contains(&error.to_string()), "{error}");
}
