//! Code and tables that Markdown files copy from other files: each copy must equal its source.
//!
//! A comment above the copy names the source, relative to the root of the repository, and optionally a section of it, which stands
//! between the comments `ANCHOR: name` and `ANCHOR_END: name`:
//!
//! ```text
//! <!-- include: examples/guide/src/failure.rs#client -->
//! ```
//!
//! The copy is the code block that follows. Markdown, such as a table, ends with `<!-- end of include -->` instead.
//! `just bless` updates all copies.

use std::fs;

use rpcnet_tests::repository::{SourceFile, assert_no_violations, files_with_extensions, repository_root};

use super::imports::{SUMMARY, with_current_imports};

const MARKER: &str = "<!-- include: ";
const END_MARKER: &str = "<!-- end of include -->";

/// Returns the source that a line names, if it is a marker.
pub(super) fn source_of(line: &str) -> Option<&str> {
    line.trim().strip_prefix(MARKER)?.strip_suffix(" -->")
}

/// Returns the text that a marker refers to, without anchors and common indentation.
pub(super) fn included_text(source: &str) -> Result<String, String> {
    let (path, anchor) = source.split_once('#').map_or((source, None), |(path, anchor)| (path, Some(anchor)));
    let text =
        fs::read_to_string(repository_root().join(path)).map_err(|error| format!("{path}: {error}"))?;
    let mut lines: Vec<&str> = text.lines().collect();
    if let Some(anchor) = anchor {
        let position = |mark: String| lines.iter().position(|line| line.trim_end().ends_with(&mark));
        let (Some(start), Some(end)) =
            (position(format!(" ANCHOR: {anchor}")), position(format!(" ANCHOR_END: {anchor}")))
        else {
            return Err(format!("{path} has no section `{anchor}`"));
        };
        lines = lines[start + 1..end].to_vec();
    }
    lines.retain(|line| !line.contains(" ANCHOR: ") && !line.contains(" ANCHOR_END: "));
    let indentation = lines.iter().filter(|line| !line.trim().is_empty());
    let indentation = indentation.map(|line| line.len() - line.trim_start().len()).min().unwrap_or(0);
    let lines: Vec<_> = lines.iter().map(|line| line.get(indentation..).unwrap_or_default()).collect();
    Ok(lines.join("\n").trim_matches('\n').to_owned())
}

/// Returns the Markdown with each copy replaced by its source.
fn with_current_copies(text: &str) -> Result<String, String> {
    let mut output = Vec::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        output.push(line.to_owned());
        let Some(source) = source_of(line) else { continue };
        let included = included_text(source)?;
        let first = lines.next().unwrap_or_default();
        let is_code = first.starts_with("```");
        let is_end = |line: &&str| *line == if is_code { "```" } else { END_MARKER };
        if is_code || first != END_MARKER {
            let found = lines.by_ref().any(|line| is_end(&line));
            if !found {
                return Err(format!("the copy of {source} has no end"));
            }
        }
        if is_code {
            output.extend([first.to_owned(), included, "```".to_owned()]);
        } else {
            output.extend([String::new(), included, String::new(), END_MARKER.to_owned()]);
        }
    }
    Ok(output.join("\n") + "\n")
}

#[test]
fn code_in_markdown_equals_its_source() {
    let bless = std::env::var_os("BLESS").is_some();
    let wrong = files_with_extensions(&["md"]).into_iter().filter_map(|SourceFile { path, text }| {
        match with_current_copies(&text).and_then(|page| with_current_imports(&path, &page)) {
            Ok(current) if current == text => None,
            Ok(current) if bless => {
                fs::write(repository_root().join(path), current).unwrap();
                None
            }
            Ok(current) => {
                let line = text.lines().zip(current.lines()).position(|(old, new)| old != new).unwrap_or(0);
                Some(format!("{path}:{}: differs from its source", line + 1))
            }
            Err(error) => Some(format!("{path}: {error}")),
        }
    });
    assert_no_violations("copies of code (`just bless` updates them)", wrong);
}

/// A code block without a source would not be compiled by any test.
#[test]
fn all_rust_code_of_the_book_has_a_source() {
    let pages = files_with_extensions(&["md"]).into_iter();
    let wrong = pages.filter(|page| page.path.starts_with("book/src/") || page.path == "README.md");
    let wrong = wrong.flat_map(|page| {
        let lines: Vec<_> = page.text.lines().collect();
        let starts = (0..lines.len()).filter(|&number| lines[number].starts_with("```rust"));
        let unsourced = starts.filter(|&number| number == 0 || !lines[number - 1].starts_with(MARKER));
        let unsourced = unsourced.filter(|&number| !lines[..number].ends_with(&[SUMMARY, ""]));
        unsourced.map(|number| format!("{}:{}", page.path, number + 1)).collect::<Vec<_>>()
    });
    assert_no_violations("Rust code without a source", wrong);
}

/// `rpcnet-app` depends on the other crates, so their doctests cannot use `App`.
#[test]
fn ignored_code_on_the_front_page_of_a_crate_is_a_copy_of_compiled_code() {
    let code_lines = |text: &str| -> String {
        let lines = text.lines().map(|line| line.trim_start_matches("//!").trim());
        lines.filter(|line| !line.starts_with("// ANCHOR")).flat_map(|line| [line, "\n"]).collect()
    };

    let files = files_with_extensions(&["rs"]);
    let is_compiled = |path: &str| path.starts_with("examples/src/") || path == "rpcnet-app/src/lib.rs";
    let compiled = files.iter().filter(|file| is_compiled(&file.path));
    let compiled: String = compiled.map(|file| code_lines(&file.text)).collect();

    let pages = files.iter().filter(|file| file.path.ends_with("/src/lib.rs"));
    let unsourced = pages.flat_map(|page| {
        let blocks =
            page.text.split("//! ```ignore\n").skip(1).filter_map(|rest| rest.split("//! ```").next());
        let unsourced = blocks.filter(|block| !compiled.contains(&code_lines(block)));
        unsourced.map(|block| format!("{}:\n{block}", page.path))
    });
    assert_no_violations(
        "code that is neither in `examples/src` nor in a doctest of `rpcnet-app`",
        unsourced,
    );
}

#[test]
fn every_section_of_the_example_code_is_shown() {
    let pages: String = files_with_extensions(&["md"]).into_iter().map(|page| page.text).collect();
    let sources =
        files_with_extensions(&["rs"]).into_iter().filter(|file| file.path.starts_with("examples/"));
    let unused = sources.flat_map(|file| {
        let anchors = file.text.lines().filter_map(|line| line.trim().strip_prefix("// ANCHOR: "));
        let sections = anchors.map(|anchor| format!("{}#{anchor}", file.path));
        sections.filter(|section| !pages.contains(&format!("{MARKER}{section} -->"))).collect::<Vec<_>>()
    });
    assert_no_violations("sections of example code that no page shows", unused);
}
