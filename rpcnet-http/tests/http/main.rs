//! Tests of the HTTP server over real sockets. `tests/processes/operations` of the repository uses curl, Prometheus and Chromium.

#![expect(clippy::unwrap_used, reason = "a failing test reports the line")]

mod blocking;
mod bodies;
mod book;
#[cfg(target_os = "linux")]
mod burst;
mod calls;
mod clients;
mod connections;
mod cors;
mod credentials;
mod drain;
mod durable;
mod files;
mod forwarding;
mod headers;
mod http2;
mod keys;
mod local_calls;
mod mounting;
mod openapi;
mod operations;
mod overload;
mod page;
mod plain;
mod readiness;
mod rejections;
mod retries;
mod shares;
mod streams;
mod test_server;
mod timeouts;
mod traces;
