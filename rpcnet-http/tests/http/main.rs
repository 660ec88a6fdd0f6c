//! Tests of the HTTP server over real sockets. `tests/operations` of the repository uses curl, Prometheus and Chromium.

mod book;
mod calls;
mod forwarding;
mod operations;
mod test_server;
