//! The parts that all encodings share: errors, limits, positions, and serde behind trait objects.

pub(super) mod arguments;
pub(super) mod backtracking;
pub(super) mod budget;
pub(super) mod bulk;
pub(crate) mod erased;
pub(super) mod error;
pub(super) mod failures;
pub(super) mod hash;
pub(super) mod position;
mod probe;
pub(super) mod shared_bytes;
pub(super) mod utf8;
pub(super) mod wire_value;
