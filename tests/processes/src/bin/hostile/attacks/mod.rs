//! The attacks, grouped by the part of the protocol that they abuse.

mod calls;
mod compression;
mod connections;
mod control;
mod lengths;
mod memory;
mod streams;

use std::{future::Future, io, net::SocketAddr, pin::Pin, time::Duration};

use rpcnet::Limits;
use tokio::{runtime::Builder, time::Instant};

use crate::raw_connection::{AttackProgress, ResponseCounts};

/// The attacked server, the end of the attack, and the responses of the server.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) addr: SocketAddr,
    pub(crate) deadline: Instant,
    pub(crate) response_counts: ResponseCounts,
}

impl Target {
    pub(crate) fn new(addr: SocketAddr, duration: Duration, response_counts: &ResponseCounts) -> Self {
        Self { addr, deadline: Instant::now() + duration, response_counts: response_counts.clone() }
    }
}

/// The allowed growth of the server's memory, and the reason for it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MemoryBound {
    pub(crate) bytes_max: usize,
    pub(crate) reason: &'static str,
}

/// The allowed growth under any attack: the arenas of the threads, a few buffers per connection (256 KiB for reading, 512 KiB for
/// writing), and the reserve of the allocator.
const BASE_MEMORY_BYTES: usize = 24 << 20;

/// Attacks the target until its deadline, and returns the amount of work done.
type AttackFn = fn(Target) -> Pin<Box<dyn Future<Output = io::Result<AttackProgress>>>>;

pub(crate) struct Attack {
    pub(crate) name: &'static str,
    /// The unit of [`AttackProgress::sent`].
    pub(crate) unit: &'static str,
    pub(crate) memory_bound: MemoryBound,
    /// The limit for the open files of the server, if the attack needs one.
    pub(crate) open_files_max: Option<u64>,
    /// The duration of a slow attack, which replaces the default.
    pub(crate) duration_min: Option<Duration>,
    run: AttackFn,
}

/// Creates an attack from an `async fn`.
macro_rules! attack {
    ($name:literal, $unit:literal, $run:path) => {
        $crate::attacks::Attack::new($name, $unit, |target| Box::pin($run(target)))
    };
}
use attack;

impl Attack {
    fn new(name: &'static str, unit: &'static str, run: AttackFn) -> Self {
        let memory_bound = MemoryBound { bytes_max: BASE_MEMORY_BYTES, reason: "the server keeps nothing" };
        Self { name, unit, memory_bound, open_files_max: None, duration_min: None, run }
    }

    /// Allows the server to keep this number of bytes during the attack.
    fn with_memory_bound(mut self, bytes: usize, reason: &'static str) -> Self {
        self.memory_bound = MemoryBound { bytes_max: bytes + BASE_MEMORY_BYTES, reason };
        self
    }

    fn with_open_files_max(self, max: u64) -> Self {
        Self { open_files_max: Some(max), ..self }
    }

    fn with_duration_min(self, duration: Duration) -> Self {
        Self { duration_min: Some(duration), ..self }
    }

    /// Returns a function that runs the attack on the calling thread.
    pub(crate) fn attacker(
        &self,
        target: Target,
    ) -> impl FnOnce() -> io::Result<AttackProgress> + Send + use<> {
        let run = self.run;
        move || Builder::new_current_thread().enable_all().build()?.block_on(run(target))
    }
}

/// Returns the limits of the server, which are the defaults.
fn server_limits() -> Limits {
    Limits::default()
}

pub(crate) fn all_attacks() -> Vec<Attack> {
    [
        calls::attacks(),
        compression::attacks(),
        connections::attacks(),
        lengths::attacks(),
        memory::attacks(),
        streams::attacks(),
        control::attacks(),
    ]
    .into_iter()
    .flatten()
    .collect()
}
