//! The size and age of records.

use std::time::Duration;

/// The size and age of a server's records of keyed calls.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet::Server;
///
/// let server = Server::builder().bind("127.0.0.1:0").await?;
/// let keyed = server.keyed_gauge();
/// tokio::spawn(server.serve());
/// if let Some(stats) = keyed.stats() {
///     println!("{} records, which cover the last {:?}", stats.entries, stats.effective_window);
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyedCallStats {
    /// The number of records, including those of running requests.
    pub entries: usize,
    /// The size of all recorded responses in bytes.
    pub response_bytes: usize,
    /// The time span for which the records are complete: [`CacheLimits::window`](crate::CacheLimits::window), or less if the server started more
    /// recently or removed records early ([`BestEffort`](crate::WhenFull::BestEffort)).
    pub effective_window: Duration,
}

impl KeyedCallStats {
    /// Creates the result of [`RecordStore::stats`](crate::store::RecordStore::stats).
    pub fn new(entries: usize, response_bytes: usize, effective_window: Duration) -> Self {
        Self { entries, response_bytes, effective_window }
    }
}
