//! Checks rules of the source code that the compiler and clippy cannot check.

mod layers;
mod messages;
mod purity;
mod safety;
