//! Tests of the HTTP server over real sockets. `tests/operations` of the repository uses curl, Prometheus and Chromium.

#![expect(clippy::unwrap_used, reason = "a failing test reports the line")]

mod book;
mod calls;
mod credentials;
mod drain;
mod forwarding;
mod headers;
mod keys;
mod local_calls;
mod openapi;
mod operations;
mod page;
mod plain;
mod readiness;
mod retries;
mod test_server;
mod timeouts;
mod traces;
