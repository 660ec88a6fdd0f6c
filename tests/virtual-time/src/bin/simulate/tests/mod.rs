//! The membership simulator itself.

mod planted_bugs;
mod scenarios;
