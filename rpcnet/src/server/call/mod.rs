//! The parts of one call that all its kinds share.

pub(super) mod detached;
pub(super) mod execution;
pub(super) mod gateways;
