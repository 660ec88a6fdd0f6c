//! The services that the tests of Python, TypeScript and browser clients call.

pub mod payments;
pub mod samples;
#[cfg(test)]
mod tests;
pub mod types;
