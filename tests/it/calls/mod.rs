//! Calls between one client and one server.

mod blocking_handlers;
mod codecs;
mod deadlines;
mod invalid;
mod resending;
mod unary;
