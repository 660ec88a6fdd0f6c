//! Compares the facts in the Markdown files with the code: copies of code, links, defaults, errors and metrics.
//!
//! The tests read the files when they run, so a change of a page needs no new build.

mod architecture;
mod errors;
mod guarantees;
mod imports;
mod includes;
mod markdown;
mod metrics;
mod plots;
mod preludes;
mod references;
mod settings;
mod store_urls;
mod svg;
mod tutorial;
