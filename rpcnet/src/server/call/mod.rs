//! The parts of one call: `gateways` verifies the caller that it names, `execution` polls its handler, and a `detached` one continues
//! without its client.

pub(super) mod detached;
pub(super) mod execution;
pub(crate) mod gateways;
