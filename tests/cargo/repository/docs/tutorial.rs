//! Checks that a reader of the tutorial can copy its complete programs from the book.

use rpcnet_tests::repository::{files_with_extensions, read_file};

use super::markdown::pages;

#[test]
fn the_book_shows_every_line_of_the_programs() {
    let book: String = pages().into_iter().map(|page| page.text).collect();

    let sources = files_with_extensions(&["rs"]).into_iter().map(|file| file.path);
    let programs = sources.filter(|path| path.starts_with("examples/tutorial/src/"));
    let others = ["manifest.toml", "tests/kill.rs"].map(|name| format!("examples/tutorial/{name}"));

    for path in programs.chain(others) {
        let mut open_sections = 0;
        for line in read_file(&path).lines().map(str::trim) {
            if let Some((_, anchor)) = line.split_once("ANCHOR: ") {
                let include = format!("<!-- include: {path}#{anchor} -->");
                assert!(book.contains(&include), "{path}: no page shows the section {anchor}");
                open_sections += 1;
            } else if line.contains("ANCHOR_END: ") {
                open_sections -= 1;
            } else {
                let is_code = !line.is_empty() && !line.starts_with("//!") && !line.starts_with("# ");
                assert!(!is_code || open_sections > 0, "{path}: no page shows the line: {line}");
            }
        }
    }
}
