//! Checks the files of the repository: the facts in its `docs`, the rules of its source code (`tidy`), and `.ci/run changed`.

#![expect(clippy::unwrap_used, reason = "a failing test reports the line")]

#[cfg(target_os = "linux")]
mod changed_stages;
mod docs;
mod tidy;
