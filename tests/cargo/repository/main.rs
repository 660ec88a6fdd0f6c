//! Checks the files of the repository: the facts in its `docs`, and the rules of its source code (`tidy`).

#![expect(clippy::unwrap_used, reason = "a failing test reports the line")]

mod docs;
mod tidy;
