//! Programs with default settings that would do harm, and therefore do not start.

mod access;
mod cluster_names;
mod generic_names;
mod quorum;
mod records;
mod shared_stores;
