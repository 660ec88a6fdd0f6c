//! Utilities that the unit tests of several modules share.

pub(crate) mod environment;
pub(crate) mod fixture;
pub(crate) mod log;
