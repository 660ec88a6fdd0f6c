//! Reads the files of the repository.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

/// A text file of the repository.
#[derive(Debug)]
pub struct SourceFile {
    /// The path relative to the root of the repository, with `/` as the separator.
    pub path: String,
    /// The content.
    pub text: String,
}

impl SourceFile {
    /// Iterates over the lines with their numbers, starting with 1.
    pub fn numbered_lines(&self) -> impl Iterator<Item = (usize, &str)> {
        self.text.lines().enumerate().map(|(index, line)| (index + 1, line))
    }

    /// Returns whether the file only contains tests.
    pub fn is_test(&self) -> bool {
        self.path.contains("/tests/") || self.path.ends_with("tests.rs") || self.path.starts_with("tests/")
    }
}

/// Returns the root of the repository that contains the working directory.
pub fn repository_root() -> PathBuf {
    let current = env::current_dir().expect("the working directory exists");
    let root = current.ancestors().find(|folder| folder.join("book/book.toml").exists());
    root.expect("the working directory is inside the repository").to_owned()
}

/// Returns the text of a file. The path is relative to the root of the repository.
pub fn read_file(path: &str) -> String {
    fs::read_to_string(repository_root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns all files with one of these extensions, except build output and hidden files.
pub fn files_with_extensions(extensions: &[&str]) -> Vec<SourceFile> {
    let root = repository_root();

    let mut paths = Vec::new();
    collect_paths(&root, "", &mut paths);
    paths.retain(|path| path.rsplit_once('.').is_some_and(|(_, extension)| extensions.contains(&extension)));
    paths.sort();

    paths.into_iter().map(|path| SourceFile { text: read_file(&path), path }).collect()
}

/// Returns the Rust files of the libraries, without files that only contain tests.
pub fn library_sources() -> Vec<SourceFile> {
    let folders =
        ["rpcnet/src/", "rpcnet-cluster/src/", "rpcnet-http/src/", "rpcnet-postgres/src/", "rpcnet-app/src/"];

    let mut files = files_with_extensions(&["rs"]);
    files.retain(|file| !file.is_test() && folders.iter().any(|folder| file.path.starts_with(folder)));
    files
}

fn collect_paths(root: &Path, folder: &str, paths: &mut Vec<String>) {
    for entry in fs::read_dir(root.join(folder)).expect("the folder is readable") {
        let entry = entry.expect("the folder is readable");
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{folder}{name}");

        if name.starts_with('.') || name == "target" || path == "book/book" {
            continue;
        }

        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            collect_paths(root, &format!("{path}/"), paths);
        } else {
            paths.push(path);
        }
    }
}

/// Returns the word after each occurrence of an option in a document.
pub fn option_values<'a>(option: &'a str, text: &'a str) -> impl Iterator<Item = &'a str> {
    let is_end = |c: char| !c.is_alphanumeric() && c != '-' && c != '_';
    text.split(option).skip(1).filter_map(move |rest| rest.split(is_end).next())
}

/// Returns the values of an option in all Markdown files for which `exists` is false, each with its file.
pub fn unknown_values_in_docs(option: &str, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let mut unknown = Vec::new();
    for file in files_with_extensions(&["md"]) {
        // Names in capital letters are placeholders.
        let names = option_values(option, &file.text).filter(|name| name.chars().any(char::is_lowercase));
        unknown.extend(names.filter(|name| !exists(name)).map(|name| format!("{}: {name}", file.path)));
    }
    unknown
}

/// Panics with a list of all violations, unless there are none.
#[track_caller]
pub fn assert_no_violations(rule: &str, violations: impl IntoIterator<Item = String>) {
    let violations: Vec<_> = violations.into_iter().collect();
    assert!(violations.is_empty(), "{rule}:\n  {}", violations.join("\n  "));
}
