//! Checks that each guarantee in the book names a test that exists.

use std::collections::BTreeSet;

use rpcnet_tests::repository::{assert_no_violations, files_with_extensions};

use super::markdown::{column, page, table_rows};

/// Returns the names of the functions with the attribute `test` or `tokio::test`.
fn test_names(code: &str) -> impl Iterator<Item = &str> {
    let after_attributes =
        ["#[test]", "#[tokio::test"].into_iter().flat_map(|start| code.split(start).skip(1));
    after_attributes.filter_map(|rest| rest.split_once("fn ")?.1.split('(').next())
}

#[test]
fn each_guarantee_names_a_test_that_exists() {
    let sources = files_with_extensions(&["rs"]);
    let tests: BTreeSet<_> = sources.iter().flat_map(|file| test_names(&file.text)).collect();

    let page = page("reference/guarantees.md");
    let guarantees = column(&page, "test");
    assert!(!guarantees.is_empty(), "the page lists no guarantee");

    let tables = page.matches("\n|---").count();
    assert_eq!(guarantees.len() + tables, table_rows(&page).count(), "a table has no column `test`");

    let missing = guarantees.into_iter().flat_map(|(guarantee, names)| {
        let names = names.split(", ").map(|name| name.trim_matches('`'));
        names.filter(|name| !tests.contains(name)).map(move |name| format!("{guarantee}: `{name}`"))
    });
    assert_no_violations("guarantees whose test does not exist", missing);
}
