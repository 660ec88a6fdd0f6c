//! The rules for the code that `rpcnet new` writes.

use std::{collections::BTreeSet, path::Path, process::Command};

use tempfile::TempDir;

use super::{URL, files, new, packages, read, repository};

/// Returns a folder with the project `shop`.
fn project(flags: &[&str]) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    new(folder.path(), &[&["shop", "--git", URL], flags].concat()).expect(0, &[]);
    folder
}

#[test]
fn both_packages_and_the_image_have_the_rust_version_of_rpcnet() {
    let version = env!("CARGO_PKG_RUST_VERSION");

    for flags in [&[][..], &["--postgres"]] {
        let parent = project(flags);
        let project = parent.path().join("shop");
        for package in packages(&project) {
            assert_eq!(package["rust_version"], version, "{}", package["name"]);
        }
        assert!(read(&project, "Containerfile").starts_with(&format!("FROM rust:{version}-")));
    }
}

#[test]
fn each_query_names_its_columns() {
    for (path, text) in files(project(&["--postgres"]).path()) {
        let words = text.split(|character: char| character.is_whitespace() || "\"',;".contains(character));
        let words = Vec::from_iter(words.filter(|word| !word.is_empty()));

        for window in words.windows(3) {
            let has_no_names = matches!(
                window,
                ["SELECT" | "RETURNING", "*", _] | ["INTO", _, "VALUES" | "SELECT"] | ["-c", "TABLE", _]
            );
            assert!(!has_no_names, "{window:?} in {}", path.display());
        }
    }
}

/// sqlx can change such a method in any release, and the project accepts each later 0.9.
#[test]
fn the_project_calls_no_hidden_method_of_sqlx() {
    let hidden = hidden_functions_of_sqlx();
    assert!(hidden.contains("run_direct"), "the search has missed a known one: {hidden:?}");

    for (path, text) in files(project(&["--postgres"]).path()) {
        for name in &hidden {
            let is_called = text.contains(&format!(".{name}(")) || text.contains(&format!("::{name}("));
            assert!(!is_called, "{name} in {}", path.display());
        }
    }
}

/// Returns the names that sqlx gives only to functions with `#[doc(hidden)]`.
fn hidden_functions_of_sqlx() -> BTreeSet<String> {
    let arguments = ["metadata", "--locked", "--format-version=1", "--filter-platform=host-tuple"];
    let output = Command::new(env!("CARGO")).args(arguments).current_dir(repository()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();

    let packages = metadata["packages"].as_array().unwrap().iter();
    let sqlx = packages
        .filter(|package| matches!(package["name"].as_str(), Some("sqlx" | "sqlx-core" | "sqlx-postgres")));
    let sources = sqlx.flat_map(|package| {
        files(&Path::new(package["manifest_path"].as_str().unwrap()).with_file_name("src"))
    });

    let (mut hidden, mut visible) = (BTreeSet::new(), BTreeSet::new());
    for (_, text) in sources {
        let mut is_hidden = false;
        for line in text.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
            if line.starts_with("#[") {
                is_hidden |= line == "#[doc(hidden)]";
                continue;
            }

            if let Some((_, rest)) = line.split_once("fn ") {
                let name = rest.split(['(', '<']).next().unwrap().to_owned();
                if is_hidden {
                    hidden.insert(name)
                } else {
                    visible.insert(name)
                };
            }
            is_hidden = false;
        }
    }
    &hidden - &visible
}
