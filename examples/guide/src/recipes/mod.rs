//! The recipes of the book.

mod axum_state;
mod bearer_token;
mod blocking;
mod compiler_errors;
mod mocks;
mod progress;
mod shop;
mod single_job;
mod trait_object;
mod upload;

pub(crate) use shop::when_ready;
