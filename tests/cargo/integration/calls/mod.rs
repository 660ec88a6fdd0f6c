//! Calls between one client and one server.

mod alignment;
mod blocking_handlers;
mod codecs;
mod compression;
mod deadlines;
mod invalid;
mod large_bytes;
mod resending;
mod unary;
