//! Attacks a server with malicious clients and measures the damage: `cargo run --release -p rpcnet-process-tests --bin hostile`.
//!
//! ```text
//!   this process                                          the same program as a child process, one per attack
//!   ┌ a well-behaved client ── Channel ────────────────►  ┐
//!   └ an attacker ── hand-written bytes over TCP ──────►  ┘ a server with default limits
//! ```
//!
//! For each attack, the program prints the server's memory before the attack and its peak under attack, with the allowed growth;
//! the p99 latency of the well-behaved client without and under attack; and the server's reactions to the attacker. Periods with
//! and without the attack alternate, because the speed of a shared machine varies.
//!
//! The well-behaved client is authenticated. Some of its calls are keyed, and some open a new connection.
//!
//! The program fails if a server does not survive or lists its methods, a call of the well-behaved client fails, or the memory
//! exceeds its bound. The ratio of the latencies is only informational. `--list` prints the names of the attacks, `--attack NAME` runs one of them, and
//! `--seconds N` sets the duration of each.
//!
//! The limits are also covered by tests of `cargo test`. They count bytes, frames, handlers or polls instead of measuring time
//! and memory pages:
//!
//! | attacks | tests |
//! |---|---|
//! | `rapid-reset` | `rpcnet/src/wire/tests/calls.rs`, `rpcnet/src/server/tests.rs` |
//! | `ignored-cancel`, `ignored-cancel-blocking`, `unread-answers` | `tests/cargo/integration/limits`, `rpcnet/src/wire/tests/limits.rs` |
//! | `unread-late-answers` | `rpcnet/src/wire/tests/slow_peers.rs` |
//! | `cancelled-keyed` | `tests/cargo/integration/limits/connections.rs`, `tests/cargo/integration/keyed/retries.rs` |
//! | `unanswered` | `rpcnet/src/wire/tests/limits.rs` |
//! | `padded-arguments`, `waiting-in-layer`, `idle-after-burst` | `tests/cargo/memory/buffers.rs` |
//! | `large-arguments`, `large-arguments-spread` | `rpcnet/src/wire/tests/memory.rs` |
//! | `decoded-arguments` | `tests/cargo/integration/limits/decoded_memory.rs` |
//! | `half-open`, `slow-hello` | `rpcnet/src/wire/tests/peer_timeouts.rs` |
//! | `out-of-files` | `tests/cargo/integration/limits/file_descriptors.rs` |
//! | `idle-connections` | `tests/cargo/integration/limits/connections.rs`, `rpcnet/src/server/listen/connection_table.rs` |
//! | `announced-lengths`, `deep-nesting` | `tests/cargo/memory/decoding.rs`, `rpcnet/src/codec/tests.rs` |
//! | `credit-overflow`, `past-the-credit`, `unread-sink`, `empty-items` | `rpcnet/src/wire/tests/streams.rs` |
//! | `unread-source`, `padded-items`, `too-many-streams` | `rpcnet/src/wire/tests/stream_fairness.rs` |
//! | `metadata-bomb`, `slow-frames`, `announced-frame`, `unknown-frames`, `stray-frames`, `unread-pongs` | `rpcnet/src/wire/tests/malformed_input.rs` |
//! | `silent-connections`, `health-checks` | `rpcnet/src/server/listen/connection_table.rs`, `tests/cargo/integration/connections/logs.rs` |
//! | `anonymous-request-ids`, `unknown-methods` | `rpcnet/src/idempotency`, `rpcnet/src/server/routing/router.rs` |
//! | `list-of-enums` | `tests/cargo/memory/decoding.rs` |
//! | `garbage`, `go-away` | `rpcnet/src/wire/tests/random` |

#[cfg(target_os = "linux")]
mod attacks;
#[cfg(target_os = "linux")]
mod event_counter;
#[cfg(target_os = "linux")]
mod frames;
#[cfg(target_os = "linux")]
mod measure;
#[cfg(target_os = "linux")]
mod raw_connection;
#[cfg(target_os = "linux")]
mod report;
#[cfg(target_os = "linux")]
mod run;
#[cfg(target_os = "linux")]
mod serve;
#[cfg(target_os = "linux")]
mod server_process;
#[cfg(target_os = "linux")]
mod service;

#[cfg(target_os = "linux")]
fn main() -> std::process::ExitCode {
    run::main()
}

#[cfg(not(target_os = "linux"))]
fn main() -> std::process::ExitCode {
    eprintln!("error: this program reads memory statistics from /proc and only runs on Linux");
    std::process::ExitCode::FAILURE
}
