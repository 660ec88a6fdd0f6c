//! Groups writes: operations that arrive during a commit share the next one.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::idempotency::{
    interface::{Claim, ClaimResult},
    values::{RecordId, RequestOutcome, StoreError},
};

/// An operation that changes the database.
#[derive(Debug)]
pub(super) enum StoreWrite {
    Claim(Claim),
    Finish(RecordId, u64, RequestOutcome),
}

pub(super) type WriteResult = Result<ClaimResult, StoreError>;

type ResultSender = oneshot::Sender<WriteResult>;

/// The database behind a queue.
pub(super) trait Committer: Send + Sync + 'static {
    fn queue(&self) -> &WriteQueue;

    /// Executes the operations in one transaction, and returns the result of each.
    fn commit(&self, writes: &[StoreWrite]) -> Result<Vec<WriteResult>, StoreError>;
}

/// The operations that are waiting for the next commit.
#[derive(Debug, Default)]
pub(super) struct WriteQueue {
    state: Mutex<QueueState>,
}

#[derive(Debug, Default)]
struct QueueState {
    waiting: Vec<(StoreWrite, ResultSender)>,
    /// Whether a writer is active. It checks the queue again after each commit.
    has_writer: bool,
}

impl WriteQueue {
    /// The maximum number of waiting operations: a slow disk needs some seconds for them. Further claims fail
    /// immediately. Outcomes are still accepted: each follows a claim, and its record would otherwise never expire.
    const WAITING_MAX: usize = 16_384;
    /// The maximum number of operations per commit: enough to make the cost of a commit per operation small, and few
    /// enough to keep the transaction short.
    const BATCH_MAX: usize = 256;

    fn take_batch(&self) -> Vec<(StoreWrite, ResultSender)> {
        let mut state = self.state.lock();
        let count = state.waiting.len().min(Self::BATCH_MAX);
        state.waiting.drain(..count).collect()
    }

    /// Returns whether operations are waiting. If not, the writer must stop, and the next operation starts a new one.
    fn continue_writing(&self) -> bool {
        let mut state = self.state.lock();
        state.has_writer = !state.waiting.is_empty();
        state.has_writer
    }
}

/// Queues an operation, and waits until it is committed to disk.
pub(super) async fn submit_write(inner: &Arc<impl Committer>, write: StoreWrite) -> WriteResult {
    let (result_sender, result) = oneshot::channel();
    let needs_writer = {
        let mut state = inner.queue().state.lock();
        if matches!(write, StoreWrite::Claim(_)) && state.waiting.len() >= WriteQueue::WAITING_MAX {
            return Err(StoreError::QueueFull(WriteQueue::WAITING_MAX));
        }
        state.waiting.push((write, result_sender));
        !std::mem::replace(&mut state.has_writer, true)
    };
    if needs_writer {
        let writer = Writer(Some(inner.clone()));
        tokio::task::spawn_blocking(move || writer.run());
    }
    let writer_stopped =
        |_| StoreError::unavailable(std::io::Error::other("the task that writes the records has stopped"));
    result.await.unwrap_or_else(|error| Err(writer_stopped(error)))
}

/// A blocking task that commits operations until the queue is empty.
struct Writer(Option<Arc<dyn Committer>>);

impl Writer {
    fn run(mut self) {
        let Some(inner) = self.0.clone() else { return };
        let mut inner = Some(inner);
        while let Some(store) = inner.take() {
            let (writes, result_senders): (Vec<_>, Vec<_>) = store.queue().take_batch().into_iter().unzip();
            let results = store.commit(&writes);

            if store.queue().continue_writing() {
                inner = Some(store);
            } else {
                // Release the store before sending the results, so that a caller that then drops its handle has closed
                // the file.
                self.0 = None;
                drop(store);
            }
            match results {
                Ok(results) => {
                    result_senders
                        .into_iter()
                        .zip(results)
                        .for_each(|(sender, result)| drop(sender.send(result)));
                }
                Err(error) => {
                    result_senders.into_iter().for_each(|sender| drop(sender.send(Err(error.clone()))));
                }
            }
        }
    }
}

impl Drop for Writer {
    /// Runs if the writer ended early: the runtime stopped before the task ran, or the database panicked. Waiting
    /// callers get an error, and the next operation starts a new writer.
    fn drop(&mut self) {
        if let Some(inner) = &self.0 {
            let mut state = inner.queue().state.lock();
            state.has_writer = false;
            state.waiting.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        task::{Context, Waker},
    };

    use super::*;
    use crate::{CacheLimits, store::RedbStore};

    #[tokio::test]
    async fn full_queue_accepts_outcomes() {
        let database =
            redb::Builder::new().create_with_backend(redb::backends::InMemoryBackend::new()).unwrap();
        let store = RedbStore::with_database(Arc::new(database), CacheLimits::default()).unwrap();
        // Simulates a writer that waits for the disk.
        store.inner.queue().state.lock().has_writer = true;
        for fence in 0..=WriteQueue::WAITING_MAX as u64 {
            let write = StoreWrite::Finish(RecordId([fence, 0]), fence, RequestOutcome::Unknown);
            let poll = pin!(submit_write(&store.inner, write)).poll(&mut Context::from_waker(Waker::noop()));
            assert!(poll.is_pending(), "{poll:?}");
        }
    }
}
