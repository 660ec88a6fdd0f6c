//! The pages of the book that quote compiler messages and generated code.

use std::{fs, path::Path};

fn read_file(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

#[test]
fn every_compile_error_in_the_book_has_its_code_and_its_message() {
    let page = read_file("book/src/reference/macro-errors.md");
    let sources = page.lines().filter_map(|line| line.strip_prefix("<!-- include: ")?.strip_suffix(" -->"));
    let cases: Vec<_> = sources.filter(|source| source.contains("/fail/")).collect();
    for case in &cases {
        let (name, _) = case.rsplit_once('.').unwrap();
        for extension in ["rs", "stderr"] {
            let file = format!("{name}.{extension}");
            assert!(cases.contains(&file.as_str()), "the page does not show {file}");
        }
    }
    assert!(cases.len() >= 2 * 15, "only {} files", cases.len());
}

/// Removes the layout, and the path that all generated names have.
fn normalize_code(text: &str) -> String {
    let text: String = text.split_whitespace().collect();
    [("::rpcnet::private::", ""), (",)", ")"), (",>", ">")]
        .into_iter()
        .fold(text, |text, (from, to)| text.replace(from, to))
}

#[test]
fn the_abridged_expansion_is_part_of_the_real_one() {
    let real = normalize_code(&read_file("rpcnet-macros/tests/snapshots/compute.expanded.rs"));
    let mut rest = &real[..];
    for piece in read_file("examples/guide/expansion.txt").split('…') {
        let piece = normalize_code(piece);
        let position = rest.find(&piece);
        let position = position.unwrap_or_else(|| panic!("missing in compute.expanded.rs: {piece}"));
        rest = &rest[position + piece.len()..];
    }
}
