//! Finds pages, sections and tables in Markdown.

use rpcnet_tests::repository::{SourceFile, files_with_extensions, read_file};

/// Returns the text of a page of the book, such as `reference/errors.md`.
pub(crate) fn page(path: &str) -> String {
    read_file(&format!("book/src/{path}"))
}

/// Returns all pages of the book.
pub(crate) fn pages() -> Vec<SourceFile> {
    let mut files = files_with_extensions(&["md"]);
    files.retain(|file| file.path.starts_with("book/src/"));
    files
}

/// Returns the text between a heading of the second level and the next one.
pub(crate) fn section<'a>(text: &'a str, heading: &str) -> &'a str {
    let Some((_, rest)) = text.split_once(&format!("\n## {heading}\n")) else {
        panic!("the page has no section \"{heading}\"");
    };
    rest.split("\n## ").next().unwrap()
}

/// Returns the cells of all table rows in a text.
pub(crate) fn table_rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines()
        .filter(|line| line.starts_with("| "))
        .map(|row| row.split('|').map(str::trim).skip(1).collect())
}

/// Returns the first cell and the cell in `column` of each row, from all tables that have this column.
pub(crate) fn column<'a>(text: &'a str, column: &str) -> Vec<(&'a str, &'a str)> {
    let mut cells = Vec::new();
    for paragraph in text.split("\n\n") {
        let mut rows = table_rows(paragraph);
        let header = rows.next().unwrap_or_default();

        if let Some(index) = header.iter().position(|name| *name == column) {
            cells.extend(rows.map(|row| (row[0], row[index])));
        }
    }
    cells
}
