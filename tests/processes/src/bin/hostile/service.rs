//! The service that is attacked. It has a method for each kind of attack.

use std::{
    sync::{
        Arc, LazyLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use rpcnet::{AppError, prelude::*};
use serde::{Deserialize, Serialize};

/// A recursive type.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Tree(pub(crate) Vec<Tree>);

/// An enum whose values take much more memory than their encoding.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Change {
    Unchanged,
    Moved([u64; 25]),
}

/// The service that is attacked.
#[rpc_trait]
pub(crate) trait Target {
    /// Returns its argument. The well-behaved client calls this method.
    #[rpc(read)]
    async fn echo(&self, text: String) -> rpcnet::Result<String>;

    /// Returns the number of elements.
    async fn numbers(&self, numbers: Vec<u64>) -> rpcnet::Result<usize>;

    /// Returns the number of changes.
    async fn changes(&self, changes: Vec<Change>) -> rpcnet::Result<usize>;

    /// Never returns and keeps its argument in memory.
    #[rpc(read)]
    async fn hold_changes(&self, changes: Vec<Change>) -> rpcnet::Result<usize>;

    /// Reserves something, once per request id. The well-behaved client calls this method too.
    async fn reserve(&self, request_id: Uuid) -> rpcnet::Result<()>;

    /// Returns the number of direct children.
    async fn tree(&self, tree: Tree) -> rpcnet::Result<usize>;

    /// Returns 1 MiB.
    async fn blob(&self) -> rpcnet::Result<Bytes>;

    /// Returns 1 MiB after 500 ms.
    #[rpc(read)]
    async fn late_blob(&self) -> rpcnet::Result<Bytes>;

    /// Never returns.
    #[rpc(read)]
    async fn hold(&self) -> rpcnet::Result<()>;

    /// Runs for 500 ms. Keyed calls are not cancelled, so that a retry finds the response.
    async fn keyed(&self, request_id: Uuid) -> rpcnet::Result<()>;

    /// Runs for 500 ms, even if the call is cancelled.
    #[rpc(no_cancel)]
    async fn uncancellable(&self) -> rpcnet::Result<()>;

    /// Blocks its thread for 500 ms.
    #[rpc(blocking)]
    fn blocking(&self) -> rpcnet::Result<()>;

    /// Never reads the stream.
    async fn sink(&self, items: Streaming<Bytes>) -> rpcnet::Result<()>;

    /// Returns an endless stream.
    async fn source(&self) -> rpcnet::Result<Streaming<Bytes>>;

    /// Reads the stream for 600 ms, then keeps it unread.
    async fn stalling_sink(&self, items: Streaming<Bytes>) -> rpcnet::Result<()>;

    /// Returns an endless stream of items of 1 MiB.
    async fn blob_source(&self) -> rpcnet::Result<Streaming<Bytes>>;
}

/// The duration of the methods that cannot be cancelled.
const UNCANCELLABLE_DURATION: Duration = Duration::from_millis(500);

/// The time in which all calls of `late_blob` start, before the first one has a response.
const LATE_BLOB_DELAY: Duration = Duration::from_millis(500);

/// The time for which `stalling_sink` reads.
const READING_DURATION: Duration = Duration::from_millis(600);

/// The size of an item of `source`.
const SOURCE_ITEM_BYTES: usize = 1000;

/// On the heap, because the system reads a constant from the disk at its first use, and all threads of the server can wait for that.
static BLOB: LazyLock<Bytes> = LazyLock::new(|| vec![7; 1 << 20].into());

/// Counts the running handlers that cannot be cancelled.
#[derive(Debug, Default, Clone)]
pub(crate) struct RunningHandlers(Arc<HandlerCounts>);

#[derive(Debug, Default)]
struct HandlerCounts {
    running: AtomicUsize,
    peak: AtomicUsize,
}

impl RunningHandlers {
    pub(crate) fn peak(&self) -> usize {
        self.0.peak.load(Ordering::Relaxed)
    }

    fn start_handler(&self) -> RunningGuard {
        let running = self.0.running.fetch_add(1, Ordering::Relaxed) + 1;
        self.0.peak.fetch_max(running, Ordering::Relaxed);
        RunningGuard(Arc::clone(&self.0))
    }
}

/// Counts a handler as running until it is dropped.
struct RunningGuard(Arc<HandlerCounts>);

impl Drop for RunningGuard {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub(crate) struct TargetHandler(pub(crate) RunningHandlers);

impl Target for TargetHandler {
    async fn echo(&self, text: String) -> rpcnet::Result<String> {
        Ok(text)
    }

    async fn numbers(&self, numbers: Vec<u64>) -> rpcnet::Result<usize> {
        Ok(numbers.len())
    }

    async fn changes(&self, changes: Vec<Change>) -> rpcnet::Result<usize> {
        Ok(changes.len())
    }

    async fn hold_changes(&self, changes: Vec<Change>) -> rpcnet::Result<usize> {
        std::future::pending::<()>().await;
        Ok(changes.len())
    }

    async fn reserve(&self, _request_id: Uuid) -> rpcnet::Result<()> {
        Ok(())
    }

    async fn tree(&self, tree: Tree) -> rpcnet::Result<usize> {
        Ok(tree.0.len())
    }

    async fn blob(&self) -> rpcnet::Result<Bytes> {
        Ok(vec![7; 1 << 20].into())
    }

    async fn late_blob(&self) -> rpcnet::Result<Bytes> {
        tokio::time::sleep(LATE_BLOB_DELAY).await;
        self.blob().await
    }

    async fn hold(&self) -> rpcnet::Result<()> {
        std::future::pending().await
    }

    async fn keyed(&self, _request_id: Uuid) -> rpcnet::Result<()> {
        let _running = self.0.start_handler();
        tokio::time::sleep(UNCANCELLABLE_DURATION).await;
        Ok(())
    }

    async fn uncancellable(&self) -> rpcnet::Result<()> {
        let _running = self.0.start_handler();
        tokio::time::sleep(UNCANCELLABLE_DURATION).await;
        Ok(())
    }

    fn blocking(&self) -> rpcnet::Result<()> {
        let _running = self.0.start_handler();
        let end = Instant::now() + UNCANCELLABLE_DURATION;
        while let Some(remaining) =
            end.checked_duration_since(Instant::now()).filter(|remaining| !remaining.is_zero())
        {
            std::thread::park_timeout(remaining);
        }
        Ok(())
    }

    async fn sink(&self, _items: Streaming<Bytes>) -> rpcnet::Result<()> {
        std::future::pending().await
    }

    async fn source(&self) -> rpcnet::Result<Streaming<Bytes>> {
        Ok(Streaming::iter(std::iter::repeat_with(|| Bytes::from(vec![7; SOURCE_ITEM_BYTES]))))
    }

    async fn stalling_sink(&self, mut items: Streaming<Bytes>) -> rpcnet::Result<()> {
        let read_all = async { while items.next().await.is_some() {} };
        let _ = tokio::time::timeout(READING_DURATION, read_all).await;
        std::future::pending().await
    }

    async fn blob_source(&self) -> rpcnet::Result<Streaming<Bytes>> {
        Ok(Streaming::iter(std::iter::repeat(BLOB.clone())))
    }
}

/// Never returns and keeps its argument in memory.
pub(crate) async fn hold_bytes(bytes: Bytes) -> Result<Bytes, AppError> {
    std::future::pending::<()>().await;
    Ok(bytes)
}
