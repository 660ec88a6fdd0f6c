//! Compares the facts in the Markdown files with the code: copies of code, links, defaults, errors and metrics.
//!
//! The tests read the files when they run, so a change of a page needs no new build.

#![expect(clippy::unwrap_used, reason = "a failing test reports the line")]

mod errors;
mod guarantees;
mod includes;
mod markdown;
mod metrics;
mod plots;
mod references;
mod settings;
mod tutorial;
